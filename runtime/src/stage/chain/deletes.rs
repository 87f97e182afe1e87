//! Keeps a table right behind a plugin that knows nothing of tables. A row that it drops may replace one that it has
//! passed, so it becomes a tombstone. Tombstones and TRUNCATEs pass whatever the plugin says.

use millstream_description::{CHANGE_HEADER, DROPPED_HEADER, GONE_HEADER, TABLE_HEADER, UNCHANGED};
use millstream_record::{Header, RecordBody};
use millstream_value::table_in_envelope;

use super::captured::{Form, Forms};
use super::next_input;
use crate::batch::{InputBatch, Span, put_body};
use crate::outputs::{OutputRecord, Transformed};
use crate::rejected_rows::is_rejected_row;
use crate::stage::status::StageShared;
use crate::stage::{Deletes, has_bit};
use crate::state::{is_envelope, is_truncate};

const MISSED_CHANGE: &str = "it has dropped a change of a row that the totals behind it may have counted as an event: write \
    `read: table` in their stage and rebuild the pipeline, or `read: events` to keep such rows";
const CHANGES_AS_EVENTS: &str = "it gets a captured update or delete, which a plugin takes as an event, but the totals \
    behind it read a table: write `read: table` in that plugin's stage, or `read: events` in the stage of the totals";

/// Adds the deletes of one plugin.
pub(super) struct Deleter {
    deletes: Deletes,
    pub(super) is_compacted: bool,
    /// True if its rows are the results of an earlier plugin, so that no tombstone in the stage's input could delete them.
    gets_results: bool,
    /// Set if only plain rows get deletes.
    forms: Option<Forms>,
    pub(super) has_changed_keys: bool,
    has_dropped: bool,
}

impl Deleter {
    pub(super) fn new(shared: &StageShared, index: usize) -> Self {
        let keys = &shared.spec.keys;
        let deletes = keys.deletes.get(index).copied().unwrap_or_default();
        let gets_results =
            matches!(deletes, Deletes::Checked | Deletes::Converted) && index >= keys.deleting_plugins;
        Self {
            deletes,
            gets_results,
            is_compacted: keys.is_compacted,
            forms: has_bit(keys.spares_changes, index).then(|| Forms::new(&shared.has_captured)),
            has_changed_keys: false,
            has_dropped: false,
        }
    }

    pub(super) fn follows_table(&self) -> bool {
        self.deletes != Deletes::Ignored
    }

    /// Completes the outputs of a call. Returns the reason if they can't be those of a table.
    pub(super) fn complete(&mut self, input: &InputBatch, out: &mut Transformed) -> Result<(), String> {
        if self.deletes == Deletes::Ignored {
            return Ok(());
        }
        let is_checked = self.deletes == Deletes::Checked;
        let mut is_rejected = vec![false; input.len()];
        out.rejected.iter().for_each(|rejected| is_rejected[rejected.index as usize] = true);
        let mut made = std::mem::take(&mut out.outputs);
        made.sort_by_key(|output| output.index);
        let mut rest = &made[..];
        for ((index, record), is_rejected) in (0..).zip(&input.records).zip(&mut is_rejected) {
            let (own, later) = rest.split_at(rest.partition_point(|output| output.index == index));
            rest = later;
            if self.spares(input.fields(record))? {
                let first = out.outputs.len();
                out.outputs.extend(own);
                name_table(input.fields(record).fields().1, out, first);
                continue;
            }
            if is_checked && own.len() > 1 {
                return Err(failure("has made several records of one row"));
            }
            let (key, value, mut headers) = input.fields(record).fields();
            let is_outdated = self.gets_results && *is_rejected && key.is_some();
            if is_outdated && !is_checked {
                return Err(rejected_result(out, index));
            }
            if self.deletes == Deletes::Converted && (key.is_some() || !*is_rejected) {
                out.outputs.extend(own);
                continue;
            }
            let bodies =
                own.iter().filter_map(|output| RecordBody::parse(output.body?.of(&out.payload)).ok());
            self.has_changed_keys |= bodies.clone().any(|body| body.key() != key);
            let mark =
                headers.find(|header| header.key == CHANGE_HEADER.as_bytes()).and_then(|header| header.value);
            if self.deletes == Deletes::Refused {
                if own.is_empty() && (value.is_none() || matches!(mark, Some(b"u" | b"d" | b"t"))) {
                    return Err(MISSED_CHANGE.to_owned());
                }
                out.outputs.extend(own);
                continue;
            }
            let has_lost_delete = key.is_some() && mark.is_none() && loses_delete(value, bodies);
            let is_tombstone = key.is_some() && value.is_none();
            // Compaction may have removed the delete before an insert.
            let is_new = mark == Some(b"c") && !self.is_compacted;
            let unchanged = OutputRecord { index, topic: None, partition: None, timestamp: None, body: None };
            let first = out.outputs.len();
            if (key.is_none() && is_truncate(mark, value)) || (is_tombstone && (own.is_empty() || is_checked))
            {
                *is_rejected = false;
                self.has_dropped |= is_tombstone && !is_rejected_row(input.fields(record));
                out.outputs.push(unchanged);
            } else if !is_outdated && (!(own.is_empty() || has_lost_delete) || *is_rejected || is_new) {
                out.outputs.extend(own);
            } else {
                self.has_dropped = true;
                let body = Some(put_tombstone(input.fields(record), &mut out.payload)?);
                out.outputs.push(OutputRecord { body, ..unchanged });
            }
            name_table(value.filter(|_| mark.is_none()), out, first);
        }
        out.rejected.retain(|rejected| is_rejected[rejected.index as usize]);
        if self.has_changed_keys && (is_checked || self.has_dropped) {
            return Err(failure("has changed the key of a row"));
        }
        Ok(())
    }

