//! Decides which partitions are uploaded now, and which of them share objects. Pure: time is an argument.
//!
//! Each PUT costs money, and each chunk a row of the catalog. So slow partitions wait, and then go together.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::chunk::CHUNK_BYTES;
use crate::config::TopicConfig;
use crate::ids::{TopicId, TopicIdPartition};

const AGE_MAX: Duration = Duration::from_secs(3600);
/// A topic with fewer new bytes shares objects with other topics, and is uploaded only at each so many checks.
const SMALL_BYTES: u64 = 1 << 20;
const CHECKS_PER_SMALL_UPLOAD: u32 = 4;

/// The records of a partition that can be uploaded.
pub(super) struct Backlog<'a> {
    pub(super) id: TopicIdPartition,
    pub(super) bytes: u64,
    /// True if the local retention waits for some of them.
    pub(super) is_surplus: bool,
    pub(super) config: &'a TopicConfig,
}

/// Partitions of the same group may share an object, because their records are deleted at about the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Group {
    Topic(TopicId),
    /// Small topics, by the order of magnitude of their `retention.ms`.
    Retention(Option<u32>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Due {
    pub(super) group: Group,
    /// The place in the list of backlogs.
    pub(super) place: usize,
    /// False if only full chunks are due.
    pub(super) takes_rest: bool,
}

pub(super) struct Waiting {
    interval: Duration,
    checked: Instant,
    small_upload: Option<Instant>,
    since: HashMap<TopicIdPartition, Instant>,
}

impl Waiting {
    pub(super) fn new(interval: Duration, now: Instant) -> Self {
        Self { interval, checked: now, small_upload: None, since: HashMap::new() }
    }

    pub(super) fn is_check(&self, now: Instant) -> bool {
        now - self.checked >= self.interval
    }

    /// Returns the backlogs that are due, sorted by group. They stay due until [`done`](Self::done) is called.
    pub(super) fn due(&mut self, backlogs: &[Backlog<'_>], now: Instant) -> Vec<Due> {
        self.since =
            backlogs.iter().map(|it| (it.id, self.since.get(&it.id).copied().unwrap_or(now))).collect();
        let mut of_topics: HashMap<TopicId, u64> = HashMap::new();
        for backlog in backlogs {
            *of_topics.entry(backlog.id.topic_id).or_default() += backlog.bytes;
        }
        let group_of = |backlog: &Backlog<'_>| match of_topics[&backlog.id.topic_id] >= SMALL_BYTES {
            true => Group::Topic(backlog.id.topic_id),
            false => Group::Retention(backlog.config.retention_ms.checked_ilog10()),
        };
        let takes_small =
            self.small_upload.is_none_or(|at| (now - at) / CHECKS_PER_SMALL_UPLOAD >= self.interval);
        let is_due = |backlog: &&Backlog<'_>| {
            let config = backlog.config;
            let age_ms = config.local_ms().unwrap_or(i64::MAX).min(config.segment_ms);
            let bytes = u64::from(config.segment_bytes.unsigned_abs());
            let is_old =
                now - self.since[&backlog.id] >= Duration::from_millis(age_ms.unsigned_abs()).min(AGE_MAX);
            self.is_check(now)
                && (backlog.is_surplus || is_old || backlog.bytes >= bytes)
                && (takes_small || backlog.bytes >= SMALL_BYTES)
        };
        let groups: HashSet<Group> = backlogs.iter().filter(is_due).map(group_of).collect();
        let mut due = Vec::new();
        for (place, backlog) in backlogs.iter().enumerate() {
            let group = group_of(backlog);
            let takes_rest = groups.contains(&group);
            if takes_rest || backlog.bytes >= CHUNK_BYTES as u64 {
                due.push(Due { group, place, takes_rest });
            }
        }
        due.sort_unstable();
        due
    }

    /// `now` is that of the call to [`due`](Self::due).
    pub(super) fn done(&mut self, backlogs: &[Backlog<'_>], due: &[Due], now: Instant) {
        for backlog in due.iter().map(|due| &backlogs[due.place]) {
            self.since.remove(&backlog.id);
        }
        let is_small = |group: &[Due]| group.iter().all(|due| backlogs[due.place].bytes < SMALL_BYTES);
        if due.chunk_by(|one, next| one.group == next.group).any(is_small) {
            self.small_upload = Some(now);
        }
        if self.is_check(now) {
            self.checked = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::config::{BrokerConfig, TopicDefaults};
    use crate::ids::PartitionIndex;

    /// Returns the objects of two hours, in which each of 1,000 topics always has this many new bytes.
    fn objects(bytes: u64, local_retention_ms: &str) -> usize {
        let own = [("local.retention.ms".to_owned(), local_retention_ms.to_owned())].into();
        let config = TopicConfig::effective(&own, TopicDefaults::new(&BrokerConfig::default(), None));
        let id = |topic| TopicIdPartition {
            topic_id: TopicId(Uuid::from_u128(topic)),
            partition: PartitionIndex(0),
        };
        let backlogs: Vec<_> = (0..1000)
            .map(|topic| Backlog { id: id(topic), bytes, is_surplus: false, config: &config })
            .collect();
        let interval = Duration::from_secs(30);
        let start = Instant::now();
        let mut waiting = Waiting::new(interval, start);
        let check = |number| {
            let due = waiting.due(&backlogs, start + interval * number);
            waiting.done(&backlogs, &due, start + interval * number);
            due.chunk_by(|one, next| one.group == next.group).count()
        };
        (1..=240).map(check).sum()
    }

    #[test]
    fn slow_partitions_share_few_objects() {
        assert_eq!(objects(500, "-2"), 1);
        assert_eq!(objects(500, "1000"), 60);
    }
}
