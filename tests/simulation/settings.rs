//! The settings that a seed chooses. Each feature and each kind of fault is off in many seeds, so that the others
//! meet more often.

use std::time::Duration;

use millstream_runtime::stage::Delivery;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use simulated_machines::{Link, Timing};

use crate::faults::Fault;
use crate::history::{CHANGELOGS, EVENTS, OFFSETS, TRANSACTIONS};
use crate::operator::Chore;

/// How bad the faults are. The better the weather, the more the checks demand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Weather {
    /// There are none. So no client may get an error, and no replica may lag.
    Calm,
    /// One of at least three brokers is down at a time. So no request to another one may fail.
    Mild,
    Rough,
}

#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) weather: Weather,
    /// Between two brokers, also after the faults.
    pub(crate) link: Link,
    /// The broker whose disk may be damaged or lost. Each acknowledged record then has a second copy.
    pub(crate) victim: Option<i32>,
    pub(crate) timing: Timing,
    pub(crate) late_threads: Option<LateThreads>,
    pub(crate) nodes: usize,
    pub(crate) cores: usize,
    pub(crate) replicas: usize,
    pub(crate) partitions: i32,
    /// The keys of the brokers that don't have their defaults.
    pub(crate) config: Vec<(&'static str, &'static str)>,
    pub(crate) segment_ms: Option<&'static str>,
    pub(crate) rounds: usize,
    pub(crate) round_time: Duration,
    pub(crate) faults: Vec<Fault>,
    /// Each fault has one of these mean durations.
    pub(crate) fault_times_ms: &'static [u64],
    /// The mean times between two faults, and between two writes of a client.
    pub(crate) fault_interval: Duration,
    pub(crate) write_interval: Duration,
    pub(crate) padding_bytes_max: usize,
    /// With many keys, no later record hides that the state has lost a change.
    pub(crate) keys: usize,
    pub(crate) parallelism: u32,
    pub(crate) chores: Vec<Chore>,
    pub(crate) chore_interval: Duration,
    /// The beginning of the names of the topics whose replicas and leaders are moved.
    pub(crate) moved_topics: &'static str,
    pub(crate) has_transactions: bool,
    pub(crate) has_group: bool,
    pub(crate) copier: Option<Delivery>,
    pub(crate) has_tiering: bool,
    /// The parts of [`crate::pipeline`] that run.
    pub(crate) stages: Vec<&'static str>,
}

/// One kind of threads is late during the faults. So a part of a node knows less than its other parts, or than other nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LateThreads {
    pub(crate) name: &'static str,
    pub(crate) delay_max: Duration,
    pub(crate) is_on_all_brokers: bool,
}

impl LateThreads {
    fn of(random: &mut SmallRng) -> Self {
        Self {
            name: one_of(random, &["metadata", "metadata", "log-writer", "log-writer", "stage-"]),
            delay_max: Duration::from_millis(one_of(random, &[30, 200])),
            is_on_all_brokers: random.random(),
        }
    }
}

/// Each key gets one of these values, or keeps its default.
const CONFIG: [(&str, &[&str]); 12] = [
    ("replica.selector.class", &["org.apache.kafka.common.replica.RackAwareReplicaSelector"]),
    ("tail.cache.bytes", &["0", "65536"]),
    ("block.cache.bytes", &["0"]),
    ("log.dir.segment.bytes", &["16777216"]),
    ("log.dirs", &["/data/one,/data/two"]),
    ("replica.lag.time.max.ms", &["1000", "3000"]),
    ("broker.session.timeout.ms", &["1000", "4000"]),
    ("leader.imbalance.check.interval.seconds", &["5"]),
    ("log.retention.check.interval.ms", &["2000"]),
    ("log.cleaner.backoff.ms", &["1000"]),
    ("log.scrub.interval.ms", &["10000"]),
    ("remote.log.manager.task.interval.ms", &["500", "2000"]),
];

/// Returns the generator of a part of the story. The operating system's random bytes come from the seed, too.
pub(crate) fn random() -> SmallRng {
    SmallRng::seed_from_u64(getrandom::u64().expect("a simulated machine has random bytes"))
}

