//! Sources and sinks: they run producer plugins and consumer plugins, whose `run` continues until the plugin is
//! stopped.
//!
//! ```text
//! plugin's thread: instance ── host calls ──> Session ── requests, one at a time ──> port task ──> port
//!   (its own OS thread)                     uncommitted positions,               (on the node's runtime,
//!                                           unwritten messages                    owns the group member)
//! ```
//!
//! The session outlives its instances, and the port outlives both. After a crash, or with another version of the
//! plugin, the next `run` is the same member of the group, and starts at the committed offsets.
//!
//! | task | owner | ends when |
//! | --- | --- | --- |
//! | the port task, one for each task of the runner | the runner's `TaskTracker` | its thread has ended |
//! | the thread | the port task | it is told to stop, its plugin's work is done, or it fails |

mod check;
mod finding;
mod held_letters;
mod input_queue;
mod instance;
mod outgoing;
mod output_queue;
mod poison;
mod port_task;
mod positions;
mod queue;
mod round;
mod session;
mod shutdown;
mod thread;

pub use finding::{Finding, FindingLevel};
pub use instance::copies::{CapturedColumn, CapturedTable, Feed};
pub use positions::{POSITIONS_TOPIC, position_tombstone};

pub(crate) use check::{describe, start};
pub(crate) use instance::link_runner;
pub(crate) use output_queue::OutputQueue;
pub(crate) use port_task::run_runner;
pub(crate) use positions::position_key;

#[cfg(test)]
mod tests;
