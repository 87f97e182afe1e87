//! A stage reads topics as a member of a consumer group, maps the batches through its plugins, and writes the outputs
//! to topics.
//!
//! ```text
//! port.poll ──> jobs ──> worker thread: open, transform, assemble ──> units ──> port.commit
//!   (async)    bounded     (its own OS thread, owns the instances)   bounded     (async, one at a time)
//! ```
//!
//! One commit contains a batch's outputs and its offset, and is one transaction. The worker continues while a commit
//! is in flight, and gathers its next results in one unit: a commit costs several syncs, however little it contains. A
//! unit is committed when no job and no other unit is queued. It is committed in the middle of a job when it reaches
//! its limit of bytes or age. Without that limit, a fetch of 4 MiB could take any amount of memory and time, because
//! batches can be small and plugins can return much more than they get.

mod any_port;
mod appending;
mod assemble;
mod batch_worker;
mod chain;
mod chains;
mod checked_poll;
mod clocks;
mod consumer_lag;
mod crash_lines;
mod dead_letter;
pub mod dead_letter_headers;
mod dead_letters;
mod deployment;
mod event_time;
mod grown_input;
mod halving;
mod isolate;
mod metrics;
mod open_states;
mod rejections;
mod repartition;
mod request;
mod spec;
mod stamps;
mod state_limit;
mod status;
mod tap;
mod task;
mod timers;
mod topic;
mod track_record;
mod unit;
mod warnings;
mod worker;

pub mod memory;
#[cfg(any(test, feature = "testing"))]
pub use millstream_port::contract as port_contract;

pub use consumer_lag::consumer_lag;
pub use deployment::{Canary, RolledBack};
pub use grown_input::GrownInput;
pub use metrics::RuntimeMetrics;
pub use millstream_port::{
    Commit, CommittedOffset, Delivery, FetchedPartition, OutputBatch, Polled, PortError, PortFactory,
    PortRequest, RunnerPort, SeekTo, SkipReporter, StagePort, StoredName, TopicInfo, TopicPartition,
    TopicRules,
};
pub use repartition::{REPARTITION_PREFIX, SOURCE_HEADER, repartition_topic};
pub use spec::{
    KeyUse, OnError, PLUGINS_MAX, Previous, RetryPolicy, RunnerSpec, StagePlugin, StageSpec, TOPICS_MAX,
    plugin_principal,
};
pub use status::{CanaryStatus, PluginStatus, StageEvent, StageFailure, StageState, StageStatus};
pub use tap::{Tap, TapError, TapFate, TapFilter, TapNews, TapRecord, TapSide};

pub(crate) use any_port::{AnyFactory, AnyPort};
pub(crate) use assemble::Assembler;
pub(crate) use batch_worker::Halt;
pub(crate) use chain::Chain;
pub(crate) use chains::{Chains, start_chains};
pub(crate) use crash_lines::CrashLines;
pub(crate) use dead_letter::{Cause, Original};
pub(crate) use dead_letters::Letter;
pub(crate) use deployment::{AfterCrash, Crash, Deployment};
pub(crate) use event_time::EventTime;
pub(crate) use halving::Halving;
pub(crate) use rejections::{Rejection, Rejections};
pub(crate) use status::StageShared;
pub(crate) use tap::TappedBatch;
pub(crate) use task::run_stage;
pub(crate) use topic::OutputTopic;
pub(crate) use unit::UnitCounts;

#[cfg(test)]
mod tests;
