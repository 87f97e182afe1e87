//! The state of a partition, for values and timers that the host itself keeps there.

use std::sync::Arc;

use millstream_port::{OutputBatch, StateError};
use millstream_record::Compression;

use super::changes::Changes;
use super::entry::Entry;
use super::key::key_of;
use super::lookup::Lookup;
use super::partition::{PartitionState, SentChanges};
use super::timer::{Timer, TimerClock};

/// Values by store and key, and timers by number. A read sees all earlier writes. All functions may block.
pub(crate) trait Shelf: Send + Sync {
    fn get(&self, store: &str, key: &[u8]) -> Result<Option<Vec<u8>>, StateError>;

    /// None deletes the key. A key and its value must fit one record of a changelog.
    fn put(&mut self, store: &str, key: &[u8], value: Option<&[u8]>);

    fn set_timer(&mut self, at_ms: i64, number: u64, is_set: bool);

    /// Returns the numbers of the first timers that are due. They stay set.
    fn due(&mut self, now_ms: i64, at_most: usize) -> Result<Vec<u64>, StateError>;

    /// Returns a time before which no timer is due.
    fn quiet_until(&mut self) -> i64;

    /// Returns the reason why it must not grow, if a prefix of the pipeline has no room.
    fn lack_of_room(&self) -> Result<Option<String>, StateError>;

    /// Returns the writes since the last call as batches for the changelog. Confirm them after their commit.
    fn send(&mut self, now_ms: i64) -> Result<Option<(SentChanges, Vec<OutputBatch>)>, StateError>;
}

/// The shelf of an open state.
pub(crate) struct StateShelf {
    state: Arc<PartitionState>,
    changes: Changes,
}

impl StateShelf {
    pub(crate) fn new(state: Arc<PartitionState>) -> Self {
        Self { state, changes: Changes::default() }
    }

    fn apply(&mut self) {
        if !self.changes.is_empty() {
            self.state.apply(std::mem::take(&mut self.changes), None);
        }
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) {
        match value {
            Some(bytes) => self.changes.put(key, &Entry { bytes, format: 0, expires_ms: None }),
            None => self.changes.delete(key),
        }
    }
}

impl Shelf for StateShelf {
    fn get(&self, store: &str, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        let key = key_of(store, key);
        let mut lookup = Lookup::new(vec![&key], usize::MAX);
        self.state.look_up(&self.changes, &mut lookup)?;
        Ok(lookup.into_values().and_then(|mut values| values.pop()).flatten().map(|entry| entry.bytes))
    }

    fn put(&mut self, store: &str, key: &[u8], value: Option<&[u8]>) {
        self.write(&key_of(store, key), value);
    }

    fn set_timer(&mut self, at_ms: i64, number: u64, is_set: bool) {
        let timer = Timer { clock: TimerClock::Wall, at: at_ms, key: number.to_be_bytes().to_vec() };
        self.write(&timer.to_key(), is_set.then_some(&[]));
    }

    fn due(&mut self, now_ms: i64, at_most: usize) -> Result<Vec<u64>, StateError> {
        self.apply();
        let timers = self.state.due(TimerClock::Wall, now_ms, at_most)?;
        Ok(timers.into_iter().filter_map(|timer| timer.key.try_into().ok().map(u64::from_be_bytes)).collect())
    }

    fn quiet_until(&mut self) -> i64 {
        self.apply();
        self.state.quiet_until(TimerClock::Wall)
    }

    fn lack_of_room(&self) -> Result<Option<String>, StateError> {
        let mut probe = Changes::default();
        probe.put(&key_of("@room", b""), &Entry { bytes: b"?", format: 0, expires_ms: None });
        self.state.lack_of_room(&probe)
    }

    fn send(&mut self, now_ms: i64) -> Result<Option<(SentChanges, Vec<OutputBatch>)>, StateError> {
        self.apply();
        if self.state.has_slices() {
            self.state.gather_slice()?;
        }
        let Some((sent, batches)) = self.state.send(Compression::None, now_ms) else { return Ok(None) };
        self.state.make_room()?;
        let (topic, partition) = (self.state.topic(), self.state.partition());
        let output = |(records, bytes)| OutputBatch { topic: Arc::clone(topic), partition, records, bytes };
        Ok(Some((sent, batches.into_iter().map(output).collect())))
    }
}
