//! Plans which batches are sent together in a request.

use std::collections::{BTreeMap, HashMap, HashSet};

use millstream_port::TopicPartition;
use millstream_wire::ErrorCode;

use super::pending_batch::PendingBatch;
use crate::config::{PRODUCE_BYTES_MAX, PRODUCES_IN_FLIGHT_MAX};

/// A planned request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PlannedRequest {
    pub(super) leader: i32,
    /// The indexes of its batches among the pending ones.
    pub(super) places: Vec<usize>,
}

/// Returns the requests of one round. Each has at most one batch of each partition, and the batches of a partition
/// stay in order. A broker gets no more requests than it can detect duplicates for. Batches without room or without a
/// leader wait for the next round.
///
/// A partition that is not in `written` has no batch of this producer epoch yet, and gets only one batch. Its leader
/// accepts any sequence number for the first batch. So if that batch were lost or refused, the next one would be
/// accepted in its place. If the batch begins a transaction, the leader first asks the coordinator, and the next one
/// could overtake it.
pub(super) fn plan(
    pending: &[PendingBatch],
    leaders: &[Result<i32, ErrorCode>],
    written: &HashSet<TopicPartition>,
) -> Vec<PlannedRequest> {
    let mut by_leader: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
    let mut begun = HashSet::new();
    for (place, (batch, leader)) in pending.iter().zip(leaders).enumerate() {
        let may_go = begun.insert(&batch.partition) || written.contains(&batch.partition);
        if let (Ok(leader), true) = (leader, may_go) {
            by_leader.entry(*leader).or_default().push(place);
        }
    }
    let requests = by_leader.into_iter().flat_map(|(leader, all)| {
        let sizes = all.iter().map(|&place| (&pending[place].partition, pending[place].len()));
        let requests = plan_sizes(sizes, PRODUCE_BYTES_MAX, PRODUCES_IN_FLIGHT_MAX);
        let planned = move |request: Vec<usize>| PlannedRequest {
            leader,
            places: request.into_iter().map(|at| all[at]).collect(),
        };
        requests.into_iter().map(planned)
    });
    requests.collect()
}

fn plan_sizes<P: Eq + std::hash::Hash>(
    batches: impl Iterator<Item = (P, usize)>,
    request_bytes_max: usize,
    requests_max: usize,
) -> Vec<Vec<usize>> {
    let mut requests: Vec<(usize, Vec<usize>)> = Vec::new();
    let mut first_allowed: HashMap<P, usize> = HashMap::new();
    for (at, (partition, bytes)) in batches.enumerate() {
        let allowed = first_allowed.entry(partition).or_insert(0);
        let has_room = |taken: usize| taken + bytes <= request_bytes_max;
        let found = requests.iter().enumerate().skip(*allowed).find(|(_, (taken, _))| has_room(*taken));
        let place = found.map_or(requests.len().max(*allowed), |(place, _)| place);
        // Later batches of the partition must go into later requests.
        *allowed = place + 1;
        if place >= requests_max {
            continue;
        }
        if place == requests.len() {
            requests.push((0, Vec::new()));
        }
        let (taken, places) = &mut requests[place];
        *taken += bytes;
        places.push(at);
    }
    requests.into_iter().map(|(_, places)| places).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Batches are a letter for the partition and a digit for the size; a request takes 9, and there are 3 at most.
    fn check(batches: &str, expected: &[&[usize]]) {
        let batches = batches.split_whitespace().map(|batch| (&batch[..1], batch[1..].parse().unwrap()));
        assert_eq!(plan_sizes(batches, 9, 3), expected);
    }

    #[test]
    fn partitions_share_requests() {
        check("", &[]);
        check("a1 b1 c1", &[&[0, 1, 2]]);
        check("a1 a1 b1 a1", &[&[0, 2], &[1], &[3]]);
    }

    #[test]
    fn batches_without_room_wait() {
        check("a5 b5 c4", &[&[0, 2], &[1]]);
        check("a1 a1 a1 a1 b1", &[&[0, 4], &[1], &[2]]);
        // A batch above the limit is sent alone, and the next one of its partition comes later.
        check("a20 b1 a1 b1", &[&[0], &[1, 2], &[3]]);
        check("a9 b9 c9 d9 d1", &[&[0], &[1], &[2]]);
    }
}
