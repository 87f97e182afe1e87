//! A follower's connection to a leader, and the tasks at both ends.
//!
//! Messages arrive in order. If a connection breaks, the messages in flight may or may not be lost, and each end
//! notices the break at its own time.

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use tokio::time::Instant;

use super::super::following::PartOutcome;
use super::super::message::{FollowerMessage, Part, Shipment};
use super::super::shipping::{Load, Shipping, Wanted};
use super::super::subscriptions::Followed;
use super::node::{PendingTruncation, is_flushed};
use super::world::{Boot, Event, World, note};
use crate::log::partition::FlushReceiver;
use crate::log::read::{ReadError, ReadOutcome};
use crate::partition::{ReadySlots, Slot};

pub(super) type LinkId = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Follower,
    Leader,
}

const SILENCE_US: u64 = 500_000;
const RECONNECT_US: u64 = 50_000;
const NEVER: u64 = u64::MAX;

pub(super) struct Link {
    pub(super) follower: Boot,
    pub(super) leader: Boot,
    is_broken: bool,
    to_leader: Wire<FollowerMessage>,
    to_follower: Wire<(Shipment, Bytes)>,

    /// The leader's end, while it is open.
    shipping: Option<Shipping>,
    loading: Option<(Load, Wanted)>,
    leader_sends_at: u64,

    /// The follower's end, while it is open.
    ready: Option<Arc<ReadySlots>>,
    received: VecDeque<(Slot, Part, Bytes)>,
    truncating: Option<(Slot, PendingTruncation)>,
    preparing: Option<(Vec<Followed>, Option<FlushReceiver>)>,
    follower_sends_at: u64,
}

/// One direction of a connection.
struct Wire<T> {
    messages: VecDeque<T>,
    /// Arrival time of the last message.
    last_at: u64,
}

impl<T> Default for Wire<T> {
    fn default() -> Self {
        Self { messages: VecDeque::new(), last_at: 0 }
    }
}

/// Converts the simulated time for production code.
pub(super) fn instant(now: u64) -> Instant {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    *START + Duration::from_micros(now)
}

fn is_notified(ready: &ReadySlots) -> bool {
    ready.notified().now_or_never().is_some()
}

fn read(wanted: &Wanted) -> Result<ReadOutcome, ReadError> {
    wanted.read_in_flight().map_or_else(|| wanted.partition().log.read_blocking(&wanted.request), Ok)
}

impl World {
    pub(super) fn reconnect(&mut self, boot: Boot, leader: usize, delay: u64) {
        if let Some(process) = self.process(boot) {
            process.to_leaders.insert(leader, None);
            self.after(delay, Event::Connect(boot, leader));
        }
    }

    pub(super) fn connect(&mut self, boot: Boot, leader: usize) {
        let is_reachable = self.nodes[leader].serving().is_some()
            && self.network.blocked_until(boot.node, leader, self.now).is_none()
            && self.network.blocked_until(leader, boot.node, self.now).is_none();
        let (now, leader_boot) = (instant(self.now), self.nodes[leader].boot());
        let link = self.next_link;
        let Some(process) = self.process(boot) else { return };
        if process.following[&leader].is_empty() {
            // The broker connects again when it has something to follow.
            process.to_leaders.remove(&leader);
            return;
        }
        if !is_reachable {
            return self.reconnect(boot, leader, RECONNECT_US);
        }
        let ready = process.following[&leader].connected(now);
        process.to_leaders.insert(leader, Some(link));
        process.links.push(link);
        self.process(leader_boot).expect("it serves").links.push(link);
        self.next_link += 1;
        let state = Link {
            follower: boot,
            leader: leader_boot,
            is_broken: false,
            to_leader: Wire::default(),
            to_follower: Wire::default(),
            shipping: Some(Shipping::new(self.nodes[boot.node].id, ReadySlots::default())),
            loading: None,
            leader_sends_at: NEVER,
            ready: Some(ready),
            received: VecDeque::new(),
            truncating: None,
            preparing: None,
            follower_sends_at: NEVER,
        };
        self.links.insert(link, state);
        note!(self, "{} connects to {leader}: link {link}", boot.node);
        self.follower_sends_soon(link);
        self.leader_sends_at(link, self.now + SILENCE_US);
    }

    /// Runs a broker's tasks at this connection as far as they can continue; returns true if a truncation has ended.
    pub(super) fn wake_link(&mut self, id: LinkId, index: usize) -> bool {
        let Some(link) = self.links.get_mut(&id) else { return false };
        if link.leader.node == index {
            if link.loading.is_none() && link.shipping.as_ref().is_some_and(|of| is_notified(&of.ready)) {
                let at = self.now + 10 + self.random.below(200);
                self.leader_sends_at(id, at);
            }
            return false;
        }
        let Some(ready) = link.ready.clone() else { return false };
        let has_truncated = link.truncating.as_ref().is_some_and(|(_, truncating)| truncating.is_done());
        if has_truncated && let Some((slot, truncating)) = link.truncating.take() {
            let (leader, boot) = (link.leader.node, link.follower);
            truncating.truncation.end();
            let now = instant(self.now);
            self.process(boot).expect("its end is open").following[&leader].refusal_handled(slot, now);
            self.follower_sends_soon(id);
            self.receive_parts(id);
        }
        let link = self.links.get_mut(&id).expect("it was there");
        let is_flushed = link.preparing.as_ref().is_some_and(|(_, flushing)| is_flushed(flushing.as_ref()));
        if is_flushed && let Some((due, _)) = link.preparing.take() {
            self.send_message(id, due);
        }
        if is_notified(&ready) {
            self.follower_sends_soon(id);
        }
        has_truncated
    }

