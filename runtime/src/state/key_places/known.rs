//! The keys of all partitions, as far as this node has learned them.
//!
//! A partition *shows* a partitioner if that explains its first keys in one topic. It then admits no key that contradicts it.
//! So a node may pin a partitioner that all partitions show, although it has not seen their later keys.

use std::collections::HashMap;

use foldhash::fast::RandomState;

use crate::partitioner::Partitioner;
use crate::state::topic_keys::KEYS_MAX;

/// The first keys of all partitions together. Until then, producers with different partitioners may share a topic.
pub(super) const FIRST_KEYS: usize = 65_536;
/// Fewer keys of a partition could fit a partitioner by chance.
const FIRST_KEYS_MIN: usize = 64;

/// A bit for each of [`Partitioner::ALL`].
pub(super) type Fitting = u8;
const ALL_FIT: Fitting = (1 << Partitioner::ALL.len()) - 1;

/// Returns FNV-1a with 64 bits. Ledgers have it, so it must never change.
pub(super) fn hash_of(key: &[u8]) -> u64 {
    key.iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

pub(super) fn fitting(key: &[u8], partition: i32, partitions: i32) -> Fitting {
    let bits = Partitioner::ALL.into_iter().enumerate();
    bits.map(|(bit, each)| Fitting::from(each.partition(key, partitions) == partition) << bit).sum()
}

/// Topics beyond the bits share them, so that a partition shows its partitioner a little later.
pub(super) fn bit_of(topic: usize) -> u16 {
    1 << (topic % u16::BITS as usize)
}

/// The partition to which a key belongs instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Misplaced {
    /// None for the state.
    pub(super) topic: Option<usize>,
    pub(super) partition: i32,
    /// False if the key was not seen there, but a partitioner would put it there.
    pub(super) is_seen: bool,
}

#[derive(Clone, Copy)]
struct Place {
    partition: i32,
    topics: u16,
    is_of_state: bool,
}

/// The first keys of a partition of one topic.
#[derive(Clone, Copy)]
struct FirstKeys {
    count: usize,
    fitting: Fitting,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Known {
    pub(super) pin: Option<Partitioner>,
    partitions: i32,
    /// By the hash of a key, the first partition that has it.
    places: HashMap<u64, Place, RandomState>,
    /// The same for a second one.
    other_places: HashMap<u64, Place, RandomState>,
    /// By partition, and then by topic.
    first: Vec<Vec<FirstKeys>>,
    first_count: usize,
    /// The partitioners that explain all keys.
    fitting: Fitting,
}

impl Known {
    pub(super) fn new(topics: usize, partitions: i32) -> Self {
        let count = partitions.unsigned_abs() as usize;
        Self {
            partitions,
            first: vec![vec![FirstKeys { count: 0, fitting: ALL_FIT }; topics]; count],
            first_count: FIRST_KEYS.div_ceil(count * topics).max(FIRST_KEYS_MIN),
            fitting: ALL_FIT,
            ..Self::default()
        }
    }

    pub(super) fn keys(&self) -> usize {
        self.places.len()
    }

    /// Returns the hashes of the keys that two partitions have.
    pub(super) fn contested(&self) -> impl Iterator<Item = u64> {
        self.other_places.keys().copied()
    }

    /// True if more keys may still lead to a pin.
    pub(super) fn may_pin(&self) -> bool {
        self.pin.is_none() && self.fitting != 0
    }

    /// Adds the key of a record. Those of one partition must come in their order.
    pub(super) fn add(&mut self, key: &[u8], topic: usize, partition: i32) {
        if self.put(hash_of(key), Place { partition, topics: bit_of(topic), is_of_state: false }) {
            let fitting = fitting(key, partition, self.partitions);
            self.fitting &= fitting;
            if !self.has_first_keys(topic, partition) {
                self.count(topic, partition, fitting);
            }
        }
    }

    /// Adds a claim. Claims have no order, but one that contradicts a partitioner was among the first keys. `topic` is `None`
    /// for a former input.
    pub(super) fn add_claim(&mut self, hash: u64, topic: Option<usize>, partition: i32, fitting: Fitting) {
        self.fitting &= fitting;
        if self.put(hash, Place { partition, topics: topic.map_or(0, bit_of), is_of_state: true })
            && let Some(topic) = topic
        {
            self.count(topic, partition, fitting);
        }
    }

