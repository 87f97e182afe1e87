//! The schema registry: Confluent's API over the topic `_schemas`.
//!
//! ```text
//! registry     the handle of a node: reads the log to its end, decides, appends, and tries again after a conflict
//!   api          routes and answers of the HTTP API; pure
//!     rights       the permissions that each request needs
//!   change       the rules: (state, request) -> (records, answer); pure
//!     parsed       parses schemas and compares them
//!   rules        Confluent's data rules and metadata; pure
//!   state        subjects, versions, ids and settings, made from records; pure
//!     record       the keys and values of `_schemas`
//!   log          the trait of the log; `kafka_log` implements it with a Kafka client
//! ```
//!
//! **Invariants**: every broker may write. Its records are appended only at the offset up to which it has read, so each
//! decision has seen all earlier ones, and the topic holds no record that lost a race. The highest id is in a record
//! of its own before a tombstone can remove it. The registry has no task and no timer: requests drive it.

mod api;
mod change;
mod error;
mod json;
mod kafka_log;
mod log;
mod parsed;
mod record;
mod registry;
pub mod rules;
mod state;
#[cfg(test)]
mod tests;

pub use self::api::rights::Rights;
pub use self::api::{Answer, CONTENT_TYPE, Request};
pub use self::change::register::Verdict;
pub use self::error::RegistryError;
pub use self::json::{
    Compatibility, ErrorBody, Guid, Level, Mode, NewSchema, Reference, Schema, SchemaType, SubjectVersion,
    VersionBody,
};
pub use self::kafka_log::{CONDITIONAL_EPOCH, KafkaLog, TOPIC, TopicOwner};
pub use self::log::{Log, LogEnd, LogError};
pub use self::record::Record;
pub use self::registry::Registry;
pub use self::state::{State, Stored, Version};
