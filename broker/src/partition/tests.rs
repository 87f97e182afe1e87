//! One replica with its disk, clients, metadata and other replicas.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;

use super::testing::{Cluster, Node, TOPIC};
use super::*;
use crate::log::read::ReadRequest;
use crate::metadata::Command;

fn state(appended: &mut Appended) -> &'static str {
    match appended.done.try_recv() {
        Ok(Ok(())) => "acknowledged",
        Ok(Err(Unacknowledged::NotEnoughReplicas)) => "too few",
        Ok(Err(_)) => "refused",
        Err(_) => "waiting",
    }
}

/// Broker 2 subscribes on a new connection and reports that it has all records below `offset`.
pub(super) fn follow(partition: &Partition, offset: i64) -> Arc<ReadySlots> {
    let (epoch, ready) = (partition.leader_epoch(), Arc::default());
    let position = FollowerPosition { epoch, offset: Offset(offset), last_epoch: Some(epoch) };
    partition.follow(BrokerId(2), position, SlotNotifier { ready: Arc::clone(&ready), slot: 0 }).unwrap();
    ready
}

#[test]
fn a_conditional_batch_is_appended_only_at_its_base_offset() {
    let node = Node::start(1);
    node.learn(&Cluster::new(&[&[1]], &[]));
    let append_at = |offset| {
        let builder = millstream_record::BatchBuilder::new(10_000).base_offset(offset);
        let batch = node.batch_of(builder.partition_leader_epoch(CONDITIONAL_EPOCH), 2);
        match node.partition(0).append(batch, Origin::Client, Acks::All) {
            Ok(appended) => Some(appended.base_offset.0),
            Err(AppendError::OtherEnd) => None,
            Err(error) => panic!("{error}"),
        }
    };
    assert_eq!([1, 0, 0, 3, 2].map(append_at), [None, Some(0), None, None, Some(2)]);
}

#[test]
fn a_batch_that_too_few_replicas_had_waits_as_a_duplicate_when_it_is_retried() {
    let mut cluster = Cluster::new(&[&[1, 2]], &[("min.insync.replicas", "2")]);
    let mut node = Node::start(1);
    node.learn(&cluster);
    let (partition, batch) = (node.partition(0), node.batch(0, 2));
    let produce = || partition.append(batch.clone(), Origin::Client, Acks::All).unwrap();
    let mut first = produce();
    node.write();
    assert_eq!(state(&mut first), "waiting");
    cluster.change(0, None, Some(&[1]));
    node.learn(&cluster);
    assert_eq!(state(&mut first), "too few");
    assert_eq!(partition.admit(&batch, Acks::All), Err(Inadmissible::NotEnoughReplicas));
    cluster.change(0, None, Some(&[1, 2]));
    node.learn(&cluster);
    assert_eq!(partition.admit(&batch, Acks::All), Ok(()));
    let mut retry = produce();
    assert_eq!((retry.base_offset, retry.records, state(&mut retry)), (first.base_offset, 0, "waiting"));
    follow(&partition, 2);
    assert_eq!(state(&mut retry), "acknowledged");
}

/// Regression: the ISR grew between two retries, and the second one was told that its sequence was out of order.
/// librdkafka then sent all batches under a new epoch, including one that the log had already.
#[test]
fn a_batch_behind_one_that_too_few_replicas_rejected_is_told_to_retry() {
    let mut cluster = Cluster::new(&[&[1, 2]], &[("min.insync.replicas", "2")]);
    let node = Node::start(1);
    node.learn(&cluster);
    let (partition, batches) = (node.partition(0), [0, 1, 2].map(|sequence| node.batch(sequence, 1)));
    let append = |batch: &Bytes| partition.append(batch.clone(), Origin::Client, Acks::All);
    append(&batches[0]).unwrap();
    cluster.change(0, None, Some(&[1]));
    node.learn(&cluster);
    for batch in &batches[..2] {
        assert_eq!(partition.admit(batch, Acks::All), Err(Inadmissible::NotEnoughReplicas));
    }
    cluster.change(0, None, Some(&[1, 2]));
    node.learn(&cluster);
    assert!(matches!(append(&batches[2]), Err(AppendError::BehindRejected)));
    assert_eq!(batches.each_ref().map(|batch| append(batch).unwrap().records), [0, 1, 1]);
    assert!(matches!(append(&node.batch(4, 1)), Err(AppendError::Producer(_))), "a real gap");
}

