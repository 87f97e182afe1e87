//! Turns the changes of transactions into records, and leaves out those that the position has passed.

use std::collections::{BTreeMap, BTreeSet};

use millstream_sdk::prelude::*;
use postgres_client::{Failure, GONE_HEADER, MOVED_HEADER, PARTITIONED_HEADER};

use crate::capture::Capture;
use crate::config::{Format, OnTruncate, Unchanged};
use crate::history::Landmark;
use crate::layout::{Change, Kind, Layout, Origin};
use crate::lookup;
use crate::outbox::{Measured, Outbox};
use crate::pgoutput::{Old, Relation, Value};
use crate::position::{Lsn, Progress, READ_AGAIN, RESET, Read};
use crate::table::{Attribute, Table};

#[derive(Default)]
pub(crate) struct Changes {
    /// By the table's OID, with its place in the configuration.
    layouts: BTreeMap<u32, (usize, Layout)>,
    transaction: Transaction,
    /// The table that was described since the last change. The server describes a partition just before its first one.
    described: Option<u32>,
}

#[derive(Default)]
struct Transaction {
    origin: Origin,
    id: u32,
    landmark: Option<Landmark>,
    /// The partitions that were described in it.
    partitions: BTreeSet<u32>,
    /// True once queries are known to see it.
    is_visible: bool,
    /// The number of records of the current change so far.
    records: u32,
    /// True if the current change gives a row another key.
    is_move: bool,
    /// True if the current change is a DELETE from a partitioned table.
    may_be_move: bool,
}

impl Changes {
    pub(crate) fn begin(
        &mut self,
        outbox: &mut Outbox<'_>,
        id: u32,
        commit: Lsn,
        time_ms: i64,
    ) -> Result<()> {
        let position = &mut outbox.position;
        if commit < position.lsn || (position.is_inside() && commit > position.lsn) {
            let lsn = position.lsn;
            return Err(Error::stop(format!(
                "the server continues at {commit}, and the source at {lsn}. {RESET}"
            )));
        }
        position.advance(commit);
        self.transaction.landmark = Some(Landmark { lsn: commit, commit: Some((id, time_ms)) });
        self.transaction.partitions.clear();
        (self.transaction.id, self.transaction.is_visible) = (id, false);
        self.transaction.origin.begin(Kind::Transaction(id), commit, time_ms);
        Ok(())
    }

    /// Takes the columns that the following changes of a table have.
    pub(crate) fn describe(&mut self, capture: &mut Capture<'_>, relation: Relation) -> Result<()> {
        let Relation { oid, is_full, mut columns } = relation;
        self.described = Some(oid);
        let Some(at) = capture.tables.iter().position(|table| table.oid == oid) else { return Ok(()) };
        let has = |name: &String| columns.iter().any(|column| column.name == *name);
        let known = &capture.tables[at];
        if !is_full
            && !key_names(&columns).eq(key_names(&known.columns))
            && let Some(shape) = capture.outbox.position.shape(oid)
        {
            shape.note_other_key();
        }
        if !known.exclude.iter().all(has) || !known.key.iter().all(|column| has(&column.name)) {
            // This fails if an excluded column was renamed, whose values would otherwise be produced.
            capture.describe_again(at)?;
        }
        if capture.publication.may_send_generated() {
            self.transaction.find_generated(capture, at, &columns)?;
        }
        let Capture { config, sql, types, tables, .. } = capture;
        if is_full {
            mark_key(&tables[at], &mut columns)?;
        }
        self.layouts.insert(oid, (at, Layout::new(sql, types, config, &tables[at], columns)?));
        Ok(())
    }

