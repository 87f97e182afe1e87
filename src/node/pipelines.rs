//! The pipelines of this node. Clients apply, pause and reset them through this node, and the node follows the
//! changes that were made through other brokers.
//!
//! ```text
//! apply, deploy, pause ──> a document in the metadata ──> every broker compares it with what it runs (resume)
//! ```
//!
//! Changes are made one at a time. Each change holds `applying` from when it reads the document until what runs
//! matches the document. That may take minutes, because plugins are compiled. Pauses don't wait for that: they have the
//! lock `pausing`, which a change holds only while its checked pipeline starts. A change that needs both locks takes
//! `applying` first.

mod aggregates;
mod apply;
mod attempts;
mod changelogs;
mod documents;
mod duplicates;
mod flow;
mod flush;
mod growth;
mod history;
mod key_moves;
mod level;
mod lineage;
mod losses;
mod pauses;
mod renames;
mod repartition;
mod replay;
mod reset;
mod resume;
mod stalled;
mod views;

use std::sync::Arc;

use millstream_broker::run::RunningBroker;
use millstream_runtime::clock::SharedClock;
use millstream_runtime::environment::Environment;
use millstream_runtime::loader::PluginEngine;
use millstream_runtime::runtime::Runtime;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Shared;
use super::bindings::Bindings;
use super::checks::Checks;
use super::cluster_queries::ClusterQueries;
use super::flows::NodeFlows;
use super::ports::NodeConnector;
use super::run_state::RunState;
use super::state_stores::StateStores;
use super::uploads::Uploads;

pub(crate) use self::apply::PipelineError;
pub(super) use self::apply::{ApplyOutcome, Checked, applied_specs};
pub(super) use self::attempts::{retry_overtaken, retry_until_possible};
pub(crate) use self::flush::{FlushError, FlushOutcome};
pub(super) use self::growth::only_reads_tables;
pub(super) use self::history::written_topics;
pub(crate) use self::lineage::{Lineage, Quoted};
pub(super) use self::pauses::pauses_of;
pub(crate) use self::pauses::{PauseError, PauseOutcome};
pub(super) use self::reset::partitions_of;
pub(crate) use self::reset::{ResetError, ResetOutcome, ResetRequest};

/// Called with the name of each pipeline that runs something new.
pub(super) type OnRun = Box<dyn Fn(&str) + Send + Sync>;

/// Applies, pauses, resets and removes pipelines, and resumes them after a restart.
pub(crate) struct Pipelines {
    broker: Arc<RunningBroker>,
    runtime: Arc<Runtime>,
    connector: Arc<NodeConnector>,
    flows: Arc<NodeFlows>,
    engine: Arc<PluginEngine>,
    clock: SharedClock,
    /// The files, secrets and HTTP client that plugins of this node can be granted.
    environment: Environment,
    bindings: Bindings,
    uploads: Arc<Uploads>,
    state_stores: Arc<StateStores>,
    queries: Arc<ClusterQueries>,
    run_state: Arc<RunState>,
    on_run: OnRun,
    checks: Checks,
    /// One change of pipelines at a time.
    applying: Arc<tokio::sync::Mutex<()>>,
    /// One change of pauses at a time.
    pausing: Arc<tokio::sync::Mutex<()>>,
    /// Changes of pipelines that have begun.
    tasks: TaskTracker,
    /// Fires when the node stops.
    stop: CancellationToken,
}

impl Pipelines {
    pub(super) fn new(
        shared: &Shared,
        uploads: Arc<Uploads>,
        queries: Arc<ClusterQueries>,
        run_state: Arc<RunState>,
        on_run: OnRun,
    ) -> Self {
        Self {
            broker: Arc::clone(&shared.broker),
            runtime: Arc::clone(&shared.runtime),
            connector: Arc::clone(&shared.connector),
            flows: Arc::clone(&shared.flows),
            engine: Arc::clone(&shared.engine),
            clock: Arc::clone(&shared.clock),
            environment: shared.environment.clone(),
            bindings: shared.bindings.clone(),
            uploads,
            state_stores: Arc::clone(&shared.state_stores),
            queries,
            run_state,
            on_run,
            checks: Checks::new(shared.stop.clone()),
            applying: Arc::default(),
            pausing: Arc::default(),
            tasks: shared.tasks.clone(),
            stop: shared.stop.clone(),
        }
    }
}

#[cfg(test)]
mod tests;