/// Regression: a follower that lost its disk made the leader start a new epoch. Waiting producers were told that
/// another broker led, and some records were duplicated.
#[test]
fn producers_keep_waiting_when_their_leader_starts_a_new_epoch() {
    let mut cluster = Cluster::new(&[&[1, 2, 3]], &[("min.insync.replicas", "2")]);
    let mut node = Node::start(1);
    node.learn(&cluster);
    let partition = node.partition(0);
    let mut waits = partition.append(node.batch(0, 2), Origin::Client, Acks::All).unwrap();
    let mut lose = |node: &Node, id: i32| {
        let broker_epoch = cluster.0.broker(BrokerId(id)).unwrap().epoch;
        let partitions = vec![(TOPIC, partition.id.partition)];
        cluster.command(&Command::FailReplicas { broker_id: BrokerId(id), broker_epoch, partitions });
        node.learn(&cluster);
    };
    lose(&node, 3);
    assert_eq!((partition.leader_epoch(), state(&mut waits)), (LeaderEpoch(1), "waiting"));
    node.write();
    assert_eq!(state(&mut waits), "waiting");
    follow(&partition, 2);
    assert_eq!(state(&mut waits), "acknowledged");
    let mut waits = partition.append(node.batch(2, 2), Origin::Client, Acks::All).unwrap();
    lose(&node, 2);
    assert_eq!((partition.leader_epoch(), state(&mut waits)), (LeaderEpoch(2), "too few"));
}

/// Regression: a coordinator wrote decisions that it had made before another broker was coordinator for a while.
#[test]
fn a_coordinators_batch_of_an_older_epoch_is_not_appended() {
    let mut cluster = Cluster::new(&[&[1, 2]], &[]);
    let node = Node::start(1);
    node.learn(&cluster);
    let partition = node.partition(0);
    for leader in [2, 1] {
        cluster.change(0, Some(leader), None);
        node.learn(&cluster);
    }
    let append = |epoch| partition.append(node.batch(0, 1), Origin::Coordinator(epoch), Acks::All);
    assert!(matches!(append(LeaderEpoch(0)), Err(AppendError::NotLeader)));
    append(partition.leader_epoch()).unwrap();
}

/// Regression: because of a report on an old connection, the leader believed that a follower that had lost its log
/// still had it.
#[test]
fn reports_on_an_older_connection_do_not_count() {
    let mut node = Node::start(1);
    node.learn(&Cluster::new(&[&[1, 2]], &[]));
    let partition = node.partition(0);
    partition.append(node.batch(0, 2), Origin::Client, Acks::Leader).unwrap();
    node.write();
    let (old, new) = (follow(&partition, 0), follow(&partition, 0));
    let report = |ready| {
        let on_disk = OnDisk { log_start: Offset(0), log_end: Offset(2), partition_epoch: Some(0) };
        partition.replicated(BrokerId(2), LeaderEpoch(0), (ready, 0), on_disk);
        partition.bounds().high_watermark
    };
    assert_eq!((report(&old), report(&new)), (Offset(0), Offset(2)));
}

/// Regression: the leader had proposed to add the replica to the ISR before the replica emptied its log. The replica
/// then entered the ISR and was elected.
#[test]
fn a_damaged_log_is_emptied_only_when_its_replica_can_not_enter_the_isr() {
    let mut cluster = Cluster::new(&[&[1, 2]], &[]);
    cluster.change(0, None, Some(&[1]));
    let node = Node::start(2);
    node.learn(&cluster);
    let (partition, before) = (node.partition(0), cluster.partition(0));
    partition.position(before.leader_epoch).unwrap();
    partition.log.set_damaged();
    assert!(partition.rebuild(before.leader_epoch).is_none());
    let failed = node.topics.failed_replicas(&cluster.0);
    assert_eq!(failed.len(), 1);
    let broker_epoch = cluster.0.broker(BrokerId(2)).unwrap().epoch;
    let partitions = failed.iter().map(|id| (id.topic_id, id.partition)).collect();
    cluster.command(&Command::FailReplicas { broker_id: BrokerId(2), broker_epoch, partitions });
    let after = cluster.partition(0);
    assert_ne!(after.partition_epoch, before.partition_epoch, "the open proposal is void");
    node.learn(&cluster);
    assert!(node.topics.failed_replicas(&cluster.0).is_empty(), "the failure is reported once");
    partition.rebuild(after.leader_epoch).unwrap().end();
    assert!(!partition.log.is_damaged());
}

