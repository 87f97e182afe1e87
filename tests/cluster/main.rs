//! Tests of clusters of real processes. Brokers are killed, stopped, paused and disconnected while librdkafka writes
//! and reads. Afterwards, the tests compare the history of the clients with the logs of the brokers.
//!
//! ```text
//! cargo test --test cluster                                     a few rounds, two clusters at a time
//! MILLSTREAM_CLUSTER_ROUNDS=500 \
//!     cargo test --test cluster faults_lose -- --nocapture      a long run, of 5 to 15 s a round
//! MILLSTREAM_CLUSTER_SEED=...                                   the faults of a run that printed this seed
//! MILLSTREAM_CLUSTER_FAULT_SECONDS=60                           pauses and cuts of a minute
//! MILLSTREAM_CLUSTER_CALM_SECONDS=11                            clients recover from one fault before the next, and have
//!                                                               librdkafka's default settings
//! ```
//!
//! Links are cut if the test may create network namespaces. That takes root, `ip` of iproute2, `nft` of nftables and
//! `setpriv` of util-linux. Otherwise the same rounds run on loopback with the other faults, and the test reports a skip.
//! Clocks are changed if libfaketime is installed. The machine's own network is never changed. A test that fails prints
//! the end of each broker's log, and the path of the directory that it leaves with all data.
//!
//! Reading order: `history` has the invariants, `load` the clients, `nemesis` the faults, `cluster` and `broker` the
//! processes, `network` and `namespaces` their network. `pipelines` and `follow_commands` test plugins on several
//! brokers, `switch_over` secures a running cluster.

#![expect(clippy::print_stdout, reason = "a failed run is repeated with the seed that it printed")]

mod broker;
mod chain;
mod clock;
mod cluster;
#[path = "../support/committed.rs"]
mod committed;
mod cuts;
mod damaged_disk;
#[path = "../support/dice.rs"]
mod dice;
mod exactly_once;
mod follow_commands;
mod full_disk;
mod history;
#[path = "../support/http_client.rs"]
mod http_client;
mod image;
mod journal;
mod load;
mod namespaces;
mod nemesis;
mod network;
#[path = "../support/node.rs"]
mod node;
mod number_of_replicas;
mod pipelines;
mod power_cut;
mod racks;
mod registry;
#[path = "../support/registry_client.rs"]
mod registry_client;
mod replace;
mod replicas;
mod switch_over;
mod windows;

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use millstream_broker::ids::TopicId;
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

use self::cluster::Cluster;
use self::dice::{Dice, seed_from};
use self::history::History;
use self::load::{GROUP, PARTITIONS, TOPIC, under_load};
use self::nemesis::{possible_faults, run_faults};
use self::network::on_a_network;
use self::node::{patience, until};

const BROKERS: i32 = 3;
const ROUNDS_ALONE: u64 = 2;
/// Request timeout of librdkafka's producers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

fn rounds(default: u64) -> u64 {
    std::env::var("MILLSTREAM_CLUSTER_ROUNDS").map_or(default, |rounds| rounds.parse().expect("a number"))
}

fn dice() -> Dice {
    let seed = seed_from("MILLSTREAM_CLUSTER_SEED");
    println!("MILLSTREAM_CLUSTER_SEED={seed}");
    Dice::new(seed)
}

/// Checks that the history has no violations. Then stops the brokers, and checks that their disks agree with the
/// history and with each other.
fn check(cluster: &mut Cluster<'_>, history: &History) {
    let topic = TopicId(cluster.image().topics[TOPIC].id);
    check_topic(cluster, history, topic);
}

/// Does the same if the caller knows the topic's id.
fn check_topic(cluster: &mut Cluster<'_>, history: &History, topic: TopicId) {
    let violations = history.violations();
    assert!(violations.is_empty(), "{violations}");
    cluster.stop();
    let read = cluster.brokers.iter().map(|broker| (broker.id, replicas::read(&broker.data_dir(), topic)));
    let ends = history.log.keys().map(|place| (place.partition, place.offset + 1)).collect();
    assert_eq!(replicas::differences(&read.collect::<BTreeMap<_, _>>(), &ends), [""; 0]);
}

#[test]
fn a_single_broker_loses_nothing_through_faults() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, 1);
        let (rounds, mut dice) = (rounds(ROUNDS_ALONE), dice());
        let history = under_load(&mut cluster, |cluster, journal| {
            run_faults(cluster, journal, rounds, &mut dice);
        });
        check(&mut cluster, &history);
    });
}

/// This checks the checks: if they did not detect a broker that loses records, the other tests would prove nothing.
#[test]
fn a_disk_that_is_replaced_by_an_old_copy_is_detected() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, 1);
        let history = under_load(&mut cluster, |cluster, journal| {
            let data = cluster.broker(1).data_dir();
            let copy = data.with_extension("copy");
            for (from, to) in [(&data, &copy), (&copy, &data)] {
                cluster.broker(1).kill();
                let replace = "rm -rf \"$1\" && cp -r \"$0\" \"$1\"";
                let replaced = Command::new("sh").args(["-c", replace]).args([from, to]).status();
                assert!(replaced.expect("a shell").success());
                cluster.broker(1).restart();
                journal.begin_fault();
                journal.wait_until_recovered();
            }
        });
        let violations = history.violations();
        for expected in ["acknowledged and lost", "two values at one offset"] {
            assert!(violations.contains(expected), "{expected}: not among\n{violations}");
        }
    });
}

