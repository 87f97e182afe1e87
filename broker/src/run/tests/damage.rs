//! Tests damaged backups and tiered objects in a directory, on whole brokers.

use std::fs;
use std::path::{Path, PathBuf};

use millstream_api::backups::BackupAction::{Delete, Restore, Verify};
use millstream_api::backups::{Backup, BackupRequest};

use super::backups::{request, restored};
use super::tiering::{Bucket, TIERED};
use super::transactions::Writer;
use super::*;
use crate::backup::{Archive, Progress};
use crate::clock::Clock;
use crate::transaction::TransactionVersion::V2;

/// Flips a bit of the record with this value, and returns its object.
fn flip(objects: Vec<PathBuf>, value: &str) -> PathBuf {
    let flip_in = |object: &Path| {
        let mut bytes = fs::read(object).ok()?;
        let place = bytes.windows(value.len()).position(|found| found == value.as_bytes())?;
        bytes[place] ^= 1;
        fs::write(object, bytes).ok()
    };
    objects.into_iter().find(|object| flip_in(object).is_some()).expect("an object has the value")
}

fn partial(backup: &Backup) -> BackupRequest {
    BackupRequest { partial: true, ..request(Restore, backup) }
}

impl Node {
    fn job_notes(&self) -> String {
        self.running.backup_status().jobs[0].notes.join("\n")
    }

    async fn until_tiered(&self, topic: &str) {
        let replica = self.replica_of(topic);
        eventually("all records are tiered", || replica.tier().end() == Some(replica.log.next_offset()))
            .await;
    }
}

#[tokio::test]
async fn damage_is_copied_again_whoever_has_found_it() {
    let bucket = Bucket::new();
    let old = Node::start_with(&[bucket.flags(), vec![("backup.verify.bytes", "0")]].concat()).await;
    old.create_topic("orders", 1, &[]).await;
    old.produce("orders", batch(&["first"])).await;
    for finder in ["verify", "offline", "restore"] {
        let sharing = [old.back_up().await, old.back_up().await];
        flip(bucket.objects(&old, "backup-data"), "first");
        let new = bucket.start().await;
        let archive = Archive::of(&new.running.broker, None).unwrap();
        let error = match finder {
            "verify" => old.job(request(Verify, &sharing[0])).await.unwrap_err(),
            "offline" => archive.verify(None, &Progress::default()).await.unwrap_err().to_string(),
            _ => new.job(request(Restore, &sharing[0])).await.unwrap_err(),
        };
        assert!(error.contains("offsets 0 to 0 of orders-0") && error.contains("--partial"), "{error}");
        let mended = old.back_up().await;
        assert_eq!(mended.new_bytes, mended.bytes);
        assert_eq!(old.running.backup_status().damaged.len(), 2);
        new.job(request(Restore, &mended)).await.unwrap();
        assert_eq!(new.records("orders").await, [at(0, "first")]);
        new.stop().await;
        for backup in sharing.iter().chain([&mended]) {
            old.job(request(Delete, backup)).await.unwrap();
        }
        assert!(old.running.backup_status().damaged.is_empty() && bucket.objects(&old, "backups").is_empty());
    }
    old.stop().await;
}

#[tokio::test]
async fn backups_verify_all_reused_parts_in_turns() {
    let bucket = Bucket::new();
    let node = Node::start_with(&[bucket.flags(), vec![("backup.verify.bytes", "1")]].concat()).await;
    for topic in ["first", "second", "third"] {
        node.create_topic(topic, 1, &[]).await;
        node.produce(topic, batch(&[topic])).await;
    }
    node.back_up().await;
    // The object has the three chunks, so its first batch is verified first, and again in the fourth turn.
    assert_eq!(node.back_up().await.new_bytes, 0);
    let object = bucket.objects(&node, "backup-data").remove(0);
    let mut bytes = fs::read(&object).unwrap();
    bytes[0] ^= 1;
    fs::write(object, bytes).unwrap();
    for is_found in [false, false, true] {
        assert_eq!(node.back_up().await.new_bytes > 0, is_found);
    }
    assert_eq!(node.running.backup_status().damaged.len(), 4);
    node.stop().await;
}

#[tokio::test]
async fn a_partial_restore_shows_no_record_whose_abort_marker_is_lost() {
    let bucket = Bucket::new();
    let old = bucket.start().await;
    old.create_topic("orders", 1, &[]).await;
    old.produce("orders", batch(&["first"])).await;
    let mut writer = Writer::start(&[&old], V2).await;
    writer.write(&old, "orders", &["aborted"]).await;
    old.back_up().await;
    old.produce("orders", batch(&["damaged"])).await;
    writer.end(false).await;
    old.back_up().await;
    writer.write(&old, "orders", &["last"]).await;
    writer.end(true).await;
    let backup = old.back_up().await;
    flip(bucket.objects(&old, "backup-data"), "damaged");
    let new = bucket.start().await;
    assert!(new.job(partial(&backup)).await.unwrap().damage.is_some());
    let notes = new.job_notes();
    assert!(
        notes.contains("offsets 2 to 3 of orders-0") && notes.contains("offsets 1 to 1 of orders-0"),
        "{notes}"
    );
    let new = Node::start_on(&new.stop().await, &bucket.flags()).await.unwrap();
    assert_eq!(new.all_committed("orders").await, [at(0, "first"), at(4, "last")]);
    assert_eq!(new.produce("orders", batch(&["new"])).await.base_offset, 6);
    new.stop().await;
    old.stop().await;
}

