//! Orders a TRUNCATE with the rows of other partitions, by the epoch that capture gives to each record.
//!
//! The table of offsets has the epoch of the last TRUNCATE that was applied. A row of an earlier epoch is skipped. A row
//! of a later epoch is early: it is written, and its key goes into a journal, so that the TRUNCATE spares it. So no
//! partition waits for another one, and a TRUNCATE that a stage has filtered out deletes nothing.

use std::collections::{BTreeMap, BTreeSet};

use millstream_sdk::prelude::*;
use postgres_client::{Connection, Epoch, literal};

use crate::batch::{Batch, Shape, Step, Verb, reshape};
use crate::change::{OP_HEADER, Place, header};
use crate::config::Truncate;
use crate::progress::{EARLY_INSERT_ROW, EARLY_KEY_ROW, EPOCH_ROW, Offsets};
use crate::rejection::Rejection;
use crate::table::Table;
use crate::transaction::Database;

/// The first half of the advisory locks that keep writers out of a table while it is truncated.
const LOCK_CLASS: i32 = 1_835_625_580;
const NO_KEY: &str = "the record is a TRUNCATE, and later rows of other partitions were inserted before it: give the \
                      table a primary key, use a topic with one partition, or set `truncate` to apply or skip";

/// Writes the statements that keep the journal of one table and series.
#[derive(Clone, Debug)]
pub(crate) struct Journal {
    offsets: String,
    /// The group and the table.
    scope: String,
    epoch: Epoch,
    /// For a TRUNCATE: true if the journal has entries.
    pub(crate) has_entries: bool,
}

/// The state of one table, after the steps so far.
#[derive(Default)]
struct State {
    /// The last TRUNCATE of each series.
    applied: BTreeMap<u32, Epoch>,
    /// The early rows of this batch: their epochs, and true if they were inserted without a key.
    early: Vec<(Epoch, bool)>,
}

/// Removes the steps that a TRUNCATE has overtaken, and gives a journal to early rows and to TRUNCATEs.
pub(crate) fn plan(database: &mut Database<'_>, batch: &mut Batch, messages: &[Message]) -> Result<()> {
    let Database { connection, offsets, config, .. } = database;
    let mut states = lock(connection, offsets, &batch.steps)?;
    let mut skipped = BTreeSet::new();
    for run in batch.steps.chunk_by_mut(Step::has_shape_of) {
        let Shape { table, verb, epoch, .. } = &*run[0].shape;
        let Some(state) = states.get_mut(&table.quoted) else { continue };
        let records = run.iter().map(|step| step.record);
        let Some(epoch) = *epoch else {
            skipped.extend(records.filter(|record| state.has_overtaken(&messages[*record])));
            continue;
        };
        let applied = state.applied.get(&epoch.series).map_or(0, |applied| applied.number);
        if epoch.number < applied || (epoch.number == applied && *verb == Verb::Truncate) {
            skipped.extend(records);
            continue;
        }
        if epoch.number == applied || *verb == Verb::Delete {
            continue;
        }
        let scope = scope(offsets, &table.quoted);
        let mut journal = Journal { offsets: offsets.table.clone(), scope, epoch, has_entries: false };
        if *verb == Verb::Truncate {
            if table.columns.is_empty() && Offsets::exists(connection, &table.quoted)? {
                return Err(Error::retry("another member has created the table that a record truncates"));
            }
            let blocking = journal.read(connection, state)?;
            if blocking && config.truncate != Some(Truncate::Apply) {
                batch.refused.extend(records.map(|record| (record, Rejection::Other(NO_KEY.to_owned()))));
                continue;
            }
            state.applied.insert(epoch.series, epoch);
        } else {
            state.early.push((epoch, *verb == Verb::Insert));
        }
        reshape(run, |shape| shape.journal = Some(journal));
    }
    batch.steps.retain(|step| !skipped.contains(&step.record) && !batch.refused.contains_key(&step.record));
    batch.counted.extend(skipped.into_iter().map(|record| (record, "truncated_records_skipped")));
    Ok(())
}

/// Locks and reads the epochs of the steps' tables. The locks are sorted, so members can't wait for each other.
fn lock(connection: &mut Connection, offsets: &Offsets, steps: &[Step]) -> Result<BTreeMap<String, State>> {
    let mut is_truncated: BTreeMap<&str, bool> = BTreeMap::new();
    let shapes = steps.chunk_by(Step::has_shape_of).map(|run| &run[0].shape);
    for shape in shapes.filter(|shape| shape.is_captured || shape.epoch.is_some()) {
        *is_truncated.entry(&shape.table.quoted).or_default() |= shape.verb == Verb::Truncate;
    }
    let mut states = BTreeMap::new();
    let mut sql = String::new();
    for (table, is_truncated) in is_truncated {
        let scope = literal(&scope(offsets, table));
        let shared = if is_truncated { "" } else { "_shared" };
        sql += &format!(
            "SELECT pg_catalog.pg_advisory_xact_lock{shared}({LOCK_CLASS}, pg_catalog.hashtext({scope})); \
             SELECT {}, refused FROM {} WHERE progress_key = {scope} AND partition = {EPOCH_ROW};",
            literal(table),
            offsets.table
        );
        states.insert(table.to_owned(), State::default());
    }
    if !sql.is_empty() {
        for row in connection.query(&sql)? {
            if let Some((state, epoch)) = states.get_mut(row.text(0)).zip(Epoch::parse(row.text(1))) {
                state.applied.insert(epoch.series, epoch);
            }
        }
    }
    Ok(states)
}

