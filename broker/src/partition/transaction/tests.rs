//! The transactions of one producer, and what their coordinator may do.

use std::sync::Arc;

use futures_util::FutureExt as _;
use millstream_record::BatchBuilder;

use super::super::testing::{Cluster, Node};
use super::super::tests::follow;
use super::super::{FetchWait, Origin, SlotNotifier, Unacknowledged};
use super::*;
use crate::ids::{ProducerEpoch, ProducerId, TransactionEnd};
use crate::log::producer_states::ProducerCheckError;
use crate::log::read::ReadRequest;

fn start(id: i32, replicas: &[i32]) -> Node {
    let node = Node::start(id);
    node.learn(&Cluster::new(&[replicas], &[]));
    node
}

fn append(partition: &Partition, batch: &Bytes) -> Result<i64, AppendError> {
    partition.append(batch.clone(), Origin::Client, Acks::All).map(|appended| appended.base_offset.0)
}

/// Appends a batch whose transaction the coordinator confirms.
fn produce(partition: &Partition, batch: &Bytes) -> Result<i64, AppendError> {
    if let Some(verification) = partition.begin_verification(batch) {
        partition.verified(verification);
    }
    append(partition, batch)
}

fn end(epoch: i16, coordinator_epoch: i32, raises_epoch: bool) -> TransactionEnd {
    let producer = Producer { id: ProducerId(6), epoch: ProducerEpoch(epoch) };
    TransactionEnd { producer, is_commit: true, coordinator_epoch, raises_epoch, attempt: None }
}

fn outcome(partition: &Partition, end: &TransactionEnd) -> &'static str {
    match partition.end_transaction(end) {
        Ok(Some(appended)) if appended.records == 1 => "written",
        Ok(Some(_)) => "not committed yet",
        Ok(None) => "ended before",
        Err(EndTransactionError::CoordinatorFenced) => "coordinator fenced",
        Err(EndTransactionError::InvalidProducerEpoch) => "old producer epoch",
        Err(EndTransactionError::OldAttempt) => "old attempt",
        Err(EndTransactionError::Append(_)) => "not appended",
    }
}

/// Returns the high watermark and the last stable offset.
fn bounds(partition: &Partition) -> (i64, i64) {
    let bounds = partition.bounds();
    (bounds.high_watermark.0, bounds.last_stable.0)
}

#[test]
fn the_first_batch_of_a_transaction_must_be_verified() {
    let node = start(1, &[1]);
    let partition = node.partition(0);
    let (first, second, third) =
        (node.transactional(0, 0, 2), node.transactional(0, 2, 1), node.transactional(0, 3, 1));
    assert!(matches!(append(&partition, &first), Err(AppendError::Unverified)));
    let verification = partition.begin_verification(&first).unwrap();
    assert_eq!(verification.producer, end(0, 0, false).producer);
    assert_eq!(partition.begin_verification(&second), Some(verification));
    partition.verified(verification);
    assert!(matches!(append(&partition, &second), Err(AppendError::BehindRejected)), "the first comes first");
    assert_eq!(append(&partition, &first).unwrap(), 0);
    for batch in [&first, &second] {
        assert_eq!(partition.begin_verification(batch), None, "a duplicate, and the next batch");
    }
    assert_eq!(append(&partition, &second).unwrap(), 2);
    assert_eq!(append(&partition, &first).unwrap(), 0);
    outcome(&partition, &end(0, 0, false));
    assert_eq!(append(&partition, &second).unwrap(), 2, "a duplicate needs no transaction");
    assert!(matches!(append(&partition, &third), Err(AppendError::Unverified)));
    assert_eq!(partition.begin_verification(&node.batch(0, 1)), None, "there is no transaction");
    assert_eq!(partition.begin_verification(b"no batch"), None);
}

/// The batch would begin a transaction that nobody ends.
#[test]
fn a_batch_that_comes_after_its_transaction_has_ended_is_refused() {
    let node = start(1, &[1]);
    let partition = node.partition(0);
    let late = node.transactional(0, 0, 1);
    let verification = partition.begin_verification(&late).unwrap();
    partition.verified(verification);
    assert_eq!(outcome(&partition, &end(0, 0, false)), "written");
    assert!(matches!(append(&partition, &late), Err(AppendError::Unverified)));
    partition.verified(verification);
    assert!(matches!(append(&partition, &late), Err(AppendError::Unverified)));
    assert_eq!(outcome(&partition, &end(1, 0, true)), "written");
    assert!(matches!(
        produce(&partition, &late),
        Err(AppendError::Producer(ProducerCheckError::InvalidProducerEpoch { .. }))
    ));
}

