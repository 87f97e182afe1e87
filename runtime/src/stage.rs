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
//!
//! ```text
//! spec         the description of a stage        status      its state, as a snapshot
//! task         the loop between port and worker  worker      the thread that processes batches
//! deployment   the plugin versions that run      chain       calls one plugin after the other
//! output       gathers outputs into batches      rejection   rejected records and dead letters
//! ports        opens ports; a cluster in memory  observe     metrics, lag, warnings and taps
//! shadow       compares two versions, and commits nothing
//! rerun        runs a stage again from a checkpoint, and commits nothing
//! narrowing    shuffles only the fields that are read
//! ```

mod chain;
mod deployment;
mod narrowing;
mod observe;
mod order_checks;
mod output;
mod ports;
mod queue_board;
mod rejection;
mod rerun;
mod shadow;
mod spec;
mod status;
mod task;
mod worker;

pub use millstream_port::contract as port_contract;
pub use ports::memory;
pub use rejection::headers as dead_letter_headers;

pub use deployment::{Canary, RolledBack};
pub use millstream_description::{CHANGE_HEADER, ORDER_HEADER, REPLAY_HEADER, RecordPlace};
pub use millstream_planner::stage::{
    Deletes, KEY_HEADER, LostOrder, Numbering, Numbers, PLUGINS_MAX, REPARTITION_PREFIX, RetryPolicy,
    SHUFFLE_BYTES_MAX, SOURCE_HEADER, TOPICS_MAX, repartition_topic,
};
pub use millstream_port::{
    AnyFactory, AnyPort, Commit, CommittedOffset, Delivery, FetchedPartition, LOAD_TIME_MIN_MS, OutputBatch,
    Polled, PortError, PortFactory, PortRequest, SeekTo, SkipReporter, Skipped, StagePort, StoredName,
    TopicInfo, TopicPartition, TopicRules, on_beat,
};
pub use narrowing::{MARK_HEADER, Mark, ShuffleSpec};
pub use observe::consumer_lag::consumer_lag;
pub use observe::lags::GroupPosition;
pub use observe::metrics::RuntimeMetrics;
pub use observe::tap::{Tap, TapError, TapFate, TapFilter, TapNews, TapRecord, TapSide};
pub use rerun::pass::{PlacedRecord, RerunCall, RerunPass, RerunStep};
pub use rerun::{RERUN_STORE_SUFFIX, Rerun, RerunStates};
pub use shadow::{Shadow, ShadowSample, add_diff};
pub use spec::{
    BUILD_STORE_SUFFIX, KeyUse, OnError, PieceUse, Previous, RunnerSpec, StagePlugin, StageSpec,
    plugin_principal,
};
pub use status::{StageEvent, StageFailure, StageState, StageStatus};
pub use task::grown_input::GrownInput;

pub(crate) use chain::Chain;
pub(crate) use chain::crash_lines::CrashLines;
pub(crate) use deployment::instances::{DeployedChains, start_chains};
pub(crate) use deployment::{AfterCrash, Crash, Deployment};
pub(crate) use millstream_planner::stage::{COMMIT_INTERVAL_MAX, has_bit};
pub(crate) use narrowing::{Forms, Narrowing};
pub(crate) use observe::tap::TappedBatch;
pub(crate) use output::assemble::Assembler;
pub(crate) use output::repartition::with_source;
pub(crate) use output::topic::OutputTopic;
pub(crate) use rejection::Rejection;
pub(crate) use rejection::encoding::{Cause, Original};
pub(crate) use rejection::halving::Halving;
pub(crate) use rejection::letter::Letter;
pub(crate) use rejection::undecoded::with_remedy;
pub(crate) use status::StageShared;
pub(crate) use task::checked_poll::check_input;
pub(crate) use task::event_time::EventTime;
pub(crate) use task::run_stage;
pub(crate) use task::stepped::SteppedStage;
pub(crate) use worker::processor::Halt;
pub(crate) use worker::unit::UnitCounts;

#[cfg(test)]
mod tests;
