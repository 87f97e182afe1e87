//! The subject under which the schemas of keys or values are registered.

use millstream_sdk::{Error, Position, Record};

use crate::part::Part;

/// The subject that the configuration names, or else `TOPIC-key` or `TOPIC-value`.
#[derive(Debug)]
pub struct Subject {
    part: Part,
    /// The last topic that was asked for, if `name` follows from it.
    topic: Option<String>,
    name: String,
}

impl Subject {
    #[must_use]
    pub fn new(part: Part, configured: Option<String>) -> Self {
        Self { part, topic: configured.is_none().then(String::new), name: configured.unwrap_or_default() }
    }

    /// Returns the subject for the records of a topic.
    pub fn of(&mut self, topic: &str) -> &str {
        if let Some(last) = self.topic.as_mut().filter(|last| *last != topic) {
            topic.clone_into(last);
            self.name = format!("{topic}-{}", self.part);
        }
        &self.name
    }
}

/// Returns the error for a subject without a schema.
#[must_use]
pub fn unregistered(record: &Record<'_>, subject: &str, version: Option<u32>) -> Error {
    let reason = match version {
        Some(version) => {
            format!("subject {subject} has no version {version}: register it, or name another one")
        }
        None => format!("subject {subject} has no schema: register one with `millstream schema register`"),
    };
    halt(record, reason)
}

/// Returns the error for a fault of the registry's content or of the configuration. That is no fault of the record, so a
/// stage stops and a view waits. On an ingest, only a rejection reaches the producer.
#[must_use]
pub fn halt(record: &Record<'_>, reason: String) -> Error {
    match record.position() {
        Position::Stream => Error::Stop(reason),
        Position::View => Error::Retry(reason),
        Position::Ingest => Error::Reject(reason),
    }
}
