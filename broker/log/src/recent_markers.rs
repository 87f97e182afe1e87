//! The markers that a truncation may remove. Without its marker, a transaction is open again.
//!
//! A log's state is its last checkpoint with all later changes applied. So it has all markers since the checkpoint, and
//! as many of those before it as the checkpoint has.

use std::collections::VecDeque;

use millstream_base::ids::{Offset, Producer};

/// Most markers in a checkpoint, the newest ones. A truncation removes records that were never committed, so it
/// doesn't reach far back.
pub(crate) const CHECKPOINT_MARKERS_MAX: usize = 1_000;

/// A marker that has ended a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecentMarker {
    pub(crate) offset: Offset,
    /// The producer, with its epoch in the transaction. The marker itself may have a higher one.
    pub(crate) producer: Producer,
    /// The first offset of the transaction.
    pub(crate) first_offset: Offset,
}

/// The last markers of one log, ascending.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RecentMarkers {
    markers: VecDeque<RecentMarker>,
    /// The offset of the newest marker for which a checkpoint had no room.
    pub(crate) forgotten: Option<Offset>,
}

impl RecentMarkers {
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &RecentMarker> {
        self.markers.iter()
    }

    pub(crate) fn push(&mut self, marker: RecentMarker) {
        self.markers.push_back(marker);
    }

    /// Returns true if a truncation to `end` removes a marker that was forgotten.
    pub(crate) fn have_forgotten(&self, end: Offset) -> bool {
        self.forgotten.is_some_and(|forgotten| forgotten >= end)
    }

    /// Removes the markers from `end` on, and returns them.
    pub(crate) fn truncate(&mut self, end: Offset) -> VecDeque<RecentMarker> {
        let kept = self.markers.partition_point(|marker| marker.offset < end);
        self.markers.split_off(kept)
    }

    /// Removes the markers before the log start: no truncation can leave a part of their transactions in the log.
    pub(crate) fn truncate_start(&mut self, start: Offset) {
        let removed = self.markers.partition_point(|marker| marker.offset < start);
        self.markers.drain(..removed);
        self.forgotten = self.forgotten.filter(|forgotten| *forgotten >= start);
    }

    /// Removes the oldest markers, for which a checkpoint has no room.
    pub(crate) fn shrink(&mut self) {
        let excess = self.markers.len().saturating_sub(CHECKPOINT_MARKERS_MAX);
        let newest = self.markers.drain(..excess).next_back();
        if let Some(newest) = newest {
            self.forgotten = Some(newest.offset);
            self.markers.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_base::ids::{ProducerEpoch, ProducerId};

    #[test]
    fn a_checkpoint_has_the_newest_markers() {
        let mut markers = RecentMarkers::default();
        for offset in 0..1_200 {
            let producer = Producer { id: ProducerId(1), epoch: ProducerEpoch(0) };
            markers.push(RecentMarker { offset: Offset(offset), producer, first_offset: Offset(offset - 1) });
        }
        let check = |markers: &RecentMarkers, first: i64, last: i64| {
            let offsets: Vec<i64> = markers.iter().map(|marker| marker.offset.0).collect();
            assert_eq!(offsets, (first..=last).collect::<Vec<_>>());
        };
        markers.shrink();
        check(&markers, 200, 1_199);
        assert_eq!([199, 200].map(|end| markers.have_forgotten(Offset(end))), [true, false]);
        markers.truncate_start(Offset(300));
        assert!(!markers.have_forgotten(Offset(0)), "the log starts after them");
        check(&markers, 300, 1_199);
        assert_eq!(markers.truncate(Offset(1_000)).len(), 200);
        check(&markers, 300, 999);
    }
}
