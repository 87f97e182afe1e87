//! A sample of the keys of some topics, with the partitions that they are in. It shows whether equal keys meet.
//!
//! | the sample has | a key is misplaced if |
//! | --- | --- |
//! | all keys | it is in another partition, too |
//! | some keys | it is in another partition, too; or the keys of a topic show a partitioner that would put it elsewhere |

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use foldhash::fast::RandomState;

use crate::partitioner::Partitioner;

/// The most keys of a sample. Each partition has the same share.
pub(in crate::state) const KEYS_MAX: usize = 65_536;
/// A topic shows its partitioner if it has this many keys, and the partitioner explains this share of them. By chance, that
/// happens to one of 20,000 topics with two partitions.
const SHOWING_KEYS_MIN: usize = 16;
const SHOWING_PERCENT_MIN: usize = 95;
/// Fewer keys can be in the partitions of known partitioners by chance.
const HASHED_KEYS_MIN: usize = 4;

/// A partition of a topic. The topic is identified by its index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyPlace {
    pub(super) topic: usize,
    pub(super) partition: i32,
}

/// A key that belongs in another partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Misplaced {
    pub(super) key: Vec<u8>,
    pub(super) at: KeyPlace,
    pub(super) other: KeyPlace,
    /// False if the key was not seen in `other`, but the partitioner of that topic would put it there.
    pub(super) is_seen: bool,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct KeySample {
    pub(super) partitions: i32,
    pub(super) topics: Vec<SampledTopic>,
    /// By the hash of a key, its first place, and its first one in another partition.
    places: HashMap<u64, [Option<KeyPlace>; 2], RandomState>,
    /// The first key that is in different partitions of two topics.
    pub(super) disagreement: Option<Misplaced>,
    /// True if the topics have keys that the sample lacks.
    pub(super) is_partial: bool,
    /// True if a key is in a partition that no known partitioner gives it.
    pub(super) has_chosen_partitions: bool,
}

pub(super) struct SampledTopic {
    pub(super) name: Arc<str>,
    /// The number of keys that each partition may still add.
    room: Vec<usize>,
    keys: usize,
    /// The number of keys that each of [`Partitioner::ALL`] explains.
    explained: [usize; Partitioner::ALL.len()],
}

impl KeySample {
    pub(super) fn new(topics: &[Arc<str>], partitions: i32) -> Self {
        let topic = |name| SampledTopic::new(name, partitions, topics.len());
        Self { partitions, topics: topics.iter().cloned().map(topic).collect(), ..Self::default() }
    }

    pub(super) fn has_room(&self, at: KeyPlace) -> bool {
        self.topics[at.topic].room.get(at.partition.unsigned_abs() as usize).is_some_and(|room| *room > 0)
    }

    /// True if known partitioners have placed all keys.
    pub(super) fn is_hashed(&self) -> bool {
        !self.has_chosen_partitions
            && self.topics.iter().map(|topic| topic.keys).sum::<usize>() >= HASHED_KEYS_MIN
    }

    /// True if a key outside the sample could be in two partitions without being noticed.
    pub(super) fn is_blind(&self) -> bool {
        let has_no_hash =
            self.has_chosen_partitions || self.topics.iter().any(|topic| topic.keys >= SHOWING_KEYS_MIN);
        self.is_partial && has_no_hash && self.topics.iter().all(|topic| topic.partitioner().is_none())
    }

    /// True if the key is known to be in this partition, and in no other.
    pub(super) fn is_only_in(&self, key: &[u8], partition: i32) -> bool {
        matches!(self.places.get(&self.hash(key)), Some([Some(first), None]) if first.partition == partition)
    }

    pub(super) fn add(&mut self, key: &[u8], at: KeyPlace) {
        if !self.has_room(at) {
            self.is_partial = true;
            return;
        }
        let hash = self.hash(key);
        match self.places.entry(hash).or_default() {
            places if places.iter().flatten().any(|place| place.partition == at.partition) => return,
            [free @ None, _] => *free = Some(at),
            [Some(other), second] => {
                second.get_or_insert(at);
                if other.topic != at.topic && self.disagreement.is_none() {
                    self.disagreement =
                        Some(Misplaced { key: key.to_vec(), at, other: *other, is_seen: true });
                }
            }
        }
        let explains = Partitioner::ALL.map(|each| each.partition(key, self.partitions) == at.partition);
        self.has_chosen_partitions |= !explains.contains(&true);
        let topic = &mut self.topics[at.topic];
        topic.room[at.partition.unsigned_abs() as usize] -= 1;
        topic.keys += 1;
        topic
            .explained
            .iter_mut()
            .zip(explains)
            .for_each(|(count, explains)| *count += usize::from(explains));
    }

