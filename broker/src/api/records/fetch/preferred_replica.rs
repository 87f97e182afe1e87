//! Chooses the replica that a consumer reads from, as Kafka's RackAwareReplicaSelector does (KIP-392).

use std::cmp::Reverse;

use crate::api::RequestContext;
use crate::config::ReplicaSelector;
use crate::ids::{BrokerId, Offset};
use crate::partition::{InSyncFollower, Partition};

/// Returns the follower that a consumer in `rack` should read from, if its next record is at `offset`. `None` if this
/// broker serves the consumer. An empty rack is none.
pub(super) fn preferred_replica(
    context: &RequestContext,
    partition: &Partition,
    rack: &str,
    offset: Offset,
) -> Option<BrokerId> {
    let broker = &context.broker;
    if rack.is_empty() || broker.config.replica_selector_class == ReplicaSelector::Leader {
        return None;
    }
    let image = broker.metadata.image();
    let is_near = |id: BrokerId| {
        let known = image.broker(id).filter(|known| known.rack.as_deref() == Some(rack));
        let is_served = known.is_some_and(|known| context.address_of(&image, known).is_some());
        is_served && image.is_alive(id)
    };
    select(broker.config.id(), partition.in_sync_followers(offset), is_near)
}

/// Returns the nearby follower with the longest log. `None` if the leader is near, or no follower is.
fn select(
    leader: BrokerId,
    followers: Vec<InSyncFollower>,
    is_near: impl Fn(BrokerId) -> bool,
) -> Option<BrokerId> {
    if is_near(leader) {
        return None;
    }
    let near = followers.into_iter().filter(|follower| is_near(follower.id));
    let longest = near.max_by_key(|follower| (follower.log_end, Reverse(follower.lag), follower.id));
    longest.map(|follower| follower.id)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Broker 1 leads. The followers have an id, a log end and a lag in seconds.
    #[track_caller]
    fn check(followers: &[(i32, i64, u64)], near: &[i32], expected: Option<i32>) {
        let follower = |&(id, log_end, lag): &(i32, i64, u64)| InSyncFollower {
            id: BrokerId(id),
            log_end: Offset(log_end),
            lag: Duration::from_secs(lag),
        };
        let followers = followers.iter().map(follower).collect();
        let selected = select(BrokerId(1), followers, |id| near.contains(&id.0));
        assert_eq!(selected.map(|id| id.0), expected);
    }

    #[test]
    fn the_nearby_follower_with_the_longest_log_is_preferred() {
        let followers = [(2, 10, 0), (3, 12, 0), (4, 20, 0)];
        check(&followers, &[2], Some(2));
        check(&followers, &[2, 3], Some(3));
        check(&followers, &[5], None);
        check(&[], &[2], None);
        check(&[(2, 10, 1), (3, 10, 2)], &[2, 3], Some(2));
        check(&[(2, 10, 1), (3, 10, 1)], &[2, 3], Some(3));
    }

    #[test]
    fn a_nearby_leader_serves_its_consumers() {
        check(&[(2, 10, 0)], &[1, 2], None);
    }
}
