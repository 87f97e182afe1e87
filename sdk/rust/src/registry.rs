//! Reads schemas from the cluster's schema registry, in transforms, sources and sinks.
//!
//! ```
//! use millstream_sdk::prelude::*;
//! use millstream_sdk::registry::{self, Format};
//! use millstream_sdk::testing::Harness;
//!
//! /// Adds the id of the output topic's latest schema as a header.
//! #[transform]
//! fn stamp(record: Record, out: &mut Output) -> Result<()> {
//!     let subject = format!("{}-value", registry::output_topic(&record));
//!     let latest = registry::latest(&subject)?.ok_or_else(|| Error::stop(format!("register {subject}")))?;
//!     out.record(&record).header("schema", latest.id.to_string()).emit()
//! }
//!
//! let mut harness = Harness::<stamp>::new("null").unwrap();
//! harness.registry().register("output-value", Format::Avro, r#""string""#);
//! assert_eq!(harness.run(["a"]).unwrap().outputs.len(), 1);
//! ```
//!
//! Pass errors on with `?`. A schema that does not exist rejects the record. While the registry is down, the error is
//! [`Error::Retry`](crate::Error::Retry), and a stage waits for as long as it takes. A subject that is not granted stops
//! the plugin. None of these functions works while the plugin reads its configuration.
//!
//! An id always stands for the same schema, so keep what you make of [`by_id`]. A transform may call the functions for
//! subjects for each record: the SDK asks the host once in each batch.

#[cfg(not(target_family = "wasm"))]
pub(crate) mod memory;

use std::cell::{Cell, RefCell};

#[cfg(not(target_family = "wasm"))]
use self::memory as host;
#[cfg(target_family = "wasm")]
use crate::guest::schemas as host;
use crate::{Record, Result};

/// Most answers that are kept for one batch.
const ANSWERS_MAX: usize = 64;

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

/// A registered schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schema {
    /// The id that stands in front of payloads.
    pub id: u32,
    /// The language of `text` and of the references.
    pub format: Format,
    /// The schema itself.
    pub text: String,
    /// The names and texts of all schemas that it needs, also indirectly.
    pub references: Vec<(String, String)>,
}

/// A version of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// Counts from 1 in each subject.
    pub number: u32,
    /// The id of its schema.
    pub id: u32,
}

/// The output topics, and for each record of a batch the place of its topic among them. Without places, all records go
/// to the first topic.
#[derive(Clone, Debug, Default)]
pub(crate) struct Destinations {
    pub(crate) topics: Vec<String>,
    pub(crate) records: Vec<u16>,
}

/// The host's answers about subjects in one batch.
struct Answers<Q, A> {
    batch: u64,
    kept: Vec<(String, Q, A)>,
}

thread_local! {
    /// Counts the starts and ends of a transform's batches. It is even in a source or sink, which has no batches.
    static BATCH: Cell<u64> = const { Cell::new(0) };
    static VERSIONS: RefCell<Answers<Option<u32>, Option<Version>>> = const { RefCell::new(Answers::NONE) };
    static MEMBERS: RefCell<Answers<u32, bool>> = const { RefCell::new(Answers::NONE) };
}

/// Returns the schema with this id. Rejects the record if there is none.
pub fn by_id(id: u32) -> Result<Schema> {
    host::by_id(id)
}

/// Returns the schema with this GUID, as the headers `__key_schema_id` and `__value_schema_id` have it. Rejects the
/// record if there is none.
pub fn by_guid(guid: &[u8; 16]) -> Result<Schema> {
    host::by_guid(guid)
}

/// Returns the latest version of a subject, or `None` if it has none.
pub fn latest(subject: &str) -> Result<Option<Version>> {
    VERSIONS.with_borrow_mut(|answers| answers.get(subject, None, host::version))
}

/// Returns the version of a subject with this number, or `None` if there is none.
pub fn version(subject: &str, number: u32) -> Result<Option<Version>> {
    VERSIONS.with_borrow_mut(|answers| answers.get(subject, Some(number), host::version))
}

/// Returns true if a version of the subject has this id. Deleted versions don't count.
pub fn contains(subject: &str, id: u32) -> Result<bool> {
    MEMBERS.with_borrow_mut(|answers| answers.get(subject, id, host::contains))
}

/// Returns the topic to which the outputs of this record go, unless this plugin or a later one names another. That is
/// the topic that an earlier plugin of the stage has named, or the stage's first output topic. On an ingest it is the
/// ingest's topic, and in a view the view's name.
#[must_use]
pub fn output_topic<'a>(record: &Record<'a>) -> &'a str {
    let batch = record.batch;
    let Destinations { topics, records } = batch.destinations.get_or_init(host::destinations);
    let place = records.get(record.index as usize).copied().unwrap_or(0);
    topics.get(usize::from(place)).unwrap_or(&batch.topic)
}

/// Runs the work on a batch, during which answers are kept.
pub(crate) fn in_batch<T>(work: impl FnOnce() -> T) -> T {
    BATCH.set((BATCH.get() + 1) | 1);
    let done = work();
    BATCH.set(BATCH.get() + 1);
    done
}

impl<Q: Copy + PartialEq, A: Copy> Answers<Q, A> {
    const NONE: Self = Self { batch: 0, kept: Vec::new() };

    fn get(&mut self, subject: &str, question: Q, ask: fn(&str, Q) -> Result<A>) -> Result<A> {
        let batch = BATCH.get();
        if batch != self.batch {
            *self = Self { batch, kept: Vec::new() };
        }
        if let Some((.., answer)) = self.kept.iter().find(|kept| kept.1 == question && kept.0 == subject) {
            return Ok(*answer);
        }
        let answer = ask(subject, question)?;
        if batch % 2 == 1 && self.kept.len() < ANSWERS_MAX {
            self.kept.push((subject.to_owned(), question, answer));
        }
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Harness;
    use crate::{Error, Output, transform};

    /// Replaces an id by its schema's text and the latest version of the output topic.
    #[transform]
    fn describe(record: Record, out: &mut Output) -> Result<()> {
        let schema = by_id(record.text()?.parse()?)?;
        let subject = format!("{}-value", output_topic(&record));
        let number = latest(&subject)?.map_or(0, |version| version.number);
        let value = format!("{} {} {number}", schema.text, contains(&subject, schema.id)?);
        out.record(&record).value(value).emit()
    }

    fn texts(harness: &mut Harness<describe>, ids: &[&str]) -> Vec<String> {
        let outcome = harness.run(ids.iter().copied()).unwrap();
        let rejected = outcome.rejected.iter().map(|rejection| rejection.reason.clone());
        outcome.outputs.iter().map(|output| output.text().to_owned()).chain(rejected).collect()
    }

    #[test]
    fn the_next_batch_sees_a_new_version() {
        let mut harness = Harness::<describe>::new("null").unwrap();
        harness.output_topic("orders").registry().register("orders-value", Format::Avro, "a");
        harness.registry().register("other", Format::Avro, "b");
        let found = texts(&mut harness, &["1", "2", "3"]);
        assert_eq!(found, ["a true 1", "b false 1", "the registry has no schema with id 3"]);
        assert_eq!(harness.registry().register("orders-value", Format::Avro, "b"), 2);
        assert_eq!(texts(&mut harness, &["2"]), ["b true 2"]);
    }

    #[test]
    fn a_registry_that_is_down_rejects_nothing() {
        let mut harness = Harness::<describe>::new("null").unwrap();
        harness.registry().set_down(true);
        assert!(matches!(harness.run(["1"]), Err(Error::Retry(_))));
    }
}
