//! One seed: a cluster starts, and then has rounds of load and faults. After each, it must heal and pass the checks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

use millstream_wire::ErrorCode;
use millstream_wire::create_topics_request::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use parking_lot::Mutex;
use rand::RngExt as _;
use simulated_machines::{Link, Machine, Timing, count, now, outside, pass_time, set_timing, simulate};

use crate::cluster::{Broker, Cluster};
use crate::history::{COPIES, EVENTS, History, PAYMENTS, ROWS};
use crate::kafka::{Client, Failure, REQUEST_TIMEOUT_MS, Target, check};
use crate::runner::Report;
use crate::services::Services;
use crate::settings::{Settings, Weather, random};
use crate::{checks, clients, faults, log, operator, pipeline};

/// The time that a cluster without faults gets for each step, such as electing its leaders.
pub(crate) const PATIENCE: Duration = Duration::from_secs(150);
/// Longer stalls are faults: they get brokers fenced, and each new coordinator begins the sessions of lost members again.
const HEALTHY_STALL_MAX: Duration = Duration::from_millis(100);
const DAY: Duration = Duration::from_secs(86_400);
/// A node notes every few days how far its stages have read. After a month without such a note, a stage can't rule out that it
/// has missed a tombstone, and stops. So the nodes get some time for that between two jumps.
const JUMP_MAX: Duration = Duration::from_secs(20 * 86_400);
const TIME_BETWEEN_JUMPS: Duration = Duration::from_secs(15);
/// More calls than these in a simulated second are a busy loop.
const CALLS_PER_SECOND_MAX: u64 = 800_000;

/// The seconds that have passed in jumps, and before the start.
static SKIPPED_SECONDS: AtomicU64 = AtomicU64::new(0);

pub(crate) struct World {
    pub(crate) settings: Settings,
    pub(crate) cluster: Cluster,
    pub(crate) services: Services,
    pub(crate) client_machines: [Machine; 2],
    pub(crate) history: Mutex<History>,
    has_load: AtomicBool,
    /// How far all wall clocks have jumped without the monotonic ones.
    clock_ahead_ms: AtomicI64,
}

/// Runs a seed, prints its report, and ends the process. A panic on any machine fails the seed.
pub(crate) fn run(seed: u64, filter: &str) -> ! {
    log::start(filter);
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        end(Some(format!("{} ({place})", panic.payload_as_str().unwrap_or("a thread has panicked"))))
    }));
    let settings = Settings::of(seed);
    simulate(seed, settings.timing, || {
        SKIPPED_SECONDS.store(now().as_secs(), Relaxed);
        tracing::info!(?settings, "the seed has chosen");
        std::thread::spawn(watch_for_busy_loops);
        tell(settings);
        end(None)
    })
}

fn end(failure: Option<String>) -> ! {
    let mut report = Report::default();
    // Is `None` if the simulated machines themselves have failed.
    if Machine::current().is_some() {
        tracing::info!(failure, "the seed ends");
        let history = simulated_machines::history();
        (report.hash, report.counts) = (history.hash, history.counts);
        report.simulated_seconds = now().as_secs_f64() - SKIPPED_SECONDS.load(Relaxed) as f64;
    }
    report.failure = failure;
    outside(|| report.exit())
}

fn watch_for_busy_loops() {
    loop {
        let before = simulated_machines::calls();
        sleep(Duration::from_secs(2));
        let calls = (simulated_machines::calls() - before) / 2;
        assert!(calls < CALLS_PER_SECOND_MAX, "a thread is in a busy loop");
    }
}

fn tell(settings: Settings) {
    let services = Services::start();
    let world = Arc::new(World {
        cluster: Cluster::start(settings.nodes, &settings, &services),
        client_machines: [Machine::new(1), Machine::new(1)],
        settings,
        services,
        history: Mutex::default(),
        has_load: AtomicBool::new(false),
        clock_ahead_ms: AtomicI64::new(0),
    });
    world.prepare();
    let weeks_before = random().random_range(1..=world.settings.rounds + 1);
    for round in 0..world.settings.rounds {
        if round == weeks_before && world.settings.weather == Weather::Rough {
            world.pass_weeks();
        }
        run_round(&world, round);
    }
    stop(&world.cluster);
    checks::backups::restore(&world);
}

fn run_round(world: &Arc<World>, round: usize) {
    let before = simulated_machines::history().counts;
    let timing = world.settings.timing;
    set_timing(timing);
    world.has_load.store(true, Relaxed);
    let mut threads = clients::start(world, round);
    let of_operator = Arc::clone(world);
    let operator = world.client_machines[0].spawn(move || operator::run(&of_operator));
    faults::run(world, operator.thread());
    threads.push(("the operator".to_owned(), operator));
    set_timing(Timing { stall_max: timing.stall_max.min(HEALTHY_STALL_MAX), ..timing });
    tracing::info!("the faults have ended");
    checks::while_one_is_down(world);
    world.has_load.store(false, Relaxed);
    operator::replace_lost_leaders(world);
    eventually(&world.cluster, "the clients don't finish", || {
        threads.iter().find(|(_, thread)| !thread.is_finished()).map_or(Ok(()), |(name, _)| Err(name.clone()))
    });
    checks::after_round(world);
    checks::signs::check(world, &before);
}

