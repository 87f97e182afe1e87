//! Finds the statements that change rows without events, such as ADD COLUMN with a default, or DROP of a partition.
//!
//! Rows that are new or have other values are read again. Rows that are gone can't be named any more, so
//! `on_stale_rows` decides. The catalog is ahead of the stream, which may still bring a TRUNCATE of the whole table, or
//! the first change of a partition. So a difference is judged only after the stream has caught up with it.

use std::collections::BTreeMap;

use millstream_sdk::prelude::*;

use crate::capture::Capture;
use crate::catalog::{Catalog, Entry};
use crate::config::{Format, OnStaleRows};
use crate::layout::{Change, Kind, Layout, Origin};
use crate::position::{Lsn, Read};
use crate::shape::Shape;
use crate::verdict::{Judge, Verdict};

#[derive(Default)]
pub(crate) struct Watch {
    /// The entries that differ from their shapes, by OID, each with the end of the WAL when it was first seen.
    waiting: BTreeMap<u32, (Entry, Lsn)>,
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
        let end = Lsn::parse(capture.sql.row("SELECT pg_current_wal_lsn()")?.text(0))?;
        let mut waited = std::mem::take(&mut self.waiting);
        for at in 0..capture.tables.len() {
            let oid = capture.tables[at].oid;
            let lsn = capture.outbox.position.lsn;
            let (Some(entry), Some(shape)) = (entries.remove(&oid), capture.outbox.position.shape(oid))
            else {
                continue;
            };
            let mut next = shape.next(&entry);
            let is_unchanged = next == *shape;
            next.horizon = Some(horizon);
            if is_unchanged {
                capture.outbox.position.progress(oid)?.set_shape(next);
                continue;
            }
            match waited.remove(&oid).filter(|(earlier, _)| *earlier == entry) {
                Some((_, seen)) if lsn >= seen => {
                    let shape = shape.clone();
                    // The records so far are valid, also if the source stops now.
                    capture.outbox.save()?;
                    let progress = capture.outbox.position.progress(oid)?;
                    let judge =
                        Judge { sql: &mut capture.sql, table: &capture.tables[at], progress, shape: &shape };
                    let verdict = judge.verdict(&entry)?;
                    for (_, partition) in
                        next.partitions.iter_mut().filter(|(oid, _)| verdict.attached.contains(oid))
                    {
                        partition.witness.get_or_insert(horizon);
                    }
                    act(capture, at, verdict, next, now_ms)?;
                }
                earlier => _ = self.waiting.insert(oid, earlier.unwrap_or((entry, end))),
            }
        }
        Ok(capture.outbox.position.needs_snapshot())
    }
}

/// Saves the table's new shape together with the work that the verdict calls for, or stops the source.
fn act(capture: &mut Capture<'_>, at: usize, verdict: Verdict, shape: Shape, now_ms: i64) -> Result<()> {
    capture.describe_again(at)?;
    let Capture { config, tables, outbox, .. } = capture;
    let table = &tables[at];
    let label = table.label();
    let Verdict { mut stale, mut doubt, altered, attached, mut rewritten } = verdict;
    let progress = outbox.position.progress(table.oid)?;
    // Some of the attached rows may have been counted with their changes.
    progress.keys.take_if(|_| !attached.is_empty());
    if stale.is_some() || progress.keys.is_none() || config.on_stale_rows == OnStaleRows::Skip {
        stale = stale.or(doubt.take());
        rewritten.clear();
    }
    let partitions = [attached, rewritten].concat();
    let mut again = match altered {
        Some(reason) => Some((reason, Vec::new())),
        None if partitions.is_empty() => None,
        None => Some(("a partition with rows was attached or rewritten".to_owned(), partitions)),
    };
    if let Some((reason, _)) = again.take_if(|_| !config.read_again) {
        log::warn(format!("table {label}: {reason}. Its rows are not read again, as `read_again` says"));
        metrics::counter("alterations_skipped", 1)?;
    }
    if let Some((reason, _)) = again.take_if(|_| table.key.is_empty()) {
        stale = Some(format!("{reason}, and it has no key by which its rows could be replaced"));
    }
    progress.set_shape(shape);
    progress.doubt = doubt;
    if let Some((reason, partitions)) = again {
        log::info(format!("table {label}: {reason}, so the source reads its rows"));
        progress.read = Read::Nothing;
        progress.again = Some(partitions);
    }
    settle(capture, at, stale, now_ms)
}

/// Does what `on_stale_rows` says if the topic has stale rows. Saves the position unless the source stops.
pub(crate) fn settle(capture: &mut Capture<'_>, at: usize, stale: Option<String>, now_ms: i64) -> Result<()> {
    let Capture { config, sql, types, tables, outbox, .. } = capture;
    let table = &tables[at];
    let label = table.label();
    let progress = outbox.position.progress(table.oid)?;
    if stale.is_some() {
        progress.keys = None;
        progress.doubt = None;
    }
    match (stale, config.on_stale_rows) {
        (Some(reason), OnStaleRows::Stop) => {
            let remedy = match config.format {
                Format::Debezium => "Set `on_stale_rows: reload` to produce a TRUNCATE and all rows",
                Format::Rows => "Empty the topic and its copies, and reset the source",
            };
            return Err(table.refused(&format!(
                "{reason}. PostgreSQL sends no changes for that, so the topic may have rows that the table lacks. {remedy}, \
                 or set `on_stale_rows: skip` to keep those rows"
            )));
        }
        (Some(reason), OnStaleRows::Reload) => {
            log::warn(format!("table {label}: {reason}. A TRUNCATE and all rows follow"));
            progress.again = None;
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
    outbox.save()
}
