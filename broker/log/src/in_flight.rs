//! Batches that are being written: a log's part of the current commit. The leader's followers may read them already,
//! so that all disks sync at the same time. Others see them only after the sync of this disk.

use std::sync::Arc;

use bytes::Bytes;
use millstream_base::ids::Offset;

use super::batch::IndexEntry;
use super::commit::{Commit, LogChanges};
use super::pieces::PIECE_BYTES_MAX;
use super::slices::Slices;
use super::state::Change;

#[derive(Debug)]
pub(crate) struct InFlight {
    /// The whole commit, which begins at `position`. All chunks but the last have [`PIECE_BYTES_MAX`] bytes.
    chunks: Arc<[Bytes]>,
    position: u64,
    /// The log's batches in the commit, ascending. At least one.
    pub(crate) entries: Vec<IndexEntry>,
}

impl InFlight {
    /// Returns the batches of each replicated log in a commit at `position`.
    pub(crate) fn of(commit: &Commit, position: u64) -> impl Iterator<Item = (&LogChanges, Self)> {
        let replicated = commit.logs.iter().filter(|touched| touched.log.is_replicated());
        let mut chunks: Option<Arc<[Bytes]>> = None;
        replicated.filter_map(move |touched| {
            let entries = appended(touched)?;
            let chunks = Arc::clone(chunks.get_or_insert_with(|| commit.chunks.clone().into()));
            Some((touched, Self { chunks, position, entries }))
        })
    }

    pub(crate) fn end_offset(&self) -> Offset {
        Offset(self.entries.last().expect("it has a batch").end_offset())
    }

    /// Appends the bytes of a batch to `out`.
    pub(crate) fn read(&self, entry: &IndexEntry, out: &mut Slices) {
        let (mut at, mut rest) = ((entry.position - self.position) as usize, entry.length as usize);
        while rest > 0 {
            let (chunk, skip) = (&self.chunks[at / PIECE_BYTES_MAX], at % PIECE_BYTES_MAX);
            let take = rest.min(chunk.len() - skip);
            out.push(chunk, skip..skip + take);
            (at, rest) = (at + take, rest - take);
        }
    }
}

/// Returns the batches that a commit appends to a log. `None` if there are none, or if the commit also truncates the
/// log, which leaders don't do.
fn appended(touched: &LogChanges) -> Option<Vec<IndexEntry>> {
    let mut entries = Vec::with_capacity(touched.changes.len());
    for (change, position) in &touched.changes {
        match change {
            Change::Append(meta) => entries.push(IndexEntry::new(meta, *position)),
            Change::AdvanceLogStart(_) => {}
            Change::Truncate(_) | Change::Restart(_) => return None,
        }
    }
    (!entries.is_empty()).then_some(entries)
}
