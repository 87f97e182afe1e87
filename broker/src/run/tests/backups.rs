//! Tests backups in a directory, and their restores, on whole brokers.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use millstream_api::backups::{Backup, BackupAction, BackupJobState, BackupRequest};

use super::tiering::{Bucket, TIERED};
use super::transactions::{Writer, stable_offset};
use super::*;
use crate::group::OFFSETS_TOPIC;
use crate::ids::Offset;
use crate::transaction::TransactionVersion::{V1, V2};

impl Node {
    pub(super) async fn job(&self, request: BackupRequest) -> Result<Backup, String> {
        self.running.start_backup_job(request).await.unwrap();
        let job = || self.running.backup_status().jobs.remove(0);
        eventually("the job ends", || job().state != BackupJobState::Running).await;
        job().backup.ok_or_else(|| job().error.unwrap())
    }

    pub(super) async fn back_up(&self) -> Backup {
        self.job(BackupRequest::default()).await.unwrap()
    }
}

pub(super) fn request(action: BackupAction, backup: &Backup) -> BackupRequest {
    BackupRequest { action, backup: Some(backup.id.clone()), ..BackupRequest::default() }
}

pub(super) async fn restored(bucket: &Bucket, backup: &Backup) -> Node {
    let node = bucket.start().await;
    node.job(request(BackupAction::Restore, backup)).await.unwrap();
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cut_tears_a_transaction_across_two_brokers_and_a_group() {
    let bucket = Bucket::new();
    // The coordinators stay on this broker.
    let first =
        Node::start_with(&[bucket.flags(), vec![("offsets.topic.replication.factor", "1")]].concat()).await;
    first.running.broker.create_coordinated_topic(OFFSETS_TOPIC).await.unwrap();
    let mut writer = Writer::start(&[&first], V2).await;
    let second = bucket.join(&first, "2").await;
    first.create_on("orders", &[ONE], &[]).await;
    first.create_on("bills", &[TWO], &TIERED).await;
    let acknowledged = AtomicUsize::new(0);
    let is_done = AtomicBool::new(false);
    let write = async {
        for number in (1..).take_while(|_| !is_done.load(Ordering::SeqCst)) {
            writer.write(&first, "orders", &["order"]).await;
            writer.write(&second, "bills", &["bill"]).await;
            writer.commit_offset(acknowledged.load(Ordering::SeqCst) as i64 + 1).await;
            let mut ended = writer.end(number % 4 > 0).await;
            while ended.is_retriable() {
                ended = writer.end(number % 4 > 0).await;
            }
            assert_eq!(ended, ErrorCode::NONE);
            acknowledged.fetch_add(usize::from(number % 4 > 0), Ordering::SeqCst);
        }
    };
    let back_up = async {
        let mut backups = Vec::new();
        for number in 0..8 {
            eventually("a transaction commits", || acknowledged.load(Ordering::SeqCst) > number).await;
            backups
                .push((acknowledged.load(Ordering::SeqCst), [&first, &second][number % 2].back_up().await));
        }
        is_done.store(true, Ordering::SeqCst);
        backups
    };
    let ((), backups) = tokio::join!(write, back_up);
    second.stop().await;
    first.stop().await;
    for (acknowledged, backup) in backups {
        let node = restored(&bucket, &backup).await;
        let orders = node.all_committed("orders").await.len();
        assert!(orders >= acknowledged);
        assert_eq!(node.all_committed("bills").await.len(), orders);
        assert_eq!(stable_offset(&node).await, orders as i64);
        node.stop().await;
    }
}

#[tokio::test]
async fn a_transaction_that_is_open_in_one_backup_is_committed_in_the_next() {
    let bucket = Bucket::new();
    let old = bucket.start().await;
    old.create_topic("orders", 1, &[]).await;
    old.running.broker.create_coordinated_topic(OFFSETS_TOPIC).await.unwrap();
    let mut writer = Writer::start(&[&old], V1).await;
    writer.write(&old, "orders", &["a", "b"]).await;
    writer.commit_offset(7).await;
    old.delete_before("orders", 1).await;
    let open = old.back_up().await;
    writer.end(true).await;
    let ended = old.back_up().await;
    assert_eq!(ended.new_bytes, ended.bytes - open.bytes);
    for (backup, records, offset) in [(open, vec![], -1), (ended, vec![at(1, "b")], 7)] {
        let new = restored(&bucket, &backup).await.stop().await;
        let new = Node::start_on(&new, &bucket.flags()).await.unwrap();
        assert_eq!(new.all_committed("orders").await, records);
        assert_eq!(stable_offset(&new).await, offset);
        assert!(new.job(request(BackupAction::Restore, &backup)).await.unwrap_err().contains("has data"));
        new.stop().await;
        old.job(request(BackupAction::Delete, &backup)).await.unwrap();
    }
    assert!(bucket.objects(&old, "backup-data").is_empty());
    old.stop().await;
}

#[tokio::test]
async fn a_key_stays_deleted_if_its_tombstone_came_and_went_between_two_backups() {
    let bucket = Bucket::new();
    let old = bucket.start().await;
    let eager = [("cleanup.policy", "compact"), ("delete.retention.ms", "0"), ("max.compaction.lag.ms", "1")];
    old.create_topic("orders", 1, &eager).await;
    let write = async |key: &[u8], value: Option<&[u8]>| {
        let mut builder = BatchBuilder::new(1000);
        builder.append(TIMESTAMP, Some(key), value, []).unwrap();
        old.produce("orders", builder.finish().unwrap()).await.base_offset
    };
    write(b"gone", Some(b"old")).await;
    old.back_up().await;
    write(b"gone", None).await;
    while old.records("orders").await[0].0 < 2 {
        let last = Offset(write(b"kept", Some(b"new")).await);
        eventually("the log is compacted", || old.replica_of("orders").log.compacted_end() > last).await;
    }
    let new = restored(&bucket, &old.back_up().await).await;
    assert_eq!(new.records("orders").await, old.records("orders").await);
    new.stop().await;
    old.stop().await;
}

#[tokio::test]
async fn a_deleted_tiered_topic_comes_back_without_its_producers() {
    let bucket = Bucket::new();
    let node = bucket.start().await;
    node.create_topic("orders", 1, &TIERED).await;
    node.produce("orders", sequenced_batch(0, 0, &["a"])).await;
    node.until_cold("orders").await;
    let id = node.replica_of("orders").log.topic_id_partition().topic_id;
    let stop_uploads = [("remote.log.copy.disable".to_owned(), Some("true".to_owned()))];
    node.running.metadata().change_topic_configs(id, stop_uploads.into()).await.unwrap();
    node.produce("orders", sequenced_batch(0, 1, &["b"])).await;
    let backup = node.back_up().await;
    assert_eq!([backup.tiered_bytes, backup.new_bytes], [backup.bytes / 2; 2]);
    let pinned = bucket.objects(&node, "tiered").remove(0);
    node.drop_topic("orders").await;
    let (prefix, _) = pinned.to_str().unwrap().rsplit_once('-').unwrap();
    let orphan = std::path::PathBuf::from(format!("{prefix}-{:016x}", 1));
    std::fs::write(&orphan, "late").unwrap();
    eventually("a sweep runs", || !orphan.exists()).await;
    let one = BackupRequest {
        topic: Some("orders".into()),
        new_name: Some("again".into()),
        ..request(BackupAction::Restore, &backup)
    };
    node.job(one).await.unwrap();
    node.job(request(BackupAction::Delete, &backup)).await.unwrap();
    eventually("the pinned object is deleted", || !pinned.exists()).await;
    node.produce("again", sequenced_batch(0, 1, &["c"])).await;
    assert_eq!(node.all_committed("again").await, [at(0, "a"), at(1, "b"), at(2, "c")]);
    node.stop().await;
}

#[tokio::test]
async fn metadata_of_several_commands_is_restored_with_the_old_retention() {
    let bucket = Bucket::new();
    let old = bucket.start().await;
    old.create_topic("orders", 1, &[]).await;
    for name in ["one", "two"] {
        old.running.metadata().put_document("large", name, vec![7; 600_000], None).await.unwrap();
    }
    let new = Node::start_with(&[bucket.flags(), vec![("log.retention.ms", "1000")]].concat()).await;
    new.job(request(BackupAction::Restore, &old.back_up().await)).await.unwrap();
    assert!(
        new.running.metadata().image().documents("large").eq(old
            .running
            .metadata()
            .image()
            .documents("large"))
    );
    assert_eq!(new.running.topic_config("orders", "retention.ms").unwrap(), "-1");
    assert_eq!(new.produce("orders", batch(&["a"])).await.error_code, ErrorCode::NONE);
    new.stop().await;
    old.stop().await;
}
