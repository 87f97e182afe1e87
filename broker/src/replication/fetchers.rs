//! One fetcher task for each leader that this broker fetches from.
//!
//! | task | owner | ends when |
//! | --- | --- | --- |
//! | one `Fetcher` for each other broker that has ever led a partition with a replica here | `Fetchers`, on the broker's tracker | the broker stops |

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::fetcher::{Fetcher, Unwritten};
use crate::ids::{BrokerId, TopicIdPartition};
use crate::metadata::Metadata;
use crate::partition::{Partition, Source, Truncation};

/// All fetchers of this broker.
pub(crate) struct Fetchers {
    metadata: Metadata,
    tasks: TaskTracker,
    stop: CancellationToken,
    unwritten: Unwritten,
    pub(crate) truncations: Truncations,
    /// Never held across an await.
    state: Mutex<State>,
}

/// Ends truncations of replicas' logs. Only then does a replica take the role that it has in the metadata.
#[derive(Clone, Default)]
pub(crate) struct Truncations(Arc<Notify>);

impl Truncations {
    /// Blocks until the truncation is on disk, and ends it.
    pub(crate) fn finish(&self, truncation: Truncation) {
        truncation.finish();
        self.0.notify_one();
    }

    /// Waits until a truncation ends. Returns at once if one has ended since the last wait.
    pub(crate) async fn finished(&self) {
        self.0.notified().await;
    }
}

#[derive(Default)]
struct State {
    by_leader: HashMap<BrokerId, Arc<Fetcher>>,
    leaders: Leaders,
}

/// The leader that each partition is fetched from.
#[derive(Default)]
pub(super) struct Leaders(HashMap<TopicIdPartition, BrokerId>);

impl Leaders {
    /// Sets the leader that the partition is fetched from, if any. Returns the previous leader if it is another one:
    /// its subscription must end.
    pub(super) fn follow(
        &mut self,
        partition: TopicIdPartition,
        leader: Option<BrokerId>,
    ) -> Option<BrokerId> {
        let previous = match leader {
            Some(leader) => self.0.insert(partition, leader),
            None => self.0.remove(&partition),
        };
        previous.filter(|previous| Some(*previous) != leader)
    }
}

impl Fetchers {
    pub(crate) fn new(metadata: Metadata, tasks: TaskTracker, stop: CancellationToken) -> Self {
        let (unwritten, truncations) = (Unwritten::default(), Truncations::default());
        Self { metadata, tasks, stop, unwritten, truncations, state: Mutex::default() }
    }

    /// Fetches the partition from `source`, and from no other broker.
    pub(crate) fn follow(&self, partition: &Arc<Partition>, source: Option<Source>) {
        let mut guard = self.state.lock().expect("no code panics while it holds this lock");
        let state = &mut *guard;
        let id = partition.log.topic_id_partition();
        if let Some(previous) = state.leaders.follow(id, source.map(|source| source.leader)) {
            state.by_leader[&previous].want(partition, None);
        }
        let Some(Source { leader, epoch }) = source else { return };
        let fetcher = state.by_leader.entry(leader).or_insert_with(|| {
            let (unwritten, truncations) = (self.unwritten.clone(), self.truncations.clone());
            let fetcher = Arc::new(Fetcher::new(leader, self.metadata.clone(), unwritten, truncations));
            let (running, stop) = (Arc::clone(&fetcher), self.stop.clone());
            self.tasks.spawn(async move { stop.run_until_cancelled(running.run()).await });
            fetcher
        });
        fetcher.want(partition, Some(epoch));
    }
}