#[tokio::test]
async fn a_tiered_chunk_is_uploaded_again_while_the_log_has_it() {
    let bucket = Bucket::new();
    let old = bucket.start().await;
    old.create_topic("orders", 1, &[TIERED[0], ("segment.ms", "1")]).await;
    for value in ["first", "second"] {
        old.produce("orders", batch(&[value])).await;
        old.until_tiered("orders").await;
    }
    let damaged = flip(bucket.objects(&old, "tiered"), "first");
    let backup = old.back_up().await;
    assert_eq!(backup.tiered_bytes, backup.bytes);
    let tier = old.replica_of("orders").tier();
    let old = Node::start_on(&old.stop().await, &bucket.flags()).await.unwrap();
    assert_eq!(old.replica_of("orders").tier(), tier);
    eventually("the damaged object is deleted", || !damaged.exists()).await;
    let new = restored(&bucket, &backup).await;
    assert_eq!(new.all_committed("orders").await, [at(0, "first"), at(1, "second")]);
    new.stop().await;
    old.stop().await;
}

#[tokio::test]
async fn a_lost_tiered_chunk_is_reported_until_its_records_are_deleted_and_costs_no_others() {
    let bucket = Bucket::new();
    let old = bucket.start().await;
    old.create_topic("orders", 1, &TIERED).await;
    for value in ["first", "second", "third"] {
        old.produce("orders", batch(&[value])).await;
        old.until_cold("orders").await;
    }
    flip(bucket.objects(&old, "tiered"), "second");
    let error = old.job(BackupRequest::default()).await.unwrap_err();
    assert!(error.contains("offsets 1 to 1 of orders-0"), "{error}");
    let old = Node::start_on(&old.stop().await, &bucket.flags()).await.unwrap();
    let metrics = &old.running.broker.metrics.bucket;
    let gauges = || [metrics.damaged_chunks.get(), metrics.newest_backup_damaged.get()];
    eventually("the metrics have the damage", || gauges() == [1, 1]).await;
    // With and without tiered storage.
    for flags in [&bucket.flags()[..], &bucket.flags()[..1]] {
        let new = Node::start_with(flags).await;
        new.job(partial(&old.running.backup_status().last.unwrap())).await.unwrap();
        assert_eq!(new.all_committed("orders").await, [at(0, "first"), at(2, "third")]);
        new.stop().await;
    }
    old.delete_before("orders", 2).await;
    old.back_up().await;
    eventually("all is well", || gauges() == [0, 0] && old.running.problems().list().is_empty()).await;
    old.stop().await;
}

#[tokio::test]
async fn tiered_objects_that_cannot_be_listed_fail_a_partial_restore() {
    let bucket = Bucket::new();
    let old = bucket.start().await;
    old.create_topic("orders", 1, &TIERED).await;
    old.produce("orders", batch(&["first"])).await;
    old.until_cold("orders").await;
    let backup = old.back_up().await;
    let object = bucket.objects(&old, "tiered").remove(0);
    old.stop().await;
    let folder = object.parent().unwrap();
    fs::remove_dir_all(folder).unwrap();
    fs::write(folder, "").unwrap();
    let new = Node::start_with(&bucket.flags()[..1]).await;
    let error = new.job(partial(&backup)).await.unwrap_err();
    assert!(error.contains("can't list"), "{error}");
    new.stop().await;
}

struct AnHourBehind(SharedClock);

impl Clock for AnHourBehind {
    fn wall_ms(&self) -> i64 {
        self.0.wall_ms() - 3_600_000
    }

    fn monotonic(&self) -> std::time::Duration {
        self.0.monotonic()
    }

    fn random_uuid(&self) -> uuid::Uuid {
        self.0.random_uuid()
    }
}

#[tokio::test]
async fn an_unreadable_backup_keeps_its_objects_after_the_clock_was_set_back() {
    let bucket = Bucket::new();
    let node = bucket.start().await;
    node.create_topic("orders", 1, &[]).await;
    node.produce("orders", batch(&["first"])).await;
    let first = node.back_up().await;
    let clock = Arc::new(AnHourBehind(SystemClock::shared()));
    let node = Node::start_with_clock(&node.stop().await, &bucket.flags(), clock).await.unwrap();
    let second = node.back_up().await;
    let manifest = bucket.objects(&node, "backups")[0].with_file_name(format!("{}.manifest", second.id));
    let bytes = fs::read(&manifest).unwrap();
    fs::write(&manifest, "unreadable").unwrap();
    node.job(request(Delete, &first)).await.unwrap();
    assert_eq!(bucket.objects(&node, "backup-data").len(), 1);
    fs::write(manifest, bytes).unwrap();
    node.job(request(Verify, &second)).await.unwrap();
    node.stop().await;
}
