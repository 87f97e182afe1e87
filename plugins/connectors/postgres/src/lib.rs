//! Inserts, upserts and deletes rows in PostgreSQL, each record exactly once. `docs/guides/postgres.md` is the manual.
//!
//! Each poll is one transaction, which also stores the offsets of its records. While the server works on it, the sink
//! commits the group's offsets of the poll before, and encodes the next one.

mod batch;
mod catalog;
mod change;
mod check;
mod config;
mod connect_schema;
mod copied;
mod epochs;
mod leftovers;
mod moves;
mod number;
mod progress;
mod refusal;
mod rejection;
mod reorder;
mod spellings;
mod statements;
mod table;
mod ties;
mod time;
mod transaction;
mod value;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use millstream_sdk::description::{Description, Reads, Takes};
use millstream_sdk::prelude::*;
use millstream_sdk::run::Partition;
use millstream_sdk::run::connector::{self, Figure};

use batch::{Batch, Encoder, Verb};
use catalog::Tables;
use change::Place;
use check::check;
use config::Config;
use progress::{Offsets, Progress};
use table::Table;
use transaction::{Begun, Database, OnBreach, Transaction, Written, is_same_partition, partition_of};

const POLL_TIME: Duration = Duration::from_secs(1);
/// The time to finish a transaction after the sink is told to stop.
const STOP_TIME: Duration = Duration::from_secs(10);
/// The records of the first transaction. Each later one may have `GROWTH` times as many, if the table is fast enough.
const RECORDS_MIN: u32 = 16;
const GROWTH: u32 = 8;
/// The time that a transaction should take at most, unless the connection has a short timeout.
const TRANSACTION_TIME: Duration = Duration::from_secs(5);
/// The group's offsets are committed after this many bytes of dead letters. If the node's queue were full, it would write
/// the letters without the offsets, and a crash would repeat them.
const LETTERS_BYTES_MAX: usize = 768 * 1024;
/// The most bytes that the node adds to a dead letter, beside its reason.
const LETTER_HEADERS_BYTES: usize = 1024;
/// For a TRUNCATE, the group is asked whether one of this many further partitions has an offset.
const PARTITIONS_ASKED: u32 = 16;
/// The wait for records that complete a transaction of the source.
const GATHER_TIME: Duration = Duration::from_secs(5);
/// No more records are gathered beyond this size, this number, or this many polls.
const GATHERED_BYTES_MAX: usize = 8 * 1024 * 1024;
const GATHERED_RECORDS_MAX: usize = 25_000;
const GATHER_POLLS_MAX: u32 = 16;
/// The wait for another sink or instance to write a row that a foreign key needs.
const REORDER_TIME: Duration = Duration::from_secs(30);

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    let takes = match config.mode {
        _ if config.upserts_plain_rows() => Takes::Rows,
        None => Takes::MarkedRows,
        Some(_) => Takes::Changes,
    };
    Ok(Description { takes, writes_once: true, reads: Reads::Json, ..Description::default() })
}

#[sink(check = check, refusal = refusal::refusal, leftovers = leftovers::list, clean_up = leftovers::remove)]
fn postgres(sink: &mut Sink, config: &Config) -> Result<()> {
    connector::finish_on_stop(STOP_TIME);
    let mut database = Database::open(config)?;
    let tables = catalog::refresh(&mut database.connection, config, &[])?;
    let mut writer = Writer {
        config,
        database,
        tables,
        records: RECORDS_MIN,
        open: None,
        held: Vec::new(),
        spread_topics: BTreeSet::new(),
        rows: [0; 2],
    };
    loop {
        match writer.poll(sink) {
            Ok(()) => {}
            Err(Error::Stopping) => return writer.finish(sink),
            Err(Error::Stop(reason)) if writer.has_lost_unused_offsets() => return Err(Error::Retry(reason)),
            Err(error) => return Err(error),
        }
    }
}

struct Writer<'c> {
    config: &'c Config,
    database: Database<'c>,
    tables: Tables,
    /// The most records of the next transaction.
    records: u32,
    /// The transaction of the last poll.
    open: Option<Transaction>,
    /// Records that were polled and belong to the next transaction.
    held: Vec<Message>,
    /// The topics that are known to have several partitions.
    spread_topics: BTreeSet<String>,
    /// The numbers of the rows that this instance has written and deleted.
    rows: [u64; 2],
}

