//! Changelogs: the compacted topics that contain the state of stages.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::stage_port::PortError;

/// Begins the names of all changelogs.
pub const CHANGELOG_PREFIX: &str = "__state.";

/// Returns the name of a stage's changelog.
pub fn changelog_topic(pipeline: &str, stage: &str) -> String {
    format!("{CHANGELOG_PREFIX}{pipeline}.{stage}")
}

/// Separates the names of a stage and of its table where local stores are named. No stage has it in its name.
pub const TABLE_SEPARATOR: char = '@';

/// A partition of a changelog, and the stage that it belongs to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Changelog {
    pub pipeline: String,
    pub stage: String,
    pub topic: Arc<str>,
    pub partition: i32,
    /// The principal that reads it.
    pub reads_as: String,
    /// True if a view without `on_error` must fail at a rejected record, and not leave it out.
    pub is_strict: bool,
}

/// The bounds of a changelog partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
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
    /// True if some offsets before `next_offset` have lost their records, to compaction or to retention.
    pub has_gaps: bool,
}

impl ChangelogPart {
    /// Returns a part without records.
    pub fn empty(next_offset: i64) -> Self {
        Self { next_offset, ..Self::default() }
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
    /// Another attempt would fail, too: an operator must fix the cause.
    #[error("{0}")]
    Fatal(String),
}

impl From<StateError> for PortError {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Fatal(reason) => Self::Fatal(reason),
            StateError::Unavailable(_) | StateError::Damaged(_) => Self::Unavailable(error.to_string()),
        }
    }
}

/// Reads changelogs, and deletes their old records.
pub trait Changelogs: Send + Sync + 'static {
    /// Returns the present bounds.
    fn bounds<'a>(&'a self, of: &'a Changelog) -> BoxFuture<'a, Result<ChangelogBounds, StateError>>;

    /// Returns the present ends of these partitions of the topic of `of`, in their order. A stage asks for the end
    /// offsets of its tables after each fetch.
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
    /// then returns no batches. Fails with [`StateError::Damaged`] if a changelog starts after the offset.
    fn read<'a>(&'a self, of: &'a Changelog, from: i64) -> BoxFuture<'a, Result<ChangelogPart, StateError>>;

    /// Deletes the records before an offset, if the topic still has this id. Fails with [`StateError::Fatal`] if the
    /// cluster forbids that.
    fn delete_before<'a>(
        &'a self,
        _of: &'a Changelog,
        _topic_id: &'a str,
        _offset: i64,
    ) -> BoxFuture<'a, Result<(), StateError>> {
        Box::pin(async { Err(StateError::Unavailable("this cluster deletes no records".to_owned())) })
    }
}

/// Tells where the partitions of topics are. Its functions return at once.
pub trait Placement: Send + Sync + 'static {
    /// Returns the number of partitions of a topic; none if it does not exist.
    fn partitions(&self, topic: &str) -> Option<i32>;

    /// Returns the number of running nodes that would get this partition of a stage before this node does. None if this
    /// node is not a candidate for the partition.
    fn rank(&self, of: &Changelog) -> Option<usize>;

    /// Returns a setting of a topic.
    fn config(&self, _topic: &str, _key: &str) -> Option<String> {
        None
    }

    /// True if no other node runs stages.
    fn is_alone(&self) -> bool {
        true
    }

    /// True if this changelog gets the partitions that are added to the input of its stage. That is so if the stage's plugin is
    /// known to only read tables.
    fn grows_with_input(&self, _of: &Changelog) -> bool {
        false
    }
}
