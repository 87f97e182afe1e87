//! The rules of transactions, tested with events as input and replies, markers and records as output.

mod appends;
mod ends;
mod limits;
mod timeouts;

use super::super::record::TransactionRecord;
use super::super::reply::{Answer, Reply};
use super::super::testing::{
    Bench, ID, LEADER_EPOCH, START_MS, TIMEOUT_MS, abort, add, commit, config, end, epoch, init, partitions,
    verify,
};
use super::super::transaction_metadata::TransactionMetadata;
use super::super::{DecidedTransaction, TransactionError, TransactionState, TransactionVersion};
use super::Event;
use crate::ids::{Producer, ProducerEpoch, ProducerId, TransactionalId};

use TransactionVersion::{V1, V2};

const DONE: Reply = Ok(Answer::Done);

/// Creates a shard with an idle producer in this epoch.
fn bench_at(producer: Producer) -> Bench {
    Bench::with_log(config(), vec![record(ID, TransactionMetadata::new(producer, TIMEOUT_MS, START_MS))])
}

fn record(id: &str, value: TransactionMetadata) -> TransactionRecord {
    TransactionRecord { transactional_id: TransactionalId::new(id), value: Some(value) }
}

/// Returns the second producer id that a [`Bench`] assigns, in its first epoch.
fn next_id() -> Producer {
    Producer { id: ProducerId(epoch(0).id.0 + 1), epoch: ProducerEpoch(0) }
}

#[test]
fn each_start_of_a_producer_fences_the_one_before() {
    let mut bench = Bench::new();
    assert_eq!(bench.producer(init(None)), epoch(0));
    assert_eq!(bench.producer(init(None)), epoch(1));
    for version in [V1, V2] {
        assert_eq!(bench.call(add(epoch(0), &[0], version)), Err(TransactionError::ProducerFenced));
        assert_eq!(bench.call(abort(epoch(0), version)), Err(TransactionError::ProducerFenced));
    }
    assert_eq!(bench.call(verify(epoch(0), &[0])), Err(TransactionError::ProducerFenced));
    assert_eq!(bench.call(init(Some(epoch(0)))), Err(TransactionError::ProducerFenced));
    assert_eq!(bench.state(), Some(TransactionState::Empty));
}

#[test]
fn a_producer_recovers_with_its_epoch_and_may_repeat_that() {
    let mut bench = Bench::new();
    let unknown = Producer { id: ProducerId(5), epoch: ProducerEpoch(5) };
    assert_eq!(bench.producer(init(Some(unknown))), epoch(0), "the id has expired");
    for _first_answer_was_lost in [false, true] {
        assert_eq!(bench.producer(init(Some(epoch(0)))), epoch(1));
    }
    bench.fail_over(false);
    assert_eq!(bench.producer(init(Some(epoch(0)))), epoch(1));
    assert_eq!(bench.producer(init(Some(epoch(1)))), epoch(2));
    for stranger in [epoch(0), epoch(3), next_id()] {
        assert_eq!(bench.call(init(Some(stranger))), Err(TransactionError::ProducerFenced));
    }
    // Once it has begun a transaction, it knows its epoch. So this request is an old one.
    assert_eq!(bench.call(add(epoch(2), &[0], V1)), DONE);
    assert_eq!(bench.call(init(Some(epoch(1)))), Err(TransactionError::ProducerFenced));
    assert_eq!(bench.state(), Some(TransactionState::Ongoing));
}

#[test]
fn a_producer_without_epochs_left_gets_a_new_id() {
    let check = |from: i16, current: Option<Producer>, expected: Producer| {
        let mut bench = bench_at(epoch(from));
        assert_eq!(bench.producer(init(current)), expected);
        if current.is_some() {
            assert_eq!(bench.producer(init(current)), expected, "the first answer was lost");
        }
    };
    check(32_765, None, epoch(32_766));
    check(32_765, Some(epoch(32_765)), epoch(32_766));
    check(32_766, None, next_id());
    check(32_766, Some(epoch(32_766)), next_id());
}