    /// Notes the partition of the next change, which has the name of the whole table.
    pub(crate) fn note_partition(&mut self, outbox: &mut Outbox<'_>, table: u32) {
        if let Some(partition) = self.described.take().filter(|described| *described != table)
            && let Some(Progress { shape: Some(shape), redescribed, .. }) =
                outbox.position.tables.get_mut(&table)
        {
            let is_witness = shape
                .partitions
                .get(&partition)
                .is_some_and(|known| known.witness == Some(self.transaction.id));
            if !self.transaction.partitions.insert(partition) && is_witness {
                redescribed.insert(partition);
            }
            shape.note_change(partition, self.transaction.id);
        }
    }

    /// Notes a TRUNCATE. Like a change of a partition, it is noted again if its transaction is repeated.
    pub(crate) fn note_truncate(&mut self, outbox: &mut Outbox<'_>, tables: &[u32]) {
        self.described = None;
        for table in tables {
            if let Some(Progress { shape: Some(shape), is_truncated, .. }) =
                outbox.position.tables.get_mut(table)
            {
                *is_truncated = true;
                shape.note_truncate();
            }
        }
    }

    /// Counts a change. Unless the position has passed it, `produce` sends its records.
    pub(crate) fn count(
        &mut self,
        capture: &mut Capture<'_>,
        now_ms: i64,
        produce: impl FnOnce(&mut Self, &mut Capture<'_>) -> Result<()>,
    ) -> Result<()> {
        capture.outbox.position.landmark = self.transaction.landmark;
        let Transaction { origin, records, .. } = &mut self.transaction;
        (origin.index, origin.now_ms, *records) = (origin.index + 1, now_ms, 0);
        let index = origin.index;
        if index <= capture.outbox.position.changes {
            return Ok(());
        }
        self.transaction.is_move = false;
        self.transaction.may_be_move = false;
        if let Err(error) = produce(self, capture) {
            // The records before a change that stops the source are valid.
            if matches!(error, Error::Stop(_)) && capture.outbox.has_records() {
                capture.outbox.save()?;
            }
            return Err(error);
        }
        (capture.outbox.position.changes, capture.outbox.position.records) = (index, 0);
        Ok(())
    }

    /// Produces an INSERT, an UPDATE or a DELETE.
    pub(crate) fn row<'a>(
        &mut self,
        capture: &mut Capture<'_>,
        oid: u32,
        is_insert: bool,
        old: Option<Old<'a>>,
        mut new: Option<Vec<Value<'a>>>,
    ) -> Result<()> {
        let Some((at, layout)) = self.layouts.get(&oid) else { return Ok(()) };
        let before = old.as_ref().map(|old| (&old.values[..], old.is_whole));
        before.map(|(row, _)| row).into_iter().chain(new.as_deref()).try_for_each(|row| layout.check(row))?;
        if let (Some(old), Some(new)) = (&old, &mut new) {
            for (old, new) in old.values.iter().zip(new) {
                if let (Value::Text(_), Value::Unchanged) = (old, &new) {
                    *new = *old;
                }
            }
        }
        let is_reached = |capture: &mut Capture<'_>, row: &[Value<'_>]| {
            lookup::is_reached(&mut capture.sql, capture.outbox.position.read(oid), layout, row)
        };
        let is_plain = capture.config.format == Format::Rows;
        if is_plain && layout.key.is_empty() && !is_insert && *capture.outbox.position.read(oid) == Read::All
        {
            let reason = "plain rows can't show an UPDATE or a DELETE of a table without a key: use `format: debezium`";
            return Err(capture.tables[*at].refused(reason));
        }
        if !is_insert && capture.tables[*at].key.is_empty() && capture.outbox.position.was_reset(oid) {
            // A reset must get past any change, so this stops the source only once.
            capture.outbox.position.progress(oid)?.was_reset = false;
            capture.outbox.save()?;
            return Err(capture.tables[*at]
                .refused("it has no key by which its rows from before the reset could be removed"));
        }
        let removed = before.filter(|(old, _)| new.as_ref().is_none_or(|new| !layout.has_same_key(old, new)));
        self.transaction.is_move = removed.is_some() && new.is_some();
        self.transaction.may_be_move = new.is_none() && capture.tables[*at].is_partitioned;
        let mut removed_key = 0;
        let mut added_key = 0;
        if let Some((row, _)) = removed
            && let is_counted = is_reached(capture, row)?
            && (is_counted
                || (capture.outbox.position.was_reset(oid) && has_present_key(layout, &capture.tables[*at])))
        {
            removed_key = if is_counted { layout.key_hash(row) } else { 0 };
            let transaction = &mut self.transaction;
            if !is_plain {
                transaction.produce(&mut capture.outbox, layout, Change { op: b'd', before, after: None })?;
            }
            if !layout.key.is_empty() {
                let sent = transaction.send(&mut capture.outbox, layout.tombstone(row));
                sent.map_err(|error| layout.refusal(error, Some(row)))?;
            }
        }
        match new {
            Some(new) if is_reached(capture, &new)? => {
                let change = if is_insert || removed.is_some() {
                    Change { op: b'c', before: None, after: Some(&new) }
                } else {
                    Change { op: b'u', before: before.filter(|(_, is_whole)| *is_whole), after: Some(&new) }
                };
                if is_insert || removed.is_some() {
                    added_key = layout.key_hash(&new);
                }
                self.transaction.complete(capture, *at, layout, change)?;
            }
            None if old.is_none() => return Err(Failure::malformed().into()),
            _ => {}
        }
        // This comes last: a position that is saved between two records of a change repeats the change.
        capture.outbox.position.count_keys(oid, added_key, removed_key);
        Ok(())
    }

    pub(crate) fn truncate(&mut self, capture: &mut Capture<'_>, tables: &[u32]) -> Result<()> {
        for oid in tables {
            let is_begun = *capture.outbox.position.read(*oid) != Read::Nothing;
            let has_rows = is_begun || capture.outbox.position.was_reset(*oid);
            let Some((at, layout)) = self.layouts.get(oid).filter(|_| has_rows) else { continue };
            match capture.config.on_truncate() {
                // The rows from before a reset have another series of epochs, so a record would not delete them.
                OnTruncate::Record if is_begun => {
                    self.transaction.produce(
                        &mut capture.outbox,
                        layout,
                        Change { op: b't', ..Change::default() },
                    )?;
                }
                OnTruncate::Skip => {
                    log::warn(format!(
                        "table {} was truncated, and its rows stay in the topic",
                        layout.label
                    ));
                    metrics::counter("truncates_skipped", 1)?;
                }
                OnTruncate::Record | OnTruncate::Stop => {
                    let reason =
                        "it was truncated. To go on and leave its rows in the topic, set `on_truncate: skip`";
                    return Err(capture.tables[*at].refused(reason));
                }
            }
            capture.outbox.position.progress(*oid)?.keys = Some(0);
        }
        Ok(())
    }
}

