//! The places of the keys in one phase of a topic, and the order of a key's versions in two partitions.

use std::collections::HashMap;
use std::hash::BuildHasher as _;

use crate::partitioner::Partitioner;

/// Consecutive versions of a key in one partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct Run {
    pub(super) partition: i32,
    pub(super) last_offset: i64,
    /// The lowest and the highest timestamp.
    pub(super) times: (i64, i64),
    /// None unless one idempotent producer has written them all.
    pub(super) producer: Option<i64>,
    /// True if it is from an earlier phase, and so committed.
    pub(super) is_earlier: bool,
}

/// The result for one record.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Turn {
    Now,
    /// An older version in another partition is not committed yet.
    Later,
    /// Its order with the versions in this partition is unknown.
    Unknown(i32),
    /// A newer version in this partition was committed before it arrived.
    Overtaken(i32),
}

#[derive(Default)]
pub(super) struct Versions {
    /// The numbers of partitions that producers may use.
    counts: Vec<i32>,
    /// Those that explain each record so far.
    partitioners: Vec<Partitioner>,
    /// By the hash of a key, one for each of its partitions.
    runs: HashMap<u64, Vec<Run>>,
}

impl Run {
    fn is_committed(&self, committed: &[i64]) -> bool {
        committed.get(self.partition.unsigned_abs() as usize).is_some_and(|next| *next > self.last_offset)
    }
}

impl Versions {
    pub(super) fn new(counts: Vec<i32>) -> Self {
        Self { counts, partitioners: Partitioner::ALL.into(), runs: HashMap::new() }
    }

    pub(super) fn keys(&self) -> usize {
        self.runs.len()
    }

    /// Adds the next record of a partition.
    pub(super) fn add(&mut self, key: &[u8], new: Run, committed: &[i64]) {
        let counts = &self.counts;
        self.partitioners
            .retain(|each| counts.iter().any(|count| each.partition(key, *count) == new.partition));
        let runs = self.runs.entry(self.runs.hasher().hash_one(key)).or_default();
        match runs.iter_mut().find(|run| run.partition == new.partition) {
            Some(run) if run.is_committed(committed) => *run = new,
            Some(run) => {
                let times = (run.times.0.min(new.times.0), run.times.1.max(new.times.1));
                *run = Run { times, producer: new.producer.filter(|_| run.producer == new.producer), ..new };
            }
            None => {
                runs.reserve_exact(1);
                runs.push(new);
            }
        }
    }

    pub(super) fn forget(&mut self, committed: &[i64]) {
        self.runs.retain(|_, runs| !runs.iter().all(|run| run.is_committed(committed)));
    }

    /// Decides on a record that was added. A committed version was written earlier: its task has seen all records that
    /// existed then.
    pub(super) fn turn(&self, key: &[u8], partition: i32, committed: &[i64]) -> Turn {
        let runs = self.runs.get(&self.runs.hasher().hash_one(key)).map_or(&[][..], Vec::as_slice);
        let Some(own) = runs.iter().find(|run| run.partition == partition) else { return Turn::Now };
        let mut turn = Turn::Now;
        for other in runs.iter().filter(|run| run.partition != partition) {
            if other.is_earlier {
                if self.is_delayed(key, own, other) {
                    return Turn::Overtaken(other.partition);
                }
                continue;
            }
            let Some(may_be_older) = self.direction(key, other.partition, partition) else {
                return Turn::Unknown(other.partition);
            };
            match (self.is_older(key, other, own, may_be_older), other.is_committed(committed)) {
                (Some(true), false) => turn = Turn::Later,
                (Some(false), true) => return Turn::Overtaken(other.partition),
                (None, false) => return Turn::Unknown(other.partition),
                (Some(false), false) | (Some(true) | None, true) => {}
            }
        }
        turn
    }

    /// True if versions that lie behind a cut were written before those that lie before it.
    fn is_delayed(&self, key: &[u8], own: &Run, earlier: &Run) -> bool {
        let has_one_producer = own.producer.is_some() && own.producer == earlier.producer;
        let (old, new) = (own.partition, earlier.partition);
        let is_certain = has_one_producer && self.moves(key, old, new) && !self.moves(key, new, old);
        is_certain || (own.times.0 < earlier.times.1 && self.direction(key, old, new) != Some(false))
    }

