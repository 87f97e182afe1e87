//! Fills a [sample of keys](super::key_sample) from the beginning of each partition of its topics. So it knows the keys of
//! partitions that other nodes work on, and those from before a restart.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use millstream_port::{Changelog, Changelogs, StateError};

use super::key_sample::{KeyPlace, KeySample, SampledTopic};
use crate::partitioner::Partitioner;
use crate::state::changelog::{Form, decode};
use crate::state::changes::Changes;
use crate::state::key::is_of_host;
use crate::state::side_read::{BYTES_MAX, News, Progress, READ_TIME_MAX, READS_MAX, read};
use crate::state::timer::{Timer, TimerClock};
use crate::time::Flows;

/// The most partitions of a topic that are read.
const PARTITIONS_MAX: i32 = 64;
/// The most entries of a partition's state that are examined.
const STATE_KEYS_MAX: usize = 16_384;
/// A sample that can't be complete is brought up to date at this interval at most.
const PARTIAL_INTERVAL: Duration = Duration::from_secs(1);
/// The wait after partitions could not be read, so that a broker that is away does not hold up each batch.
const UNREADABLE_INTERVAL: Duration = Duration::from_secs(60);

/// See the module's documentation.
pub(super) struct KeySurvey {
    pub(super) sample: KeySample,
    /// In a table, a tombstone removes its key.
    form: Form,
    /// By the index of the topic, and the partition.
    progress: BTreeMap<(usize, i32), Progress>,
    /// The time of the last update, on the monotonic clock.
    updated: Option<Duration>,
    /// The sample has these first, and then perhaps the state.
    topics: Vec<Arc<str>>,
    /// The time from which on the state is to be read. None once it was.
    state_due: Option<Duration>,
}

impl KeySurvey {
    pub(super) fn new(topics: &[Arc<str>], partitions: i32, form: Form) -> Self {
        Self {
            sample: KeySample::new(topics, partitions),
            form,
            progress: BTreeMap::new(),
            updated: None,
            topics: topics.to_vec(),
            state_due: Some(Duration::ZERO),
        }
    }

    /// Reads the new records. `reader` names the stage that reads them.
    pub(super) async fn update(&mut self, changelogs: &dyn Changelogs, reader: &Changelog, now: Duration) {
        let is_recent = self.updated.is_some_and(|updated| now.saturating_sub(updated) < PARTIAL_INTERVAL);
        if self.sample.is_partial && is_recent {
            return;
        }
        self.updated = Some(now);
        let reading = tokio::time::timeout(READ_TIME_MAX, self.read_all(changelogs, reader));
        let is_complete = reading.await.ok();
        if is_complete.is_none() {
            self.updated = Some(now + READ_TIME_MAX + UNREADABLE_INTERVAL);
        }
        self.sample.is_partial |= is_complete != Some(true);
    }

    /// Adds the keys that have state, once. Retention may have deleted their records. `reader` names the changelog.
    /// `is_by_key` tells if a store is known to have the keys of records.
    pub(super) async fn add_state(
        &mut self,
        changelogs: &dyn Changelogs,
        reader: &Changelog,
        (flows, group): (&dyn Flows, &str),
        is_by_key: impl Fn(&[u8]) -> bool,
        now: Duration,
    ) {
        if self.state_due.is_none_or(|due| now < due) {
            return;
        }
        let partitions = self.sample.partitions;
        let reading = async {
            let of_topics = |partition| self.topics.iter().map(move |topic| (Arc::clone(topic), partition));
            let inputs: Vec<_> = (0..partitions.min(PARTITIONS_MAX)).flat_map(of_topics).collect();
            let notes = flows.notes(group, &inputs).await.map_err(StateError::Unavailable)?;
            // The state of a partition without offsets is about to be deleted.
            let mut continued: Vec<i32> =
                inputs.iter().zip(notes).filter_map(|(of, note)| note.and(Some(of.1))).collect();
            continued.dedup();
            let reads = stream::iter(continued).map(|partition| async move {
                let of = Changelog { partition, ..reader.clone() };
                read(changelogs, &of, Progress::default())
                    .await
                    .map(|news| (partition, news.is_complete, keys_of_state(&news)))
            });
            reads.buffer_unordered(READS_MAX).try_collect::<Vec<_>>().await
        };
        let Ok(Ok(states)) = tokio::time::timeout(READ_TIME_MAX, reading).await else {
            self.state_due = Some(now + READ_TIME_MAX + UNREADABLE_INTERVAL);
            return;
        };
        self.state_due = None;
        let is_partial =
            states.iter().any(|(_, is_complete, keys)| !is_complete || keys.len() == STATE_KEYS_MAX);
        let mut stores: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (partition, _, keys) in states {
            keys.into_iter().for_each(|(store, key)| stores.entry(store).or_default().push((key, partition)));
        }
        // Another store has the keys of records if one partitioner explains all of them.
        stores.retain(|store, keys| {
            is_by_key(store)
                || Partitioner::ALL
                    .iter()
                    .any(|each| keys.iter().all(|(key, at)| each.partition(key, partitions) == *at))
        });
        let Some(keys) = stores.into_values().max_by_key(Vec::len) else { return };
        self.sample.topics.push(SampledTopic::new("the state".into(), partitions, 1));
        self.sample.is_partial |= is_partial;
        for (key, partition) in keys {
            self.sample.add(&key, KeyPlace { topic: self.topics.len(), partition });
        }
    }