impl Transaction {
    /// Updates the names of a table's generated columns, which the server's description does not mark.
    fn find_generated(&self, capture: &mut Capture<'_>, at: usize, columns: &[Attribute]) -> Result<()> {
        let table = &mut capture.tables[at];
        let names = &mut capture.outbox.position.progress(table.oid)?.generated;
        let is_known = |name| names.contains(name) || table.columns.iter().any(|known| known.name == *name);
        if !columns.iter().map(|column| &column.name).all(is_known) {
            lookup::await_commit(&mut capture.sql, self.id)?;
        }
        let query =
            format!("SELECT attname, attgenerated <> '' FROM pg_attribute WHERE attrelid = {}", table.oid);
        for row in capture.sql.query(&query)? {
            if row.flag(1) {
                names.insert(row.text(0).to_owned());
            } else {
                names.remove(row.text(0));
            }
        }
        table.generated = names.iter().cloned().collect();
        Ok(())
    }

    /// Produces a new row. Its unchanged values are read if the configuration says so, or if its key is new: no consumer
    /// has them under that key.
    fn complete(
        &mut self,
        capture: &mut Capture<'_>,
        table: usize,
        layout: &Layout,
        change: Change<'_>,
    ) -> Result<()> {
        let row = change.after.unwrap_or_default();
        let must_read = (change.op == b'c' || capture.config.unchanged_values != Unchanged::Placeholder)
            && !layout.key.is_empty();
        if !must_read || !layout.fields.iter().any(|field| row[field.at] == Value::Unchanged) {
            return self.produce(&mut capture.outbox, layout, change);
        }
        if capture.config.unchanged_values == Unchanged::Stop {
            return Err(capture.tables[table].refused(
                "an UPDATE lacks a large value that it has left unchanged. Give the table REPLICA IDENTITY FULL for later \
                 changes, and set `unchanged_values` to read or placeholder to get past this one",
            ));
        }
        let places: Vec<_> =
            layout.fields.iter().map(|field| field.at).filter(|at| row[*at] == Value::Unchanged).collect();
        if !self.is_visible {
            lookup::await_commit(&mut capture.sql, self.id)?;
            self.is_visible = true;
        }
        let current = lookup::current_values(&mut capture.sql, &capture.tables[table], layout, row, &places)?;
        let Some(current) = current else {
            let record = layout.record(change, &self.origin).header(GONE_HEADER, "true");
            return self.send(&mut capture.outbox, record).map_err(|error| layout.refusal(error, Some(row)));
        };
        let mut row = row.to_vec();
        for (at, value) in places.iter().zip(&current.0) {
            row[*at] = value.as_ref().map_or(Value::Null, |text| Value::Text(text.as_bytes()));
        }
        self.produce(&mut capture.outbox, layout, Change { after: Some(&row), ..change })
    }