#[test]
fn the_isr_is_checked_only_after_a_change_or_while_a_follower_lags() {
    let mut node = Node::start(1);
    node.learn(&Cluster::new(&[&[1, 2]], &[]));
    let partition = node.partition(0);
    let is_isr_settled = || partition.is_isr_settled.load(Ordering::Relaxed);
    let proposed = || partition.propose_isr(Duration::from_secs(10)).map(|proposal| proposal.isr.len());
    assert_eq!((proposed(), is_isr_settled()), (None, false), "broker 2 has not connected yet");
    follow(&partition, 0);
    assert_eq!((proposed(), is_isr_settled()), (None, true));
    partition.append(node.batch(0, 1), Origin::Client, Acks::Leader).unwrap();
    node.write();
    assert_eq!((proposed(), is_isr_settled()), (None, false));
    node.clock.advance(Duration::from_secs(11));
    assert_eq!((proposed(), is_isr_settled()), (Some(1), false));
}

/// Regression: the records reappeared if the leader failed right after it had confirmed their deletion.
#[tokio::test]
async fn a_deletion_is_confirmed_when_followers_have_deleted_the_records() {
    let mut node = Node::start(1);
    node.learn(&Cluster::new(&[&[1, 2]], &[]));
    let partition = node.partition(0);
    partition.append(node.batch(0, 2), Origin::Client, Acks::Leader).unwrap();
    node.write();
    let ready = follow(&partition, 2);
    ready.notified().await;
    let mut deleted = std::pin::pin!(partition.delete_records(None));
    while ready.notified().now_or_never().is_none() {
        node.write();
        assert_eq!(deleted.as_mut().now_or_never(), None);
        tokio::task::yield_now().await;
    }
    assert_eq!(partition.log.log_start_offset(), Offset(2));
    assert_eq!(tokio::time::timeout(DELETED_INTERVAL * 5, deleted.as_mut()).await.ok(), None);
    let on_disk = OnDisk { log_start: Offset(2), log_end: Offset(2), partition_epoch: Some(0) };
    partition.replicated(BrokerId(2), LeaderEpoch(0), (&ready, 0), on_disk);
    assert_eq!(deleted.await, Ok(Offset(2)));
}

/// Regression: on an idle partition, the replica entered and left the ISR several times a second.
#[test]
fn a_replica_on_a_full_disk_does_not_enter_the_isr() {
    let mut node = Node::start(2);
    node.learn(&Cluster::new(&[&[1, 2]], &[]));
    let (partition, leader) = (node.partition(0), Arc::<ReadySlots>::default());
    partition.position(LeaderEpoch(0)).unwrap();
    partition.accepted(LeaderEpoch(0), SlotNotifier { ready: Arc::clone(&leader), slot: 0 });
    let reported_epoch = || partition.on_disk(LeaderEpoch(0)).unwrap().partition_epoch;
    assert_eq!(reported_epoch(), Some(0));
    node.fill_disk();
    assert_eq!(reported_epoch(), None);
    partition.check_disk_space();
    assert_eq!(leader.pop(), None, "the disk is still full");
    node.make_room();
    partition.check_disk_space();
    assert_eq!((leader.pop(), reported_epoch()), (Some(0), Some(0)));
}

