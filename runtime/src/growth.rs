//! The history of a topic that has got more partitions. Most keys move then, so the versions of a row are in two partitions.
//!
//! ```text
//!               cut: 2 -> 3 partitions      cut: all producers know that
//! partition 0   ---------|--------------------------|----------
//! partition 1   ---------|--------------------------|----------
//! partition 2            |--------------------------|----------
//!                phase 0    phase 1, not settled      phase 2
//! ```
//!
//! A *cut* has the ends of all partitions at one moment, so each record of a phase is older than those of later phases.
//! In a *settled* phase, each key is in one partition. In the others, some producers still use the old number.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Phases are told to plugins modulo this number.
const MARKS_MAX: usize = 500;

/// The records that replace rows in a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopiedRows {
    Captured,
    All,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cuts(pub Vec<Cut>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// One for each partition that the topic had.
    pub ends: Vec<i64>,
    /// The number of partitions after the cut.
    pub partitions: i32,
    /// True if no key moves after the cut.
    pub is_settled: bool,
    pub at_ms: i64,
}

impl Cut {
    pub fn end_of(&self, partition: i32) -> i64 {
        self.ends.get(partition.unsigned_abs() as usize).copied().unwrap_or(0)
    }

    pub fn partitions_before(&self) -> i32 {
        i32::try_from(self.ends.len()).unwrap_or(i32::MAX)
    }
}

impl Cuts {
    /// True if each step from one number of partitions to the other has a cut.
    pub fn lead(&self, from: i32, to: i32) -> bool {
        self.reach(from) >= to
    }

    /// Returns the highest number of partitions that they lead to.
    pub fn reach(&self, from: i32) -> i32 {
        let step = |reached: i32, cut: &Cut| match cut.partitions_before() <= reached {
            true => reached.max(cut.partitions),
            false => reached,
        };
        self.0.iter().fold(from, step)
    }

    /// False if the topic was empty until all producers knew its partitions.
    pub fn may_split_keys(&self) -> bool {
        self.0.last().is_some_and(|last| !last.is_settled || last.ends.iter().any(|end| *end > 0))
    }

    pub(crate) fn phase_of(&self, partition: i32, offset: i64) -> usize {
        self.0.partition_point(|cut| cut.end_of(partition) <= offset)
    }

    /// Returns the cut with which a phase begins.
    pub(crate) fn before(&self, phase: usize) -> Option<&Cut> {
        self.0.get(phase.checked_sub(1)?)
    }

    /// Returns the offset at which a phase ends in a partition.
    pub(crate) fn end_of(&self, phase: usize, partition: i32) -> i64 {
        self.0.get(phase).map_or(i64::MAX, |cut| cut.end_of(partition))
    }

    pub(crate) fn is_settled(&self, phase: usize) -> bool {
        self.before(phase).is_none_or(|cut| cut.is_settled)
    }

    /// Returns the offsets of a phase in each of its partitions. None if keys move in it.
    pub(crate) fn settled_ranges(&self, phase: usize) -> Option<Vec<Range<i64>>> {
        let partitions = match self.before(phase) {
            Some(cut) => cut.is_settled.then_some(cut.partitions)?,
            None => self.0.first()?.partitions_before(),
        };
        let range = |at| self.before(phase).map_or(0, |cut| cut.end_of(at))..self.end_of(phase, at);
        Some((0..partitions).map(range).collect())
    }

    /// Returns the cuts since the last settled phase, the latest first.
    pub(crate) fn moves_until(&self, phase: usize) -> impl Iterator<Item = &Cut> {
        self.0[..phase].iter().rev().take_while(|cut| !cut.is_settled)
    }

    /// Returns the numbers of partitions that the producers of a phase may use, in ascending order.
    pub(crate) fn counts_in(&self, phase: usize) -> Vec<i32> {
        let moves = self.moves_until(phase);
        let mut counts: Vec<i32> = moves.flat_map(|cut| [cut.partitions_before(), cut.partitions]).collect();
        counts.sort_unstable();
        counts.dedup();
        counts
    }

    /// Returns the number by which plugins know a phase: 0 for the first one, and odd for those that are not settled.
    pub(crate) fn mark_of(&self, phase: usize) -> usize {
        phase
            .checked_sub(1)
            .map_or(0, |later| (later % MARKS_MAX + 1) * 2 + usize::from(!self.is_settled(phase)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cuts_divide_a_topic_into_phases() {
        let cut = |ends: &[i64], partitions, is_settled| Cut {
            ends: ends.into(),
            partitions,
            is_settled,
            at_ms: 0,
        };
        let cuts = Cuts(vec![cut(&[5, 0], 3, false), cut(&[7, 2, 4], 3, true), cut(&[9, 2, 4, 1], 6, false)]);
        let phases = [(0, 4), (0, 5), (1, 0), (2, 3), (0, 7), (1, 2), (5, 0)];
        assert_eq!(phases.map(|(partition, offset)| cuts.phase_of(partition, offset)), [0, 1, 1, 1, 2, 3, 3]);
        assert_eq!([0, 1, 2, 3].map(|phase| cuts.mark_of(phase)), [0, 3, 4, 7]);
        assert_eq!([cuts.counts_in(1), cuts.counts_in(3)], [[2, 3], [4, 6]]);
        // The fourth partition was added without a cut.
        assert_eq!([cuts.lead(2, 3), cuts.lead(2, 6), cuts.lead(4, 6)], [true, false, true]);
    }
}