#[test]
fn a_new_producer_waits_until_the_open_transaction_is_aborted() {
    for version in [V1, V2] {
        let mut bench = Bench::new();
        bench.auto_markers = false;
        let old = bench.begin(version);
        let started = bench.send(init(None));
        bench.assert_waiting(started);
        let aborted = DecidedTransaction {
            transactional_id: TransactionalId::new(ID),
            producer: epoch(1),
            is_commit: false,
            coordinator_epoch: LEADER_EPOCH.0,
            raises_epoch: true,
            partitions: partitions(&[0]),
        };
        assert_eq!(bench.decided, [aborted]);
        assert_eq!(bench.call(commit(old, version)), Err(TransactionError::ProducerFenced));
        bench.markers_written();
        assert_eq!(bench.take(started), Some(Ok(Answer::Producer(epoch(2)))));
        assert_eq!(bench.call(add(old, &[0], version)), Err(TransactionError::ProducerFenced));
    }
}

#[test]
fn a_producer_that_recovers_gives_up_its_own_transaction() {
    let check = |from: i16, expected: Producer| {
        let mut bench = bench_at(epoch(from));
        assert_eq!(bench.call(add(epoch(from), &[0], V1)), DONE);
        bench.auto_markers = false;
        let recovered = bench.send(init(Some(epoch(from))));
        bench.assert_waiting(recovered);
        assert_eq!(bench.decided[0].producer, epoch(from + 1));
        bench.auto_markers = true;
        bench.markers_written();
        // Without an epoch left, retrying the request with a new id.
        let answer = bench.take(recovered);
        assert!(
            answer == Some(Ok(Answer::Producer(expected))) || answer == Some(Ok(Answer::NeedsProducerId))
        );
        assert_eq!(bench.producer(init(Some(epoch(from)))), expected);
        assert_eq!(bench.producer(init(Some(epoch(from)))), expected);
    };
    check(0, epoch(1));
    check(32_765, epoch(32_766));
    check(32_766, next_id());
}

#[test]
fn partitions_are_added_to_the_transaction_of_the_current_producer() {
    let mut bench = Bench::new();
    let mapping = Err(TransactionError::InvalidProducerIdMapping);
    for version in [V1, V2] {
        assert_eq!(bench.call(add(epoch(0), &[0], version)), mapping, "unknown id");
    }
    let producer = bench.producer(init(None));
    assert_eq!(bench.call(add(next_id(), &[0], V1)), mapping);
    assert_eq!(bench.call(add(epoch(1), &[0], V1)), Err(TransactionError::ProducerFenced));
    assert_eq!(bench.state(), Some(TransactionState::Empty));

    bench.advance_ms(500);
    assert_eq!(bench.call(add(producer, &[0, 2], V1)), DONE);
    bench.advance_ms(500);
    assert_eq!(bench.call(add(producer, &[1, 2], V1)), DONE);
    let written = bench.log.len();
    assert_eq!(bench.call(add(producer, &[0, 1], V1)), DONE);
    assert_eq!(bench.log.len(), written, "nothing has changed");
    let described = bench.describe().unwrap();
    assert_eq!(described.partitions, partitions(&[0, 1, 2]));
    assert_eq!(described.start_ms, Some(START_MS + 1_500));

    assert_eq!(bench.producer(commit(producer, V1)), producer);
    bench.advance_ms(500);
    assert_eq!(bench.call(add(producer, &[3], V1)), DONE);
    let described = bench.describe().unwrap();
    assert_eq!((described.partitions, described.start_ms), (partitions(&[3]), Some(START_MS + 2_500)));
}

#[test]
fn partitions_are_verified_without_a_change() {
    let mut bench = Bench::new();
    let mapping = Err(TransactionError::InvalidProducerIdMapping);
    assert_eq!(bench.call(verify(epoch(0), &[0])), mapping, "unknown id");
    let producer = bench.begin(V1);
    let written = bench.log.len();
    let not_added = Err(TransactionError::NotAdded);
    let verified = |results: &[_]| Ok(Answer::Verified(results.to_vec()));
    assert_eq!(bench.call(verify(producer, &[1, 0])), verified(&[not_added, Ok(())]));
    assert_eq!(bench.call(verify(next_id(), &[0])), mapping);
    assert_eq!(bench.log.len(), written);
    // A batch of the transaction that ends must not wait: it would become a part of the next one.
    bench.auto_markers = false;
    assert_eq!(bench.producer(abort(producer, V1)), producer);
    let next = bench.send(add(producer, &[0], V1));
    assert_eq!(bench.call(verify(producer, &[0])), Err(TransactionError::ConcurrentTransactions));
    bench.markers_written();
    assert_eq!(bench.take(next), Some(DONE));
    assert_eq!(bench.call(verify(producer, &[0])), verified(&[Ok(())]));
}
