//! Finds the statements that change rows without events, such as ADD COLUMN with a default, or DROP of a partition.
//!
//! Rows that are new or have other values are read again. Rows that are gone can't be named any more, so
//! `on_stale_rows` decides. The catalog is ahead of the stream, which may still bring a TRUNCATE of the whole table, or
//! the first change of a partition. So a difference is judged only after the stream has caught up with it.

use std::collections::BTreeMap;

use millstream_sdk::prelude::*;
use postgres_client::{Connection, Failure, literal};

use crate::capture::Capture;
use crate::catalog::{Catalog, Entry};
use crate::config::{Format, OnStaleRows};
use crate::layout::{Change, Kind, Layout, Origin};
use crate::position::{Lsn, Read};
use crate::shape::{Effect, Shape, is_before};
use crate::table::Table;

/// The most rows of a partition that are searched for one that proves that it was not truncated.
const WITNESS_ROWS_MAX: u32 = 100_000;

#[derive(Default)]
pub(crate) struct Watch {
    /// The entries that differ from their shapes, by OID, each with the end of the WAL when it was first seen.
    waiting: BTreeMap<u32, (Entry, Lsn)>,
}

/// The difference between a table and its records.
#[derive(Default)]
struct Verdict {
    /// The reason why the topic may have rows that the table lacks.
    stale: Option<String>,
    /// The reason why all rows may have other values.
    altered: Option<String>,
    /// The partitions that were attached with rows.
    attached: Vec<u32>,
}

impl Watch {
    pub(crate) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Compares the tables with their shapes, between two transactions. Returns true if a table must be read.
    pub(crate) fn compare(&mut self, capture: &mut Capture<'_>, now_ms: i64) -> Result<bool> {
        if !capture.config.watches_tables() {
            return Ok(false);
        }
        let Catalog { horizon, tables: mut entries } = Catalog::read(&mut capture.sql, &capture.tables)?;
        let end = capture.sql.query("SELECT pg_current_wal_lsn()")?;
        let end = Lsn::parse(end.first().ok_or_else(Failure::malformed)?.text(0))?;
        let mut waited = std::mem::take(&mut self.waiting);
        for at in 0..capture.tables.len() {
            let oid = capture.tables[at].oid;
            let lsn = capture.outbox.position.lsn;
            let (Some(entry), Some(shape)) = (entries.remove(&oid), capture.outbox.position.shape(oid))
            else {
                continue;
            };
            if shape.next(&entry) == *shape {
                shape.note_unchanged(horizon);
                continue;
            }
            match waited.remove(&oid).filter(|(earlier, _)| *earlier == entry) {
                Some((_, seen)) if lsn >= seen => {
                    let shape = shape.clone();
                    // The records so far are valid, also if the source stops now.
                    capture.outbox.save()?;
                    let verdict = judge(&mut capture.sql, &capture.tables[at], &shape, &entry)?;
                    let mut shape = shape.next(&entry);
                    for (_, partition) in
                        shape.partitions.iter_mut().filter(|(oid, _)| verdict.attached.contains(oid))
                    {
                        partition.witness.get_or_insert(horizon);
                    }
                    act(capture, at, verdict, shape, now_ms)?;
                }
                earlier => _ = self.waiting.insert(oid, earlier.unwrap_or((entry, end))),
            }
        }
        Ok(capture.outbox.position.tables.values().any(|progress| progress.read != Read::All))
    }
}

fn judge(sql: &mut Connection, table: &Table, shape: &Shape, entry: &Entry) -> Result<Verdict> {
    let mut verdict = Verdict::default();
    match shape.effect(entry) {
        Effect::Keys => verdict.stale = Some("its key was altered".to_owned()),
        Effect::Values(reason) => verdict.altered = Some(reason),
        Effect::Added(columns) if columns.is_empty() => {}
        Effect::Added(columns) => {
            let names: Vec<_> = columns.iter().map(|name| literal(name)).collect();
            let filled = sql.query(&format!(
                "SELECT attname FROM pg_class c JOIN pg_attribute ON attrelid = c.oid \
                 WHERE {} AND atthasmissing AND attname IN ({}) LIMIT 1",
                table.with_partitions(),
                names.join(", ")
            ))?;
            verdict.altered =
                filled.first().map(|row| format!("the column {:?} was added with a default", row.text(0)));
        }
    }
    for (oid, known) in &shape.partitions {
        let Some(witness) = known.witness else { continue };
        match entry.leaves.get(oid).filter(|leaf| known.link == 0 || known.link == leaf.link) {
            None => verdict.stale = Some("a partition was dropped or detached".to_owned()),
            Some(leaf) if leaf.file == known.file || is_before(leaf.altered_by, witness) => {}
            // VACUUM FULL and CLUSTER keep the transaction of each row.
            Some(_) if has_row(sql, table, *oid, Some(witness))? => {}
            Some(leaf) => {
                verdict.stale = Some(format!("the partition {} was truncated or rewritten", leaf.name))
            }
        }
    }
    for (oid, leaf) in &entry.leaves {
        let is_new = shape.partitions.get(oid).is_none_or(|known| known.link != leaf.link);
        if is_new && !was_never_attached(sql, table, *oid)? && has_row(sql, table, *oid, None)? {
            verdict.attached.push(*oid);
        }
    }
    Ok(verdict)
}

