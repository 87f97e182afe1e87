//! Decides how many partitions each member gets, so that the loads are as even as the subscriptions allow.
//!
//! A *pool* is a number of partitions that have the same subscribers. Partitions flow from pools to their subscribers,
//! and from members back to the pools in which they hold some. The flow (Dinic's algorithm) takes the shortest paths
//! first, and so moves few partitions. If it can't bring all members to the average, it is stuck among the members
//! that must have more. These and the others are then balanced apart.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

/// The partitions of a pool that one subscriber has.
#[derive(Debug, Clone, Copy)]
pub(super) struct Share {
    pub(super) pool: usize,
    pub(super) member: usize,
    /// Those that it had before.
    pub(super) kept: usize,
    /// Those that it gets.
    pub(super) count: usize,
}

/// Sets the counts. `shares` has one entry for each subscriber of each pool, and no pool is empty. Shares that get
/// nothing may be missing from the result.
pub(super) fn balance(member_count: usize, pool_sizes: &[usize], shares: Vec<Share>) -> Vec<Share> {
    let (mut unbalanced, mut balanced) = (vec![shares], Vec::new());
    while let Some(shares) = unbalanced.pop() {
        let mut network = Network::new(member_count, pool_sizes, shares);
        let Err(is_heavy) = network.bring_to_average() else {
            balanced.append(&mut network.shares);
            continue;
        };
        let (heavy, mut light): (Vec<_>, Vec<_>) =
            network.shares.into_iter().partition(|share| is_heavy[member_count + share.pool]);
        light.retain(|share| !is_heavy[share.member]);
        unbalanced.extend([heavy, light]);
    }
    balanced
}

/// The nodes are the members, and then the pools. Each share joins two of them.
struct Network {
    member_count: usize,
    shares: Vec<Share>,
    /// The indexes of each node's shares.
    edges: Vec<Vec<usize>>,
    /// The partitions of each member, and those of each pool that nobody has.
    loads: Vec<usize>,
}

/// The rules of one flow.
#[derive(Clone, Copy)]
struct Flow {
    /// Members below this load take partitions.
    low: usize,
    /// Members above this load give partitions.
    high: usize,
    /// True if members give only partitions that they did not have before.
    spares_kept: bool,
}

impl Network {
    fn new(member_count: usize, pool_sizes: &[usize], mut shares: Vec<Share>) -> Self {
        let node_count = member_count + pool_sizes.len();
        let (mut edges, mut loads) = (vec![Vec::new(); node_count], vec![0; node_count]);
        for (index, share) in shares.iter_mut().enumerate() {
            let pool = member_count + share.pool;
            if edges[pool].is_empty() {
                loads[pool] = pool_sizes[share.pool];
            }
            share.count = share.kept;
            loads[pool] -= share.kept;
            loads[share.member] += share.kept;
            edges[pool].push(index);
            edges[share.member].push(index);
        }
        Self { member_count, shares, edges, loads }
    }

    /// Gives each member the average, rounded down or up. If that is impossible, returns for each node whether it
    /// belongs to the part that must have more.
    fn bring_to_average(&mut self) -> Result<(), Vec<bool>> {
        let members: Vec<_> = (0..self.member_count).filter(|node| !self.edges[*node].is_empty()).collect();
        let Some(floor) = self.loads.iter().sum::<usize>().checked_div(members.len()) else { return Ok(()) };
        // Members that have the larger load keep it as long as possible.
        self.flow(floor..=floor + 1);
        let reached = self.flow(floor + 1..=floor + 1);
        if reached.contains(&true) {
            return Err(reached);
        }
        let reached = self.flow(floor..=floor);
        if members.iter().all(|member| self.loads[*member] >= floor) { Ok(()) } else { Err(reached) }
    }

    /// Moves partitions from pools and from members above `loads` to members below, until no more can be moved.
    /// Returns the nodes that the remaining surplus reaches.
    fn flow(&mut self, loads: RangeInclusive<usize>) -> Vec<bool> {
        let mut reached = Vec::new();
        for spares_kept in [true, false] {
            let flow = Flow { low: *loads.start(), high: *loads.end(), spares_kept };
            reached = loop {
                let (distances, has_path) = self.distances(flow);
                if !has_path {
                    break distances.iter().map(Option::is_some).collect();
                }
                let mut tried = vec![0; self.loads.len()];
                for source in 0..self.loads.len() {
                    while self.surplus(source, flow) > 0 && self.send(source, flow, &distances, &mut tried) {}
                }
            };
        }
        reached
    }

    /// Returns each node's distance from a surplus, up to the nearest member with room, and whether there is one.
    fn distances(&self, flow: Flow) -> (Vec<Option<usize>>, bool) {
        let mut distances = vec![None; self.loads.len()];
        let mut queue: VecDeque<_> = (0..self.loads.len())
            .filter(|node| self.surplus(*node, flow) > 0)
            .map(|node| (node, 0))
            .collect();
        queue.iter().for_each(|(node, _)| distances[*node] = Some(0));
        while let Some((node, distance)) = queue.pop_front() {
            if self.room(node, flow) > 0 {
                return (distances, true);
            }
            for &edge in &self.edges[node] {
                let (next, capacity) = self.follow(node, edge, flow);
                if capacity > 0 && distances[next].is_none() {
                    distances[next] = Some(distance + 1);
                    queue.push_back((next, distance + 1));
                }
            }
        }
        (distances, false)
    }

    /// Moves partitions along one shortest path from `source`; false if there is none. `tried` counts the edges of
    /// each node that lead nowhere.
    fn send(&mut self, source: usize, flow: Flow, distances: &[Option<usize>], tried: &mut [usize]) -> bool {
        let (mut path, mut node) = (Vec::new(), source);
        while self.room(node, flow) == 0 {
            let Some(&edge) = self.edges[node].get(tried[node]) else {
                let Some((before, _, _)) = path.pop() else { return false };
                node = before;
                tried[node] += 1;
                continue;
            };
            let (next, capacity) = self.follow(node, edge, flow);
            if capacity > 0 && distances[next] == Some(path.len() + 1) {
                path.push((node, edge, capacity));
                node = next;
            } else {
                tried[node] += 1;
            }
        }
        let wanted = self.surplus(source, flow).min(self.room(node, flow));
        let amount = path.iter().fold(wanted, |amount, (_, _, capacity)| amount.min(*capacity));
        for (from, edge, _) in path {
            let count = &mut self.shares[edge].count;
            *count = if from < self.member_count { *count - amount } else { *count + amount };
        }
        self.loads[source] -= amount;
        self.loads[node] += amount;
        true
    }

    /// Returns the other end of an edge, and the number of partitions that can go there.
    fn follow(&self, from: usize, edge: usize, flow: Flow) -> (usize, usize) {
        let Share { pool, member, kept, count } = self.shares[edge];
        match from == member {
            true => (self.member_count + pool, count.saturating_sub(if flow.spares_kept { kept } else { 0 })),
            false => (member, usize::MAX),
        }
    }

    fn surplus(&self, node: usize, flow: Flow) -> usize {
        self.loads[node].saturating_sub(if node < self.member_count { flow.high } else { 0 })
    }

    fn room(&self, node: usize, flow: Flow) -> usize {
        if node < self.member_count { flow.low.saturating_sub(self.loads[node]) } else { 0 }
    }
}