impl Writer<'_> {
    /// True if the table of offsets is gone before the first write. The clean-up of another sink drops a table that has no
    /// progress, and the next run creates it again.
    fn has_lost_unused_offsets(&self) -> bool {
        // The sink's own connection may be in the middle of an answer.
        let exists = || {
            let mut connection = postgres_client::Connection::open(&self.config.connection)?;
            Offsets::exists(&mut connection, &self.database.offsets.table)
        };
        self.rows == [0; 2] && matches!(exists(), Ok(false))
    }

    fn poll(&mut self, sink: &mut Sink) -> Result<()> {
        let figures = [Figure::count("written", self.rows[0]), Figure::count("deleted", self.rows[1])];
        connector::set_status(&format!("writing to {}", self.config.connection.address()), &figures);
        let timeout = if self.open.is_some() { Duration::ZERO } else { POLL_TIME };
        let messages = match self.held.is_empty() {
            true => sink.poll(self.records.min(self.config.max_records.get().into()), timeout)?,
            false => std::mem::take(&mut self.held),
        };
        if messages.is_empty() {
            self.finish(sink)?;
            // This moves the offsets past the markers of transactions.
            return sink.commit().map(drop);
        }
        match self.write(sink, messages, OnBreach::Wait)? {
            Some(incomplete) => self.gather(sink, incomplete),
            None => Ok(()),
        }
    }

    /// Adds records to incomplete ones until they satisfy the constraints.
    fn gather(&mut self, sink: &mut Sink, mut messages: Vec<Message>) -> Result<()> {
        for _ in 0..GATHER_POLLS_MAX {
            if let Some(start) = start_of_last_transaction(&messages) {
                self.held = messages.split_off(start);
                let Some(incomplete) = self.write(sink, messages, OnBreach::Wait)? else { return Ok(()) };
                messages = incomplete;
                messages.append(&mut self.held);
            }
            if !has_room(&messages) || !poll_more(sink, &mut messages, GATHER_TIME)? {
                break;
            }
            let Some(incomplete) = self.write(sink, messages, OnBreach::Wait)? else { return Ok(()) };
            messages = incomplete;
        }
        self.reorder(sink, messages)
    }

    /// Writes incomplete records in any order, while the rows that they wait for keep coming. Then rejects the rest.
    #[expect(clippy::disallowed_methods, reason = "in a plugin, this is the host's clock")]
    fn reorder(&mut self, sink: &mut Sink, mut messages: Vec<Message>) -> Result<()> {
        let mut last_waiting = BTreeSet::new();
        let mut last_progress = None;
        loop {
            let Some(incomplete) = self.write(sink, messages, OnBreach::Reorder)? else { return Ok(()) };
            messages = incomplete;
            let waiting = self.database.dangling.clone();
            match last_progress.filter(|_| last_waiting.is_subset(&waiting)) {
                None => last_progress = Some((Instant::now(), messages.len())),
                Some((since, count)) if waiting.is_empty() || since.elapsed() > REORDER_TIME => {
                    // The records that have come meanwhile get their own wait.
                    self.held = messages.split_off(count);
                    return self.write(sink, messages, OnBreach::Reject).map(drop);
                }
                Some(_) => {
                    let figure = Figure::count("rows", waiting.len() as u64);
                    connector::set_status("waiting for the other end of a foreign key", &[figure]);
                    if !has_room(&messages) || !poll_more(sink, &mut messages, Duration::ZERO)? {
                        sink.sleep(POLL_TIME)?;
                    }
                }
            }
            last_waiting = waiting;
        }
    }

    /// Commits the open transaction, and begins one for these records. Returns them if they are incomplete.
    fn write(
        &mut self,
        sink: &mut Sink,
        messages: Vec<Message>,
        on_breach: OnBreach,
    ) -> Result<Option<Vec<Message>>> {
        let progress = self.partitions(sink, &messages)?;
        let batch = self.encode(&messages);
        let mut written = self.open.take().map(|open| self.database.finish(sink, open)).transpose()?;
        if written.as_ref().is_some_and(|written| written.stop.is_some()) {
            return self.commit(sink, written).map(|()| None);
        }
        let mut batch = match batch {
            Ok(batch) if self.is_current(&batch)? => batch,
            _ => {
                self.commit(sink, written.take())?;
                self.read_tables(&messages)?;
                self.encode(&messages)?
            }
        };
        if self.config.truncate.is_none() && self.find_spread_topics(sink, &messages, &batch)? {
            batch = self.encode(&messages)?;
        }
        let begun = self.database.begin(messages, batch, progress, on_breach);
        self.commit(sink, written)?;
        match begun? {
            Begun::Open(transaction) => self.open = Some(*transaction),
            Begun::Incomplete(messages) => return Ok(Some(messages)),
        }
        Ok(None)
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

    fn encode(&self, messages: &[Message]) -> Result<Batch> {
        Encoder::new(self.config, &self.tables, &self.spread_topics).encode(messages)
    }

    /// Returns true if the batch was encoded for the tables as they are now.
    fn is_current(&mut self, batch: &Batch) -> Result<bool> {
        let tables = batch.tables.values().map(|table| &**table);
        Ok(!batch.lacks_names && Table::are_current(&mut self.database.connection, tables)?)
    }

    fn read_tables(&mut self, messages: &[Message]) -> Result<()> {
        if self.tables.len() > catalog::TABLES_MAX {
            self.tables.clear();
        }
        self.tables.extend(catalog::refresh(&mut self.database.connection, self.config, messages)?);
        Ok(())
    }

    /// Looks for other members' partitions of the topics that truncate a table. Returns true if it finds one.
    fn find_spread_topics(&mut self, sink: &Sink, messages: &[Message], batch: &Batch) -> Result<bool> {
        let truncates =
            batch.steps.iter().filter(|step| step.shape.verb == Verb::Truncate && step.shape.epoch.is_none());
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

    /// Rejects the bad records of a committed transaction, and commits the group's offsets.
    fn commit(&mut self, sink: &mut Sink, written: Option<Written>) -> Result<()> {
        let Some(Written { messages, refused, time, rows, stop }) = written else { return Ok(()) };
        self.rows = [self.rows[0] + rows[0], self.rows[1] + rows[1]];
        metrics::counter("written", rows[0])?;
        metrics::counter("deleted", rows[1])?;
        // A transaction that outlasts the timeout would fail again and again.
        let goal = TRANSACTION_TIME.min(self.config.connection.timeout() / 5);
        let fitting = (messages.len() as f64 * goal.div_duration_f64(time)) as u32;
        self.records = fitting.clamp(RECORDS_MIN, (self.records * GROWTH).min(u16::MAX.into()));
        let (mut start, mut bytes) = (0, 0);
        for (index, (record, reason)) in refused.into_iter().enumerate() {
            if bytes > LETTERS_BYTES_MAX {
                commit_offsets(sink, &messages[start..record])?;
                (start, bytes) = (record, 0);
            }
            if index > 0
                && let Err(error) = sink.reject(&messages[record], reason.text())
            {
                return commit_offsets(sink, &messages[start..record]).and(Err(error));
            }
            bytes += size_of_record(&messages[record]) + reason.text().len() + LETTER_HEADERS_BYTES;
        }
        commit_offsets(sink, &messages[start..])?;
        stop.map_or(Ok(()), Err)
    }
}

fn has_room(gathered: &[Message]) -> bool {
    gathered.len() <= GATHERED_RECORDS_MAX
        && gathered.iter().map(size_of_record).sum::<usize>() <= GATHERED_BYTES_MAX
}

/// Appends at most as many records as there are. Returns false if none arrive.
fn poll_more(sink: &mut Sink, messages: &mut Vec<Message>, timeout: Duration) -> Result<bool> {
    let more = sink.poll(messages.len() as u32, timeout)?;
    let owned = sink.assignment();
    for last in messages.chunk_by(is_same_partition).filter_map(<[Message]>::last) {
        let next = more.iter().find(|next| is_same_partition(last, next));
        if !owned.contains(&partition_of(last)) || next.is_some_and(|next| next.offset <= last.offset) {
            return Err(taken_over());
        }
    }
    let has_more = !more.is_empty();
    messages.extend(more);
    Ok(has_more)
}

/// Returns the index at which the source's last transaction begins, unless all records belong to it.
fn start_of_last_transaction(messages: &[Message]) -> Option<usize> {
    let mut places =
        messages.iter().enumerate().rev().filter_map(|(at, message)| Some((at, Place::of(message)?)));
    let (mut start, last) = places.next()?;
    for (at, place) in places {
        if place.lsn != last.lsn {
            return Some(start);
        }
        start = at;
    }
    None
}

/// Commits the group's offsets after these records.
fn commit_offsets(sink: &mut Sink, messages: &[Message]) -> Result<()> {
    let ends = messages.chunk_by(is_same_partition).filter_map(<[Message]>::last);
    let offsets: BTreeMap<_, _> = ends.map(|last| (partition_of(last), last.offset + 1)).collect();
    if sink.commit_offsets(&Vec::from_iter(offsets))? { Ok(()) } else { Err(taken_over()) }
}

fn size_of_record(message: &Message) -> usize {
    let size = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = message.headers().map(|(key, value)| key.len() + size(value) + 2 * size_of::<u32>());
    size(message.key()) + message.value().len() + headers.sum::<usize>()
}

fn taken_over() -> Error {
    Error::retry("another member of the group has taken over the partitions")
}

#[cfg(test)]
mod tests;
