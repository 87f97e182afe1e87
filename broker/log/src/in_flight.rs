//! Batches that are being written: a log's part of the current commit. The leader's followers may read them already,
//! so that all disks sync at the same time. Others see them only after the sync of this disk.

use std::sync::Arc;

use bytes::Bytes;
use millstream_base::ids::Offset;

use super::batch::IndexEntry;
use super::pieces::PIECE_BYTES_MAX;
use super::slices::Slices;

#[derive(Debug)]
pub(crate) struct InFlight {
    /// The whole commit, which begins at `position`. All chunks but the last have [`PIECE_BYTES_MAX`] bytes.
    pub(crate) chunks: Arc<[Bytes]>,
    pub(crate) position: u64,
    /// The log's batches in the commit, ascending. At least one.
    pub(crate) entries: Vec<IndexEntry>,
}

impl InFlight {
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