#[test]
fn a_producer_with_an_open_transaction_can_not_write_outside_of_it() {
    let node = start(1, &[1]);
    let partition = node.partition(0);
    produce(&partition, &node.transactional(0, 0, 1)).unwrap();
    let plain = node.batch_of(BatchBuilder::new(1000).producer(6, 0, 1), 1);
    assert!(matches!(append(&partition, &plain), Err(AppendError::OpenTransaction)));
    outcome(&partition, &end(0, 0, false));
    assert_eq!(append(&partition, &plain).unwrap(), 2);
}

/// Symptom: with transactions v2, clients often waited before the first batch of a transaction. Cause: they send it
/// before the last marker arrives. The marker ended the verification of that batch, and the leader refused the batch.
#[test]
fn a_marker_that_raises_the_epoch_leaves_the_verification_of_the_next_transaction() {
    let node = start(1, &[1]);
    let partition = node.partition(0);
    produce(&partition, &node.transactional(0, 0, 1)).unwrap();
    let next = node.transactional(1, 0, 1);
    let verification = partition.begin_verification(&next).unwrap();
    for expected in ["written", "not committed yet"] {
        assert_eq!(outcome(&partition, &end(1, 7, true)), expected);
    }
    partition.verified(verification);
    assert_eq!(outcome(&partition, &end(1, 7, true)), "not committed yet");
    assert_eq!(append(&partition, &next).unwrap(), 2);
}

/// Symptom: a partition had no followers any more. Cause: an administrator had ended the transaction of a producer that
/// can't exist, and the followers refused the marker.
#[test]
fn a_marker_that_followers_would_refuse_is_not_written() {
    let node = start(1, &[1]);
    let partition = node.partition(0);
    let producer = Producer { id: ProducerId(-1), epoch: ProducerEpoch(0) };
    for end in [end(-1, 0, false), TransactionEnd { producer, ..end(0, 0, false) }] {
        assert_eq!(outcome(&partition, &end), "not appended");
    }
    assert_eq!(partition.log.next_offset(), Offset(0));
}

#[test]
fn a_marker_that_raises_the_epoch_is_written_once() {
    let mut node = start(1, &[1]);
    let (partition, end) = (node.partition(0), end(1, 7, true));
    produce(&partition, &node.transactional(0, 0, 2)).unwrap();
    assert_eq!(outcome(&partition, &end), "written");
    assert_eq!(outcome(&partition, &end), "not committed yet");
    node.write();
    assert_eq!(outcome(&partition, &end), "ended before");
    let gap = produce(&partition, &node.transactional(1, 2, 1));
    assert!(matches!(gap, Err(AppendError::Producer(_))), "the sequences begin again");
    assert_eq!(produce(&partition, &node.transactional(1, 0, 1)).unwrap(), 3);
    node.write();
    assert_eq!(outcome(&partition, &end), "ended before");
    let active = ActiveProducer {
        producer: end.producer,
        last_sequence: 0,
        last_append_ms: partition.clock.wall_ms(),
        coordinator_epoch: 7,
        transaction_start: Some(Offset(3)),
    };
    assert_eq!(partition.producers(), [active], "the late marker has not ended the next transaction");
}

#[test]
fn a_marker_of_the_same_epoch_may_be_written_again() {
    let node = start(1, &[1]);
    let partition = node.partition(0);
    produce(&partition, &node.transactional(0, 0, 2)).unwrap();
    for _ in 0..2 {
        assert_eq!(outcome(&partition, &end(0, 7, false)), "written");
    }
    assert_eq!(produce(&partition, &node.transactional(0, 2, 1)).unwrap(), 4, "the sequences continue");
    assert_eq!(outcome(&partition, &end(0, 6, false)), "coordinator fenced");
    assert_eq!(outcome(&partition, &end(0, 8, false)), "written");
    produce(&partition, &node.transactional(2, 0, 1)).unwrap();
    assert_eq!(outcome(&partition, &end(1, 8, false)), "old producer epoch");
}

/// Symptom: without transactions v2, a transaction ended although its client had not ended it. Cause: a marker of the
/// transaction before was delayed in the network, and came after its repetition had succeeded.
#[test]
fn a_delayed_marker_does_not_end_the_next_transaction() {
    let node = start(1, &[1]);
    let partition = node.partition(0);
    let attempt = |number| TransactionEnd { attempt: Some(number), ..end(0, 7, false) };
    produce(&partition, &node.transactional(0, 0, 1)).unwrap();
    assert_eq!(outcome(&partition, &attempt(2)), "written");
    let next = node.transactional(0, 1, 1);
    let verification = partition.begin_verification(&next).unwrap();
    assert_eq!(outcome(&partition, &attempt(1)), "old attempt");
    partition.verified(verification);
    assert_eq!(append(&partition, &next).unwrap(), 2);
    assert_eq!(outcome(&partition, &attempt(1)), "old attempt");
    assert_eq!(partition.producers()[0].transaction_start, Some(Offset(2)));
    assert_eq!(outcome(&partition, &attempt(3)), "written");
    assert_eq!(partition.producers()[0].transaction_start, None);
}

