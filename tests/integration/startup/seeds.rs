//! Brokers with the same configuration form one cluster from their seeds, and never a second one.

mod broker;

use std::fs;

use serde_json::Value;

use self::broker::{Broker, brokers, seeds_flag};
use super::{FAILED, USAGE, assert_refused};
use crate::node::until;

const RECORDS: &str = "one\ntwo\nthree\n";
const SECRET: &str = "4f1c0a9d7b3e48a6b2c5d8e1f0a37964";
const OTHER_SECRET: &str = "0000a9d7b3e48a6b2c5d8e1f0a379641";

/// Starts the brokers, and returns the id of their cluster when all are ready.
fn start_all(brokers: &mut [Broker]) -> Value {
    brokers.iter_mut().for_each(Broker::start);
    cluster_of(brokers)
}

#[track_caller]
fn cluster_of(brokers: &[Broker]) -> Value {
    brokers.iter().for_each(Broker::wait_until_in_sync);
    let id = brokers[0].health()["cluster_id"].clone();
    assert!(id.is_string() && brokers.iter().all(|broker| broker.health()["cluster_id"] == id));
    id
}

/// Writes records to a topic with the default number of replicas.
fn produce(broker: &Broker) {
    broker.succeeds("topic create kept --partitions 1 --if-not-exists");
    fs::write(broker.path("records"), RECORDS).unwrap();
    let ended = broker.run("produce --topic kept --file records");
    assert!(ended.status.success(), "{}", ended.stderr);
}

#[track_caller]
fn assert_records(broker: &Broker) {
    let read = || broker.succeeds("consume --topic kept --from beginning --until-end");
    // A new leader may need a moment to raise its high watermark.
    assert!(until(|| read() == RECORDS), "{}", read());
}

#[test]
fn a_cluster_needs_all_seeds_to_begin_and_a_majority_to_restart() {
    let mut all = brokers::<4>();
    for id in [3, 2, 0] {
        all[id].start();
    }
    for id in [3, 2, 0] {
        all[id].wait_for_log(&format!("can't reach {}", all[1].address()));
        assert_eq!((all[id].probe("/healthz"), all[id].probe("/readyz")), (Some(200), Some(503)));
        assert!(!all[id].has_metadata());
    }
    assert!(all[2].terminate().success());
    all[2].start();
    all[1].start();
    let cluster = cluster_of(&all);
    assert_eq!(all[3].brokers_with("is_voter", true), [0, 1, 2]);

    all.iter_mut().for_each(Broker::kill);
    assert_eq!(start_all(&mut all[1..3]), cluster);
    // Another broker wants the id of one that is down.
    all[3].lose_disk();
    all[3].id = 0;
    all[3].start();
    assert_eq!(all[3].ended().code(), Some(FAILED));
    all[3].wait_for_log(&format!("node.id 0 belongs to the broker at {}", all[0].address()));
}

#[test]
fn brokers_that_are_killed_while_they_found_end_in_one_cluster() {
    let mut all = brokers::<3>();
    all.iter_mut().for_each(Broker::start);
    all[0].wait_for_log("founding a new cluster");
    all[0].kill();
    all[0].start();
    for id in [0, 1, 2] {
        assert!(until(|| all[id].has_metadata()), "{}", all[id].log());
        for killed in [id, 0] {
            all[killed].kill();
            all[killed].start();
        }
    }
    cluster_of(&all);
    assert!(until(|| all[0].brokers_with("is_voter", true) == [0, 1, 2]));
}

#[test]
fn the_first_seed_takes_its_place_again_with_an_empty_disk() {
    let mut all = brokers::<3>();
    let cluster = start_all(&mut all);
    produce(&all[0]);
    all[0].lose_disk();
    assert!(until(|| all[1].brokers_with("state", "alive") == [1, 2]));
    all.iter_mut().for_each(Broker::kill);
    all[0].start();
    all[0].wait_for_log("a new cluster needs all seeds");
    assert!(!all[0].has_metadata());
    all[1].start();
    all[2].start();
    assert_eq!(cluster_of(&all), cluster);
    assert!(until(|| all[0].health()["under_replicated"]["count"] == 0), "{}", all[0].health());
    // After the other disks are replaced too, only copies are left.
    for id in [1, 2] {
        all[id].lose_disk();
        assert!(until(|| !all[0].brokers_with("state", "alive").contains(&(id as u64))));
        all[id].start();
        assert_eq!(cluster_of(&all), cluster);
    }
    assert_records(&all[0]);
}

#[test]
fn two_empty_seeds_wait_until_the_third_may_recover() {
    let mut all = brokers::<3>();
    let cluster = start_all(&mut all);
    produce(&all[0]);
    // The broker that is left must know the topic.
    assert!(until(|| all[2].health()["partitions"] != 0));
    for id in [0, 1] {
        all[id].lose_disk();
    }
    all[2].kill();
    all.iter_mut().for_each(Broker::start);
    all.iter().for_each(|broker| broker.wait_for_log("millstream up --recover"));
    assert!(!all[0].has_metadata() && !all[1].has_metadata());
    all[2].kill();
    all[2].flags.push("--recover".to_owned());
    // The lost brokers are fenced when their sessions end.
    all[2].session_ms = "1500";
    all[2].start();
    assert_eq!(cluster_of(&all), cluster);
    assert_records(&all[0]);
    assert!(until(|| all[0].brokers_with("is_voter", true) == [0, 1, 2]));
}

