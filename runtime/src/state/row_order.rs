//! Checks that an older version of a row does not follow a newer one into a copy. Added partitions move keys, and partitions
//! are read in any order.
//!
//! A record is *displaced* if its partitioner would now put it elsewhere. Only for those are the other partitions read.
//! A port that follows the cuts of the topic keeps the order instead.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::sync::Arc;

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
use crate::partitioner::Partitioner;
use crate::time::Flows;

/// The records that replace rows in a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopiedRows {
    Captured,
    All,
}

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
            displaced.retain(|(key, _)| known.displacing(key, *partition) > 0);
            if displaced.is_empty() {
                return Ok(());
            }
            let of = Changelog { topic: Arc::clone(topic), partition: other, ..self.reader.clone() };
            known.read(&self.backend, &of).await;
        }
        for (key, at) in displaced {
            let latest = known.latest.get(&known.latest.hasher().hash_one(key));
            if latest.is_some_and(|(latest, other)| *latest >= at && other != partition)
                && known.displacing(key, *partition) > 0
            {
                return Err(format!(
                    "an older row could overwrite a newer one: {topic} has got more partitions, and key {:?} of partition \
                     {partition} has a later record in another one; fill an empty copy from a new topic, or write \
                     \"read: events\" in the sink or the SQL stage if the order does not matter",
                    shown(key)
                ));
            }
        }
        Ok(())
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

    /// Adds the keys at the beginning of a partition. After an error, the next batch tries again.
    async fn read(&mut self, backend: &StateBackend, of: &Changelog) {
        let progress = self.progress.get(&of.partition).cloned().unwrap_or_default();
        let news = match tokio::time::timeout(READ_TIME_MAX, read(&*backend.changelogs, of, progress)).await {
            Ok(Ok(news)) => news,
            Ok(Err(StateError::Damaged(_))) => {
                *self = Self::default();
                return;
            }
            _ => return,
        };
        news.for_each(|record, at| {
            let Some(key) = record.key.filter(|_| self.latest.len() < KEYS_MAX) else { return };
            self.displacing(key, of.partition);
            let latest = self.latest.entry(self.latest.hasher().hash_one(key)).or_default();
            *latest = (at, of.partition).max(*latest);
        });
        self.progress.insert(of.partition, news.progress);
    }
}
