//! Slices of shared buffers, and parts of files. Adjacent ones are joined.

use std::ops::Range;

use bytes::Bytes;

use super::stored_bytes::{FilePart, StoredBytes};

/// Slices in order. Batches that lie end to end in one buffer become one slice.
#[derive(Debug, Default)]
pub(crate) struct Slices {
    slices: Vec<Slice>,
}

#[derive(Debug)]
enum Slice {
    Memory(Bytes, Range<usize>),
    File(FilePart),
}

impl Slices {
    pub(crate) fn is_empty(&self) -> bool {
        self.slices.is_empty()
    }

    pub(crate) fn push(&mut self, buffer: &Bytes, range: Range<usize>) {
        if let Some(Slice::Memory(last, joined)) = self.slices.last_mut()
            && last.as_ptr() == buffer.as_ptr()
            && joined.end == range.start
        {
            joined.end = range.end;
            return;
        }
        self.slices.push(Slice::Memory(buffer.clone(), range));
    }

    pub(crate) fn push_file(&mut self, part: FilePart) {
        if let Some(Slice::File(last)) = self.slices.last_mut()
            && last.join(&part)
        {
            return;
        }
        self.slices.push(Slice::File(part));
    }

    /// Returns the current end, for [`Slices::rewind`].
    pub(crate) fn mark(&self) -> (usize, usize) {
        let end = match self.slices.last() {
            Some(Slice::Memory(_, range)) => range.end,
            Some(Slice::File(_)) | None => 0,
        };
        (self.slices.len(), end)
    }

    pub(crate) fn rewind(&mut self, (count, end): (usize, usize)) {
        self.slices.truncate(count);
        if let Some(Slice::Memory(_, last)) = self.slices.last_mut() {
            last.end = end;
        }
    }

    pub(crate) fn into_stored(self) -> Vec<StoredBytes> {
        let stored = |slice| match slice {
            Slice::Memory(buffer, range) => StoredBytes::Memory(buffer.slice(range)),
            Slice::File(part) => StoredBytes::File(part),
        };
        self.slices.into_iter().map(stored).collect()
    }
}
