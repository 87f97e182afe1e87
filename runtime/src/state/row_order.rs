//! Checks that an older version of a row does not follow a newer one into a copy. Added partitions move keys, and partitions
//! are read in any order.
//!
//! A record is *displaced* if its partitioner would now put it elsewhere. Only for those are the other partitions read.
//! A port that follows the cuts of the topic keeps the order instead. Parts with such a port read all of a topic without
//! cuts, and legacy parts only a sample.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::time::Duration;

use millstream_description::CHANGE_HEADER;
use millstream_port::{Changelog, StateError};
use millstream_record::Headers;
use tokio::sync::Mutex;

use super::key_places::shown;
use super::local_store::StateBackend;
use super::sampling::KEYS_MAX;
use super::side_read::{Progress, READ_TIME_MAX, read};
use super::table_rows::is_envelope;
use crate::batch::InputBatch;
use crate::growth::CopiedRows;
use crate::partitioner::Partitioner;
use crate::time::Flows;

/// The most keys of a topic that is read completely. Each takes about 50 bytes.
const ALL_KEYS_MAX: usize = 2_000_000;
/// The reads of a partition that may fail or find nothing, and the wait after each.
const ATTEMPTS_MAX: u32 = 30;
const RETRY_WAIT: Duration = Duration::from_secs(1);

const REMEDY: &str = "fill an empty copy from a new topic, or write \"read: events\" in the sink or the SQL stage if the \
                      order does not matter";

impl CopiedRows {
    /// True if a record with a key is one of them.
    pub(crate) fn has(self, value: Option<&[u8]>, headers: &Headers<'_>) -> bool {
        self == Self::All
            || headers.last_of(CHANGE_HEADER.as_bytes()).is_some()
            || [r#""c""#, r#""r""#, r#""u""#, r#""d""#].iter().any(|op| is_envelope(value, op))
    }
}

/// The check of one sink, or of a stage before one. Its tasks on this node share it.
pub(crate) struct RowOrder {
    backend: StateBackend,
    reader: Changelog,
    rows: CopiedRows,
    /// Set if the port follows cuts.
    cuts: Option<Arc<dyn Flows>>,
    topics: Mutex<HashMap<Arc<str>, KnownKeys>>,
}

#[derive(Default)]
struct KnownKeys {
    partitions: i32,
    /// Those that explain each key so far, with this number of partitions or with a lower one.
    partitioners: Vec<Partitioner>,
    progress: HashMap<i32, Progress>,
    /// By the hash of a key, the timestamp and the partition of its latest record.
    latest: HashMap<u64, (i64, i32)>,
    /// The hashes of the keys that are in several partitions.
    split: HashSet<u64>,
}

impl RowOrder {
    pub(crate) fn new(
        backend: StateBackend,
        reader: Changelog,
        rows: CopiedRows,
        cuts: Option<Arc<dyn Flows>>,
    ) -> Self {
        Self { backend, reader, rows, cuts, topics: Mutex::default() }
    }

    /// Returns the reason, with the remedy, why a batch must not be written.
    pub(crate) async fn check(&self, input: &InputBatch) -> Result<(), String> {
        let InputBatch { topic, partition, .. } = input;
        let Some(partitions @ 2..) = self.backend.placement.partitions(topic) else { return Ok(()) };
        if self.cuts.as_ref().is_some_and(|flows| flows.has_moved_keys(topic)) {
            return Ok(());
        }
        let mut topics = self.topics.lock().await;
        let known = topics.entry(Arc::clone(topic)).or_default();
        if known.partitions != partitions {
            *known = KnownKeys { partitions, partitioners: Partitioner::ALL.into(), ..KnownKeys::default() };
        }
        let mut displaced = Vec::new();
        for record in &input.records {
            let (Some(key), value, headers) = input.fields(record).fields() else { continue };
            if known.displacing(key, *partition) > 0 && self.rows.has(value, &headers) {
                displaced.push((key, record.timestamp));
            }
        }
        // The last partition tells most about the partitioner.
        for other in (0..partitions).rev().filter(|other| other != partition) {
            let of = Changelog { topic: Arc::clone(topic), partition: other, ..self.reader.clone() };
            self.read_while_displaced(known, &of, *partition, &mut displaced).await?;
        }
        for (key, at) in displaced {
            let hash = known.latest.hasher().hash_one(key);
            let Some((latest, other)) = known.latest.get(&hash).copied() else { continue };
            let displacing = known.displacing(key, *partition);
            // If the key has surely moved on, the timestamps don't matter. Producers may set any.
            let has_moved_on = self.cuts.is_some()
                && displacing == known.partitioners.len()
                && (other != *partition || known.split.contains(&hash));
            if displacing > 0 && (has_moved_on || (latest >= at && other != *partition)) {
                return Err(format!(
                    "an older row could overwrite a newer one: {topic} has got more partitions, and key {:?} of partition \
                     {partition} has a later record in another one; {REMEDY}",
                    shown(key)
                ));
            }
        }
        Ok(())
    }