/// Waits until a check passes, and returns its result. Meanwhile, it starts the nodes that are down.
pub(crate) fn eventually<T>(
    cluster: &Cluster,
    failure: &str,
    mut check: impl FnMut() -> Result<T, String>,
) -> T {
    let (deadline, mut pause) = (now() + PATIENCE, Duration::from_millis(200));
    let mut last_exit = None;
    loop {
        for broker in &cluster.brokers {
            last_exit = broker.reap().and_then(Result::err).or(last_exit);
            broker.start();
        }
        match check() {
            Ok(result) => return result,
            Err(why) if now() > deadline => match last_exit {
                Some(exit) => panic!("{failure}: {why}; a node has exited: {exit}"),
                None => panic!("{failure}: {why}"),
            },
            Err(_) => sleep(pause),
        }
        pause = pause.mul_f64(1.3).min(Duration::from_secs(10));
    }
}

pub(crate) fn until_ready(cluster: &Cluster) {
    eventually(cluster, "a node does not get ready", || {
        cluster
            .brokers
            .iter()
            .find(|broker| !broker.is_ready())
            .map_or(Ok(()), |of| Err(format!("broker {}", of.id)))
    });
}

/// Stops all nodes at once.
pub(crate) fn stop(cluster: &Cluster) {
    cluster.brokers.iter().for_each(Broker::ask_to_stop);
    let deadline = now() + PATIENCE;
    while let Some(broker) =
        cluster.brokers.iter().find(|broker| broker.reap().is_none() && broker.has_process())
    {
        assert!(now() < deadline, "broker {} does not stop", broker.id);
        sleep(Duration::from_millis(200));
    }
}

impl World {
    pub(crate) fn has_load(&self) -> bool {
        self.has_load.load(Relaxed)
    }

    pub(crate) fn clock_ahead_ms(&self) -> i64 {
        self.clock_ahead_ms.load(Relaxed)
    }

    /// Returns all machines but that of the story, which no fault touches.
    pub(crate) fn machines(&self) -> impl Iterator<Item = Machine> {
        let brokers = self.cluster.brokers.iter().map(|broker| broker.machine);
        brokers.chain(self.client_machines).chain([self.services.machine])
    }

    pub(crate) fn mend_link(&self, from: Machine, to: Machine) {
        let is_broker = |machine| self.cluster.brokers.iter().any(|broker| broker.machine == machine);
        from.set_link(
            to,
            if is_broker(from) && is_broker(to) { self.settings.link } else { Link::default() },
        );
    }

    fn prepare(&self) {
        until_ready(&self.cluster);
        let mut client = Client::new(&self.cluster);
        let copies = self.settings.copier.map(|_| COPIES);
        for topic in [EVENTS, ROWS, PAYMENTS, pipeline::NAMES].into_iter().chain(copies) {
            eventually(&self.cluster, "a topic is not created", || match self.create(&mut client, topic) {
                Err(Failure::Code(ErrorCode::TOPIC_ALREADY_EXISTS)) => Ok(()),
                created => created.map_err(|failure| format!("{topic}: {failure:?}")),
            });
        }
        if !self.settings.stages.is_empty() {
            pipeline::apply(self, &mut client);
        }
        // Over a slow link, the plugins would take longer than a request may.
        self.machines().for_each(|from| {
            self.machines().filter(|to| *to != from).for_each(|to| self.mend_link(from, to))
        });
        eventually(&self.cluster, "the new cluster is not whole", || checks::is_healed(self));
    }

    fn create(&self, client: &mut Client<'_>, name: &'static str) -> Result<(), Failure> {
        let settings = &self.settings;
        let mut configs = match name {
            EVENTS | PAYMENTS | COPIES => vec![("retention.ms", "-1")],
            _ => vec![("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01")],
        };
        if settings.has_tiering && [EVENTS, PAYMENTS].contains(&name) {
            configs.extend([("remote.storage.enable", "true"), ("local.retention.ms", "1000")]);
        }
        configs.extend(settings.segment_ms.map(|ms| ("segment.ms", ms)));
        let config = |(name, value): (&'static str, &'static str)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
        };
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: if name == pipeline::NAMES { 1 } else { settings.partitions },
            replication_factor: settings.replicas as i16,
            assignments: Vec::new(),
            configs: configs.into_iter().map(config).collect(),
        };
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: REQUEST_TIMEOUT_MS, validate_only: false };
        client.call(Target::Any, 7, &request, |answer| check(answer.topics[0].error_code))
    }

    /// Lets retention, tombstones, producer ids, offsets and checkpoints expire with their default settings.
    ///
    /// To simulate each heartbeat of a week would take hours. So the clocks jump, as if all machines were suspended.
    fn pass_weeks(&self) {
        let time = DAY * random().random_range(2..40);
        if time > JUMP_MAX {
            self.jump(time - JUMP_MAX);
            eventually(&self.cluster, "the cluster does not heal after a jump", || checks::is_healed(self));
            sleep(TIME_BETWEEN_JUMPS);
        }
        self.jump(time.min(JUMP_MAX));
    }

    fn jump(&self, time: Duration) {
        // The longest interval between two checks for expired things is 10 minutes.
        let monotonic = if random().random() { time } else { Duration::from_secs(660) };
        tracing::info!(?time, ?monotonic, "time passes");
        count("time: weeks passed");
        SKIPPED_SECONDS.fetch_add(monotonic.as_secs(), Relaxed);
        self.clock_ahead_ms.fetch_add((time - monotonic).as_millis() as i64, Relaxed);
        pass_time(monotonic);
        let own = Machine::current().into_iter();
        self.machines().chain(own).for_each(|machine| machine.set_clock_error_ms(self.clock_ahead_ms()));
        // Producer ids and the offsets of groups may have expired.
        let mut history = self.history.lock();
        history.last_events.clear();
        history.commits.values_mut().for_each(|commits| commits.acknowledged = None);
        history.transactions_before_weeks = history.transactions.len();
    }
}
