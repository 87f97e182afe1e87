//! The interface between a coordinator's core, which is pure, and the actor that drives it.
//!
//! ```text
//! requests, Replay, Loaded, Appended, Tick, Unload -> Core::step(now, event) -> Reply, Append
//! ```
//! A core uses no await, clock, randomness or I/O: the same events at the same times produce the same commands. Each
//! request's token is answered exactly once.

use std::time::Duration;

use super::{AppendError, LogRecord};
use crate::ids::{TopicId, TopicName};

/// The coordinator of one partition of an internal topic.
pub trait Core: Sized + Send + 'static {
    type Request: Send + 'static;
    type Reply: Send + 'static;
    /// A record of the topic, decoded.
    type Record: Send + 'static;
    /// Settings shared by the cores of all partitions. The actor sends them again when they change.
    type Settings: Clone + Default + Send + Sync + 'static;

    /// The state that the coordinator manages, for log lines, such as "groups".
    const STATE: &'static str;
    /// The name of the topic in log lines.
    const TOPIC: &'static str;

    /// Applies one event and returns the resulting commands.
    fn step(
        &mut self,
        now: Now,
        event: Event<Self::Request, Self::Record, Self::Settings>,
    ) -> Vec<Command<Self::Reply, Self::Record>>;

    /// Returns the time of the next [`Event::Tick`] on the monotonic clock.
    fn next_deadline(&self) -> Option<Duration>;

    fn encode(record: &Self::Record) -> LogRecord;

    /// Decodes a record. `None` if the core does not use records of its kind.
    fn decode(record: &LogRecord) -> Result<Option<Self::Record>, Box<dyn std::error::Error + Send + Sync>>;
}

/// The time of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Now {
    /// For deadlines.
    pub monotonic: Duration,
    /// For timestamps, in milliseconds since the Unix epoch.
    pub wall_ms: i64,
}

/// Identifies a request until it is answered. It can't be copied, so a request can't be answered twice.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Token(pub u64);

/// The input of a core's step.
#[derive(Debug)]
pub enum Event<Request, Record, Settings> {
    Request(Token, Request),
    /// Records of the partition, in order, while it loads.
    Replay(Vec<Record>),
    /// All records have been replayed. The core can serve requests.
    Loaded,
    /// The result of the last append.
    Appended(Result<(), AppendError>),
    /// Time has passed; see [`Core::next_deadline`].
    Tick,
    TopicsDeleted(Vec<(TopicName, TopicId)>),
    /// New settings, which replace the previous ones.
    Settings(Settings),
    /// This broker no longer leads the partition.
    Unload,
}

/// The output of a core's step, which the actor carries out.
#[derive(Debug, PartialEq, Eq)]
pub enum Command<Reply, Record> {
    Reply(Token, Reply),
    /// Append these records and report the result with [`Event::Appended`]. Only one append is in flight at a time.
    Append(Vec<Record>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Loading,
    Active,
    Unloaded,
}
