//! The interfaces through which stages store their state: a local store for each partition, and the changelog, a compacted
//! topic. The root crate implements both, and [`super::memory`] does so for tests and trial runs.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::budget::StateBudget;

/// A partition of a changelog, and the stage that it belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Changelog {
    pub pipeline: String,
    pub stage: String,
    pub topic: Arc<str>,
    pub partition: i32,
    /// The principal that reads it.
    pub reads_as: String,
}

/// The bounds of a changelog partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangelogBounds {
    /// The id of the topic. A topic that was deleted and created again has another one.
    pub topic_id: String,
    pub start_offset: i64,
    /// The end of the records whose transactions are decided, and of those before them (exclusive): the last stable offset.
    pub stable_offset: i64,
    /// The end of all records, including those of open transactions (exclusive): the high watermark.
    pub end_offset: i64,
}

/// The high watermarks of several partitions of a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicEnds {
    pub topic_id: String,
    pub offsets: Vec<i64>,
}

/// A part of a changelog.
#[derive(Debug, Clone, Default)]
pub struct ChangelogPart {
    /// Whole batches of version 2. The first may begin before the requested offset. Markers of transactions are among them,
    /// and records of aborted transactions are not.
    pub batches: Bytes,
    /// The offset from which to read on.
    pub next_offset: i64,
}

impl ChangelogPart {
    /// Returns a part without records.
    pub fn empty(next_offset: i64) -> Self {
        Self { batches: Bytes::new(), next_offset }
    }
}

/// An error of a changelog or of a local store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// Another attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The local store can't be used. It is deleted, and built from the changelog again.
    #[error("the local copy must be built again: {0}")]
    Damaged(String),
    /// A person has to look.
    #[error("{0}")]
    Fatal(String),
}

/// Reads changelogs.
pub trait Changelogs: Send + Sync + 'static {
    /// Returns the present bounds.
    fn bounds<'a>(&'a self, of: &'a Changelog) -> BoxFuture<'a, Result<ChangelogBounds, StateError>>;

    /// Returns the present ends of these partitions of the topic of `of`, in their order. A stage asks for those of its tables
    /// after each fetch.
    fn ends<'a>(
        &'a self,
        of: &'a Changelog,
        partitions: &'a [i32],
    ) -> BoxFuture<'a, Result<TopicEnds, StateError>> {
        Box::pin(async move {
            let mut ends = TopicEnds::default();
            for &partition in partitions {
                let bounds = self.bounds(&Changelog { partition, ..of.clone() }).await?;
                ends.topic_id = bounds.topic_id;
                ends.offsets.push(bounds.end_offset);
            }
            Ok(ends)
        })
    }

    /// Reads committed records from an offset on, some megabytes at most. Waits up to about a second while there are none, and
    /// then returns no batches.
    fn read<'a>(&'a self, of: &'a Changelog, from: i64) -> BoxFuture<'a, Result<ChangelogPart, StateError>>;
}

/// Tells where the partitions of topics are. Its functions return at once.
pub trait Placement: Send + Sync + 'static {
    /// Returns the number of partitions of a topic; none if it does not exist.
    fn partitions(&self, topic: &str) -> Option<i32>;

    /// Returns the number of running nodes that would get this partition of a stage before this node does. None if this node
    /// is not among those that are meant to get it.
    fn rank(&self, of: &Changelog) -> Option<usize>;

    /// True if this changelog gets the partitions that are added to the input of its stage. That is so if the stage's plugin is
    /// known to only read tables.
    fn grows_with_input(&self, _of: &Changelog) -> bool {
        false
    }
}

/// Opens local stores. All functions of local stores block.
pub trait LocalStores: Send + Sync + 'static {
    /// Opens the store of a changelog partition. A store that belongs to a topic with another id, is damaged or is too old, is
    /// replaced by an empty one. It is too old if compaction may have removed tombstones that it has not read. Nobody else has
    /// the store open: the caller ensures that.
    fn open(&self, of: &Changelog, topic_id: &str) -> Result<Box<dyn LocalStore>, StateError>;

    /// Deletes the store of a changelog partition, if there is one. If it is still open, it is not written any more.
    fn remove(&self, of: &Changelog) -> Result<(), StateError>;

    /// Returns the memory that all of these stores share. Never blocks.
    fn budget(&self) -> &Arc<StateBudget>;
}

/// How much of the changelog a local store contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Saved {
    /// The offset from which to read on.
    pub next_offset: i64,
    /// The time of the last write, in milliseconds since the Unix epoch.
    pub saved_ms: i64,
}

/// The size of a local store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreSize {
    pub keys: u64,
    /// Bytes of all keys and values.
    pub bytes: u64,
}

/// A change of one key; none deletes it.
pub type StoreChange<'a> = (&'a [u8], Option<&'a [u8]>);

/// Receives an entry of a scan, and returns whether to continue.
pub type EachEntry<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// Receives the index of a key and its value, and returns whether to continue.
pub type EachValue<'a> = dyn FnMut(usize, &[u8]) -> ControlFlow<()> + 'a;

/// A copy of a changelog partition on the disk of this node. It may be larger than memory. If it is lost, the changelog
/// contains all of it.
pub trait LocalStore: Send + Sync {
    /// Returns how much it contains; none if it is empty.
    fn saved(&self) -> Result<Option<Saved>, StateError>;

    /// Passes the value of each key that has one to `each`. Sorted keys are found fastest.
    fn get_each(&self, keys: &[&[u8]], each: &mut EachValue<'_>) -> Result<(), StateError>;

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        let mut found = None;
        self.get_each(&[key], &mut |_, value| {
            found = Some(value.to_vec());
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    /// Passes the entries from `start` on and before `end` to `each`, in the order of their keys.
    fn scan(&self, start: &[u8], end: &[u8], each: &mut EachEntry<'_>) -> Result<(), StateError>;

    /// Writes all changes together, and `saved` with them. They are on disk when this returns. The keys are sorted.
    fn write(
        &self,
        changes: &mut dyn Iterator<Item = StoreChange<'_>>,
        saved: Saved,
    ) -> Result<(), StateError>;

    fn size(&self) -> Result<StoreSize, StateError>;
}

/// Everything that stages with state need from their node.
#[derive(Clone)]
pub struct StateBackend {
    pub changelogs: Arc<dyn Changelogs>,
    pub stores: Arc<dyn LocalStores>,
    pub placement: Arc<dyn Placement>,
}
