//! Queries about plugins and pipelines on all brokers. Each broker reports its own part, and the broker that a client
//! has queried merges the parts.

mod broker_query;
pub(crate) mod diffs;
mod history;
mod logs;
mod progress;
mod stages;
pub(crate) mod state;
pub(crate) mod taps;

use std::sync::Arc;

use millstream_api::status::NotRunning;
use millstream_runtime::stage::StageStatus;
use parking_lot::Mutex;

use self::diffs::Diffs;
use self::taps::OpenTaps;
use crate::dependencies::Dependencies;
use crate::history::Store;
use crate::run_state::RunState;

pub use self::broker_query::BrokerQuery;
pub use self::logs::LogsQuery;
pub use self::state::{StateEntries, StateScan, StoreId};
pub use self::taps::{ClusterTap, TapUpdate};

/// Sends queries to the other brokers, and answers theirs.
pub struct ClusterQueries {
    node: Arc<Dependencies>,
    run_state: Arc<RunState>,
    taps: OpenTaps,
    pub(crate) diffs: Diffs,
    history: Mutex<Store>,
}

impl ClusterQueries {
    pub(crate) fn new(node: &Arc<Dependencies>, run_state: Arc<RunState>) -> Self {
        Self {
            node: Arc::clone(node),
            run_state,
            taps: OpenTaps::default(),
            diffs: Diffs::default(),
            history: Mutex::default(),
        }
    }

    /// Returns the stages of this node.
    pub fn stages(&self) -> Vec<StageStatus> {
        self.node.runtime.status()
    }

    /// Returns the pipelines that were applied and could not be started here.
    pub fn not_running(&self) -> Vec<NotRunning> {
        self.run_state.not_running(self.node.peers.own_id())
    }

    /// Notes the records that stages and sinks have not read in a topic that is about to be deleted.
    pub async fn before_deletion(&self, topic: &str) {
        self.node.inputs.before_deletion(topic, &self.stages()).await;
    }

    /// Waits until the node begins to stop.
    pub async fn stopping(&self) {
        self.node.stop.cancelled().await;
    }
}