    /// Reads another partition, as long as some of these keys of partition `at` may be displaced.
    async fn read_while_displaced(
        &self,
        known: &mut KnownKeys,
        of: &Changelog,
        at: i32,
        displaced: &mut Vec<(&[u8], i64)>,
    ) -> Result<(), String> {
        let mut attempts = 0;
        loop {
            displaced.retain(|(key, _)| known.displacing(key, at) > 0);
            if displaced.is_empty() {
                return Ok(());
            }
            if self.cuts.is_none() {
                known.read(&self.backend, of, KEYS_MAX).await;
                return Ok(());
            }
            let topic = &of.topic;
            if known.latest.len() > ALL_KEYS_MAX {
                return Err(format!(
                    "an older row could overwrite a newer one: {topic} has got more partitions, and has more than \
                     {ALL_KEYS_MAX} keys to compare; {REMEDY}"
                ));
            }
            if attempts == ATTEMPTS_MAX {
                return Err(format!(
                    "partition {} of {topic} can't be read to compare its keys",
                    of.partition
                ));
            }
            let progress = known.progress.entry(of.partition).or_default();
            // Each read gets the bytes of a sample.
            progress.bytes = 0;
            if known.read(&self.backend, of, usize::MAX).await {
                return Ok(());
            }
            if known.progress.get(&of.partition).is_none_or(|progress| progress.bytes == 0) {
                attempts += 1;
                tokio::time::sleep(RETRY_WAIT).await;
            }
        }
    }
}

impl KnownKeys {
    /// Rules out the partitioners that can't have placed a key here. Returns how many of the others would now move it.
    fn displacing(&mut self, key: &[u8], at: i32) -> usize {
        let mut moving = 0;
        self.partitioners.retain(|each| {
            let count =
                (at + 1..=self.partitions.max(at + 1)).rfind(|count| each.partition(key, *count) == at);
            moving += usize::from(count.is_some_and(|count| count < self.partitions));
            count.is_some()
        });
        moving
    }

    /// Adds the next keys of a partition. Returns true at its end. After an error, the next call tries again.
    async fn read(&mut self, backend: &StateBackend, of: &Changelog, keys_max: usize) -> bool {
        let progress = self.progress.get(&of.partition).cloned().unwrap_or_default();
        let news = match tokio::time::timeout(READ_TIME_MAX, read(&*backend.changelogs, of, progress)).await {
            Ok(Ok(news)) => news,
            Ok(Err(StateError::Damaged(_))) => {
                *self = Self::default();
                return false;
            }
            _ => return false,
        };
        news.for_each(|record, at| {
            let Some(key) = record.key.filter(|_| self.latest.len() < keys_max) else { return };
            self.displacing(key, of.partition);
            let hash = self.latest.hasher().hash_one(key);
            let latest = self.latest.entry(hash).or_insert((at, of.partition));
            if latest.1 != of.partition {
                self.split.insert(hash);
            }
            *latest = (at, of.partition).max(*latest);
        });
        self.progress.insert(of.partition, news.progress);
        news.is_complete
    }
}
