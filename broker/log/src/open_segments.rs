//! Limits the number of sealed segments that are open, or whose places are known.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::segment::{Segment, SegmentId};

#[derive(Debug)]
pub(crate) struct OpenSegments {
    max: usize,
    /// In the order in which they were opened.
    open: Mutex<VecDeque<Weak<Segment>>>,
}

impl OpenSegments {
    pub(crate) fn new(max: usize) -> Self {
        Self { max, open: Mutex::default() }
    }

    /// Registers a segment that was opened. If too many are open, closes those that were opened first. Returns the
    /// closed ones.
    pub(crate) fn opened(&self, segment: &Arc<Segment>) -> Vec<SegmentId> {
        let mut open = self.open.lock();
        let opened = Arc::downgrade(segment);
        open.retain(|other| !other.ptr_eq(&opened));
        open.push_back(opened);
        let excess = open.len().saturating_sub(self.max);
        let mut oldest: Vec<_> = open.drain(..excess).collect();
        drop(open);
        // A segment that is being read stays open, and is tried again later.
        let mut closed = Vec::new();
        oldest.retain(|weak| {
            weak.upgrade().is_some_and(|segment| {
                let was_closed = segment.try_close();
                closed.extend(was_closed.then_some(segment.id));
                !was_closed
            })
        });
        if !oldest.is_empty() {
            self.open.lock().extend(oldest);
        }
        closed
    }
}
