//! Joins the delete and the insert of a changed key to the UPDATE that they were, so that enforced foreign keys act as
//! they did at the source.

use std::collections::BTreeMap;
use std::rc::Rc;

use millstream_sdk::prelude::*;
use postgres_client::MOVED_HEADER;

use crate::batch::{Batch, Shape, Step, Verb};
use crate::change::{OP_HEADER, Place, header};
use crate::ties::{Enforced, may_have_moved};
use crate::transaction::is_same_partition;

/// Debezium's headers of the delete and of the insert.
const NEW_KEY_HEADER: &str = "__debezium.newkey";
const OLD_KEY_HEADER: &str = "__debezium.oldkey";

/// Joins the steps. Returns false if `may_wait`, and the next records may have an insert that is missing.
pub(crate) fn join(
    batch: &mut Batch,
    messages: &[Message],
    enforced: &BTreeMap<String, Enforced>,
    may_wait: bool,
) -> Result<bool> {
    let mut steps = std::mem::take(&mut batch.steps).into_iter().peekable();
    while let Some(step) = steps.next() {
        let table = Rc::clone(&step.shape.table);
        let is_concerned = step.shape.verb == Verb::Delete && table.ties.is_referenced;
        let Some(enforced) = enforced.get(&table.quoted).filter(|_| is_concerned) else {
            batch.steps.push(step);
            continue;
        };
        let delete = &messages[step.record];
        let follows = |next: &Step| {
            Rc::ptr_eq(&next.shape.table, &table) && is_same_partition(delete, &messages[next.record])
        };
        let tombstone = steps.next_if(|next| {
            follows(next)
                && next.shape.verb == Verb::Delete
                && next.values(&batch.lines).eq(step.values(&batch.lines))
        });
        // PostgreSQL itself sends a DELETE and an INSERT for a row that moves to another partition of its table. After a
        // real DELETE, the changes of the rows that referred to it would lie between the two, if they are captured.
        let may_be_split = may_have_moved(&table, delete) && enforced.has_children;
        let insert = steps.next_if(|next| {
            let has_key = table.key.iter().all(|place| next.shape.columns.contains(place));
            let is_new =
                matches!(next.shape.verb, Verb::Upsert | Verb::Merge | Verb::Update) && !next.is_update;
            let has_other_key = || {
                let [.., key] = next.parts(&batch.lines);
                key.into_iter().map(|(_, value)| value).ne(step.values(&batch.lines))
            };
            follows(next)
                && has_key
                && is_new
                && are_one_change(delete, &messages[next.record], may_be_split && has_other_key())
        });
        if let Some(insert) = insert {
            if enforced.has_local_children && !are_one_change(delete, &messages[insert.record], false) {
                return Err(enforced
                    .refusal(&table, "a delete and an insert may be a row that has moved within the table"));
            }
            push_update(batch, &step, &insert);
            continue;
        }
        let is_moved = header(delete, MOVED_HEADER).or(header(delete, NEW_KEY_HEADER)).is_some();
        let next = tombstone.as_ref().unwrap_or(&step).record + 1;
        if may_wait && next == messages.len() && (is_moved || may_be_split) {
            return Ok(false);
        }
        if is_moved && enforced.has_children {
            let cause = match batch.refused.get(&next) {
                Some(reason) => format!("a key has changed, and the new row is rejected ({})", reason.text()),
                None => "a key has changed, and the new row does not follow in the same partition".to_owned(),
            };
            return Err(enforced.refusal(&table, &cause));
        }
        batch.steps.extend([step].into_iter().chain(tombstone));
    }
    Ok(true)
}

fn are_one_change(delete: &Message, insert: &Message, may_be_split: bool) -> bool {
    if let Some(change) = header(delete, MOVED_HEADER) {
        return header(insert, MOVED_HEADER) == Some(change);
    }
    if let Some(old_key) = header(insert, OLD_KEY_HEADER) {
        return delete.key() == Some(old_key);
    }
    let Some((old, new)) = Place::of(delete).zip(Place::of(insert)) else {
        // Plain rows don't name their transaction.
        return may_be_split && header(insert, OP_HEADER) == Some(b"c".as_slice());
    };
    old.lsn == new.lsn && new.index.checked_sub(old.index).is_some_and(|gap| gap <= u64::from(may_be_split))
}

/// The step belongs to the first record, so a sink that stops at it has committed none of the records.
fn push_update(batch: &mut Batch, delete: &Step, insert: &Step) {
    let row = insert.values(&batch.lines).take(insert.shape.columns.len());
    let line = row.chain(delete.values(&batch.lines)).collect::<Vec<_>>().join("\t") + "\n";
    let start = batch.lines.len();
    batch.lines.push_str(&line);
    let verb = if insert.shape.verb == Verb::Update { Verb::Update } else { Verb::Merge };
    let shape = Rc::new(Shape { verb, ..Shape::clone(&insert.shape) });
    batch.steps.push(Step { record: delete.record, shape, line: start..batch.lines.len(), is_update: true });
    batch.joined.push(delete.record..insert.record + 1);
}
