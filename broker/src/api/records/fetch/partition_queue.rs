//! The partitions that a client reads, and the queue of those that must be read next.
//!
//! In a fetch session (KIP-227), Kafka reads all partitions for each fetch, and leaves out those without news. Here
//! only queued partitions are read, so that idle ones cost nothing. The responses are the same.
//!
//! **Invariant**: a partition is in the queue unless the client has read all its records and knows its bounds. It comes
//! back when it changes, or when the client moves to another position. Only a new log start offset is not reported as a
//! change. So each fetch also reads a few partitions that have not changed.
//!
//! A partition that has returned records goes to the end of the queue, so that the others get their turn.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use millstream_wire::ErrorCode;

use super::topic::{Topic, TopicKey};
use crate::ids::{LeaderEpoch, Offset};
use crate::partition::Bounds;

/// The next record that a client wants, and what it knows about the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) offset: Offset,
    /// The newest leader epoch that the client knows.
    pub(super) epoch: Option<LeaderEpoch>,
    /// The epoch of the last record that the client has read.
    pub(super) last_fetched_epoch: Option<LeaderEpoch>,
    pub(super) bytes_max: usize,
}

/// The result of a read, as far as it matters for later fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// There are no more records.
    AtEnd(Bounds),
    /// There are more records, but the response has no room for them.
    NoRoom(Bounds),
    Records(Bounds),
    /// The log has other records than the client has read.
    Diverged(Bounds),
    /// The client should read from another replica.
    Redirected(Bounds),
    Failed,
}

impl Outcome {
    pub(super) fn bounds(self) -> Option<Bounds> {
        match self {
            Self::AtEnd(bounds)
            | Self::NoRoom(bounds)
            | Self::Records(bounds)
            | Self::Diverged(bounds)
            | Self::Redirected(bounds) => Some(bounds),
            Self::Failed => None,
        }
    }
}

/// A partition that the client reads. `P` is this broker's replica.
pub(super) struct Wanted<P> {
    pub(super) topic: Arc<Topic>,
    pub(super) index: i32,
    pub(super) partition: Result<P, ErrorCode>,
    pub(super) position: Position,
    /// True if the next change of the partition will be reported.
    pub(super) is_watched: bool,
    /// Its place in the order of the queue.
    turn: u64,
    /// The bounds that the client knows. `None` if it knows none, or if it got an error since.
    known: Option<Bounds>,
    has_failed: bool,
}

struct WantedTopic {
    topic: Arc<Topic>,
    /// The numbers of its partitions, by their indexes.
    numbers: BTreeMap<i32, u32>,
}

pub(super) struct PartitionQueue<P> {
    topics: HashMap<TopicKey, WantedTopic>,
    /// By number. The number of a partition that was forgotten is used again.
    partitions: Vec<Option<Wanted<P>>>,
    free: Vec<u32>,
    /// The numbers of the partitions that must be read, by their turns.
    queue: BTreeMap<u64, u32>,
    last_turn: u64,
    /// The partition that was queued last without a change.
    last_unchanged: u32,
}

impl<P> Default for PartitionQueue<P> {
    fn default() -> Self {
        Self {
            topics: HashMap::new(),
            partitions: Vec::new(),
            free: Vec::new(),
            queue: BTreeMap::new(),
            last_turn: 0,
            last_unchanged: 0,
        }
    }
}

/// The partitions and their positions.
impl<P> PartitionQueue<P> {
    /// Returns the number of partitions, queued or not.
    pub(super) fn len(&self) -> usize {
        self.partitions.len() - self.free.len()
    }

    pub(super) fn get(&self, number: u32) -> &Wanted<P> {
        self.partitions[number as usize].as_ref().expect("a queued partition is not forgotten")
    }

    fn get_mut(&mut self, number: u32) -> &mut Wanted<P> {
        self.partitions[number as usize].as_mut().expect("a queued partition is not forgotten")
    }

    /// Adds a partition that is not here yet.
    pub(super) fn insert(
        &mut self,
        topic: &Arc<Topic>,
        index: i32,
        position: Position,
        partition: Result<P, ErrorCode>,
    ) {
        self.last_turn += 1;
        let wanted = Wanted {
            topic: Arc::clone(topic),
            index,
            partition,
            position,
            is_watched: false,
            turn: self.last_turn,
            known: None,
            has_failed: false,
        };
        let number = match self.free.pop() {
            Some(number) => number,
            None => {
                self.partitions.push(None);
                u32::try_from(self.partitions.len() - 1).expect("a request names fewer partitions")
            }
        };
        self.partitions[number as usize] = Some(wanted);
        self.queue.insert(self.last_turn, number);
        if let Some(known) = self.topics.get_mut(&topic.key) {
            known.numbers.insert(index, number);
            return;
        }
        let new = WantedTopic { topic: Arc::clone(topic), numbers: BTreeMap::from([(index, number)]) };
        self.topics.insert(topic.key.clone(), new);
    }

    /// Moves the client to another position. Returns false if the partition is not here.
    pub(super) fn move_to(&mut self, topic: &TopicKey, index: i32, position: Position) -> bool {
        let Some(&number) = self.topics.get(topic).and_then(|topic| topic.numbers.get(&index)) else {
            return false;
        };
        self.get_mut(number).position = position;
        self.enqueue(number);
        true
    }

