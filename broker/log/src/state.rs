//! The persistent state of a log, and the one function that changes it.
//!
//! The current state is the checkpoint of the newest segment, with all entries since then applied in order. The
//! writer and recovery use the same function for that, so they can't disagree.

use millstream_base::ids::{Offset, Producer};

use super::batch::BatchMeta;
use super::leader_epochs::LeaderEpochs;
use super::producer_states::{EndedTransaction, ProducerStates};
use super::recent_markers::{RecentMarker, RecentMarkers};

/// State of one log in a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogState {
    pub log_start_offset: Offset,
    /// Exclusive: the offset of the next batch.
    pub log_end_offset: Offset,
    pub leader_epochs: LeaderEpochs,
    pub producer_states: ProducerStates,
    pub(crate) recent_markers: RecentMarkers,
    /// True if the log has transactions that this state lacks. It must be copied again from another replica.
    pub(crate) lacks_transactions: bool,
}

/// A change of one log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    Append(BatchMeta),
    /// Removes the records from this offset on.
    Truncate(Offset),
    /// Removes the records before this offset.
    AdvanceLogStart(Offset),
    /// Removes all records. The next record gets this offset.
    Restart(Offset),
    /// Sets the producers of an empty log, whose earlier batches are tiered.
    Producers(Box<ProducerStates>),
}

impl LogState {
    /// Applies a change, and returns the transaction that it has ended. `now_ms` is the time of the change, or of
    /// reading it from the disk.
    pub(crate) fn fold(&mut self, change: &Change, now_ms: i64) -> Option<EndedTransaction> {
        match change {
            Change::Append(batch) => {
                self.leader_epochs.assign(batch.leader_epoch, batch.base_offset);
                self.log_end_offset = batch.end_offset();
                return self.update_producer(batch, now_ms);
            }
            Change::Truncate(end) => {
                if *end < self.log_end_offset {
                    self.log_end_offset = *end;
                    self.log_start_offset = self.log_start_offset.min(*end);
                    self.leader_epochs.truncate_end(*end);
                    self.producer_states.truncate(*end);
                    self.reopen_transactions(*end, now_ms);
                }
            }
            Change::AdvanceLogStart(start) => {
                if *start > self.log_start_offset {
                    self.log_start_offset = *start;
                    self.log_end_offset = self.log_end_offset.max(*start);
                    self.leader_epochs.truncate_start(*start);
                    self.recent_markers.truncate_start(*start);
                }
            }
            Change::Restart(offset) => {
                *self = Self { log_start_offset: *offset, log_end_offset: *offset, ..Self::default() };
            }
            Change::Producers(producers) => self.producer_states.clone_from(producers),
        }
        None
    }

    fn update_producer(&mut self, batch: &BatchMeta, now_ms: i64) -> Option<EndedTransaction> {
        // The marker may raise the producer's epoch.
        let before = batch.marker.and(batch.producer).and_then(|producer| {
            let state = self.producer_states.get(producer.id)?;
            Some(Producer { id: producer.id, epoch: state.epoch })
        });
        let ended = self.producer_states.update(batch, now_ms)?;
        let producer = before.expect("a producer with an open transaction is known");
        let (offset, first_offset) = (ended.marker_offset, ended.first_offset);
        self.recent_markers.push(RecentMarker { offset, producer, first_offset });
        Some(ended)
    }