    /// Returns true if all partitions are read to their ends.
    async fn read_all(&mut self, changelogs: &dyn Changelogs, reader: &Changelog) -> bool {
        let (mut reads, partitions) = (Vec::new(), self.sample.partitions);
        let mut is_complete = partitions <= PARTITIONS_MAX;
        for (topic, name) in self.topics.iter().enumerate() {
            for partition in 0..partitions.min(PARTITIONS_MAX) {
                let at = KeyPlace { topic, partition };
                let progress = self.progress.get(&(topic, partition)).cloned().unwrap_or_default();
                if progress.bytes >= BYTES_MAX || !self.sample.has_room(at) {
                    is_complete = false;
                    continue;
                }
                let of = Changelog { topic: Arc::clone(name), partition, ..reader.clone() };
                reads.push(async move { (at, read(changelogs, &of, progress).await) });
            }
        }
        let mut reads = stream::iter(reads).buffer_unordered(READS_MAX);
        while let Some((at, news)) = reads.next().await {
            match news {
                Ok(news) => {
                    is_complete &= news.is_complete;
                    news.for_each(|record, _| match record.key {
                        Some(key) if self.form == Form::Table && record.value.is_none() => {
                            self.sample.remove(key, at.partition);
                        }
                        Some(key) => self.sample.add(key, at),
                        None => {}
                    });
                    self.progress.insert((at.topic, at.partition), news.progress);
                }
                Err(StateError::Damaged(_)) => {
                    *self = Self::new(&self.topics, partitions, self.form);
                    return false;
                }
                Err(error) => {
                    tracing::debug!(%error, "can't read the keys of a partition now");
                    is_complete = false;
                }
            }
        }
        is_complete
    }
}

/// Returns the store and the key of each entry that is left after these changes.
fn keys_of_state(news: &News) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut changes = Changes::default();
    for batch in news.batches() {
        if decode(&batch, 0, Form::Changelog, &mut changes).is_err() {
            break;
        }
    }
    keys_of(&changes).take(STATE_KEYS_MAX).collect()
}

/// Returns the store of each entry, and what may be the key of its record. Windows and joins have that in their timers, which
/// count as a store without a name. Entries that begin with `LENGTH:KEY` also count as the store `STORE:`.
pub(super) fn keys_of(changes: &Changes) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
    let cut = |bytes: &[u8], separator| {
        let mut parts = bytes.splitn(2, |byte| *byte == separator).map(<[u8]>::to_vec);
        parts.next().zip(parts.next())
    };
    let split = move |whole: &[u8]| match is_of_host(whole) {
        true => Some((Vec::new(), Timer::of_key(TimerClock::Event, whole).filter(|timer| timer.at > 0)?.key)),
        false => cut(whole, b'/'),
    };
    let prefix = move |(store, key): &(Vec<u8>, Vec<u8>)| {
        let (length, rest) = cut(key, b':')?;
        let length: usize = str::from_utf8(&length).ok()?.parse().ok()?;
        Some(([store, &b":"[..]].concat(), rest.get(..length)?.to_vec()))
    };
    let entries = changes.iter().filter_map(move |(whole, value)| split(value.and(Some(whole))?));
    entries.flat_map(move |entry| prefix(&entry).into_iter().chain([entry]))
}
