//! The broker of the simulation: a shard, its log, and the cluster's topics.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::super::testing::START_MS;
use super::super::{
    Assignment, ClusterView, Command, ConsumerTiming, Event, GroupConfig, GroupId, PatternMatch, Reply,
    Request, Settings, Shard,
};
use super::{Defect, HEARTBEAT_INTERVAL, Ms, SESSION_TIMEOUT, TOPICS};
use crate::config::MigrationPolicy;
use crate::coordinator::model_tests::Random;
use crate::coordinator::{AppendError, Core as _, LogRecord, Now, Token};
use crate::ids::{PartitionIndex, TopicId, TopicName};

#[derive(Clone, Default)]
pub(super) struct Topics {
    existing: BTreeMap<String, (TopicId, i32)>,
    deleted: HashSet<String>,
    /// Counts the changes.
    pub(super) version: u64,
    assignment_interval: Duration,
}

impl Topics {
    pub(super) fn name(&self, id: TopicId) -> Option<TopicName> {
        self.existing.iter().find(|(_, (of, _))| *of == id).map(|(name, _)| TopicName::new(name).unwrap())
    }

    pub(super) fn partitions<'a>(&self, names: impl Iterator<Item = &'a String>) -> Assignment {
        let topics = names.filter_map(|name| self.existing.get(name));
        topics.flat_map(|(id, count)| (0..*count).map(|index| (*id, PartitionIndex(index)))).collect()
    }

    /// Each pattern but the empty one matches all topics.
    pub(super) fn matching(&self, pattern: &str) -> PatternMatch {
        let topics = self.existing.keys().filter(|_| !pattern.is_empty()).cloned().collect();
        PatternMatch { pattern: pattern.into(), topics: Arc::new(topics) }
    }
}

impl ClusterView for Topics {
    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.existing.get(name).copied()
    }

    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        self.name(id)
    }

    fn timing(&self, _: &GroupId) -> ConsumerTiming {
        ConsumerTiming {
            session_timeout: Duration::from_millis(SESSION_TIMEOUT),
            heartbeat_interval: Duration::from_millis(HEARTBEAT_INTERVAL),
            assignment_interval: self.assignment_interval,
        }
    }
}

pub(super) struct Server {
    config: GroupConfig,
    defect: Option<Defect>,
    shard: Shard,
    pub(super) topics: Topics,
    log: Vec<LogRecord>,
    append: Option<Vec<LogRecord>>,
    /// The disk does nothing before this time.
    stalled_until: Ms,
    /// In percent.
    append_failures: u64,
    /// Set while the shard is loading.
    loaded_at: Option<Ms>,
    next_token: u64,
    pub(super) replies: VecDeque<(u64, Reply)>,
}

impl Server {
    pub(super) fn new(random: &mut Random, defect: Option<Defect>) -> Self {
        let config = GroupConfig {
            initial_rebalance_delay: Duration::from_millis([0, 500][random.below(2)]),
            migration_policy: if random.chance(85) {
                MigrationPolicy::Bidirectional
            } else {
                MigrationPolicy::Upgrade
            },
            ..GroupConfig::default()
        };
        let assignment_interval = Duration::from_millis([0, 0, 1_000][random.below(3)]);
        let mut server = Self {
            shard: Shard::new(config.clone()),
            config,
            defect,
            topics: Topics { assignment_interval, ..Topics::default() },
            log: Vec::new(),
            append: None,
            stalled_until: 0,
            append_failures: [0, 3, 15][random.below(3)],
            loaded_at: Some(0),
            next_token: 0,
            replies: VecDeque::new(),
        };
        (0..TOPICS).for_each(|_| server.change_topic(0, random, false));
        server
    }

    /// Returns the token of the reply.
    pub(super) fn request(&mut self, now: Ms, request: Request) -> u64 {
        self.next_token += 1;
        self.step(now, Event::Request(Token(self.next_token), request));
        self.next_token
    }