/// Lets the seeds lose their disks while the other brokers run, and then stops all. Restarts the seeds, which wait.
fn lose_all_seeds(all: &mut [Broker], cluster: &Value) {
    let seeds = &mut all[..3];
    seeds.iter_mut().for_each(Broker::kill);
    seeds.iter_mut().for_each(Broker::lose_disk);
    // The founder starts last, so that a busy machine can't let it miss the calls.
    for seed in seeds.iter_mut().rev() {
        seed.start();
        seed.wait_for_log("millstream up --recover");
    }
    all.iter_mut().for_each(Broker::kill);
    all[..3].iter_mut().for_each(Broker::start);
    for seed in &all[..3] {
        seed.wait_for_log(&format!("has heard of cluster {}", cluster.as_str().unwrap()));
        assert!(!seed.has_metadata());
    }
}

#[test]
fn one_of_two_survivors_without_a_vote_recovers_the_cluster() {
    let mut all = brokers::<5>();
    let cluster = start_all(&mut all);
    all[0].succeeds("topic create kept --partitions 1 --replication-factor 5 --if-not-exists");
    cluster_of(&all);
    produce(&all[0]);
    lose_all_seeds(&mut all, &cluster);
    for survivor in &mut all[3..] {
        survivor.flags.push("--recover".to_owned());
        survivor.session_ms = "3000";
        survivor.start();
    }
    assert_eq!(cluster_of(&all), cluster);
    assert_records(&all[0]);
    assert_eq!(all.iter().filter(|broker| broker.log().contains("recovering with")).count(), 1);
    assert!(until(|| all[0].brokers_with("is_voter", true).len() == 3));
}

#[test]
fn seeds_that_have_heard_of_a_cluster_found_another_only_with_a_flag() {
    let mut all = brokers::<4>();
    let cluster = start_all(&mut all);
    lose_all_seeds(&mut all, &cluster);
    for seed in &mut all[..3] {
        seed.kill();
        seed.flags.push(format!("--forget-cluster={}", cluster.as_str().unwrap()));
    }
    assert_ne!(start_all(&mut all[..3]), cluster);
}

#[test]
fn seeds_that_do_not_fit_found_no_cluster() {
    let mut all = brokers::<3>();
    let right = all[2].flags.clone();
    all[2].flags = vec![seeds_flag(&all[1..])];
    all.iter_mut().for_each(Broker::start);
    all.iter().for_each(|broker| broker.wait_for_log("the lists of seeds differ"));
    all[2].kill();
    all[2].flags = right.clone();
    all[2].id = 1;
    all[2].start();
    all.iter().for_each(|broker| broker.wait_for_log("both have node.id 1"));
    assert!(!all.iter().any(Broker::has_metadata));

    all.iter_mut().for_each(Broker::kill);
    for id in [0, 1] {
        all[id].flags = vec![seeds_flag([&all[id]])];
        all[id].start();
    }
    all[..2].iter().for_each(Broker::wait_until_in_sync);
    all[2].id = 2;
    all[1].kill();
    all[1].flags = right;
    // A broker that is alone in its cluster does not start beside the seeds of another one.
    let refuses = |broker: &mut Broker| {
        until(|| {
            broker.start();
            let has_refused = || broker.log().contains("error: the seeds belong to different clusters");
            // On a busy machine, a seed may answer too late for the check.
            assert!(until(|| has_refused() || broker.log().contains("ready:")), "{}", broker.log());
            let has_refused = has_refused();
            broker.kill();
            has_refused
        })
    };
    assert!(refuses(&mut all[1]));
    assert!(all[1].has_metadata());
}

#[test]
fn a_shared_secret_secures_the_cluster() {
    let mut all = brokers::<3>();
    let secrets = [SECRET.to_owned(), format!("\u{feff}{SECRET}\r\n"), "short\n".to_owned()];
    for (broker, secret) in all.iter_mut().zip(secrets) {
        fs::write(broker.path("secret"), secret).unwrap();
        fs::write(broker.path("password"), "password-of-admin\n").unwrap();
        broker.flags.extend(["--secret-file=secret", "--admin-password-file=password"].map(str::to_owned));
    }
    assert_refused(&mut all[2].up(), USAGE, &["must have 32", "openssl rand"]);
    fs::write(all[2].path("secret"), OTHER_SECRET).unwrap();
    all.iter_mut().for_each(Broker::start);
    all.iter().for_each(|broker| broker.wait_for_log("has another secret"));
    assert!(!all.iter().any(Broker::has_metadata));
    all[2].kill();
    fs::write(all[2].path("secret"), SECRET).unwrap();
    all[2].start();
    for broker in &all {
        broker.wait_until_in_sync();
        assert!(!broker.run("cluster status").status.success());
        fs::write(broker.path("ca.pem"), broker.succeeds("cluster authority --secret-file secret")).unwrap();
        broker.succeeds("login --ca ca.pem --password-file password");
        assert!(!broker.log().contains(SECRET) && !broker.log().contains("password-of-admin"));
    }
    let cluster = cluster_of(&all);

    // The secret changes only by way of a start with both.
    all[2].kill();
    fs::write(all[2].path("secret"), OTHER_SECRET).unwrap();
    assert_refused(&mut all[2].up(), USAGE, &["is not the secret with which"]);
    fs::write(all[2].path("old"), SECRET).unwrap();
    all[2].flags.insert(0, "--secret-file=old".to_owned());
    all[2].start();
    assert_eq!(cluster_of(&all), cluster);
}
