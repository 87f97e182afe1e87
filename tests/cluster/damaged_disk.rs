//! A power cut that stops all brokers at once, and damages the log dirs of one.

use std::fs;

use super::broker::Broker;
use super::cluster::Cluster;
use super::load::under_load;
use super::network::on_a_network;
use super::{BROKERS, check, replicas};

/// No controller could remove the broker from the ISRs. It must not lead the partitions that it has lost, or the
/// followers would truncate their replicas, too.
#[test]
fn a_power_cut_that_damages_a_disk_loses_nothing() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        let history = under_load(&mut cluster, |cluster, journal| {
            cluster.brokers.iter_mut().for_each(Broker::kill);
            replicas::overwrite(&cluster.broker(2).data_dir());
            cluster.brokers.iter_mut().for_each(Broker::launch);
            cluster.brokers.iter_mut().for_each(Broker::wait_until_ready);
            journal.begin_fault();
            journal.wait_until_recovered();
            cluster.wait_until_healthy();
        });
        let data_dir = cluster.broker(2).data_dir();
        let entries = fs::read_dir(data_dir.join("log-0")).expect("a log dir");
        let mut names = entries.map(|entry| entry.expect("a log dir").file_name());
        let is_aside = names.any(|name| name.to_string_lossy().starts_with(".damaged-"));
        assert!(is_aside, "its log dirs were fit for use");
        check(&mut cluster, &history);
    });
}
