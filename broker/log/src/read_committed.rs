//! Reads batches together with the aborted transactions that have records in them.
//!
//! Both must come from one state of the log: compaction removes records of aborted transactions, and then forgets these
//! transactions. A reader with the old batches and the new list would take aborted records for committed ones.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;

use super::aborted::{AbortedSearch, AbortedTransaction, SpanAborted};
use super::error::StorageError;
use super::partition::{Log, LogInner};
use super::read::{RETRIES_MAX, ReadError, ReadOutcome, ReadRequest};
use super::segment::Segment;
use super::stored_bytes::StoredBytes;

/// Batches, and the aborted transactions that have records in them, by first offset.
pub(crate) type CommittedRead<C = Bytes> = (ReadOutcome<C>, Vec<AbortedTransaction>);

impl Log {
    /// Reads without disk access. `None` if nothing could be read without it.
    pub(crate) fn read_committed_cached(
        &self,
        request: &ReadRequest,
    ) -> Result<Option<CommittedRead>, ReadError> {
        let inner = self.inner();
        let Some(outcome) = inner.read_cached(&self.dir, request)? else { return Ok(None) };
        let mut search = AbortedSearch::new(outcome.offset_range());
        // The cached batches are in segments that aren't sealed. Later segments, which have the markers, aren't either.
        let is_complete = inner.search_aborted(&mut search).is_empty();
        Ok(is_complete.then(|| (outcome, search.finish())))
    }

    /// Reads from the caches and from disk. Blocks. `takes_files` is that of `read_stored`.
    pub fn read_committed_blocking(
        &self,
        request: &ReadRequest,
        takes_files: bool,
    ) -> Result<CommittedRead<StoredBytes>, ReadError> {
        for _ in 0..RETRIES_MAX {
            let removals = self.inner().removals;
            let outcome = self.read_stored(request, takes_files)?;
            let aborted = self.aborted_transactions(outcome.offset_range()).map_err(|error| {
                if error.is_loss() {
                    self.set_damaged();
                }
                ReadError::Storage(error)
            })?;
            if let Some(aborted) = aborted
                && self.inner().removals == removals
            {
                return Ok((outcome, aborted));
            }
        }
        Ok((ReadOutcome::default(), Vec::new()))
    }

    /// Returns the aborted transactions that have records at these offsets, by first offset. `None` if a segment was
    /// replaced meanwhile. Blocks.
    pub(crate) fn aborted_transactions(
        &self,
        offsets: Range<i64>,
    ) -> Result<Option<Vec<AbortedTransaction>>, StorageError> {
        let mut search = AbortedSearch::new(offsets);
        let sealed = self.inner().search_aborted(&mut search);
        for (segment, live) in sealed {
            let markers = live.start.max(search.offsets.start)..live.end;
            if !self.each_aborted(&segment, &markers, &mut |transaction| search.add(transaction))? {
                return Ok(None);
            }
        }
        Ok(Some(search.finish()))
    }

    /// Calls `each` with the aborted transactions whose markers a sealed segment has at the offsets `markers`,
    /// ascending, until it returns `Break`. Returns false if the segment was replaced.
    pub(crate) fn each_aborted(
        &self,
        segment: &Arc<Segment>,
        markers: &Range<i64>,
        each: &mut dyn FnMut(&AbortedTransaction) -> ControlFlow<()>,
    ) -> Result<bool, StorageError> {
        let read = segment.read(&*self.dir.disk, |reader| {
            segment.check_index(&*self.dir.disk)?;
            reader.each_aborted(self.number, markers.start, |transaction| {
                match transaction.last_offset.0 < markers.end {
                    true => each(transaction),
                    false => ControlFlow::Break(()),
                }
            })
        })?;
        let Some(((), was_opened)) = read else { return Ok(false) };
        if was_opened.0 {
            self.dir.opened(segment);
        }
        Ok(true)
    }
}

impl LogInner {
    /// Searches the segments that aren't sealed. Returns the sealed ones that may have more transactions, each with the
    /// live offsets of the log in it.
    fn search_aborted(&self, search: &mut AbortedSearch) -> Vec<(Arc<Segment>, Range<i64>)> {
        let mut sealed = Vec::new();
        let (start, end) = (search.offsets.start, search.offsets.end);
        for span in self.spans.iter().filter(|span| span.end_offset > start) {
            match &span.aborted {
                SpanAborted::Memory(aborted) => search.add_all(aborted),
                SpanAborted::Sealed(Some(summary)) if summary.first_offset < end => {
                    sealed.push((span.segment.clone(), span.first_offset..span.end_offset));
                }
                SpanAborted::Sealed(_) => {}
            }
        }
        sealed
    }
}