    /// True if a record is a captured change, which the pipeline takes as an event. Totals of rows can't follow that.
    fn spares(&mut self, record: RecordBody<'_>) -> Result<bool, String> {
        match self.forms.as_mut().map(|forms| forms.of(record)) {
            None | Some(Form::PlainRow) => Ok(false),
            Some(Form::Replacement) if self.deletes == Deletes::Checked => Err(CHANGES_AS_EVENTS.to_owned()),
            Some(_) => Ok(self.deletes != Deletes::Checked),
        }
    }
}

/// True if only the envelope says that a row is deleted, and an output no longer does.
fn loses_delete<'a>(value: Option<&[u8]>, mut outputs: impl Iterator<Item = RecordBody<'a>>) -> bool {
    const DELETE: &str = r#""d""#;
    is_envelope(value, DELETE) && outputs.any(|body| !is_envelope(body.fields().1, DELETE))
}

/// Gives the outputs from `first` on the name of their envelope's table.
fn name_table(envelope: Option<&[u8]>, out: &mut Transformed, first: usize) {
    for body in out.outputs[first..].iter_mut().filter_map(|output| output.body.as_mut()) {
        if let Some(table) = envelope.and_then(table_in_envelope) {
            *body = with_table(*body, &table, &mut out.payload);
        }
    }
}

/// Names the table in a header, because the plugin may have removed its name from the value.
fn with_table(body: Span, table: &str, payload: &mut Vec<u8>) -> Span {
    let bytes = body.of(payload).to_vec();
    let name = Header { key: TABLE_HEADER.as_bytes(), value: Some(table.as_bytes()) };
    match RecordBody::parse(&bytes).map(|body| body.fields()) {
        Ok((key, value, headers)) if headers.clone().last_of(name.key).is_none() => {
            put_body(payload, key, value, headers.chain([name]))
        }
        _ => body,
    }
}

/// Returns a batch in which the records with some indexes are tombstones.
pub(super) fn with_tombstones(
    input: &InputBatch,
    is_deleted: impl Fn(u32) -> bool,
) -> Result<InputBatch, String> {
    let mut out = Transformed::default();
    for (index, record) in (0..).zip(&input.records) {
        let body =
            is_deleted(index).then(|| put_tombstone(input.fields(record), &mut out.payload)).transpose()?;
        out.outputs.push(OutputRecord { index, topic: None, partition: None, timestamp: None, body });
    }
    Ok(next_input(input, &out))
}

fn put_tombstone(dropped: RecordBody<'_>, payload: &mut Vec<u8>) -> Result<Span, String> {
    let (key, value, headers) = dropped.fields();
    if key.is_none() {
        return Err(failure("has dropped a change that has no key"));
    }
    if str::from_utf8(value.unwrap_or_default()).is_ok_and(|json| json.contains(UNCHANGED))
        && headers.clone().all(|header| header.key != GONE_HEADER.as_bytes())
    {
        return Err("it has dropped a row with the placeholder of a large value, which may still match: capture the table \
                    with REPLICA IDENTITY FULL, or add `read: events` to the stage to keep such rows"
            .to_owned());
    }
    Ok(put_body(
        payload,
        key,
        None,
        headers.chain([Header { key: DROPPED_HEADER.as_bytes(), value: Some(&[]) }]),
    ))
}

fn failure(what: &str) -> String {
    format!(
        "it reads a table and {what}, so the results behind it would be wrong: write at most one record with the key of \
         each row, or add `read: events` to the stage if no row ever changes"
    )
}

fn rejected_result(out: &Transformed, index: u32) -> String {
    let reason = out.rejected.iter().find(|of| of.index == index).map_or("", |of| &of.reason);
    format!(
        "it has rejected a result ({reason}), so later totals would keep the earlier one: give the plugin a stage of its own"
    )
}
