//! Queries about plugins and pipelines on all brokers. Each broker reports its own part, and the broker that a client
//! has queried merges the parts.

mod broker_query;
mod history;
mod logs;
mod problems;
mod progress;
mod stages;
pub(crate) mod state;
pub(crate) mod taps;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use millstream_api::status::NotRunning;
use millstream_base::own_problems::OwnProblems;
use millstream_runtime::runtime::Runtime;
use millstream_runtime::stage::StageStatus;
use tokio_util::sync::CancellationToken;

use self::taps::OpenTaps;
use crate::backend::{Documents, Peers};
use crate::dependencies::Dependencies;
use crate::flows::NodeFlows;
use crate::history::Store;
use crate::run_state::RunState;

pub use self::broker_query::BrokerQuery;
pub use self::logs::LogsQuery;
pub use self::state::{StateEntries, StateScan, StoreId};
pub use self::taps::{ClusterTap, TapUpdate};

/// Sends queries to the other brokers, and answers theirs.
pub struct ClusterQueries {
    documents: Arc<dyn Documents>,
    peers: Arc<dyn Peers>,
    problems: OwnProblems,
    peer_wait_max: Duration,
    runtime: Arc<Runtime>,
    run_state: Arc<RunState>,
    taps: OpenTaps,
    flows: Arc<NodeFlows>,
    history: Mutex<Store>,
    /// Fires when the node stops.
    stop: CancellationToken,
}

impl ClusterQueries {
    pub(crate) fn new(dependencies: &Dependencies, run_state: Arc<RunState>) -> Self {
        Self {
            documents: Arc::clone(&dependencies.documents),
            peers: Arc::clone(&dependencies.peers),
            problems: dependencies.problems.clone(),
            peer_wait_max: dependencies.peer_wait_max,
            runtime: Arc::clone(&dependencies.runtime),
            run_state,
            taps: OpenTaps::default(),
            flows: Arc::clone(&dependencies.flows),
            history: Mutex::default(),
            stop: dependencies.stop.clone(),
        }
    }

    /// Returns the stages of this node.
    pub fn stages(&self) -> Vec<StageStatus> {
        self.runtime.status()
    }

    /// Returns the pipelines that were applied and could not be started here.
    pub fn not_running(&self) -> Vec<NotRunning> {
        self.run_state.not_running(self.peers.own_id())
    }

    /// Waits until the node begins to stop.
    pub async fn stopping(&self) {
        self.stop.cancelled().await;
    }
}