    fn produce(&mut self, outbox: &mut Outbox<'_>, layout: &Layout, change: Change<'_>) -> Result<()> {
        let sent = self.send(outbox, layout.record(change, &self.origin));
        sent.map_err(|error| layout.refusal(error, change.after.or(change.before.map(|(row, _)| row))))
    }

    fn send(&mut self, outbox: &mut Outbox<'_>, mut record: Measured) -> Result<()> {
        self.records += 1;
        if self.records <= outbox.position.records {
            return Ok(());
        }
        if outbox.is_full() {
            outbox.save()?;
        }
        if self.is_move {
            record = record.header(MOVED_HEADER, &format!("{}:{}", self.id, self.origin.index));
        }
        if self.may_be_move {
            record = record.header(PARTITIONED_HEADER, "true");
        }
        outbox.send(record)?;
        outbox.position.records = self.records;
        Ok(())
    }
}

fn has_present_key(layout: &Layout, table: &Table) -> bool {
    !layout.key.is_empty() && key_names(&layout.columns).eq(key_names(&table.columns))
}

fn key_names(columns: &[Attribute]) -> impl Iterator<Item = &String> {
    columns.iter().filter(|column| column.is_key).map(|column| &column.name)
}

/// Marks the columns of the catalog's key. A column that was renamed since the change is found by its place.
fn mark_key(table: &Table, columns: &mut [Attribute]) -> Result<()> {
    columns.iter_mut().for_each(|column| column.is_key = false);
    let mut columns: Vec<_> =
        columns.iter_mut().filter(|column| !table.generated.contains(&column.name)).collect();
    for (place, wanted) in table.columns.iter().enumerate().filter(|(_, column)| column.is_key) {
        let is_renamed = |column: &&mut Attribute| {
            column.type_oid == wanted.type_oid && !table.columns.iter().any(|known| known.name == column.name)
        };
        let by_name = columns.iter().position(|column| column.name == wanted.name);
        let Some(at) = by_name.or(columns.get(place).is_some_and(is_renamed).then_some(place)) else {
            return Err(
                table.refused(&format!("a change lacks the key's column {:?}. {READ_AGAIN}", wanted.name))
            );
        };
        columns[at].is_key = true;
    }
    Ok(())
}
