//! Inserts, upserts and deletes rows in PostgreSQL, each record exactly once. `docs/plugins/postgres.md` is the manual.
//!
//! Each poll is one transaction, which also stores the offsets of its records. While the server works on it, the sink
//! commits the group's offsets of the poll before, and encodes the next one.

mod batch;
mod catalog;
mod change;
mod check;
mod config;
mod progress;
mod statements;
mod table;
mod transaction;
mod value;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use millstream_sdk::prelude::*;
use millstream_sdk::run::Partition;
use millstream_sdk::run::connector::{self, Figure};

use batch::{Batch, Encoder, Verb};
use catalog::Tables;
use check::check;
use config::Config;
use progress::Progress;
use transaction::{Database, Transaction, Written, is_same_partition, partition_of};

const POLL_TIME: Duration = Duration::from_secs(1);
/// The time to finish a transaction after the sink is told to stop.
const STOP_TIME: Duration = Duration::from_secs(10);
/// The descriptions of tables are read again after this time, and whenever a field has no column.
const CATALOG_TIME: Duration = Duration::from_secs(10);
/// For a TRUNCATE, the group is asked whether one of this many further partitions has an offset.
const PARTITIONS_ASKED: u32 = 16;

#[sink(check = check)]
fn postgres(sink: &mut Sink, config: &Config) -> Result<()> {
    connector::finish_on_stop(STOP_TIME);
    let mut database = Database::open(config)?;
    let tables = catalog::refresh(&mut database.connection, config, &[])?;
    let mut writer = Writer {
        config,
        database,
        tables,
        tables_read: Timestamp::now(),
        open: None,
        spread_topics: BTreeSet::new(),
        rows: [0; 2],
    };
    loop {
        match writer.poll(sink) {
            Ok(()) => {}
            Err(Error::Stopping) => return writer.finish(sink),
            Err(error) => return Err(error),
        }
    }
}

struct Writer<'c> {
    config: &'c Config,
    database: Database,
    tables: Tables,
    tables_read: Timestamp,
    /// The transaction of the last poll.
    open: Option<Transaction>,
    /// The topics that are known to have several partitions.
    spread_topics: BTreeSet<String>,
    /// The numbers of the rows that this instance has written and deleted.
    rows: [u64; 2],
}

impl Writer<'_> {
    fn poll(&mut self, sink: &mut Sink) -> Result<()> {
        let figures = [Figure::count("written", self.rows[0]), Figure::count("deleted", self.rows[1])];
        connector::set_status(&format!("writing to {}", self.config.connection.address()), &figures);
        let timeout = if self.open.is_some() { Duration::ZERO } else { POLL_TIME };
        let messages = sink.poll(self.config.max_records.get().into(), timeout)?;
        if messages.is_empty() {
            self.finish(sink)?;
            // This moves the offsets past the markers of transactions.
            return sink.commit().map(drop);
        }
        let progress = self.partitions(sink, &messages)?;
        let batch = self.encode(sink, &messages)?;
        let written = self.open.take().map(|open| self.database.finish(sink, open)).transpose()?;
        if written.as_ref().is_some_and(|written| written.stop.is_some()) {
            return self.commit(sink, written);
        }
        let begun = self.database.begin(messages, batch, progress);
        self.commit(sink, written)?;
        self.open = Some(begun?);
        Ok(())
    }

    /// Returns the partitions of the records, each with its progress key.
    fn partitions(&mut self, sink: &mut Sink, messages: &[Message]) -> Result<BTreeMap<Partition, Progress>> {
        let mut all = BTreeMap::new();
        for partition in messages.chunk_by(is_same_partition).map(|part| partition_of(&part[0])) {
            let key = sink.progress_key(&partition)?.ok_or_else(taken_over)?;
            all.insert(partition, Progress { key, ..Progress::default() });
        }
        let others = sink.assignment().into_iter().filter(|of| of.partition > 0);
        self.spread_topics.extend(others.map(|of| of.topic));
        Ok(all)
    }

    fn encode(&mut self, sink: &mut Sink, messages: &[Message]) -> Result<Batch> {
        let encode = |writer: &Self| {
            Encoder::new(writer.config, &writer.tables, &writer.spread_topics).encode(messages)
        };
        let mut batch = encode(self);
        let is_old = Timestamp::now().duration_since(self.tables_read).unsigned_abs() > CATALOG_TIME;
        if is_old || batch.as_ref().map_or(true, |batch| batch.lacks_names) {
            self.finish(sink)?;
            let tables = catalog::refresh(&mut self.database.connection, self.config, messages)?;
            let has_changed = tables.iter().any(|(name, table)| self.tables.get(name) != Some(table));
            if is_old {
                (self.tables, self.tables_read) = (Tables::new(), Timestamp::now());
            }
            self.tables.extend(tables);
            if has_changed {
                batch = encode(self);
            }
        }
        let batch = batch?;
        if self.config.truncate.is_none() && self.find_spread_topics(sink, messages, &batch)? {
            return encode(self);
        }
        Ok(batch)
    }

    /// Looks for other members' partitions of the topics that truncate a table. Returns true if it finds one.
    fn find_spread_topics(&mut self, sink: &Sink, messages: &[Message], batch: &Batch) -> Result<bool> {
        let truncates = batch.steps.iter().filter(|step| step.shape.verb == Verb::Truncate);
        let mut has_found = false;
        for topic in truncates.map(|step| &messages[step.record].topic).collect::<BTreeSet<_>>() {
            for partition in 1..=PARTITIONS_ASKED {
                if sink.committed(&Partition { topic: topic.clone(), partition })?.is_some() {
                    has_found |= self.spread_topics.insert(topic.clone());
                    break;
                }
            }
        }
        Ok(has_found)
    }

    /// Commits the open transaction, and then the group's offsets.
    fn finish(&mut self, sink: &mut Sink) -> Result<()> {
        let written = self.open.take().map(|open| self.database.finish(sink, open)).transpose()?;
        self.commit(sink, written)
    }

    fn commit(&mut self, sink: &mut Sink, written: Option<Written>) -> Result<()> {
        let Some(Written { offsets, rows, stop }) = written else { return Ok(()) };
        self.rows = [self.rows[0] + rows[0], self.rows[1] + rows[1]];
        metrics::counter("written", rows[0])?;
        metrics::counter("deleted", rows[1])?;
        if !sink.commit_offsets(&offsets)? {
            return Err(taken_over());
        }
        stop.map_or(Ok(()), Err)
    }
}

fn taken_over() -> Error {
    Error::retry("another member of the group has taken over the partitions")
}

#[cfg(test)]
mod tests;