pub(crate) fn scope(offsets: &Offsets, table: &str) -> String {
    format!("{} {table}", offsets.group)
}

impl State {
    /// Returns true if an older version of capture, which wrote no epochs, produced the record before a TRUNCATE.
    fn has_overtaken(&self, message: &Message) -> bool {
        let Some(lsn) = self.applied.values().map(|epoch| epoch.lsn).max() else { return false };
        header(message, OP_HEADER).is_some() && Place::of(message).is_some_and(|place| place.lsn <= lsn)
    }
}

impl Journal {
    /// Looks for entries. Returns true if this TRUNCATE would have to spare rows without a key.
    fn read(&mut self, connection: &mut Connection, state: &State) -> Result<bool> {
        let Epoch { series, number, .. } = self.epoch;
        let stored = connection.query(&format!(
            "SELECT DISTINCT partition = {EARLY_INSERT_ROW} AND next_offset >= {number} FROM {} WHERE progress_key = {}",
            self.offsets, self.name()
        ))?;
        let early = state.early.iter().filter(|(epoch, _)| epoch.series == series);
        let early = early.map(|(epoch, lacks_key)| *lacks_key && epoch.number >= number);
        let entries: Vec<bool> = stored.iter().map(|row| row.flag(0)).chain(early).collect();
        self.has_entries = !entries.is_empty();
        Ok(entries.contains(&true))
    }

    /// Returns the statement that notes the rows with these keys, which are a list like `(1),(2)`.
    pub(crate) fn note_keys(&self, table: &Table, keys: &str) -> String {
        let rows = format!(
            "SELECT DISTINCT {}, {}, {EARLY_KEY_ROW}, {}, '' FROM {} target WHERE ({}) IN ({keys})",
            self.name(),
            key_hash(table),
            self.epoch.number,
            table.quoted,
            table.names(&table.key)
        );
        self.insert(&rows, "UPDATE SET next_offset = excluded.next_offset")
    }

    /// Returns the statement that notes that rows were inserted without a key.
    pub(crate) fn note_inserts(&self) -> String {
        let number = self.epoch.number;
        self.insert(
            &format!("VALUES ({}, '{number}', {EARLY_INSERT_ROW}, {number}, '')", self.name()),
            "NOTHING",
        )
    }

    /// Returns the condition for the rows that this TRUNCATE deletes. `hash` is the SQL for the hash of their key.
    pub(crate) fn is_older(&self, hash: &str) -> String {
        format!(
            "NOT EXISTS (SELECT FROM {} journal WHERE progress_key = {} AND topic = {hash} AND next_offset >= {})",
            self.offsets,
            self.name(),
            self.epoch.number
        )
    }

    /// Returns the statements that note this TRUNCATE, and remove the entries that were waiting for it.
    pub(crate) fn note_truncate(&self) -> String {
        let Self { offsets, scope, epoch, has_entries } = self;
        let row = format!("VALUES ({}, '{:x}', {EPOCH_ROW}, 0, '{epoch}')", literal(scope), epoch.series);
        let mut sql = self.insert(&row, "UPDATE SET refused = excluded.refused");
        if *has_entries {
            let name = self.name();
            sql += &format!(
                "DELETE FROM {offsets} WHERE progress_key = {name} AND next_offset <= {};",
                epoch.number
            );
        }
        sql
    }

    fn name(&self) -> String {
        literal(&format!("{} {:x}", self.scope, self.epoch.series))
    }

    fn insert(&self, rows: &str, on_conflict: &str) -> String {
        format!(
            "INSERT INTO {} (progress_key, topic, partition, next_offset, refused) {rows} \
             ON CONFLICT (progress_key, topic, partition) DO {on_conflict};",
            self.offsets
        )
    }
}

/// Returns the SQL for a hash of the key of the row `target`. The key itself may be too long for the journal's index.
pub(crate) fn key_hash(table: &Table) -> String {
    let columns: Vec<_> =
        table.key.iter().map(|place| format!("target.{}", table.columns[*place].quoted)).collect();
    format!(
        "pg_catalog.encode(pg_catalog.sha256(pg_catalog.textsend(ROW({})::text)), 'base64')",
        columns.join(", ")
    )
}
