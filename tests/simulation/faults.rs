//! The faults of a round. Several may overlap, and each ends after a random time.

use std::collections::BTreeMap;
use std::thread::{Thread, sleep};
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use simulated_machines::{DiskFaults, Link, Machine, count, now};

use crate::cluster::Broker;
use crate::kafka::Client;
use crate::settings::{Weather, about, one_of, random};
use crate::story::World;
use crate::{checks, log};

/// How often the faults look for nodes that have exited, to start them again as systemd would.
const STEP: Duration = Duration::from_millis(200);
const STARVATION_MAX: Duration = Duration::from_secs(8);
const LOG_DIRS: [&str; 3] = ["/data/node/log-0/", "/data/one/", "/data/two/"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    Kill,
    Stop,
    PowerCut,
    PowerCutOfAll,
    /// Its threads may continue one after the other.
    Hang,
    /// Some threads of a broker get no CPU time. So one part of it may know less than another.
    StarvedThreads,
    /// Between two machines, in one direction.
    CutLink,
    /// A broker reaches no other one, but its clients reach it.
    Isolate,
    /// Between all machines of two random halves.
    Split,
    /// Some connections of a broker stand still, and the others work. So it may serve with old metadata.
    HoldConnections,
    ResetConnections,
    SlowLinks,
    SlowDisk,
    FullDisk,
    FailedSync,
    WrongClock,
    FailingServices,
    /// A broker loses the local state of its stages and the copies of their tables, and must read their topics again.
    LostState,
    /// A byte of a segment or of a stage's local state changes.
    DamagedFile,
    /// A broker loses its log dirs, and keeps its metadata.
    LostLogs,
    LostDisk,
}

impl Fault {
    pub(crate) const OF_VICTIM: [Self; 3] = [Self::DamagedFile, Self::LostLogs, Self::LostDisk];
    pub(crate) const ALL: [Self; 18] = [
        Self::HoldConnections,
        Self::Kill,
        Self::Stop,
        Self::PowerCut,
        Self::PowerCutOfAll,
        Self::Hang,
        Self::StarvedThreads,
        Self::CutLink,
        Self::Isolate,
        Self::Split,
        Self::ResetConnections,
        Self::SlowLinks,
        Self::SlowDisk,
        Self::FullDisk,
        Self::FailedSync,
        Self::WrongClock,
        Self::FailingServices,
        Self::LostState,
    ];
}

type Mend<'a> = Box<dyn FnOnce() + 'a>;

struct Ongoing<'a> {
    end: Duration,
    name: String,
    broker: &'a Broker,
    mend: Mend<'a>,
}

struct Faults<'a> {
    world: &'a World,
    random: SmallRng,
    ongoing: Vec<Ongoing<'a>>,
    /// By a broker's id: the time before which it is not started.
    down_until: BTreeMap<i32, Duration>,
}

/// Causes faults for the time of a round, and then ends them. `operator` is woken just before some of them.
pub(crate) fn run(world: &World, operator: &Thread) {
    let mut faults = Faults { world, random: random(), ongoing: Vec::new(), down_until: BTreeMap::new() };
    let (end, mut next) = (now() + world.settings.round_time, now());
    faults.make_threads_late();
    let is_whole = || world.cluster.brokers.iter().all(Broker::is_ready) && checks::is_healed(world).is_ok();
    while now() < end {
        if now() >= next && (world.settings.weather != Weather::Mild || is_whole()) {
            let broker = faults.wait_for_moment(operator);
            faults.begin(broker);
            next = now() + world.settings.fault_interval.mul_f64(faults.random.random_range(0.0..2.0));
        }
        // The next fault often meets a broker while it recovers from the last one.
        for broker in faults.end_until(now()) {
            if faults.random.random_bool(0.4) {
                faults.begin(Some(broker));
            }
        }
        for broker in &world.cluster.brokers {
            // A node that has just exited starts in the next step.
            if broker.reap().is_none()
                && faults.down_until.get(&broker.id).is_none_or(|until| *until <= now())
            {
                broker.start();
            }
        }
        sleep(about(&mut faults.random, STEP));
    }
    faults.end_until(Duration::MAX);
    world.cluster.brokers.iter().for_each(|broker| broker.machine.set_late_threads(None));
}