pub(crate) fn one_of<T: Copy>(random: &mut SmallRng, all: &[T]) -> T {
    *all.choose(random).expect("there is a choice")
}

/// Returns a time between half of the mean and one and a half.
pub(crate) fn about(random: &mut SmallRng, mean: Duration) -> Duration {
    mean.mul_f64(random.random_range(0.5..1.5))
}

fn some_of<T: Copy>(random: &mut SmallRng, all: &[T]) -> Vec<T> {
    let share = one_of(random, &[0.2, 0.4, 0.8]);
    all.iter().copied().filter(|_| random.random_bool(share)).collect()
}

impl Settings {
    pub(crate) fn of(seed: u64) -> Self {
        let random = &mut SmallRng::seed_from_u64(!seed);
        let mut settings = Self::rough(random);
        let is_replicated = settings.replicas == 3;
        match random.random_range(0..100) {
            0..6 => settings.make_milder(Weather::Calm, &[]),
            6..20 if is_replicated => settings.make_milder(Weather::Mild, &[Fault::Kill, Fault::Stop]),
            20..35 if is_replicated => {
                settings.victim = Some(random.random_range(1..=settings.nodes as i32));
                settings.config.push(("min.insync.replicas", "2"));
                settings.faults.extend(some_of(random, &Fault::OF_VICTIM));
            }
            // A few kinds of faults meet each other more often than many.
            35..65 => {
                let others = Fault::ALL.sample(random, 2).copied();
                settings.faults = others.chain([one_of(random, &[Fault::Hang, Fault::Kill])]).collect();
            }
            65..90 if settings.nodes > 1 => settings.make_restless(random),
            _ => {}
        }
        if settings.weather == Weather::Rough && settings.padding_bytes_max < 1000 && random.random_bool(0.2)
        {
            settings.config.retain(|(key, _)| *key != "replica.lag.time.max.ms");
            settings.link =
                Link { cut_share: 0.0, delay_max: Duration::from_millis(40), bytes_per_second: 3e5 };
        }
        settings
    }

    fn rough(random: &mut SmallRng) -> Self {
        let ms = |random: &mut SmallRng, all: &[u64]| Duration::from_millis(one_of(random, all));
        let nodes = one_of(random, &[1, 2, 3, 3, 3, 3, 3, 3, 4, 5]);
        let mut config =
            Vec::from_iter(some_of(random, &CONFIG).iter().map(|(key, all)| (*key, one_of(random, all))));
        config.push(("min.insync.replicas", one_of(random, &["1", "2"])));
        config.push(("offsets.topic.num.partitions", one_of(random, &["1", "3"])));
        config.push(("transaction.state.log.num.partitions", one_of(random, &["1", "3"])));
        let (stall_chance, stall_ms) = one_of(random, &[(0.0, 0), (0.01, 5), (0.002, 100), (0.0002, 2000)]);
        // The shorter the stalls in rare code are, the more of them a cluster can bear.
        let (rare_stall_ms, more) = one_of(random, &[(2000, 1.0), (100, 8.0)]);
        // A short round ends while a fault has just happened, and nothing later hides its effects.
        let (rounds, round_ms) =
            one_of(random, &[(6, 2000), (4, 5000), (2, 15_000), (1, 30_000), (1, 50_000)]);
        Self {
            weather: Weather::Rough,
            link: Link::default(),
            victim: None,
            timing: Timing {
                switch_chance: one_of(random, &[0.01, 0.1, 0.5]),
                stall_chance,
                preemption_chance: stall_chance * one_of(random, &[0.0, 1.0, 3.0]),
                stall_max: Duration::from_millis(stall_ms),
                rare_stall_chance: more * one_of(random, &[0.0, 1e-4, 4e-4, 1e-3]),
                rare_call_stall_chance: more * one_of(random, &[0.0, 1e-3, 4e-3]),
                rare_stall_max: Duration::from_millis(rare_stall_ms),
            },
            late_threads: random.random_bool(0.3).then(|| LateThreads::of(random)),
            nodes,
            cores: one_of(random, &[1, 2, 4]),
            replicas: nodes.min(one_of(random, &[1, 2, 3, 3, 3, 3])),
            partitions: one_of(random, &[1, 2, 4]),
            config,
            segment_ms: one_of(random, &[None, Some("2000"), Some("10000")]),
            rounds,
            round_time: Duration::from_millis(round_ms),
            faults: some_of(random, &Fault::ALL),
            // From less than a heartbeat to more than each timeout of the brokers.
            fault_times_ms: &[100, 1000, 2500, 5000, 12_000, 30_000],
            fault_interval: ms(random, &[700, 2000, 6000]),
            write_interval: ms(random, &[100, 300, 1000, 5000]),
            padding_bytes_max: one_of(random, &[0, 200, 20_000]),
            keys: one_of(random, &[20, 1000]),
            parallelism: one_of(random, &[1, 2]),
            chores: some_of(random, &Chore::ALL),
            chore_interval: Duration::from_secs(3),
            moved_topics: "",
            has_transactions: random.random(),
            has_group: random.random(),
            copier: one_of(random, &[None, None, Some(Delivery::ExactlyOnce), Some(Delivery::AtLeastOnce)]),
            has_tiering: random.random_bool(0.3),
            stages: if random.random_bool(0.6) {
                some_of(random, &crate::pipeline::PARTS)
            } else {
                Vec::new()
            },
        }
    }

