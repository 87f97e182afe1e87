//! The schemas that plugins read. The runtime knows no registry: the node passes a [`SchemaSource`].
//!
//! ```text
//! plugin ──> plugin::schemas ──> Schemas ───────────> SchemaSource
//!            grants, the misses   the node's cache     the node's registry, another one, or a test's
//!            of one call
//! ```

mod cache;
mod memory;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

pub use millstream_planner::pipeline::spec::SchemaFormat;

pub use self::memory::MemorySchemas;

pub(crate) use self::cache::{Answer, Cache, Moment, Question};

/// The longest wait for an answer of the registry.
pub(crate) const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

/// A registered schema.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schema {
    pub id: u32,
    pub format: SchemaFormat,
    pub text: String,
    /// The names and texts of all schemas that it needs, also indirectly.
    pub references: Vec<(String, String)>,
    /// Describes a rule of it or of a reference that serializers run on each record, such as encryption.
    pub write_rule: Option<String>,
}

/// Returns the reason why no record is encoded with a schema that has a rule for writes.
pub fn rule_refusal(id: u32, rule: &str) -> String {
    format!(
        "records of schema {id} must pass {rule}, which Millstream can't run: write them with Confluent's \
         serializer, or use a subject without the rule"
    )
}

/// The way in which a record names its schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, derive_more::Display)]
pub enum SchemaKey {
    #[display("id {_0}")]
    Id(u32),
    #[display("GUID {}", uuid::Uuid::from_bytes(*_0))]
    Guid([u8; 16]),
}

/// A version of a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubjectVersion {
    pub number: u32,
    pub id: u32,
}

/// The reason why a registry gives no answer. The same question may get one later.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unavailable(pub String);

/// An answer of a registry. Plugins wait for it on threads that have timers, but no sockets.
pub type Asked<'a, T> = BoxFuture<'a, Result<T, Unavailable>>;

/// A schema registry, as plugins read it.
pub trait SchemaSource: Send + Sync {
    /// Waits until the other functions know all that was registered before this call.
    fn catch_up(&self) -> Asked<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Returns a schema, also if its versions are soft-deleted.
    fn schema(&self, key: SchemaKey) -> Asked<'_, Option<Schema>>;

    /// Returns the version with this number, or the latest one. Deleted versions are left out.
    fn version<'a>(&'a self, subject: &'a str, number: Option<u32>) -> Asked<'a, Option<SubjectVersion>>;

    /// Returns the subjects that have a version with this id.
    fn subjects(&self, id: u32, with_deleted: bool) -> Asked<'_, Vec<String>>;

    /// Describes a rule for writes in the settings of a subject.
    fn subject_rule<'a>(&'a self, _subject: &'a str) -> Asked<'a, Option<String>> {
        Box::pin(async { Ok(None) })
    }

    /// Returns a number that changes with the registry's content. A source that can't tell returns a constant.
    fn revision(&self) -> u64 {
        0
    }

    /// Catches up, so that [`Self::revision`] shows all that was registered before this call.
    fn update_revision(&self) -> Asked<'_, ()> {
        self.catch_up()
    }

    /// True if the registry answers an import that reuses an id only when all earlier updates of the revision are over 3 s
    /// old. A source that does not know its registry yet says so until the first update.
    fn delays_reuse(&self) -> bool {
        false
    }

    /// True if the registry has access control, so that plugins may read only the subjects that they are granted.
    fn is_restricted(&self) -> bool {
        false
    }
}

/// A source with its cache. Clones share both.
#[derive(Clone)]
pub(crate) struct Schemas {
    pub(crate) source: Arc<dyn SchemaSource>,
    pub(crate) cache: Arc<Cache>,
    /// The time at which the last catch-up of [`Self::confirm`] began, on the monotonic clock.
    confirmed: Arc<Mutex<Option<Duration>>>,
}

impl Schemas {
    pub(crate) fn new(source: Arc<dyn SchemaSource>) -> Self {
        Self { source, cache: Arc::default(), confirmed: Arc::default() }
    }

    /// Waits until the source knows all that was registered `age_max` before `now`.
    pub(crate) async fn confirm(&self, now: Duration, age_max: Duration) -> Result<(), Unavailable> {
        if self.confirmed.lock().is_some_and(|began| now < began + age_max) {
            return Ok(());
        }
        self.source.update_revision().await?;
        let mut confirmed = self.confirmed.lock();
        *confirmed = Some(now).max(*confirmed);
        Ok(())
    }

    /// Passes a question to the source.
    pub(crate) async fn ask(&self, question: &Question, has_caught_up: bool) -> Result<Answer, Unavailable> {
        if !has_caught_up {
            self.source.catch_up().await?;
        }
        Ok(match question {
            Question::Schema(key) => {
                self.source.schema(*key).await?.map_or(Answer::Nothing, |found| Answer::Schema(found.into()))
            }
            Question::Version(subject, number) => {
                self.source.version(subject, *number).await?.map_or(Answer::Nothing, Answer::Version)
            }
            Question::Rule(subject) => Answer::Rule(self.source.subject_rule(subject).await?),
            Question::Subjects { id, with_deleted } => {
                Answer::Subjects(self.source.subjects(*id, *with_deleted).await?.into())
            }
        })
    }
}

impl Default for Schemas {
    /// Returns an empty registry.
    fn default() -> Self {
        Self::new(Arc::new(MemorySchemas::default()))
    }
}

impl fmt::Debug for Schemas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Schemas")
    }
}