    /// Forgets that a key is in this partition.
    pub(super) fn remove(&mut self, key: &[u8], partition: i32) {
        let hash = self.hash(key);
        if let Some(places) = self.places.get_mut(&hash) {
            let mut rest = places.iter().flatten().copied().filter(|place| place.partition != partition);
            *places = [rest.next(), rest.next()];
        }
    }

    /// Returns the reason why this key must not be in this partition.
    pub(super) fn misplaced(&self, key: &[u8], at: KeyPlace) -> Option<Misplaced> {
        let misplaced = |other, is_seen| Misplaced { key: key.to_vec(), at, other, is_seen };
        if let Some(places @ [Some(_), _]) = self.places.get(&self.hash(key)) {
            let other = places.iter().flatten().find(|place| place.partition != at.partition);
            return other.map(|other| misplaced(*other, true));
        }
        let topics = self.topics.iter().enumerate().filter(|_| self.is_partial);
        let mut expected = topics.filter_map(|(topic, sampled)| {
            Some(KeyPlace { topic, partition: sampled.partitioner()?.partition(key, self.partitions) })
        });
        expected.find(|other| other.partition != at.partition).map(|other| misplaced(other, false))
    }

    fn hash(&self, key: &[u8]) -> u64 {
        self.places.hasher().hash_one(key)
    }
}

impl SampledTopic {
    /// Creates one of so many `topics` that share a sample.
    pub(super) fn new(name: Arc<str>, partitions: i32, topics: usize) -> Self {
        let count = partitions.unsigned_abs() as usize;
        let room = vec![KEYS_MAX.div_ceil((count * topics).max(1)); count];
        Self { name, room, keys: 0, explained: Default::default() }
    }

    /// Returns the partitioner that the keys show.
    fn partitioner(&self) -> Option<Partitioner> {
        let explained = Partitioner::ALL.into_iter().zip(self.explained);
        let (best, count) = explained.max_by_key(|(_, count)| *count)?;
        (self.keys >= SHOWING_KEYS_MIN && count * 100 >= self.keys * SHOWING_PERCENT_MIN).then_some(best)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(topic: usize, key: &str, partitioner: Partitioner) -> KeyPlace {
        KeyPlace { topic, partition: partitioner.partition(key.as_bytes(), 6) }
    }

    /// Returns how many of these keys are misplaced in the second topic, if the first one has 100 keys from librdkafka.
    fn misplaced(keys: std::ops::Range<u32>, partitioner: Partitioner, is_partial: bool) -> usize {
        let mut sample = KeySample::new(&["a".into(), "b".into()], 6);
        for key in (0..100).map(|key| key.to_string()) {
            sample.add(key.as_bytes(), place(0, &key, Partitioner::Crc32));
        }
        sample.is_partial = is_partial;
        let keys = keys.map(|key| key.to_string());
        keys.filter(|key| sample.misplaced(key.as_bytes(), place(1, key, partitioner)).is_some()).count()
    }

    #[test]
    fn a_complete_sample_refuses_only_keys_that_are_in_two_partitions() {
        assert!(misplaced(0..100, Partitioner::Murmur2, false) > 70);
        assert_eq!(misplaced(100..200, Partitioner::Murmur2, false), 0);
        assert_eq!(misplaced(0..200, Partitioner::Crc32, false), 0);
    }

    #[test]
    fn a_partial_sample_refuses_keys_of_another_partitioner() {
        assert!(misplaced(100..200, Partitioner::Fnv1a, true) > 70);
        assert_eq!(misplaced(0..200, Partitioner::Crc32, true), 0);
    }

    #[test]
    fn a_key_can_move_after_its_tombstone() {
        let mut sample = KeySample::new(&["a".into()], 6);
        let [first, second] = [1, 2].map(|partition| KeyPlace { topic: 0, partition });
        sample.add(b"k", first);
        sample.add(b"k", second);
        assert!(sample.misplaced(b"k", second).is_some());
        sample.remove(b"k", 1);
        assert!(sample.is_only_in(b"k", 2));
    }
}