    /// Returns true if the key is new in this topic and partition.
    fn put(&mut self, hash: u64, new: Place) -> bool {
        let has_room = self.pin.is_none() && self.places.len() + self.other_places.len() < KEYS_MAX;
        let places = match self.places.get_mut(&hash) {
            Some(place) if place.partition == new.partition => {
                let before = place.topics;
                place.topics |= new.topics;
                return place.topics != before;
            }
            Some(_) if self.other_places.contains_key(&hash) => return false,
            Some(_) => &mut self.other_places,
            None => &mut self.places,
        };
        has_room && places.insert(hash, new).is_none()
    }

    fn count(&mut self, topic: usize, partition: i32, fitting: Fitting) {
        let first = &mut self.first[partition.unsigned_abs() as usize][topic];
        *first = FirstKeys { count: first.count + 1, fitting: first.fitting & fitting };
    }

    pub(super) fn has_first_keys(&self, topic: usize, partition: i32) -> bool {
        self.first[partition.unsigned_abs() as usize][topic].count >= self.first_count
    }

    /// Decides on a key that a partition wants to claim. Returns false if there is no room for it.
    pub(super) fn admit(
        &mut self,
        key: &[u8],
        topic: usize,
        partition: i32,
        is_claimed: bool,
    ) -> Result<bool, Misplaced> {
        let hash = hash_of(key);
        let places = [self.places.get(&hash).copied(), self.other_places.get(&hash).copied()];
        if let Some(other) = places.into_iter().flatten().find(|place| place.partition != partition) {
            let topic = (!other.is_of_state).then(|| other.topics.trailing_zeros() as usize);
            return Err(Misplaced { topic, partition: other.partition, is_seen: true });
        }
        let own = if is_claimed { ALL_FIT } else { fitting(key, partition, self.partitions) };
        for (topic, first) in self.first[partition.unsigned_abs() as usize].iter().enumerate() {
            if first.count >= self.first_count && first.fitting != 0 && first.fitting & own == 0 {
                let partition = first_of(first.fitting).partition(key, self.partitions);
                return Err(Misplaced { topic: Some(topic), partition, is_seen: false });
            }
        }
        self.add(key, topic, partition);
        Ok(self.places.contains_key(&hash))
    }

    /// Pins the partitioner that all partitions show. The caller knows each key that one has admitted before it showed it.
    pub(super) fn try_pin(&mut self) {
        let shows = |topics: &Vec<FirstKeys>| topics.iter().any(|first| first.count >= self.first_count);
        if self.may_pin() && self.first.iter().all(shows) {
            self.set_pin(first_of(self.fitting));
        }
    }

    pub(super) fn set_pin(&mut self, pin: Partitioner) {
        (self.pin, self.places, self.other_places) = (Some(pin), HashMap::default(), HashMap::default());
    }
}

fn first_of(fitting: Fitting) -> Partitioner {
    Partitioner::ALL[fitting.trailing_zeros() as usize]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Admits keys, and returns how many are refused.
    fn refused(known: &mut Known, keys: std::ops::Range<u32>, place: impl Fn(&[u8]) -> i32) -> usize {
        let keys = keys.map(|key| key.to_string().into_bytes());
        keys.filter(|key| known.admit(key, 0, place(key), false).is_err()).count()
    }

    #[test]
    fn ledgers_keep_their_hash() {
        assert_eq!(hash_of(b"foobar"), 0x8594_4171_f739_67e8);
    }

    #[test]
    fn partitioners_may_share_a_topic_until_one_shows() {
        let mut known = Known::new(1, 6);
        assert_eq!(refused(&mut known, 0..100, |key| Partitioner::Crc32.partition(key, 6)), 0);
        assert!(refused(&mut known, 0..100, |key| Partitioner::Murmur2.partition(key, 6)) > 70);
        assert_eq!(refused(&mut known, 100..100_000, |key| Partitioner::Murmur2.partition(key, 6)), 0);
        known.try_pin();
        assert_eq!(known.pin, None);

        let mut known = Known::new(1, 6);
        assert_eq!(refused(&mut known, 0..100_000, |key| Partitioner::Crc32.partition(key, 6)), 0);
        assert!(refused(&mut known, 100_000..100_100, |key| Partitioner::Murmur2.partition(key, 6)) > 70);
        known.try_pin();
        assert_eq!(known.pin, Some(Partitioner::Crc32));
    }
}