impl<'a> Faults<'a> {
    fn make_threads_late(&mut self) {
        let (Some(late), brokers) = (self.world.settings.late_threads, &self.world.cluster.brokers) else {
            return;
        };
        for broker in brokers.sample(&mut self.random, if late.is_on_all_brokers { brokers.len() } else { 1 })
        {
            tracing::info!("{late:?} at broker {}", broker.id);
            broker.machine.set_late_threads(Some((late.name, late.delay_max)));
        }
    }

    /// Races lie in the few milliseconds in which something changes, and a random time seldom hits those. So a fault often
    /// follows a request of the operator, or a line of the log. Returns the broker that it should hit, if there is one.
    fn wait_for_moment(&mut self, operator: &Thread) -> Option<&'a Broker> {
        let (world, random) = (self.world, &mut self.random);
        // While all brokers are up, the question takes no time, and each request must succeed.
        let is_mild = world.settings.weather == Weather::Mild;
        let controller =
            (is_mild && random.random()).then(|| Client::new(&world.cluster).controller()).flatten();
        if is_mild || random.random() {
            operator.unpark();
        }
        let machine = random
            .random_bool(if is_mild { 0.2 } else { 0.5 })
            .then(|| log::wait_for_line(5 * STEP))
            .flatten();
        let delay = Duration::from_micros(one_of(random, &[0, 300, 1000, 3000, 7000, 20_000]));
        sleep(about(random, delay));
        let of_line = world.cluster.brokers.iter().find(|broker| Some(broker.machine) == machine);
        controller.and_then(|id| world.cluster.broker(id)).or(of_line.filter(|_| random.random()))
    }

    /// Returns the brokers whose faults have ended.
    fn end_until(&mut self, time: Duration) -> Vec<&'a Broker> {
        let end = |Ongoing { name, broker, mend, .. }: Ongoing<'a>| {
            tracing::info!("{name} ends");
            mend();
            broker
        };
        self.ongoing.extract_if(.., |fault| fault.end <= time).map(end).collect()
    }

    fn begin(&mut self, broker: Option<&'a Broker>) {
        let Self { world, random, .. } = self;
        let Some(&fault) = world.settings.faults.choose(random) else { return };
        let (world, mean) = (*world, Duration::from_millis(one_of(random, world.settings.fault_times_ms)));
        let victim = world
            .settings
            .victim
            .and_then(|id| world.cluster.broker(id))
            .filter(|_| Fault::OF_VICTIM.contains(&fault));
        let broker = victim.or(broker).or(world.cluster.brokers.choose(random)).expect("there is one");
        let end = now() + about(random, mean);
        let name = format!("{fault:?} at broker {} ({})", broker.id, broker.machine.address());
        tracing::info!("{name} begins");
        count(&format!("fault: {fault:?}"));
        let machine = broker.machine;
        let mend: Mend<'a> = match fault {
            Fault::Kill => return self.take_down(broker, Broker::kill, end),
            Fault::Stop => return self.take_down(broker, Broker::ask_to_stop, end),
            Fault::PowerCut => return self.take_down(broker, Broker::cut_power, end),
            Fault::LostState => return self.take_down(broker, lose_state, end),
            Fault::DamagedFile => return self.take_down(broker, damage_file, now()),
            Fault::LostLogs => return self.take_down(broker, lose_logs, end),
            Fault::LostDisk => return self.take_down(broker, lose_disk, end),
            Fault::PowerCutOfAll => {
                for broker in &world.cluster.brokers {
                    let end = now() + about(&mut self.random, mean);
                    self.take_down(broker, Broker::cut_power, end);
                }
                return;
            }
            Fault::Hang => {
                machine.set_paused(true);
                let share = one_of(random, &[0.0, 0.15, 0.3]);
                Box::new(move || {
                    machine.set_paused(false);
                    machine.starve_threads(share, STARVATION_MAX);
                })
            }
            Fault::StarvedThreads => {
                return machine.starve_threads(one_of(random, &[0.1, 0.3]), mean.min(STARVATION_MAX));
            }
            Fault::ResetConnections => {
                return world.machines().for_each(|other| machine.reset_connections(other));
            }
            Fault::CutLink | Fault::Isolate | Fault::Split | Fault::SlowLinks | Fault::HoldConnections => {
                self.change_links(fault, machine)
            }
            Fault::SlowDisk | Fault::FullDisk | Fault::FailedSync => self.change_disk(fault, broker),
            Fault::WrongClock => {
                let size_ms = one_of(random, &[1000, 30_000, 600_000]);
                machine.set_clock_error_ms(world.clock_ahead_ms() + random.random_range(-size_ms..size_ms));
                Box::new(move || machine.set_clock_error_ms(world.clock_ahead_ms()))
            }
            Fault::FailingServices => {
                world.services.stored.lock().failure_chance = one_of(random, &[0.2, 1.0]);
                Box::new(|| world.services.stored.lock().failure_chance = 0.0)
            }
        };
        self.ongoing.push(Ongoing { end, name, broker, mend });
    }

    fn take_down(&mut self, broker: &Broker, how: fn(&Broker), until: Duration) {
        how(broker);
        self.down_until.insert(broker.id, until);
    }

    fn change_links(&mut self, fault: Fault, own: Machine) -> Mend<'a> {
        let Self { world, random, .. } = self;
        let all = Vec::from_iter(world.machines());
        let between = |one: &[Machine], others: &[Machine]| {
            let pairs =
                one.iter().flat_map(|one| others.iter().flat_map(|other| [(*one, *other), (*other, *one)]));
            Vec::from_iter(pairs.filter(|(one, other)| one != other))
        };
        let links = match fault {
            Fault::CutLink => vec![one_of(random, &between(&[own], &all))],
            Fault::Isolate => {
                between(&[own], &Vec::from_iter(world.cluster.brokers.iter().map(|of| of.machine)))
            }
            Fault::Split => {
                let (one, others): (Vec<_>, Vec<_>) = all.iter().partition(|_| random.random());
                between(&one, &others)
            }
            _ => between(&[own], &all),
        };
        let link = match fault {
            Fault::SlowLinks => Link {
                cut_share: 0.0,
                delay_max: Duration::from_millis(one_of(random, &[20, 300, 2000])),
                bytes_per_second: one_of(random, &[2e4, 1e6]),
            },
            Fault::HoldConnections => Link { cut_share: one_of(random, &[0.1, 0.3]), ..Link::default() },
            _ => Link { cut_share: 1.0, ..Link::default() },
        };
        tracing::info!(
            ?link,
            "links change: {:?}",
            Vec::from_iter(links.iter().map(|of| (of.0.address(), of.1.address())))
        );
        links.iter().for_each(|(from, to)| from.set_link(*to, link));
        let world = *world;
        Box::new(move || links.iter().for_each(|(from, to)| world.mend_link(*from, *to)))
    }

    fn change_disk(&mut self, fault: Fault, broker: &'a Broker) -> Mend<'a> {
        let (random, machine, mut faulty) = (&mut self.random, broker.machine, DiskFaults::default());
        match fault {
            Fault::SlowDisk => {
                faulty.sync_time_max = Duration::from_millis(one_of(random, &[100, 800, 4000]))
            }
            Fault::FullDisk => {
                faulty.capacity_bytes = machine.used_disk_bytes() + one_of(random, &[0, 1 << 16, 1 << 22])
            }
            _ => faulty.sync_failure_chance = one_of(random, &[0.02, 1.0]),
        }
        tracing::info!(?faulty, "the disk changes");
        machine.change_disk(|disk| *disk = faulty);
        Box::new(move || {
            machine.change_disk(|disk| *disk = DiskFaults::default());
            // After a write or a sync has failed, the manual asks for a restart.
            if fault != Fault::SlowDisk && machine.take_failed_writes() > 0 {
                broker.kill();
            }
        })
    }
}

fn damage_file(broker: &Broker) {
    let path = broker.machine.damage_file(|path| path.ends_with(".redb") && !path.ends_with("meta.redb"));
    tracing::info!(path, "a file is damaged");
}

fn lose_state(broker: &Broker) {
    broker.kill();
    broker.machine.remove_files("/data/node/state/");
}

fn lose_logs(broker: &Broker) {
    broker.cut_power();
    LOG_DIRS.iter().for_each(|dir| broker.machine.remove_files(dir));
}

fn lose_disk(broker: &Broker) {
    broker.cut_power();
    broker.machine.remove_files("/data/");
}