    pub(super) fn follower_sends_soon(&mut self, link: LinkId) {
        let at = self.now + 10 + self.random.below(100);
        self.follower_sends_at(link, at);
    }

    fn follower_sends_at(&mut self, id: LinkId, at: u64) {
        if let Some(link) = self.links.get_mut(&id).filter(|link| link.follower_sends_at > at) {
            link.follower_sends_at = at;
            self.at(at, Event::FollowerSends(id, at));
        }
    }

    /// Runs the follower's sending task when its timer expires.
    pub(super) fn follower_sends(&mut self, id: LinkId, at: u64) {
        let now = instant(self.now);
        let Some(link) = self.links.get_mut(&id).filter(|link| link.follower_sends_at == at) else { return };
        link.follower_sends_at = NEVER;
        // A message that becomes ready during a flush is sent after it.
        if link.ready.is_none() || link.preparing.is_some() {
            return;
        }
        let (boot, leader) = (link.follower, link.leader.node);
        let due = self.process(boot).expect("its end is open").following[&leader].due(now);
        match due.first() {
            None => self.send_message(id, due),
            Some(followed) => {
                // All partitions are in one log dir, so one flush is enough.
                let flushing = followed.partition.log.start_flush().ok();
                self.links.get_mut(&id).expect("it was there").preparing = Some((due, flushing));
                self.wake(boot.node);
            }
        }
    }

    fn send_message(&mut self, id: LinkId, due: Vec<Followed>) {
        let now = instant(self.now);
        let link = self.links.get_mut(&id).expect("it was there");
        let (boot, leader) = (link.follower, link.leader.node);
        let ready = link.ready.clone().expect("it is open");
        let following = &self.process(boot).expect("its end is open").following[&leader];
        let message = following.message(due, &ready, now);
        let next_due = following.next_due();
        if message != FollowerMessage::default() {
            note!(self, "link {id}: {} to {leader}: {message:?}", boot.node);
            let at = self.arrival(boot.node, leader);
            let link = self.links.get_mut(&id).expect("it was there");
            if !link.is_broken {
                link.to_leader.last_at = at.max(link.to_leader.last_at);
                link.to_leader.messages.push_back(message);
                let at = link.to_leader.last_at;
                self.at(at, Event::Deliver(id, Side::Leader));
            }
            // Production checks for another message at once.
            return self.follower_sends_soon(id);
        }
        if let Some(due) = next_due {
            let due = due.saturating_duration_since(instant(0)).as_micros() as u64;
            self.follower_sends_at(id, due.max(self.now + 100));
        }
    }

    fn leader_sends_at(&mut self, id: LinkId, at: u64) {
        if let Some(link) = self.links.get_mut(&id).filter(|link| link.leader_sends_at > at) {
            link.leader_sends_at = at;
            self.at(at, Event::LeaderSends(id, at));
        }
    }

    /// Runs the leader's sending task when its timer expires.
    pub(super) fn leader_sends(&mut self, id: LinkId, at: u64) {
        let Some(link) = self.links.get_mut(&id).filter(|link| link.leader_sends_at == at) else { return };
        link.leader_sends_at = NEVER;
        let Some(shipping) = &link.shipping else { return };
        let mut load = match link.loading.take() {
            None => shipping.load(),
            Some((mut load, wanted)) => {
                let read = read(&wanted);
                shipping.add(&mut load, wanted, read);
                load
            }
        };
        while let Some(wanted) = shipping.next(&mut load) {
            // Some reads take time because they miss the cache.
            if self.random.chance(10) {
                link.loading = Some((load, wanted));
                let at = self.now + 50 + self.random.below(10_000);
                return self.leader_sends_at(id, at);
            }
            let read = read(&wanted);
            shipping.add(&mut load, wanted, read);
        }
        let Load { shipment, records, .. } = load;
        if shipment.parts.is_empty() {
            return self.leader_sends_at(id, self.now + SILENCE_US);
        }
        let (from, to) = (link.leader.node, link.follower.node);
        note!(self, "link {id}: {from} to {to}: {shipment:?}");
        let at = self.arrival(from, to);
        let link = self.links.get_mut(&id).expect("it was there");
        if !link.is_broken {
            link.to_follower.last_at = at.max(link.to_follower.last_at);
            link.to_follower.messages.push_back((shipment, records.concat().into()));
            let at = link.to_follower.last_at;
            self.at(at, Event::Deliver(id, Side::Follower));
        }
        self.leader_sends_at(id, self.now + 20);
    }

