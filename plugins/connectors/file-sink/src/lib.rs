//! Writes records to files in a granted directory, each record exactly once. `docs/guides/files.md` is the manual.
//!
//! Each partition has a `Writer`, which appends to unfinished files in a hidden directory, notes their sizes and the
//! records in a journal, and later renames the files to their final names. Offsets are committed after each poll, when
//! the journal is on disk.

mod config;
mod csv;
mod format;
mod journal;
mod loss;
mod name;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use change_fields::deletes::is_deleted_row;
use millstream_sdk::prelude::*;
use millstream_sdk::run::Partition;
use millstream_sdk::run::directory::{self, Directory, DirectoryError};

use config::Config;
use format::Encoder;
use journal::Failure;
use writer::{Batch, Writer};

const POLL_RECORDS_MAX: u32 = 5000;
/// Files are rolled by time, and the ends of transactions are committed, at least this often.
const POLL_TIME: Duration = Duration::from_millis(200);
/// Attempts to write to a partition that another member takes over at the same time.
const ATTEMPTS_MAX: u32 = 5;

#[sink]
fn file_sink(sink: &mut Sink, config: &Config) -> Result<()> {
    let encoder = Encoder::new(config)?;
    let directory = Directory::to_write(config.dir.as_deref())?;
    let home = format!("{}/{}", loss::HIDDEN, name::escaped(directory::owner().as_bytes()));
    loss::check_start(&directory)?;
    let mut writers = Writers {
        config,
        directory,
        home,
        open: BTreeMap::new(),
        journals: BTreeSet::new(),
        was_assigned: false,
    };
    let ended = loop {
        if let Err(error) = writers.poll(sink, &encoder) {
            break error;
        }
    };
    // This needs no room on the disk, and lets people move the files away if it is full.
    let closed = writers.close_all();
    if ended != Error::Stopping {
        return Err(ended);
    }
    let closed = closed
        .and_then(|()| {
            writers.journals.iter().try_for_each(|path| loss::check_journal(&writers.directory, path))
        })
        .and_then(|()| writers.publish_left_files());
    closed.inspect_err(|error| {
        log::error(format!("files stay unfinished until the next start: {}", error.reason()))
    })
}

/// The writers of the assigned partitions.
struct Writers<'c> {
    config: &'c Config,
    directory: Directory,
    /// The hidden directory of the sink's group. It has a directory for each partition.
    home: String,
    open: BTreeMap<Partition, Writer<'c>>,
    /// The directories of the journals that this instance has opened. No writer ever removes one.
    journals: BTreeSet<String>,
    was_assigned: bool,
}

impl<'c> Writers<'c> {
    /// Polls records, writes them, and commits them.
    fn poll(&mut self, sink: &mut Sink, encoder: &Encoder) -> Result<()> {
        let messages = sink.poll(POLL_RECORDS_MAX, POLL_TIME)?;
        self.follow(sink.assignment().into_iter().collect())?;
        let keys = progress_keys(sink, &messages)?;
        let (batches, rejected) = encode(sink, encoder, messages);
        for (partition, batch) in &batches {
            if !self.write(sink, partition, batch, &keys[partition])? {
                return Err(taken_over());
            }
        }
        let offsets: Vec<_> =
            batches.iter().map(|(partition, batch)| (partition.clone(), batch.next)).collect();
        let is_committed = if rejected.is_ok() { sink.commit()? } else { sink.commit_offsets(&offsets)? };
        if !is_committed {
            self.close_all()?;
            return rejected;
        }
        let mut fenced = Vec::new();
        for (partition, writer) in &mut self.open {
            let noted = match batches.get(partition) {
                Some(batch) => {
                    writer.committed(batch.next);
                    Ok(())
                }
                None => writer.forget_committed(),
            };
            if unless_fenced(noted.and_then(|()| writer.roll()))?.is_none() {
                fenced.push(partition.clone());
            }
        }
        self.open.retain(|partition, _| !fenced.contains(partition));
        rejected
    }

    /// Closes the writers of partitions that are revoked, and opens those of new ones.
    fn follow(&mut self, assigned: BTreeSet<Partition>) -> Result<()> {
        self.was_assigned |= !assigned.is_empty();
        let revoked: Vec<Partition> =
            self.open.keys().filter(|open| !assigned.contains(open)).cloned().collect();
        for writer in revoked.iter().filter_map(|partition| self.open.remove(partition)) {
            unless_fenced(writer.close())?;
        }
        assigned.iter().try_for_each(|partition| unless_fenced(self.writer(partition)).map(drop))
    }

    fn writer(&mut self, partition: &Partition) -> Result<&mut Writer<'c>, Failure> {
        use std::collections::btree_map::Entry;