    /// Ends the load or the append, and fires the timers.
    pub(super) fn advance(&mut self, now: Ms, random: &mut Random, has_faults: bool) {
        if self.loaded_at.take_if(|at| *at <= now).is_some() {
            let records = self.log.iter().filter_map(|record| Shard::decode(record).unwrap()).collect();
            self.step(now, Event::Replay(records));
            self.step(now, Event::Loaded);
        }
        if has_faults && random.below(1_000) == 0 {
            self.stalled_until = now + random.below(7_000) as Ms;
        }
        if let Some(records) = self.append.take_if(|_| now >= self.stalled_until) {
            let fails = has_faults && random.chance(self.append_failures);
            tracing::debug!(fails, "{now} ms: the append ends");
            self.log.extend(records.into_iter().filter(|_| !fails));
            self.step(now, Event::Appended(if fails { Err(AppendError::NotEnoughReplicas) } else { Ok(()) }));
        }
        if self.shard.next_deadline().is_some_and(|deadline| deadline <= Duration::from_millis(now)) {
            self.step(now, Event::Tick);
        }
    }

    /// Creates a topic, adds partitions to it, or deletes it.
    pub(super) fn change_topic(&mut self, now: Ms, random: &mut Random, reuses_names: bool) {
        let name = format!("t{}", random.below(TOPICS));
        let topics = &mut self.topics;
        topics.version += 1;
        let mut deleted = None;
        match topics.existing.get_mut(&name) {
            Some((_, count)) if now == 0 || random.chance(75) => *count += 1 + random.below(2) as i32,
            Some(_) => {
                deleted = topics.existing.remove(&name).map(|(id, _)| (TopicName::new(&name).unwrap(), id));
                topics.deleted.insert(name);
            }
            None if topics.deleted.contains(&name) && !reuses_names => {}
            None => {
                let id = TopicId(Uuid::from_u128(topics.version.into()));
                topics.existing.insert(name, (id, 1 + random.below(6) as i32));
            }
        }
        tracing::debug!("{now} ms: topics {:?}", topics.existing);
        if now == 0 || self.defect != Some(Defect::MissesTopics) {
            self.send_settings(now);
        }
        if let Some(deleted) = deleted {
            self.step(now, Event::TopicsDeleted(vec![deleted]));
        }
    }

    /// Replaces the shard by one that loads the log. That may or may not have the append in flight.
    pub(super) fn fail_over(&mut self, now: Ms, random: &mut Random) {
        self.step(now, Event::Unload);
        let has_append = random.chance(50);
        tracing::debug!(has_append, "{now} ms: failover");
        self.log.extend(self.append.take().filter(|_| has_append).into_iter().flatten());
        if self.defect == Some(Defect::LosesRecords) {
            self.log.truncate(self.log.len().saturating_sub(20));
        }
        self.compact(random);
        self.shard = Shard::new(self.config.clone());
        self.send_settings(now);
        self.loaded_at = Some(now + random.below(1_000) as Ms);
    }

    /// Removes none, some or all of the replaced records: a coordinator may read the log while it is being compacted.
    fn compact(&mut self, random: &mut Random) {
        let share = [0, 50, 100][random.below(3)];
        let last: HashMap<_, _> =
            self.log.iter().enumerate().map(|(at, record)| (record.key.clone(), at)).collect();
        let (mut at, mut kept) = (0.., HashSet::new());
        self.log.retain(|record| {
            let is_replaced = at.next() != Some(last[&record.key]);
            let is_needless = is_replaced || (record.value.is_none() && !kept.contains(&record.key));
            let stays = !(is_needless && random.chance(share));
            kept.extend(stays.then(|| record.key.clone()));
            stays
        });
    }

    pub(super) fn is_loading(&self) -> bool {
        self.loaded_at.is_some()
    }

    fn send_settings(&mut self, now: Ms) {
        let settings = Settings { cluster: Some(Arc::new(self.topics.clone())), ..Settings::default() };
        self.step(now, Event::Settings(settings));
    }

    fn step(&mut self, now: Ms, event: Event) {
        let now = Now { monotonic: Duration::from_millis(now), wall_ms: START_MS + now as i64 };
        for command in self.shard.step(now, event) {
            match command {
                Command::Reply(Token(token), reply) => self.replies.push_back((token, reply)),
                Command::Append(records) => {
                    tracing::debug!("{} ms: append {records:?}", now.monotonic.as_millis());
                    let before = self.append.replace(records.iter().map(Shard::encode).collect());
                    assert!(before.is_none(), "a second append while one is in flight");
                }
            }
        }
    }
}
