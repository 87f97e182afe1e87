//! Tests of the owner and the id of a log dir.

use super::*;
use crate::LogDirOwner;
use crate::disk::{Access, Disk};

fn owner(cluster_id: &str, node_id: i32) -> LogDirOwner {
    LogDirOwner { cluster_id: cluster_id.to_owned(), node_id }
}

const ID: Uuid = Uuid::from_u128(7);

fn claim(dir: &LogDir, owner: &LogDirOwner, known: bool) -> Result<Uuid, String> {
    dir.claim(owner, |_| known, ID).map_err(|error| error.to_string())
}

#[test]
fn a_log_dir_keeps_its_id() {
    let disk = FaultyDisk::new(1);
    let dir = open(&disk, &LogDirConfig::default()).unwrap();
    // A file from before log dirs had ids.
    let text = "version=1\ncluster.id=a\nnode.id=1\n";
    let file = disk.open(&dir_path().join("meta.properties"), Access::Create).unwrap();
    file.set_len(text.len() as u64).unwrap();
    file.write(0, text.as_bytes()).unwrap();
    for fresh in [ID, Uuid::from_u128(8)] {
        assert_eq!(dir.claim(&owner("a", 1), |_| false, fresh).unwrap(), ID);
    }
}

#[test]
fn a_log_dir_belongs_to_the_node_that_made_it() {
    let disk = FaultyDisk::new(1);
    let config = LogDirConfig::default();
    let dir = open(&disk, &config).unwrap();
    claim(&dir, &owner("a", 1), false).unwrap();
    dir.create_log(tp(0)).unwrap();
    dir.close().unwrap();
    disk.restart();
    let dir = open(&disk, &config).unwrap();
    claim(&dir, &owner("a", 1), false).unwrap();
    for (other, found) in [(owner("b", 1), "cluster b, node 1"), (owner("a", 2), "cluster a, node 2")] {
        let error = claim(&dir, &other, true).unwrap_err();
        assert!(error.contains("it holds cluster a, node 1") && error.contains(found), "{error}");
    }
    assert!(dir.log(&tp(0)).is_some());
}

#[test]
fn a_log_dir_that_has_lost_its_segment_is_damaged() {
    let disk = FaultyDisk::new(1);
    let config = LogDirConfig::default();
    let dir = open(&disk, &config).unwrap();
    claim(&dir, &owner("a", 1), false).unwrap();
    dir.close().unwrap();
    disk.remove(&dir_path().join("0000000001.redb")).unwrap();
    // A crash can leave this one behind.
    disk.open(&dir_path().join("0000000065.redb.tmp"), Access::Create).unwrap();
    for _ in 0..2 {
        let error = open(&disk, &config).err().unwrap();
        assert!(matches!(error, OpenError::NoSegments { .. }) && error.is_damage(), "{error}");
    }
    // Such a file shows that the identity is that of Apache Kafka.
    disk.open(&dir_path().join("bootstrap.checkpoint"), Access::Create).unwrap();
    open(&disk, &config).unwrap();
}

#[test]
fn a_log_dir_without_an_owner_is_claimed_if_its_topics_are_known() {
    let disk = FaultyDisk::new(1);
    let dir = open(&disk, &LogDirConfig::default()).unwrap();
    dir.create_log(tp(0)).unwrap();
    dir.flush().unwrap();
    let error = claim(&dir, &owner("a", 1), false).unwrap_err();
    assert!(error.contains("topics that the metadata does not know"), "{error}");
    claim(&dir, &owner("a", 1), true).unwrap();
    claim(&dir, &owner("a", 1), false).unwrap();
}

#[test]
fn an_unreadable_owner_is_refused() {
    let disk = FaultyDisk::new(1);
    let dir = open(&disk, &LogDirConfig::default()).unwrap();
    for text in ["", "version=2\ncluster.id=a\nnode.id=1\n", "version=1\ncluster.id=a\nnode.id=one\n"] {
        let file = disk.open(&dir_path().join("meta.properties"), Access::Create).unwrap();
        file.set_len(text.len() as u64).unwrap();
        file.write(0, text.as_bytes()).unwrap();
        let error = claim(&dir, &owner("a", 1), true).unwrap_err();
        assert!(error.contains("an unreadable owner"), "{text:?}: {error}");
    }
}
