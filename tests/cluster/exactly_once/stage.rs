//! A stage of a pipeline copies the records. Each broker runs a part of it, and is killed with that part.

use std::fs;

use super::super::cluster::Cluster;
use super::super::network::on_a_network;
use super::super::pipelines::apply_everywhere;
use super::super::{BROKERS, rounds};
use super::{check, copy_during, number_in};

/// Number of kills, unless `MILLSTREAM_CLUSTER_ROUNDS` sets it.
const ROUNDS: u64 = 2;
/// After one in this many kills, the broker stays away until the others have taken over its part. They must wait until
/// the session of its member times out, so this takes longer than a restart.
const TAKEN_OVER_ONE_IN: u64 = 3;
/// A stage without a plugin copies its records. It delivers them exactly once by default.
const PIPELINE: &str = "\
pipeline: copies
topics: {in: {partitions: 6}, out: {partitions: 6}}
stages:
  copy: {from: in, to: out}
";

#[test]
fn a_stage_copies_each_record_once_although_its_brokers_are_killed() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        let file = cluster.home().join("copies.yaml");
        fs::write(&file, PIPELINE).expect("the directory is writable");
        let file = file.to_str().expect("a path of ours");
        apply_everywhere(&mut cluster.command(1, &["apply", file]));
        cluster.wait_until_healthy();
        let copies = copy_during(&mut cluster, number_in, |cluster, progress| {
            for (round, victim) in (0..rounds(ROUNDS)).zip((1..=BROKERS).cycle()) {
                let is_taken_over = (round + 1).is_multiple_of(TAKEN_OVER_ONE_IN);
                println!("round {round}: broker {victim} is killed, taken over: {is_taken_over}");
                cluster.broker(victim).kill();
                if is_taken_over {
                    progress.wait_for_copies();
                }
                cluster.broker(victim).restart();
                progress.wait_for_copies();
                cluster.wait_until_healthy();
            }
        });
        check(&mut cluster, &copies);
    });
}
