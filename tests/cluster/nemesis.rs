//! Causes faults in rounds, chosen by a seed. Each round affects one broker, and ends when the cluster is healthy
//! again.

use std::time::Duration;

use millstream_base::testing::skip;

use super::clock;
use super::cluster::Cluster;
use super::dice::Dice;
use super::journal::Journal;
use super::load::{PARTITIONS, TOPIC, calm, seconds_from};
use super::namespaces::{CLIENTS, Links};

/// Default of `MILLSTREAM_CLUSTER_FAULT_SECONDS`: how long a broker is paused, disconnected, or has a wrong clock.
const FAULT_SECONDS: u64 = 3;
/// A fault begins at a random moment in this time, which starts when the last fault is over and [calm](load::calm) has
/// passed.
const CALM_MS_MAX: u64 = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Kill,
    Stop,
    Pause,
    /// The broker's wall clock is set an hour ahead or back, and then corrected.
    SetClock,
    /// No connection to clients or other brokers.
    CutFromAll,
    /// One packet in ten is lost, from and to all hosts.
    LosePackets,
    /// All packets are delayed, by up to half a second.
    DelayPackets,
    /// No connection to other brokers. Clients still reach the broker.
    CutFromBrokers,
    /// No connection to one other broker.
    CutOneLink,
    /// The broker receives packets from one other broker, but its own packets to that broker are lost.
    CutOneWay,
}

const FAULTS: [Fault; 10] = [
    Fault::Kill,
    Fault::Stop,
    Fault::Pause,
    Fault::SetClock,
    Fault::CutFromAll,
    Fault::LosePackets,
    Fault::DelayPackets,
    Fault::CutFromBrokers,
    Fault::CutOneLink,
    Fault::CutOneWay,
];

impl Fault {
    fn is_possible(self, cluster: &Cluster<'_>) -> bool {
        let has_links = cluster.network.links().is_some();
        match self {
            Self::Kill | Self::Stop | Self::Pause => true,
            Self::SetClock => clock::library().is_some(),
            Self::CutFromAll | Self::LosePackets | Self::DelayPackets => has_links,
            Self::CutFromBrokers | Self::CutOneLink | Self::CutOneWay => {
                has_links && cluster.brokers.len() > 1
            }
        }
    }
}

/// Returns the number of faults that are possible here. A run with as many rounds has each fault once.
pub(crate) fn possible_faults(cluster: &Cluster<'_>) -> u64 {
    FAULTS.into_iter().filter(|fault| fault.is_possible(cluster)).count() as u64
}

/// Runs `rounds` rounds. Returns, for each round, the longest time in which a partition acknowledged nothing, and
/// prints the median and the maximum. A fault is repeated only after all others.
pub(crate) fn run_faults(
    cluster: &mut Cluster<'_>,
    journal: &Journal,
    rounds: u64,
    dice: &mut Dice,
) -> Vec<Duration> {
    if cluster.network.links().is_none() {
        skip("its faults of links need namespaces: root, iproute2 and nftables");
    }
    if clock::library().is_none() {
        skip("its faults of clocks need libfaketime");
    }
    let mut faults = Vec::new();
    let mut outages: Vec<_> = (0..rounds)
        .map(|round| {
            if faults.is_empty() {
                faults.extend(FAULTS.into_iter().filter(|fault| fault.is_possible(cluster)));
            }
            let fault = faults.swap_remove(at_random(&faults, dice));
            run_fault(cluster, journal, (round, fault), dice)
        })
        .collect();
    outages.sort();
    if let (Some(median), Some(longest)) = (outages.get(outages.len() / 2), outages.last()) {
        println!(
            "the longest time without an acknowledgement of some partition: p50 {median:.1?}, max {longest:.1?}"
        );
    }
    outages
}

fn run_fault(
    cluster: &mut Cluster<'_>,
    journal: &Journal,
    (round, fault): (u64, Fault),
    dice: &mut Dice,
) -> Duration {
    let alone = cluster.brokers.len() == 1;
    journal.wait(calm() + Duration::from_millis(dice.below(CALM_MS_MAX)));
    let (role, victim) = choose_victim(cluster, dice);
    println!("round {round}: {fault:?}, broker {victim} ({role})");
    journal.watch();
    match fault {
        Fault::Kill => cluster.broker(victim).kill(),
        Fault::Stop => cluster.broker(victim).stop(),
        Fault::Pause => cluster.broker(victim).pause(),
        Fault::SetClock => {
            let wrong: &&str = pick(&["+1h", "-1h"], dice);
            cluster.broker(victim).clock().set(wrong);
        }
        _ => {
            let others: Vec<_> =
                cluster.brokers.iter().map(|other| other.id).filter(|id| *id != victim).collect();
            cut(cluster.network.links().expect("it is a fault of links"), fault, victim, &others, dice);
        }
    }
    journal.begin_fault();
    match fault {
        // No other broker can take over.
        Fault::Kill | Fault::Stop if alone => cluster.broker(victim).restart(),
        Fault::Kill | Fault::Stop => {}
        _ => {
            journal.wait(Duration::from_secs(seconds_from("MILLSTREAM_CLUSTER_FAULT_SECONDS", FAULT_SECONDS)))
        }
    }
    match fault {
        Fault::Kill | Fault::Stop => {}
        Fault::Pause => cluster.broker(victim).resume(),
        Fault::SetClock => cluster.broker(victim).clock().set(clock::CORRECT),
        _ => cluster.network.links().expect("they were cut").heal(),
    }
    let outage = journal.wait_until_recovered();
    println!("round {round}: no partition acknowledged nothing for longer than {outage:.1?}");
    if !cluster.broker(victim).is_running() {
        cluster.broker(victim).restart();
    }
    cluster.wait_until_healthy();
    outage
}

/// Chooses the leader of a partition, the controller, or any broker. Returns its role and its id.
fn choose_victim(cluster: &Cluster<'_>, dice: &mut Dice) -> (String, i32) {
    let image = cluster.image();
    match dice.below(3) {
        0 => {
            let partition = *pick(&(0..PARTITIONS).collect::<Vec<_>>(), dice);
            (format!("leader of partition {partition}"), image.leader(TOPIC, partition))
        }
        1 => ("controller".to_owned(), image.controller),
        _ => ("any".to_owned(), pick(&cluster.brokers, dice).id),
    }
}

fn cut(links: &Links, fault: Fault, victim: i32, others: &[i32], dice: &mut Dice) {
    match fault {
        Fault::LosePackets => return links.lose_some(victim),
        Fault::DelayPackets => return links.slow_down(victim),
        _ => {}
    }
    let mut cut_off = match fault {
        Fault::CutFromBrokers | Fault::CutFromAll => others.to_vec(),
        _ => vec![*pick(others, dice)],
    };
    if fault == Fault::CutFromAll {
        cut_off.push(CLIENTS);
    }
    for other in cut_off {
        links.cut(victim, other);
        if fault != Fault::CutOneWay {
            links.cut(other, victim);
        }
    }
}

fn pick<'a, T>(all: &'a [T], dice: &mut Dice) -> &'a T {
    &all[at_random(all, dice)]
}

fn at_random<T>(all: &[T], dice: &mut Dice) -> usize {
    usize::try_from(dice.below(all.len() as u64)).expect("there are few")
}