/// Returns true if a partition has a row, or one that `witness` or an earlier transaction has written.
fn has_row(sql: &mut Connection, table: &Table, partition: u32, witness: Option<u32>) -> Result<bool> {
    let rows =
        format!("SELECT xmin AS writer FROM {} WHERE {}", table.in_sql(), Table::rows_of(sql, &[partition])?);
    // Ids wrap around, and only the quarter after the witness is later than it.
    let is_early = |witness| format!("((writer::text::bigint - {witness} - 1) & 4294967295) >= 1073741824");
    let condition = witness.map_or("true".to_owned(), is_early);
    let found =
        sql.query(&format!("SELECT FROM ({rows} LIMIT {WITNESS_ROWS_MAX}) rows WHERE {condition} LIMIT 1"));
    let found =
        found.map_err(|failure| failure.during(&format!("can't read a partition of {}", table.label())))?;
    Ok(!found.is_empty())
}

/// Returns true if a partition and its parents were created as partitions, so that all rows have had events. ATTACH
/// updates the catalog's row of each ordinary column, and never that of a system column.
fn was_never_attached(sql: &mut Connection, table: &Table, partition: u32) -> Result<bool> {
    let attached = sql.query(&format!(
        "SELECT FROM pg_partition_ancestors({partition}) c (oid) WHERE {} AND c.oid <> {} AND NOT EXISTS ( \
           SELECT FROM pg_attribute a JOIN pg_attribute s USING (attrelid) WHERE attrelid = c.oid AND a.attnum > 0 \
             AND NOT a.attisdropped AND s.attnum = -1 AND a.xmin = s.xmin AND a.cmin = s.cmin)",
        table.with_partitions(),
        table.oid
    ))?;
    Ok(attached.is_empty())
}

/// Saves the table's new shape together with the work that the verdict calls for, or stops the source.
fn act(capture: &mut Capture<'_>, at: usize, verdict: Verdict, shape: Shape, now_ms: i64) -> Result<()> {
    capture.describe_again(at)?;
    let Capture { config, sql, types, tables, outbox, .. } = capture;
    let table = &tables[at];
    let label = table.label();
    let Verdict { mut stale, altered, attached } = verdict;
    let mut again = match altered {
        Some(reason) => Some((reason, Vec::new())),
        None => (!attached.is_empty()).then(|| ("a partition with rows was attached".to_owned(), attached)),
    };
    if let Some((reason, _)) = again.take_if(|_| !config.read_again) {
        log::warn(format!("table {label}: {reason}. Its rows are not read again, as `read_again` says"));
        metrics::counter("alterations_skipped", 1)?;
    }
    if let Some((reason, _)) = again.take_if(|_| table.key.is_empty()) {
        stale = Some(format!("{reason}, and it has no key by which its rows could be replaced"));
    }
    let progress = outbox.position.tables.get_mut(&table.oid).ok_or_else(Failure::malformed)?;
    match (stale, config.on_stale_rows) {
        (Some(reason), OnStaleRows::Stop) => {
            let remedy = match config.format {
                Format::Debezium => "Set `on_stale_rows: reload` to produce a TRUNCATE and all rows",
                Format::Rows => "Empty the topic and its copies, and reset the source",
            };
            return Err(table.refused(&format!(
                "{reason}. PostgreSQL sends no changes for that, so the topic has rows that the table lacks. {remedy}, \
                 or set `on_stale_rows: skip` to keep those rows"
            )));
        }
        (Some(reason), OnStaleRows::Reload) => {
            log::warn(format!("table {label}: {reason}. A TRUNCATE and all rows follow"));
            progress.read = Read::Nothing;
            progress.shape = None;
            let mut origin = Origin::default();
            origin.now_ms = now_ms;
            origin.begin(Kind::Snapshot, outbox.position.lsn, now_ms);
            let layout = Layout::new(sql, types, config, table, Vec::new())?;
            let record = layout.record(Change { op: b't', ..Change::default() }, &origin);
            outbox.send(record).map_err(|error| layout.refusal(error, None))?;
            return outbox.save();
        }
        (Some(reason), OnStaleRows::Skip) => {
            log::warn(format!(
                "table {label}: {reason}. Its former rows stay in the topic, as `on_stale_rows` says"
            ));
            metrics::counter("alterations_skipped", 1)?;
        }
        (None, _) => {}
    }
    progress.shape = Some(shape);
    if let Some((reason, partitions)) = again {
        log::info(format!("table {label}: {reason}, so the source reads its rows"));
        progress.read = Read::Nothing;
        progress.again = Some(partitions);
    }
    outbox.save()
}