    /// Opens the transactions again whose markers a truncation to `end` removes, but not their first records.
    fn reopen_transactions(&mut self, end: Offset, now_ms: i64) {
        self.lacks_transactions |= self.recent_markers.have_forgotten(end);
        for marker in self.recent_markers.truncate(end) {
            if marker.first_offset < end {
                self.producer_states.reopen(marker.producer, marker.first_offset, now_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Marker, ProducerBatch};
    use millstream_base::ids::{LeaderEpoch, ProducerEpoch, ProducerId};
    use proptest::prelude::*;

    fn append(base: i64, count: i64, epoch: i32) -> Change {
        Change::Append(BatchMeta {
            base_offset: Offset(base),
            last_offset: Offset(base + count - 1),
            leader_epoch: LeaderEpoch(epoch),
            max_timestamp: 0,
            length: 100,
            producer: None,
            is_transactional: false,
            is_control: false,
            marker: None,
        })
    }

    fn check(changes: &[Change], start: i64, end: i64, epochs: &[(i32, i64)]) {
        let mut state = LogState::default();
        for change in changes {
            state.fold(change, 0);
        }
        let found: Vec<_> = state.leader_epochs.entries().iter().map(|(e, o)| (e.0, o.0)).collect();
        let bounds = (state.log_start_offset.0, state.log_end_offset.0);
        assert_eq!((bounds, found.as_slice()), ((start, end), epochs));
    }

    #[test]
    fn changes_are_applied_in_order() {
        use Change::*;
        check(&[append(0, 5, 1), append(5, 5, 2)], 0, 10, &[(1, 0), (2, 5)]);
        check(&[append(0, 5, 1), append(5, 5, 2), Truncate(Offset(5))], 0, 5, &[(1, 0)]);
        check(&[append(0, 5, 1), Truncate(Offset(9))], 0, 5, &[(1, 0)]);
        check(&[append(0, 5, 1), append(5, 5, 2), AdvanceLogStart(Offset(7))], 7, 10, &[(2, 7)]);
        check(&[append(0, 5, 1), AdvanceLogStart(Offset(3)), Truncate(Offset(1))], 1, 1, &[]);
        check(&[append(0, 5, 1), Restart(Offset(40)), append(40, 1, 3)], 40, 41, &[(3, 40)]);
    }

    /// Returns transactional batches and markers at the offsets 0, 10, 20 and so on. Each step has a producer, `true`
    /// if it ends its transaction, and `true` if the marker raises the epoch.
    fn transactions(steps: &[(i64, bool, bool)]) -> Vec<Change> {
        let mut epochs = [0i16; 4];
        let batches = steps.iter().zip((0..).step_by(10)).map(|((id, ends, raises_epoch), base)| {
            let epoch = &mut epochs[*id as usize];
            *epoch += i16::from(*ends && *raises_epoch);
            let Change::Append(batch) = append(base, if *ends { 1 } else { 10 }, 1) else { unreachable!() };
            let (id, epoch) = (ProducerId(*id), ProducerEpoch(*epoch));
            Change::Append(BatchMeta {
                producer: Some(ProducerBatch { id, epoch, base_sequence: if *ends { -1 } else { 0 } }),
                is_transactional: true,
                is_control: *ends,
                marker: ends.then_some(Marker { is_commit: base % 20 == 0, coordinator_epoch: 0 }),
                ..batch
            })
        });
        batches.collect()
    }

    /// Returns producer, epoch and first offset of the open transactions.
    fn open(state: &LogState) -> Vec<(i64, i16, i64)> {
        let producers = state.producer_states.iter();
        let open =
            producers.filter_map(|(id, state)| Some((id.0, state.epoch.0, state.transaction_start?.0)));
        open.collect()
    }

    /// Without the markers, it is unknown which transactions are open again. If a leader then had this log, readers of
    /// committed records would get records of transactions that are still undecided.
    #[test]
    fn a_truncation_below_a_forgotten_marker_requires_another_copy() {
        let steps: Vec<_> = (0..2_010).map(|step| (1, step % 2 == 1, false)).collect();
        let mut state = LogState::default();
        for change in &transactions(&steps) {
            state.fold(change, 0);
        }
        // 5 of the 1,005 markers are forgotten. The newest of these 5 has offset 90.
        state.recent_markers.shrink();
        for (end, expected) in [(91, false), (90, true)] {
            let mut truncated = state.clone();
            truncated.fold(&Change::Truncate(Offset(end)), 0);
            assert_eq!(truncated.lacks_transactions, expected, "truncated to {end}");
            truncated.fold(&Change::Restart(Offset(0)), 0);
            assert!(!truncated.lacks_transactions);
        }
    }

    proptest! {
        /// After a truncation, the transactions are open that were open at that offset before.
        #[test]
        fn a_truncation_reopens_transactions(
            steps in proptest::collection::vec((0..4i64, any::<bool>(), any::<bool>()), 1..60),
            kept in 0..60usize,
        ) {
            let changes = transactions(&steps);
            let kept = kept % changes.len();
            let (mut expected, mut truncated) = (LogState::default(), LogState::default());
            for change in &changes[..kept] {
                expected.fold(change, 0);
            }
            for change in &changes {
                truncated.fold(change, 0);
            }
            truncated.fold(&Change::Truncate(Offset(kept as i64 * 10)), 0);
            prop_assert_eq!(open(&truncated), open(&expected));
            let first_open = truncated.producer_states.first_open_offset();
            prop_assert_eq!(first_open, expected.producer_states.first_open_offset());
            prop_assert_eq!(first_open.map(|offset| offset.0), open(&expected).iter().map(|open| open.2).min());
            prop_assert_eq!(truncated.recent_markers, expected.recent_markers);
        }
    }
}