/// A coordinator repeats a marker until it is committed. That must not fill the log.
#[test]
fn a_marker_is_written_even_if_too_few_replicas_are_in_sync_but_only_once() {
    let configs = [("min.insync.replicas", "2"), ("max.message.bytes", "70")];
    let mut cluster = Cluster::new(&[&[1, 2]], &configs);
    cluster.change(0, None, Some(&[1]));
    let node = Node::start(1);
    node.learn(&cluster);
    let partition = node.partition(0);
    for records in [1, 0] {
        let mut appended = partition.end_transaction(&end(0, 7, false)).unwrap().unwrap();
        assert_eq!((appended.records, partition.log.next_offset()), (records, Offset(1)));
        assert!(matches!(appended.done.try_recv(), Ok(Err(Unacknowledged::NotEnoughReplicas))));
    }
    cluster.change(0, None, Some(&[1, 2]));
    node.learn(&cluster);
    assert_eq!(outcome(&partition, &end(0, 7, false)), "written");
}

/// Another broker may lead already, and have the next transaction of the producer.
#[test]
fn a_leader_without_enough_replicas_confirms_no_end() {
    let mut cluster = Cluster::new(&[&[1, 2]], &[("min.insync.replicas", "2")]);
    let mut node = Node::start(1);
    node.learn(&cluster);
    let partition = node.partition(0);
    assert_eq!(outcome(&partition, &end(0, 7, false)), "written");
    node.write();
    follow(&partition, 1);
    assert_eq!(bounds(&partition), (1, 1));
    cluster.change(0, None, Some(&[1]));
    node.learn(&cluster);
    assert_eq!(outcome(&partition, &end(0, 7, false)), "not committed yet");
}

#[test]
fn the_last_stable_offset_moves_when_a_marker_is_committed() {
    let mut node = start(1, &[1, 2]);
    let (partition, wait) = (node.partition(0), FetchWait::default());
    append(&partition, &node.batch(0, 1)).unwrap();
    produce(&partition, &node.transactional(0, 0, 2)).unwrap();
    append(&partition, &node.batch(1, 1)).unwrap();
    node.write();
    follow(&partition, 4);
    assert_eq!(bounds(&partition), (4, 1));
    assert_eq!(outcome(&partition, &end(1, 7, true)), "written");
    node.write();
    assert_eq!(bounds(&partition), (4, 1));
    partition.wait(&wait.0);
    follow(&partition, 5);
    assert_eq!(bounds(&partition), (5, 5));
    assert!(wait.0.changed().now_or_never().is_some());
}

/// If the transaction seemed to have ended, its coordinator would not write the lost marker again once this replica
/// leads.
#[test]
fn a_follower_that_truncates_a_marker_has_the_open_transaction_again() {
    let (mut leader, mut follower, epoch) = (start(1, &[1, 2]), start(2, &[1, 2]), LeaderEpoch(0));
    let (from, to) = (leader.partition(0), follower.partition(0));
    produce(&from, &leader.transactional(0, 0, 2)).unwrap();
    assert_eq!(outcome(&from, &end(1, 7, true)), "written");
    leader.write();
    let upper_bound = from.log.log_end_offset();
    let request = ReadRequest { from: Offset(0), upper_bound, bytes_max: 10_000, min_one_batch: true };
    let batches = Bytes::from(from.log.read_blocking(&request).unwrap().data.concat());
    to.position(epoch).unwrap();
    to.accepted(epoch, SlotNotifier { ready: Arc::default(), slot: 0 });
    to.replicate(epoch, batches, Offset(0), Offset(2)).unwrap();
    assert_eq!(bounds(&to), (0, 0), "nothing is on its disk");
    follower.write();
    assert_eq!(bounds(&to), (2, 0));
    to.replicate(epoch, Bytes::new(), Offset(0), Offset(3)).unwrap();
    assert_eq!(bounds(&to), (3, 3));
    let truncation = to.truncate(epoch, epoch, Offset(2)).unwrap();
    follower.write();
    truncation.end();
    assert_eq!(bounds(&to), (2, 0));
    let open = to.producers().first().map(|active| (active.producer.epoch, active.transaction_start));
    assert_eq!(open, Some((ProducerEpoch(0), Some(Offset(0)))));
}