    /// Removes a partition. Returns it with its number.
    pub(super) fn forget(&mut self, topic: &TopicKey, index: i32) -> Option<(u32, Wanted<P>)> {
        let known = self.topics.get_mut(topic)?;
        let number = known.numbers.remove(&index)?;
        if known.numbers.is_empty() {
            self.topics.remove(topic);
        }
        let wanted = self.partitions[number as usize].take()?;
        self.queue.remove(&wanted.turn);
        self.free.push(number);
        Some((number, wanted))
    }

    /// Replaces the partitions of each topic that fails the check by the error.
    pub(super) fn check_topics(&mut self, check: impl Fn(&Topic) -> Result<(), ErrorCode>) {
        for known in self.topics.values() {
            let Err(code) = check(&known.topic) else { continue };
            for &number in known.numbers.values() {
                let Some(wanted) = &mut self.partitions[number as usize] else { continue };
                wanted.partition = Err(code);
                self.queue.insert(wanted.turn, number);
            }
        }
    }

    /// Returns the partitions that had an error when the client was last answered.
    pub(super) fn failed(&self) -> Vec<u32> {
        self.queue.values().copied().filter(|number| self.get(*number).has_failed).collect()
    }

    /// Replaces a partition and its topic by the result of a new search.
    pub(super) fn replace(&mut self, number: u32, topic: &Arc<Topic>, partition: Result<P, ErrorCode>) {
        let wanted = self.get_mut(number);
        (wanted.topic, wanted.partition, wanted.is_watched) = (Arc::clone(topic), partition, false);
        if let Some(known) = self.topics.get_mut(&topic.key) {
            known.topic = Arc::clone(topic);
        }
    }
}

/// The queue.
impl<P> PartitionQueue<P> {
    fn enqueue(&mut self, number: u32) {
        self.queue.insert(self.get(number).turn, number);
    }

    /// Queues all partitions.
    pub(super) fn enqueue_all(&mut self) {
        for (number, wanted) in (0_u32..).zip(&self.partitions) {
            if let Some(wanted) = wanted {
                self.queue.insert(wanted.turn, number);
            }
        }
    }

    /// Queues a few partitions that may not have changed, others each time.
    pub(super) fn enqueue_next(&mut self, count: usize) {
        for _ in 0..count.min(self.partitions.len()) {
            self.last_unchanged = (self.last_unchanged + 1) % self.partitions.len() as u32;
            if let Some(wanted) = &self.partitions[self.last_unchanged as usize] {
                self.queue.insert(wanted.turn, self.last_unchanged);
            }
        }
    }

    /// Queues a partition that has changed. It may have been forgotten since. Then another one may have its number, and
    /// is read once in vain.
    pub(super) fn changed(&mut self, number: u32) {
        if let Some(Some(wanted)) = self.partitions.get_mut(number as usize) {
            wanted.is_watched = false;
            self.queue.insert(wanted.turn, number);
        }
    }

    /// Calls `watch` with each queued partition that is not watched yet, and its number.
    pub(super) fn watch(&mut self, mut watch: impl FnMut(&P, u32)) {
        for &number in self.queue.values() {
            let Some(wanted) = &mut self.partitions[number as usize] else { continue };
            if let Ok(partition) = &wanted.partition
                && !wanted.is_watched
            {
                watch(partition, number);
                wanted.is_watched = true;
            }
        }
    }

    /// Returns the queued partitions in order, with their numbers.
    pub(super) fn queued(&self) -> impl Iterator<Item = (u32, &Wanted<P>)> {
        self.queue.values().map(move |&number| (number, self.get(number)))
    }

    /// Applies the result of a read that the client is not told yet.
    pub(super) fn keep_waiting(&mut self, number: u32, outcome: Outcome) {
        let wanted = self.get(number);
        if matches!(outcome, Outcome::AtEnd(bounds) if wanted.known == Some(bounds)) {
            let turn = wanted.turn;
            self.queue.remove(&turn);
        }
    }

    /// Applies the result of a read that is answered now. Returns true if it is news to the client.
    pub(super) fn answer(&mut self, number: u32, outcome: Outcome) -> bool {
        self.last_turn += 1;
        let next_turn = self.last_turn;
        let wanted = self.get_mut(number);
        let (turn, before) = (wanted.turn, wanted.known);
        (wanted.known, wanted.has_failed) = (outcome.bounds(), outcome == Outcome::Failed);
        match outcome {
            Outcome::AtEnd(_) => {
                self.queue.remove(&turn);
            }
            Outcome::Records(_) => {
                wanted.turn = next_turn;
                self.queue.remove(&turn);
                self.queue.insert(next_turn, number);
            }
            Outcome::NoRoom(_) | Outcome::Diverged(_) | Outcome::Redirected(_) | Outcome::Failed => {}
        }
        let is_silent = matches!(outcome, Outcome::AtEnd(_) | Outcome::NoRoom(_));
        !is_silent || outcome.bounds() != before
    }
}

#[cfg(test)]
mod tests;