#[test]
fn a_follower_serves_committed_records_that_are_on_its_disk() {
    let (cluster, epoch) = (Cluster::new(&[&[1, 2]], &[]), LeaderEpoch(0));
    let (mut leader, mut node) = (Node::start(1), Node::start(2));
    leader.learn(&cluster);
    node.learn(&cluster);
    let (from, partition, wait) = (leader.partition(0), node.partition(0), FetchWait::default());
    let mut copy = |base_offset: i32, high_watermark: i64| {
        from.append(leader.batch(base_offset, 2), Origin::Client, Acks::Leader).unwrap();
        leader.write();
        let (first, upper_bound) = (Offset(base_offset.into()), from.log.log_end_offset());
        let request = ReadRequest { from: first, upper_bound, bytes_max: 10_000, min_one_batch: true };
        let records = Bytes::from(from.log.read_blocking(&request).unwrap().data.concat());
        partition.replicate(epoch, records, Offset(0), Offset(high_watermark)).unwrap();
    };
    partition.position(epoch).unwrap();
    partition.accepted(epoch, SlotNotifier { ready: Arc::default(), slot: 0 });
    let check = |from: ReadFrom, epoch: LeaderEpoch| {
        let bounds = partition.check_position(from, Offset(0), Some(epoch));
        bounds.map(|bounds| bounds.high_watermark.0)
    };
    // Returns the high watermark, and whether a waiting fetch is woken.
    let readable = || (check(ReadFrom::AnyReplica, epoch), wait.0.changed().now_or_never().is_some());
    partition.wait(&wait.0);
    copy(0, 0);
    node.write();
    assert_eq!(readable(), (Ok(0), false), "nothing is committed");
    partition.replicate(epoch, Bytes::new(), Offset(0), Offset(2)).unwrap();
    assert_eq!(readable(), (Ok(2), true));
    partition.wait(&wait.0);
    copy(2, 4);
    assert_eq!(readable(), (Ok(2), false), "the records are not on the disk");
    node.write();
    assert_eq!(readable(), (Ok(4), true));

    assert_eq!(check(ReadFrom::Leader, epoch), Err(PositionError::NotLeader));
    let next = LeaderEpoch(1);
    assert_eq!(check(ReadFrom::AnyReplica, next), Err(PositionError::UnknownLeaderEpoch(next)));
    let truncation = partition.truncate(epoch, epoch, Offset(2)).unwrap();
    assert_eq!(check(ReadFrom::AnyReplica, epoch), Err(PositionError::NotLeader));
    node.write();
    truncation.end();
    assert_eq!(check(ReadFrom::AnyReplica, epoch), Ok(2));
}

/// Regression: after an unclean election, a follower served records that the new leader does not have, until its log was
/// truncated. Its consumers then missed the new leader's records at these offsets.
#[test]
fn a_follower_outside_the_isr_serves_no_consumers() {
    let (mut cluster, node) = (Cluster::new(&[&[1, 2]], &[]), Node::start(2));
    node.learn(&cluster);
    let (partition, wait) = (node.partition(0), FetchWait::default());
    let check = || partition.check_reader(ReadFrom::AnyReplica, None);
    assert_eq!(check(), Ok(()));
    partition.wait(&wait.0);
    cluster.change(0, None, Some(&[1]));
    node.learn(&cluster);
    assert_eq!(check(), Err(PositionError::NotLeader));
    assert!(wait.0.changed().now_or_never().is_some(), "waiting consumers go to the leader");
    cluster.change(0, None, Some(&[1, 2]));
    node.learn(&cluster);
    assert_eq!(check(), Ok(()));
}

/// Symptom: after an unclean election, a follower truncated its log for ever, and never joined the ISR. Cause: retention had
/// deleted its records, so the truncation did nothing, and it named their epoch again. Fix: an empty log begins again.
#[test]
fn an_empty_follower_forgets_the_epoch_that_its_leader_lacks() {
    let (mut cluster, mut node) = (Cluster::new(&[&[1, 2]], &[]), Node::start(2));
    cluster.change(0, Some(2), Some(&[2]));
    node.learn(&cluster);
    let partition = node.partition(0);
    let _appended = partition.append(node.batch(0, 2), Origin::Client, Acks::All).unwrap();
    node.write();
    partition.log.advance_log_start_offset(Offset(2)).unwrap();
    node.write();
    cluster.change(0, Some(1), Some(&[1]));
    node.learn(&cluster);
    let epoch = cluster.partition(0).leader_epoch;
    let position = || partition.position(epoch).map(|position| (position.offset, position.last_epoch));
    assert_eq!(position(), Some((Offset(2), Some(LeaderEpoch(1)))));

    let truncation = partition.truncate(epoch, LeaderEpoch(0), Offset(5)).unwrap();
    node.write();
    truncation.end();
    assert_eq!(position(), Some((Offset::ZERO, None)));
}
