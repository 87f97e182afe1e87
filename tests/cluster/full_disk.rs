//! A broker whose disk is full, while the others have room.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use rustix::fs::FallocateFlags;

use super::check;
use super::cluster::Cluster;
use super::load::under_load;
use super::network::on_a_network;
use super::{BROKERS, node::until};

const DISK_BYTES: u64 = 256 * 1024 * 1024;
/// Free space that is left on the full disk: half of what the broker reserves.
const LEFT_BYTES: u64 = DISK_BYTES / 16;

fn run(program: &str, arguments: &[&str]) {
    let status = Command::new(program).args(arguments).status().expect("the program is there");
    assert!(status.success(), "{program} {arguments:?}");
}

/// Moves the data of a stopped broker to a disk of its own, in memory. The disk disappears with the mount namespace of
/// the test.
fn give_disk(data_dir: &Path) {
    let copy = data_dir.with_extension("copy");
    fs::rename(data_dir, &copy).expect("one file system");
    fs::create_dir(data_dir).expect("it was moved away");
    let (data, copy) = (data_dir.to_str().expect("a path of ours"), copy.to_str().expect("a path of ours"));
    run("mount", &["-t", "tmpfs", "-o", &format!("size={DISK_BYTES}"), "tmpfs", data]);
    run("cp", &["-a", &format!("{copy}/."), data]);
}

/// Fills the disk, except for [`LEFT_BYTES`]. The broker needs them for writes that are under way when it notices.
/// Otherwise its log dir would fail until the next start.
fn fill(file: &Path) {
    let file = File::create(file).expect("there is room for a name");
    let disk = rustix::fs::fstatvfs(&file).expect("a disk has a size");
    let length = disk.f_bavail * disk.f_frsize - LEFT_BYTES;
    rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, length).expect("there is room");
}

/// Symptom: a leader whose disk was full refused all records, and stayed the leader.
#[test]
fn producers_do_not_wait_for_a_broker_with_a_full_disk() {
    on_a_network(|network| {
        if network.links_or_skip().is_none() {
            return;
        }
        let mut cluster = Cluster::start(network, BROKERS);
        let history = under_load(&mut cluster, |cluster, journal| {
            let data_dir = cluster.broker(3).data_dir();
            cluster.broker(3).stop();
            give_disk(&data_dir);
            cluster.broker(3).restart();
            cluster.wait_until_healthy();
            cluster.elect_preferred_leaders();
            let filler = data_dir.join("filler");
            journal.watch();
            fill(&filler);
            journal.begin_fault();
            let outage = journal.wait_until_recovered();
            println!("no partition acknowledged nothing for longer than {outage:.1?}");
            let leads = |cluster: &Cluster<'_>| cluster.image().leads(3);
            assert!(until(|| !leads(cluster)), "it leads what it can't write");
            fs::remove_file(&filler).expect("it was written");
            cluster.wait_until_healthy();
        });
        assert!(cluster.broker(3).stderr().contains("the disk has room again"));
        check(&mut cluster, &history);
    });
}