    /// Returns true if a key has moved from one partition to the other, and false for the other way. A producer never goes
    /// back to fewer partitions. Timestamps don't tell that, because producers may set any.
    fn direction(&self, key: &[u8], one: i32, other: i32) -> Option<bool> {
        let (forth, back) = match (self.moves(key, one, other), self.moves(key, other, one)) {
            (false, false) => (self.was_added_after(other, one), self.was_added_after(one, other)),
            // A producer that asks for the number of partitions gets the last one.
            (true, true) => (self.ends_in(key, other), self.ends_in(key, one)),
            known => known,
        };
        (forth != back).then_some(forth)
    }

    /// If there may be two producers or two directions, the timestamps must agree.
    fn is_older(&self, key: &[u8], one: &Run, other: &Run, may_be_older: bool) -> Option<bool> {
        let (old, new) = if may_be_older { (one, other) } else { (other, one) };
        let has_one_producer = one.producer.is_some() && one.producer == other.producer;
        let is_certain = has_one_producer && !self.moves(key, new.partition, old.partition);
        (is_certain || old.times.1 <= new.times.0).then_some(may_be_older)
    }

    fn ends_in(&self, key: &[u8], partition: i32) -> bool {
        let is_there =
            |count: &i32| self.partitioners.iter().any(|each| each.partition(key, *count) == partition);
        self.counts.last().is_some_and(is_there)
    }

    /// True if a known partitioner moves a key like this when the number of partitions rises.
    fn moves(&self, key: &[u8], from: i32, to: i32) -> bool {
        self.partitioners.iter().any(|each| {
            let mut places = self.counts.iter().map(|count| each.partition(key, *count));
            places.any(|place| place == from) && places.any(|place| place == to)
        })
    }

    fn was_added_after(&self, one: i32, other: i32) -> bool {
        self.counts.iter().any(|count| other < *count && *count <= one)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the turns of a key in the partitions 0 and 2, which have one version each.
    fn turns(counts: &[i32], times: [i64; 2], producer: Option<i64>, committed: i64) -> [Turn; 2] {
        let mut versions = Versions { partitioners: Vec::new(), ..Versions::new(counts.into()) };
        for (partition, at) in [0, 2].into_iter().zip(times) {
            let run = Run { partition, last_offset: 0, times: (at, at), producer, is_earlier: false };
            versions.add(b"k", run, &[]);
        }
        [0, 2].map(|partition| versions.turn(b"k", partition, &[committed, 0, 0]))
    }

    #[test]
    fn a_version_waits_for_older_ones_and_is_not_guessed() {
        let unknown = [Turn::Unknown(2), Turn::Unknown(0)];
        assert_eq!(turns(&[2, 3], [1, 1], None, 0), [Turn::Now, Turn::Later]);
        assert_eq!(turns(&[2, 3], [1, 1], None, 1), [Turn::Now, Turn::Now]);
        assert_eq!(turns(&[2, 3], [2, 1], Some(7), 0), [Turn::Now, Turn::Later]);
        assert_eq!(turns(&[2, 3], [2, 1], None, 0), unknown);
        assert_eq!(turns(&[3, 4], [2, 1], None, 0), unknown);
        assert_eq!(turns(&[3, 4], [2, 1], None, 1), unknown);
        assert_eq!(turns(&[3, 4], [1, 1], Some(7), 0), unknown);
    }

    #[test]
    fn a_version_that_is_delayed_beyond_the_next_cut_is_noticed() {
        let turn = |own_time: i64, producer: Option<i64>| {
            let mut versions = Versions { partitioners: Vec::new(), ..Versions::new(vec![2, 3, 4]) };
            for (partition, at, is_earlier) in [(2, 5, true), (0, own_time, false)] {
                versions.add(
                    b"k",
                    Run { partition, last_offset: 0, times: (at, at), producer, is_earlier },
                    &[],
                );
            }
            versions.turn(b"k", 0, &[0, 0, 1])
        };
        assert_eq!([turn(4, None), turn(5, None)], [Turn::Overtaken(2), Turn::Now]);
    }
}