        match self.open.entry(partition.clone()) {
            Entry::Occupied(open) => Ok(open.into_mut()),
            Entry::Vacant(place) => {
                let topic = name::escaped(partition.topic.as_bytes());
                let path = format!("{}/{topic}-{}", self.home, partition.partition);
                if self.journals.contains(&path) {
                    loss::check_journal(&self.directory, &path).map_err(Failure::Failed)?;
                }
                let writer = Writer::open(self.config, &self.directory, path.clone())?;
                self.journals.insert(path);
                Ok(place.insert(writer))
            }
        }
    }

    /// Writes the records of a partition. Returns false if another member owns it by now.
    fn write(&mut self, sink: &mut Sink, partition: &Partition, batch: &Batch, key: &str) -> Result<bool> {
        for _ in 0..ATTEMPTS_MAX {
            let Some(writer) = unless_fenced(self.writer(partition))? else { continue };
            if let Some(last) = writer.last_of_old_cluster(key, batch.first) {
                return Err(Error::stop(format!(
                    "before the restore, the old cluster wrote the offsets {} to {last} of {}-{} to files. To write this \
                     cluster's records from there on: pause the sink, remove the lines that would be duplicated, move \
                     {} away, and resume it",
                    batch.first, partition.topic, partition.partition, self.home
                )));
            }
            // The journal forgets committed records. So a former owner must not write what it has polled long ago. A
            // later owner fences this writer, which makes one check enough. The commit fails unless this is the owner.
            if !writer.has_written
                && sink.committed(partition)?.is_some_and(|committed| committed > batch.first)
                && !sink.commit_offsets(&[(partition.clone(), batch.first)])?
            {
                return Ok(false);
            }
            if unless_fenced(writer.write(batch, key))?.is_some() {
                return Ok(true);
            }
            self.open.remove(partition);
        }
        Err(Error::retry(format!(
            "another process writes partition {} of {} to the same directory: stop it, or grant another directory",
            partition.partition, partition.topic
        )))
    }

    /// Closes all writers, and returns the first error.
    fn close_all(&mut self) -> Result<()> {
        let closed = std::mem::take(&mut self.open).into_values().map(|writer| unless_fenced(writer.close()));
        closed.collect::<Vec<_>>().into_iter().try_for_each(|closed| closed.map(drop))
    }

    /// Publishes the files that a crash has left, if the sink stops before it has got its partitions.
    fn publish_left_files(&self) -> Result<()> {
        if self.was_assigned {
            return Ok(());
        }
        let partitions = match self.directory.entries(&self.home) {
            Err(DirectoryError::NotFound(_)) => return Ok(()),
            entries => entries?,
        };
        for (name, _) in partitions.iter().filter(|(name, _)| !name.starts_with('.')) {
            unless_fenced(Writer::open(self.config, &self.directory, format!("{}/{name}", self.home)))?;
        }
        Ok(())
    }
}

fn progress_keys(sink: &mut Sink, messages: &[Message]) -> Result<BTreeMap<Partition, String>> {
    let mut keys = BTreeMap::new();
    for part in messages.chunk_by(|a, b| a.partition == b.partition && a.topic == b.topic) {
        let partition = Partition { topic: part[0].topic.clone(), partition: part[0].partition };
        let key = sink.progress_key(&partition)?.ok_or_else(taken_over)?;
        keys.insert(partition, key);
    }
    Ok(keys)
}

fn taken_over() -> Error {
    Error::retry("another member of the group has taken over the partitions")
}

/// Encodes records, and rejects the bad ones. If a rejection stops the sink, it returns that error, and the records before.
fn encode(
    sink: &mut Sink,
    encoder: &Encoder,
    messages: Vec<Message>,
) -> (BTreeMap<Partition, Batch>, Result<()>) {
    let mut batches = BTreeMap::new();
    for message in messages {
        // The tombstone after a captured DELETE only serves compaction.
        let is_skipped = message.is_tombstone()
            && message.headers().any(|(name, _)| name == "cdc.op")
            && !is_deleted_row(&message);
        if is_skipped && let Err(stop) = metrics::counter("tombstones_skipped", 1) {
            return (batches, Err(stop));
        }
        let row = (!is_skipped).then(|| encoder.row(&message)).transpose();
        if let Err(error) = &row
            && let Err(stop) = sink.reject(&message, error.reason())
        {
            return (batches, Err(stop));
        }
        let Message { topic, partition, offset, .. } = message;
        let empty = || Batch { first: offset, next: offset, rows: Vec::new() };
        let batch = batches.entry(Partition { topic, partition }).or_insert_with(empty);
        batch.next = offset + 1;
        batch.rows.extend(row.ok().flatten());
    }
    (batches, Ok(()))
}

/// Returns `None` if another writer has taken over the partition's files.
fn unless_fenced<T>(result: Result<T, Failure>) -> Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(Failure::Fenced) => Ok(None),
        Err(Failure::Failed(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests;
