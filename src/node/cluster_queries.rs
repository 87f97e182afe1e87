//! Queries about plugins and pipelines on all brokers. Each broker reports its own part, and the broker that a client
//! has queried merges the parts.

mod broker_query;
mod logs;
mod problems;
mod progress;
mod stages;
mod state;
mod taps;

use std::sync::Arc;

use millstream_broker::run::RunningBroker;
use millstream_runtime::runtime::Runtime;
use millstream_runtime::stage::StageStatus;
use tokio_util::sync::CancellationToken;

use self::taps::OpenTaps;
use super::Shared;
use super::run_state::{NotRunning, RunState};

pub(super) use self::broker_query::BrokerQuery;
pub(crate) use self::logs::{Logs, LogsPosition, LogsQuery};
pub(crate) use self::state::{
    EntryPosition, MissingPartition, StageId, StateEntries, StatePlaces, StateScan, StoreId, StoredEntry,
};
pub(crate) use self::taps::{ClusterTap, TapUpdate};

/// Sends queries to the other brokers, and answers theirs.
pub(crate) struct ClusterQueries {
    broker: Arc<RunningBroker>,
    runtime: Arc<Runtime>,
    run_state: Arc<RunState>,
    taps: OpenTaps,
    /// Fires when the node stops.
    stop: CancellationToken,
}

impl ClusterQueries {
    pub(super) fn new(shared: &Shared, run_state: Arc<RunState>) -> Self {
        Self {
            broker: Arc::clone(&shared.broker),
            runtime: Arc::clone(&shared.runtime),
            run_state,
            taps: OpenTaps::default(),
            stop: shared.stop.clone(),
        }
    }

    /// Returns the stages of this node.
    pub(crate) fn stages(&self) -> Vec<StageStatus> {
        self.runtime.status()
    }

    /// Returns the pipelines that were applied and could not be started here.
    pub(crate) fn not_running(&self) -> Vec<NotRunning> {
        self.run_state.not_running(self.broker.metadata().node_id())
    }

    /// Waits until the node begins to stop.
    pub(crate) async fn stopping(&self) {
        self.stop.cancelled().await;
    }
}
