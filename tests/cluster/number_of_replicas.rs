//! A topic that was created with one replica gets more of them under load.

use std::collections::BTreeSet;

use super::cluster::Cluster;
use super::load::{TOPIC, under_load_of};
use super::network::on_a_network;
use super::node::until;
use super::{BROKERS, check};

fn output(cluster: &Cluster<'_>, arguments: &[&str]) -> String {
    let ended = cluster.command(2, arguments).output().expect("the binary runs");
    let stdout = String::from_utf8_lossy(&ended.stdout).into_owned();
    assert!(ended.status.success(), "{arguments:?}: {stdout}{}", String::from_utf8_lossy(&ended.stderr));
    stdout
}

fn replicate(cluster: &Cluster<'_>, replicas: &str) {
    output(cluster, &["cluster", "move", TOPIC, "--replicas", replicas]);
    // The broker that tells the metadata is not the one that has answered.
    let counts = || -> BTreeSet<String> {
        cluster.image().topics[TOPIC]
            .partitions
            .values()
            .map(|found| found.replicas.len().to_string())
            .collect()
    };
    assert!(until(|| counts().iter().eq([replicas])), "{:?}", counts());
}

#[test]
fn changing_the_number_of_replicas_loses_nothing() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        let history = under_load_of(1, &mut cluster, |cluster, journal| {
            let status = output(cluster, &["cluster", "status"]);
            let remedy = "`millstream cluster move --replicas 3`";
            assert!(status.contains("1 topic (records)") && status.contains(remedy), "{status}");
            replicate(cluster, "3");
            let status = || cluster.run(2, &["cluster", "status"]).1;
            assert!(until(|| status().contains("all is well")), "{}", status());
            cluster.broker(1).kill();
            journal.begin_fault();
            journal.wait_until_recovered();
            cluster.broker(1).restart();
            cluster.wait_until_healthy();

            for replicas in ["2", "3"] {
                journal.begin_fault();
                replicate(cluster, replicas);
                journal.wait_until_recovered();
            }
            cluster.wait_until_healthy();
        });
        check(&mut cluster, &history);
    });
}
