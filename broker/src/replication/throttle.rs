//! Limits the rate at which replicas outside the ISR are sent records (KIP-73), so that reassignments leave bandwidth
//! for clients.
//!
//! The leader enforces both limits: its own, and each follower's. A follower's rate is divided evenly among the
//! leaders of the partitions that it lacks. The follower can't enforce it: one connection carries all of its
//! partitions from a leader, and those in the ISR must not wait.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::config::{ConfigValue as _, DynamicBrokerConfig};
use crate::ids::{BrokerId, PartitionIndex};
use crate::metadata::MetadataImage;
use crate::partition::Partition;

/// Shortest time for which unused rate is saved before it is used, and the longest.
const QUANTUM: Duration = Duration::from_millis(100);
const SAVED_MAX: Duration = Duration::from_millis(200);
/// Longest wait before checking whether the rate or the ISR has changed.
const WAIT_MAX: Duration = Duration::from_millis(500);

const LISTED_FOR_FOLLOWERS: &str = "follower.replication.throttled.replicas";

/// The limits of all throttled replicas that this broker sends. The lock is never held across an await.
#[derive(Default)]
pub(crate) struct Throttle(Mutex<State>);

#[derive(Default)]
struct State {
    all: Option<RateLimit>,
    by_follower: HashMap<BrokerId, RateLimit>,
    /// The number of leaders that share each follower's rate, computed from `image`.
    leader_counts: HashMap<BrokerId, u64>,
    image: Weak<MetadataImage>,
}

/// The limits that apply to one replica.
pub(super) struct Throttled<'a> {
    throttle: &'a Throttle,
    follower: BrokerId,
    /// Bytes per second to all followers.
    leader_rate: Option<u64>,
    /// Bytes per second to the follower.
    follower_rate: Option<u64>,
}

impl Throttle {
    /// Returns the limits for sending a partition to a follower; none if it is not throttled.
    pub(super) fn limits(
        &self,
        image: &Arc<MetadataImage>,
        me: BrokerId,
        partition: &Partition,
        follower: BrokerId,
    ) -> Option<Throttled<'_>> {
        let (config, index) = (partition.config(), partition.id.partition);
        let by_leader = &config.leader_replication_throttled_replicas;
        let by_follower = &config.follower_replication_throttled_replicas;
        if (by_leader.is_empty() && by_follower.is_empty()) || partition.may_be_in_sync(follower) {
            return None;
        }
        let rates =
            |id| DynamicBrokerConfig::effective(image.broker_configs(Some(id)), image.broker_configs(None));
        let rate = |rate: i64| u64::try_from(rate).ok().filter(|_| rate != i64::MAX);
        let is_leader_throttled = lists(by_leader, index, me);
        let leader_rate =
            is_leader_throttled.then(|| rate(rates(me).leader_replication_throttled_rate)).flatten();
        let is_follower_throttled = lists(by_follower, index, follower);
        let follower_rate = is_follower_throttled
            .then(|| rate(rates(follower).follower_replication_throttled_rate))
            .flatten();
        let follower_rate = follower_rate.map(|rate| rate / self.leader_count(image, follower));
        let is_throttled = leader_rate.is_some() || follower_rate.is_some();
        is_throttled.then_some(Throttled { throttle: self, follower, leader_rate, follower_rate })
    }

    /// Returns the number of leaders with throttled records for the follower; at least 1, for this broker.
    fn leader_count(&self, image: &Arc<MetadataImage>, follower: BrokerId) -> u64 {
        let mut state = self.state();
        if !std::ptr::eq(state.image.as_ptr(), Arc::as_ptr(image)) {
            (state.image, state.leader_counts) = (Arc::downgrade(image), HashMap::new());
        }
        *state.leader_counts.entry(follower).or_insert_with(|| leaders_for(image, follower).max(1))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no code panics while it holds this lock")
    }
}

impl Throttled<'_> {
    /// Returns how many bytes may be sent now, or how long to wait until some may.
    pub(super) fn available(&self, now: Instant) -> Result<usize, Duration> {
        self.each_limit(now, |limit, rate| limit.available(rate, now))
            .into_iter()
            .try_fold(usize::MAX, |least, bytes| Ok(least.min(bytes?)))
    }

    pub(super) fn sent(&self, bytes: usize, now: Instant) {
        self.each_limit(now, |limit, rate| limit.spend(bytes, rate));
    }

    fn each_limit<T>(&self, now: Instant, mut act: impl FnMut(&mut RateLimit, u64) -> T) -> Vec<T> {
        let mut state = self.throttle.state();
        let mut results = Vec::with_capacity(2);
        if let Some(rate) = self.leader_rate {
            let limit = state.all.get_or_insert_with(|| RateLimit::new(rate, now));
            results.push(act(limit.at(rate, now), rate));
        }
        if let Some(rate) = self.follower_rate {
            let limit = state.by_follower.entry(self.follower).or_insert_with(|| RateLimit::new(rate, now));
            results.push(act(limit.at(rate, now), rate));
        }
        results
    }
}

/// True if a list of throttled replicas contains the broker's replica of the partition.
fn lists(list: &[String], partition: PartitionIndex, broker: BrokerId) -> bool {
    if list.is_empty() {
        return false;
    }
    let replica = format!("{partition}:{broker}");
    list.iter().any(|entry| entry == "*" || *entry == replica)
}

