//! Operations on a whole cluster, which any of its brokers accepts.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use millstream_api::cluster::ClusterHealth;

use super::RunningBroker;
use crate::admin::{AdminError, ControllersError, Named, Observations, TopicError, cluster_health};
use crate::ids::BrokerId;
use crate::metadata::{MoveGoal, MovePlan, PlanError, PlannedMove, plan_moves};

/// A controller without contact to a majority for this long can't change the metadata.
const SILENCE_MAX_MS: u64 = 3_000;

impl RunningBroker {
    /// Returns the health of the cluster. Takes some seconds if there is no controller.
    pub fn cluster_health(&self) -> BoxFuture<'_, ClusterHealth> {
        Box::pin(async move {
            let metadata = &self.broker.metadata;
            let quorum = metadata.quorum().await.ok().filter(|quorum| quorum.silent_ms <= SILENCE_MAX_MS);
            let unreachable = match quorum {
                Some(_) => BTreeSet::new(),
                None => metadata.unreachable().await,
            };
            let controller = quorum.map(|quorum| quorum.leader);
            let unwritable = self.unwritable_log_dirs_of_all().await;
            let seen = Observations { controller, voters: metadata.voters(), unreachable, unwritable };
            cluster_health(&metadata.image(), &seen, &self.broker.config, metadata.managed_topics())
        })
    }

    /// Returns the moves that reach the goal, without starting them.
    pub fn plan_moves(&self, goal: &MoveGoal) -> Result<MovePlan, PlanError> {
        let metadata = &self.broker.metadata;
        plan_moves(&metadata.image(), metadata.managed_topics(), goal)
    }

    /// Starts to move partitions. `None` cancels a move. Returns a result for each partition, in order.
    pub fn move_partitions(
        &self,
        moves: Vec<(Named, Option<Vec<BrokerId>>)>,
    ) -> BoxFuture<'_, Vec<Result<(), AdminError>>> {
        Box::pin(async move { self.broker.reassign(moves).await })
    }

    /// Elects the preferred leaders of the given partitions, or of all. With `unclean`, elects any replicas that are
    /// alive.
    pub fn elect_leaders(
        &self,
        partitions: Option<Vec<Named>>,
        unclean: bool,
    ) -> BoxFuture<'_, Vec<(Named, Result<(), AdminError>)>> {
        Box::pin(async move { self.broker.elect_leaders(partitions, unclean).await })
    }

    /// Removes a broker that is not running from the cluster. Fails if it has replicas, unless a new broker will take
    /// its id.
    pub fn remove_broker(&self, id: BrokerId, is_replaced: bool) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move { self.broker.remove_broker(id, is_replaced).await })
    }

    /// Limits the copies of these moves to `bytes_per_second` on each broker, as kafka-reassign-partitions.sh does.
    pub fn throttle_moves<'a>(
        &'a self,
        moves: &'a [PlannedMove],
        bytes_per_second: i64,
    ) -> BoxFuture<'a, Result<(), TopicError>> {
        Box::pin(async move { self.broker.throttle_moves(moves, bytes_per_second).await })
    }

    /// Removes all throttles of replication, including those that others have set.
    pub fn lift_throttle(&self) -> BoxFuture<'_, Result<(), TopicError>> {
        Box::pin(async move { self.broker.lift_throttle().await })
    }

    /// Sets the brokers that vote on the metadata. An empty set leaves the choice to the controller, which applies the
    /// change soon after this returns.
    pub fn choose_controllers<'a>(
        &'a self,
        ids: &'a BTreeSet<BrokerId>,
    ) -> BoxFuture<'a, Result<(), ControllersError>> {
        Box::pin(async move { self.broker.choose_controllers(ids).await })
    }
}
