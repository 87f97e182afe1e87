//! Code shared by the coordinators of groups and transactions.
//!
//! ```text
//!   Slots (handle) -> one actor per partition of an internal topic
//!                       |  owns a Core: event -> step(now) -> commands
//!                       +-> TopicLog (port): append, read
//! ```
//! The leader of a partition of the topic coordinates the groups or transactions in it. Their state is stored in the
//! partition's records: a change is on disk before its client gets an answer, and a new leader replays the records
//! before it serves requests.
//!
//! If all writes of the cluster go through one queue (`write_order.rs`), the actor tells the core that an append is
//! complete as soon as it is queued. It then holds back the replies to clients until the append is on disk.

#[cfg(test)]
pub(crate) mod model_tests;
mod partitioner;
mod pure_core;
mod timers;
mod topic_log;
mod writes;

mod actor;
mod held_replies;
mod local_log;
mod slots;

#[cfg(test)]
pub(crate) use self::actor::READ_RETRY_MAX;
pub(crate) use self::local_log::LocalLog;
pub(crate) use self::partitioner::partition_for;
pub(crate) use self::pure_core::Phase;
pub use self::pure_core::{Command, Core, Event, Now, Token};
pub(crate) use self::slots::{Inbox, Slots};
pub(crate) use self::timers::Timers;
pub use self::topic_log::{AppendError, LogChunk, LogRecord, ReadError, TopicLog};
pub(crate) use self::writes::{Write, Writes, count_down, count_up};