fn leaders_for(image: &MetadataImage, follower: BrokerId) -> u64 {
    let mut leaders = BTreeSet::new();
    for topic in image.topics() {
        let Some(text) = topic.configs.get(LISTED_FOR_FOLLOWERS) else { continue };
        let list: Vec<String> = Vec::parse(text).unwrap_or_default();
        for (index, partition) in topic.partitions() {
            let lacks = partition.replicas.contains(&follower) && !partition.isr.contains(&follower);
            if lacks && lists(&list, index, follower) {
                leaders.extend(image.leader_of(partition));
            }
        }
    }
    leaders.len() as u64
}

/// A rate limit. Sending advances `paid_until` by the time that the bytes take at the rate.
#[derive(Debug)]
struct RateLimit {
    rate: u64,
    paid_until: Instant,
}

impl RateLimit {
    fn new(rate: u64, now: Instant) -> Self {
        Self { rate, paid_until: now }
    }

    /// Returns the limit, updated to `now`. A new rate resets it. Unused rate is saved for `SAVED_MAX` at most.
    fn at(&mut self, rate: u64, now: Instant) -> &mut Self {
        if self.rate != rate {
            *self = Self::new(rate, now);
        }
        if now.saturating_duration_since(self.paid_until) > SAVED_MAX {
            self.paid_until = now.checked_sub(SAVED_MAX).unwrap_or(now);
        }
        self
    }

    fn available(&self, rate: u64, now: Instant) -> Result<usize, Duration> {
        let saved = now.saturating_duration_since(self.paid_until);
        let bytes = u128::from(rate) * saved.as_nanos() / Duration::from_secs(1).as_nanos();
        if saved < QUANTUM || bytes == 0 {
            let wait = (self.paid_until + QUANTUM).saturating_duration_since(now);
            return Err(if rate == 0 { WAIT_MAX } else { wait.clamp(QUANTUM / 10, WAIT_MAX) });
        }
        Ok(usize::try_from(bytes).unwrap_or(usize::MAX))
    }

    /// Counts sent bytes. They may exceed the available ones, because batches are sent whole: later batches then wait
    /// longer.
    fn spend(&mut self, bytes: usize, rate: u64) {
        let nanos = bytes as u128 * Duration::from_secs(1).as_nanos() / u128::from(rate.max(1));
        self.paid_until += Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX / 4));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64, start: Instant) -> Instant {
        start + Duration::from_millis(ms)
    }

    /// Returns how many bytes are sent in ten seconds, if batches of that size are always available, and how often
    /// the limit was checked.
    fn ten_seconds(rate: u64, batch: usize) -> (usize, u32) {
        let throttle = Throttle::default();
        let limits = [(Some(rate), None), (None, Some(rate))];
        let mut found = Vec::new();
        for (leader_rate, follower_rate) in limits {
            let follower = BrokerId(2);
            let throttled = Throttled { throttle: &throttle, follower, leader_rate, follower_rate };
            let start = Instant::now();
            let (mut now, mut sent, mut checks) = (start, 0, 0);
            while now < at(10_000, start) {
                checks += 1;
                match throttled.available(now) {
                    Err(wait) => now += wait,
                    Ok(available) => {
                        let bytes = (available / batch).max(1) * batch;
                        throttled.sent(bytes, now);
                        sent += bytes;
                    }
                }
            }
            found.push((sent, checks));
        }
        assert_eq!(found[0], found[1], "both limits work alike");
        found[0]
    }

    #[test]
    fn the_rate_is_kept_with_few_checks() {
        for (rate, batch) in [(1_000_000, 1_000), (1_000_000, 700_000), (50_000_000, 16_384), (1_000, 4_000)]
        {
            let (sent, checks) = ten_seconds(rate, batch);
            let expected = rate as usize * 10;
            assert!(
                sent + batch >= expected * 9 / 10 && sent <= expected * 11 / 10 + batch,
                "{sent} at {rate}"
            );
            assert!(checks <= 250, "{checks} checks in ten seconds");
        }
        let (sent, checks) = ten_seconds(0, 1);
        assert!(sent == 0 && checks <= 20, "{sent} {checks}");
    }

    #[test]
    fn a_new_rate_resets_the_limit() {
        let start = Instant::now();
        let mut limit = RateLimit::new(1, start);
        limit.spend(1_000_000, 1);
        assert_eq!(limit.at(1, at(1000, start)).available(1, at(1000, start)), Err(WAIT_MAX));
        let limit = limit.at(1_000_000, at(1000, start));
        assert_eq!(limit.available(1_000_000, at(1100, start)), Ok(100_000));
    }

    #[test]
    fn replicas_are_listed_by_partition_and_broker() {
        let list = |entries: &[&str]| entries.iter().map(|entry| (*entry).to_owned()).collect::<Vec<_>>();
        let (partition, broker) = (PartitionIndex(1), BrokerId(12));
        assert!(lists(&list(&["*"]), partition, broker));
        assert!(lists(&list(&["0:1", "1:12"]), partition, broker));
        assert!(!lists(&list(&["11:2", "12:1", "1:1"]), partition, broker));
        assert!(!lists(&[], partition, broker));
    }
}
