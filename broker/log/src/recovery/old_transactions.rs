//! Transactions that an older release has stored.
//!
//! A broker of a release without transactions copies their batches from its leader, as any others. But it doesn't store
//! which ones are open and which were aborted. So the log has to be copied again. If this broker has the only replica,
//! it keeps what there is: the outcomes of the latest transactions are read from the batches themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use millstream_base::ids::TopicIdPartition;
use millstream_record::RecordBatch;

use crate::LogNumber;
use crate::batch::{BatchMeta, Marker};
use crate::error::{OpenError, StorageError};
use crate::partition::{DirShared, LogInner};
use crate::schema::{Entry, decode_entries};
use crate::segment::{Segment, SegmentReader};
use crate::state::Change;

/// The logs that have such transactions.
#[derive(Default)]
pub(super) struct OldTransactions(BTreeSet<LogNumber>);

impl OldTransactions {
    /// Adds the logs that have transactions in a sealed segment. Segments must be added in their order.
    pub(super) fn add_segment(&mut self, shared: &DirShared, segment: &Segment) -> Result<(), OpenError> {
        let read = segment.read(&*shared.disk, |reader| {
            reader.each_commit(|_, row| {
                let end = decode_entries(row, |entry, _| self.add(&entry));
                end.map_err(StorageError::row(reader.path))?;
                Ok(())
            })
        });
        read.map_err(|source| OpenError::Storage { path: shared.path.clone(), source })?;
        segment.try_close();
        Ok(())
    }

    /// Adds the log of an entry if that is part of a transaction. Removes a log that begins again.
    pub(super) fn add(&mut self, entry: &Entry) {
        match entry {
            Entry::Change(log, Change::Append(batch)) if batch.is_transactional || batch.is_control => {
                self.0.insert(*log);
            }
            Entry::Change(log, Change::Restart(_)) | Entry::Delete(log) => {
                self.0.remove(log);
            }
            _ => {}
        }
    }

    /// Marks the logs, so that they are copied again.
    pub(super) fn mark(&self, dir: &Path, logs: &mut BTreeMap<LogNumber, (TopicIdPartition, LogInner)>) {
        for number in &self.0 {
            if let Some((_, inner)) = logs.get_mut(number) {
                inner.state.lacks_transactions = true;
            }
        }
        if !self.0.is_empty() {
            let (dir, partitions) = (dir.display(), self.0.len());
            tracing::warn!(
                target: crate::TARGET,
                %dir, partitions,
                "an older release has stored transactions incompletely: copying these partitions again, if they have \
                 other replicas"
            );
        }
    }
}

/// Reads the outcome of a transaction from its marker, if the marker's entry lacks it.
pub(crate) fn restore_marker(
    reader: &SegmentReader<'_>,
    batch: &mut BatchMeta,
    position: u64,
) -> Result<(), StorageError> {
    if batch.is_control && batch.marker.is_none() {
        let bytes = reader.bytes(position, batch.length as usize)?.unwrap_or_default();
        batch.marker = RecordBatch::new(&bytes).ok().and_then(|stored| Marker::of(&stored));
    }
    Ok(())
}