#[test]
fn three_brokers_are_one_cluster() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        // This waits until all brokers have the same metadata.
        cluster.create_topic(TOPIC, PARTITIONS, BROKERS);
        let image = cluster.image();
        assert_eq!(image.brokers, (1..=BROKERS).collect());
        let partitions = &image.topics[TOPIC].partitions;
        assert_eq!(partitions.len(), PARTITIONS as usize);
        assert!(partitions.values().all(|partition| partition.replicas == image.brokers), "{partitions:?}");
        cluster.stop();
    });
}

#[test]
fn faults_lose_nothing_and_double_nothing() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        // By default, one round for each fault.
        let (rounds, mut dice) = (rounds(possible_faults(&cluster)), dice());
        let history = under_load(&mut cluster, |cluster, journal| {
            run_faults(cluster, journal, rounds, &mut dice);
        });
        check(&mut cluster, &history);
    });
}

#[test]
fn a_rolling_restart_shows_clients_no_error() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        let history = under_load(&mut cluster, |cluster, journal| {
            for id in 1..=BROKERS {
                journal.watch();
                cluster.broker(id).stop();
                journal.begin_fault();
                let outage = journal.wait_until_recovered();
                println!(
                    "while broker {id} stopped, no partition acknowledged nothing for longer than {outage:.1?}"
                );
                cluster.broker(id).restart();
                cluster.wait_until_healthy();
            }
        });
        // Errors that clients report to applications count as violations.
        check(&mut cluster, &history);
    });
}

/// Symptom: clients waited for such a leader until their requests timed out, after 30 s.
#[test]
fn clients_leave_a_leader_that_is_cut_off_from_the_others() {
    on_a_network(|network| {
        let Some(links) = network.links_or_skip() else { return };
        let mut cluster = Cluster::start(network, BROKERS);
        let history = under_load(&mut cluster, |cluster, journal| {
            let leader = cluster.image().leader(TOPIC, 0);
            journal.watch();
            for other in (1..=BROKERS).filter(|id| *id != leader) {
                links.cut(leader, other);
                links.cut(other, leader);
            }
            journal.begin_fault();
            let outage = journal.wait_until_recovered();
            println!(
                "without broker {leader}, no partition acknowledged nothing for longer than {outage:.1?}"
            );
            assert!(outage < REQUEST_TIMEOUT, "clients have waited for it");
            links.heal();
            cluster.wait_until_healthy();
        });
        check(&mut cluster, &history);
    });
}

#[test]
fn a_group_and_its_producers_survive_coordinator_and_leader() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        let history = under_load(&mut cluster, |cluster, journal| {
            let coordinator = cluster.coordinator(GROUP);
            let wait_until_committed = || {
                // Each commit ends with the offset of the last partition, which grows.
                let committed = |state: &journal::State| state.history.committed.last().copied();
                let before = committed(&journal.state());
                let goes_on = journal.wait_until(patience(), |state| committed(state) > before);
                assert!(goes_on, "the group commits nothing any more");
            };
            for victim in [coordinator, cluster.image().leader(TOPIC, 0)] {
                wait_until_committed();
                cluster.broker(victim).kill();
                journal.begin_fault();
                journal.wait_until_recovered();
                wait_until_committed();
                cluster.broker(victim).restart();
                cluster.wait_until_healthy();
            }
        });
        check(&mut cluster, &history);
    });
}

#[test]
fn records_that_a_disk_has_lost_are_copied_from_other_replicas() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        let history = under_load(&mut cluster, |cluster, journal| {
            let image = cluster.image();
            let led: Vec<i32> =
                (0..PARTITIONS).filter(|partition| image.leader(TOPIC, *partition) == 2).collect();
            cluster.broker(2).stop();
            replicas::damage(&cluster.broker(2).data_dir(), TopicId(image.topics[TOPIC].id), &led);
            cluster.broker(2).restart();
            cluster.wait_until_healthy();
            // Broker 2 leads the partitions again, so consumers that read from the beginning request the lost records
            // from it.
            cluster.elect_preferred_leaders();
            journal.begin_fault();
            journal.wait_until_recovered();
        });
        assert!(cluster.broker(2).stderr().contains("is damaged"), "nobody has noticed");
        cluster.wait_until_healthy();
        check(&mut cluster, &history);
    });
}

/// Symptom: a stage that was opened at this moment read its changelog up to the old end, and counted records twice.
#[test]
fn a_leader_that_was_suspended_does_not_tell_the_old_end_of_a_changelog() {
    const CHANGELOG: &str = "__state.p.s";
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        cluster.create_topic(CHANGELOG, 1, BROKERS);
        let leader = cluster.image().leader(CHANGELOG, 0);
        let at = cluster.broker(leader).addresses.kafka;
        assert!(until(|| image::fetch_end(at, CHANGELOG, 0).is_ok_and(|end| end == Some(0))));
        cluster.broker(leader).pause();
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", cluster.bootstrap()).set("message.timeout.ms", "0");
        let producer: BaseProducer = config.create().expect("valid settings");
        let record: BaseRecord<'_, str, str> = BaseRecord::to(CHANGELOG).key("key").payload("value");
        producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
        producer.flush(patience()).expect("the new leader acknowledges it");
        cluster.broker(leader).resume();
        let mut ends = Vec::new();
        let follows = || {
            ends.extend(image::fetch_end(at, CHANGELOG, 0).ok().flatten());
            image::fetch(at).is_ok_and(|image| image.leader(CHANGELOG, 0) != leader)
        };
        assert!(until(follows), "broker {leader} does not learn of the new leader");
        assert!(ends.iter().all(|end| *end == 1), "it told {ends:?}");
        cluster.wait_until_healthy();
        cluster.stop();
    });
}