    fn arrival(&mut self, from: usize, to: usize) -> u64 {
        let slow = if self.is_chaos && self.random.chance(3) { 100_000 } else { 1_000 };
        let at = self.now + 30 + self.random.below(slow);
        self.network.blocked_until(from, to, at).unwrap_or(at)
    }

    pub(super) fn deliver(&mut self, id: LinkId, to: Side) {
        let Some(link) = self.links.get_mut(&id) else { return };
        let (follower, leader) = (link.follower, link.leader);
        let (from, to_node) = match to {
            Side::Leader => (follower.node, leader.node),
            Side::Follower => (leader.node, follower.node),
        };
        if let Some(free) = self.network.blocked_until(from, to_node, self.now) {
            return self.at(free, Event::Deliver(id, to));
        }
        match to {
            Side::Leader => {
                let Some(message) = link.to_leader.messages.pop_front() else { return };
                let Some(shipping) = &link.shipping else { return };
                let node = &self.nodes[leader.node];
                shipping.receive(message, |partition| node.replica(partition.partition.0));
            }
            Side::Follower => {
                let Some((shipment, records)) = link.to_follower.messages.pop_front() else { return };
                if link.ready.is_none() {
                    return;
                }
                let parts = shipment.split(records).map(|part| part.expect("a leader sends valid lengths"));
                link.received.extend(parts);
                self.receive_parts(id);
            }
        }
        self.wake(to_node);
    }

    /// Applies received parts until a truncation must end first.
    fn receive_parts(&mut self, id: LinkId) {
        let now = instant(self.now);
        loop {
            let link = self.links.get_mut(&id).expect("it is open");
            if link.truncating.is_some() {
                return;
            }
            let Some((slot, part, data)) = link.received.pop_front() else { return };
            let (boot, leader, ready) =
                (link.follower, link.leader.node, link.ready.clone().expect("it is open"));
            let following = &self.process(boot).expect("its end is open").following[&leader];
            match following.receive(&ready, slot, part, data, now) {
                PartOutcome::Nothing => {}
                PartOutcome::Retry => self.follower_sends_soon(id),
                PartOutcome::Flush(_) => unreachable!("no partition is tiered"),
                PartOutcome::Truncate(truncation) => {
                    note!(
                        self,
                        "{} truncates partition {}",
                        boot.node,
                        truncation.log().topic_id_partition().partition
                    );
                    let truncating = Some((slot, PendingTruncation::new(truncation)));
                    self.links.get_mut(&id).expect("it is open").truncating = truncating;
                }
            }
        }
    }

    /// Breaks a connection in the network.
    pub(super) fn break_link(&mut self, id: LinkId) {
        let loses = self.random.chance(50);
        let Some(link) = self.links.get_mut(&id).filter(|link| !link.is_broken) else { return };
        link.is_broken = true;
        if loses {
            link.to_leader.messages.clear();
            link.to_follower.messages.clear();
        }
        for side in [Side::Follower, Side::Leader] {
            let delay =
                100 + self.random.below(if self.random.clone().chance(30) { 2_000_000 } else { 10_000 });
            self.after(delay, Event::Hangup(id, side));
        }
    }

    /// Closes one end of a connection because its process has crashed.
    pub(super) fn lose_end(&mut self, id: LinkId, index: usize) {
        let Some(link) = self.links.get_mut(&id) else { return };
        link.is_broken = true;
        let other = if link.leader.node == index {
            link.shipping = None;
            link.loading = None;
            Side::Follower
        } else {
            (link.ready, link.truncating, link.preparing) = (None, None, None);
            link.received.clear();
            Side::Leader
        };
        let delay = 100 + self.random.below(50_000);
        self.after(delay, Event::Hangup(id, other));
    }

    pub(super) fn hangup(&mut self, id: LinkId, side: Side) {
        let Some(link) = self.links.get_mut(&id) else { return };
        let (follower, leader) = (link.follower, link.leader);
        match side {
            Side::Leader => {
                link.loading = None;
                if let Some(shipping) = link.shipping.take() {
                    shipping.end();
                }
            }
            Side::Follower if link.ready.take().is_some() => {
                link.received.clear();
                link.preparing = None;
                let truncating = link.truncating.take();
                let process = self.process(follower).expect("its end was open");
                process.truncations.extend(truncating.map(|(_, truncating)| truncating));
                process.links.retain(|other| *other != id);
                self.reconnect(follower, leader.node, RECONNECT_US);
            }
            Side::Follower => {}
        }
        let link = &self.links[&id];
        if link.shipping.is_none() && link.ready.is_none() {
            self.links.remove(&id);
            if let Some(process) = self.process(leader) {
                process.links.retain(|other| *other != id);
            }
        }
    }
}