    fn make_milder(&mut self, weather: Weather, faults: &[Fault]) {
        (self.weather, self.faults) = (weather, faults.to_vec());
        self.timing.stall_max = self.timing.stall_max.min(Duration::from_millis(5));
        (self.timing.rare_stall_chance, self.timing.rare_call_stall_chance) = (0.0, 0.0);
        self.late_threads = None;
        if weather == Weather::Calm {
            self.chores.retain(|chore| {
                ![Chore::MoveReplicas, Chore::MoveLeader, Chore::ElectLeaders].contains(chore)
            });
        }
    }

    /// The leaders of one topic move all the time, while parts of the brokers lag. No broker is down for long, so a seed has
    /// many more changes of leader than the others.
    fn make_restless(&mut self, random: &mut SmallRng) {
        let moves = [Chore::MoveLeader, Chore::MoveReplicas];
        self.chores = moves.into_iter().filter(|_| random.random_bool(0.7)).collect();
        self.chore_interval = Duration::from_millis(one_of(random, &[150, 500]));
        self.moved_topics = one_of(random, &[OFFSETS, TRANSACTIONS, CHANGELOGS, EVENTS]);
        // Replicas need a spare broker to move to, and a race needs requests at the moment of the move.
        self.nodes = self.nodes.max(one_of(random, &[2, 4]));
        if [OFFSETS, TRANSACTIONS].contains(&self.moved_topics) {
            self.write_interval = self.write_interval.min(Duration::from_millis(300));
            self.config
                .iter_mut()
                .filter(|(key, _)| key.ends_with(".num.partitions"))
                .for_each(|of| of.1 = "1");
        }
        self.late_threads = random.random_bool(0.6).then(|| LateThreads::of(random));
        let lags = [Fault::StarvedThreads, Fault::SlowDisk, Fault::HoldConnections];
        // With too many of them, the clients wait most of the time.
        let count = random.random_range(0..=2);
        self.faults = lags.sample(random, count).copied().collect();
        if random.random() {
            self.faults.push(one_of(random, &[Fault::Kill, Fault::PowerCut]));
            (self.fault_times_ms, self.fault_interval) = (&[100, 1000], Duration::from_millis(700));
        }
        (self.has_transactions, self.has_tiering) = (true, self.moved_topics == EVENTS);
        self.segment_ms = self.has_tiering.then_some("2000").or(self.segment_ms);
        self.config.retain(|(key, _)| !key.starts_with("remote."));
        self.config.push(("remote.log.manager.task.interval.ms", "500"));
    }

    pub(crate) fn has_backups(&self) -> bool {
        self.chores.contains(&Chore::Backup)
    }
}
