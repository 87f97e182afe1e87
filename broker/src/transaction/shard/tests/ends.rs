//! The ends of transactions, by clients and by time.

use super::*;

/// A request that ends a transaction: with the current epoch or with the one before, and with this outcome.
#[derive(Debug, Clone, Copy)]
struct End {
    is_current: bool,
    is_commit: bool,
}

/// Sends the request in a state that was reached with this version. The result has the number of epochs by which the
/// client's epoch is raised.
fn end_in(
    state: TransactionState,
    version: TransactionVersion,
    request: End,
) -> Result<i16, TransactionError> {
    let mut bench = Bench::new();
    bench.producer(init(None));
    let mut producer = bench.producer(init(Some(epoch(0))));
    bench.auto_markers = !state.is_decided();
    if state != TransactionState::Empty {
        assert_eq!(bench.call(add(producer, &[0], version)), DONE);
    }
    if let Some(is_commit) = state.outcome() {
        producer = bench.producer(end(producer, is_commit, version));
    }
    assert_eq!(bench.state(), Some(state));
    let previous = epoch(producer.epoch.0 - 1);
    let sent = if request.is_current { producer } else { previous };
    let token = bench.send(end(sent, request.is_commit, version));
    // A request that waits for the markers is refused by then.
    bench.advance_ms(5_000);
    match bench.take(token) {
        Some(Ok(Answer::Producer(answered))) => Ok(answered.epoch.0 - producer.epoch.0),
        Some(Err(error)) => Err(error),
        other => panic!("{other:?}"),
    }
}

/// Each row has the results of an abort and a commit with the current epoch, and of both with the previous one.
#[test]
fn the_answer_to_an_end_depends_on_state_epoch_and_outcome() {
    use TransactionState::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};
    let check = |version, state, expected: [Result<i16, TransactionError>; 4]| {
        let requests = [(true, false), (true, true), (false, false), (false, true)];
        for ((is_current, is_commit), expected) in requests.into_iter().zip(expected) {
            let request = End { is_current, is_commit };
            assert_eq!(end_in(state, version, request), expected, "{version:?} {state} {request:?}");
        }
    };
    let fenced = Err(TransactionError::ProducerFenced);
    let invalid = Err(TransactionError::InvalidState);
    let waits = Err(TransactionError::ConcurrentTransactions);
    check(V1, Empty, [invalid, invalid, fenced, fenced]);
    check(V1, Ongoing, [Ok(0), Ok(0), fenced, fenced]);
    check(V1, PrepareAbort, [Ok(0), invalid, fenced, fenced]);
    check(V1, PrepareCommit, [invalid, Ok(0), fenced, fenced]);
    check(V1, CompleteAbort, [Ok(0), invalid, fenced, fenced]);
    check(V1, CompleteCommit, [invalid, Ok(0), fenced, fenced]);
    check(V2, Empty, [Ok(1), invalid, fenced, fenced]);
    check(V2, Ongoing, [Ok(1), Ok(1), fenced, fenced]);
    check(V2, PrepareAbort, [waits, waits, Ok(0), invalid]);
    check(V2, PrepareCommit, [waits, waits, invalid, Ok(0)]);
    check(V2, CompleteAbort, [Ok(1), invalid, Ok(0), invalid]);
    check(V2, CompleteCommit, [Ok(1), invalid, invalid, Ok(0)]);
}

#[test]
fn the_markers_have_the_raised_epoch() {
    for version in [V1, V2] {
        let mut bench = Bench::new();
        bench.auto_markers = false;
        let producer = bench.begin(version);
        let continues = bench.producer(commit(producer, version));
        let decided = DecidedTransaction {
            transactional_id: TransactionalId::new(ID),
            producer: continues,
            is_commit: true,
            coordinator_epoch: LEADER_EPOCH.0,
            raises_epoch: version == V2,
            partitions: partitions(&[0]),
        };
        assert_eq!(continues, epoch(i16::from(version == V2)));
        assert_eq!(bench.decided, [decided]);
    }
}

#[test]
fn the_next_transaction_waits_for_the_markers() {
    for version in [V1, V2] {
        let mut bench = Bench::new();
        bench.auto_markers = false;
        let producer = bench.begin(version);
        let producer = bench.producer(commit(producer, version));
        let added = bench.send(add(producer, &[1], version));
        bench.assert_waiting(added);
        bench.markers_written();
        assert_eq!(bench.take(added), Some(DONE));
        assert_eq!(bench.describe().unwrap().partitions, partitions(&[1]));
    }
    // A client that aborts the next transaction before it has a partition.
    let mut bench = Bench::new();
    bench.auto_markers = false;
    let producer = bench.begin(V2);
    let producer = bench.producer(commit(producer, V2));
    let aborted = bench.send(abort(producer, V2));
    bench.assert_waiting(aborted);
    bench.markers_written();
    assert_eq!(bench.take(aborted), Some(Ok(Answer::Producer(epoch(2)))));
}

/// An end that was delayed must not end a later transaction: KIP-890.
#[test]
fn a_delayed_end_does_not_end_a_later_transaction() {
    let mut bench = Bench::new();
    let first = bench.begin(V2);
    let second = bench.producer(commit(first, V2));
    assert_eq!(bench.call(add(second, &[1], V2)), DONE);
    for is_commit in [false, true] {
        assert_eq!(bench.call(end(first, is_commit, V2)), Err(TransactionError::ProducerFenced));
    }
    assert_eq!(bench.state(), Some(TransactionState::Ongoing));
}

#[test]
fn an_end_without_epochs_left_moves_to_a_new_id() {
    let last = epoch(32_766);
    let mut bench = bench_at(last);
    assert_eq!(bench.call(add(last, &[0], V2)), DONE);
    bench.auto_markers = false;
    assert_eq!(bench.producer(commit(last, V2)), next_id());
    assert_eq!(bench.decided[0].producer, epoch(32_767));
    assert_eq!(bench.producer(commit(last, V2)), next_id(), "the first answer was lost");
    let added = bench.send(add(next_id(), &[1], V2));
    bench.assert_waiting(added);
    // Another coordinator continues with the same ids.
    bench.fail_over(false);
    assert_eq!(bench.decided[0].producer, epoch(32_767));
    bench.markers_written();
    assert_eq!(bench.producer(commit(last, V2)), next_id());
    assert_eq!(bench.call(abort(last, V2)), Err(TransactionError::InvalidState));
    assert_eq!(bench.call(add(next_id(), &[1], V2)), DONE);
    assert_eq!(bench.call(commit(last, V2)), Err(TransactionError::InvalidProducerIdMapping));
    // Without partitions, there is no decision in between.
    let mut bench = bench_at(last);
    assert_eq!(bench.producer(abort(last, V2)), next_id());
    assert_eq!(bench.producer(abort(last, V2)), next_id());
}

#[test]
fn a_transaction_without_partitions_needs_no_markers() {
    for version in [V1, V2] {
        let mut bench = Bench::new();
        bench.auto_markers = false;
        let producer = bench.producer(init(None));
        assert_eq!(bench.call(add(producer, &[], version)), DONE);
        bench.producer(commit(producer, version));
        assert_eq!(bench.state(), Some(TransactionState::CompleteCommit));
        let producer = bench.producer(init(None));
        assert_eq!(bench.call(add(producer, &[], version)), DONE);
        bench.producer(init(None));
        assert!(bench.decided.is_empty());
    }
}

#[test]
fn a_transaction_is_aborted_after_its_timeout() {
    for version in [V1, V2] {
        let mut bench = Bench::new();
        let producer = bench.begin(version);
        bench.advance_ms(6_000);
        assert_eq!(bench.call(add(producer, &[1], version)), DONE, "this gives it no more time");
        bench.fail_over(false);
        bench.advance_ms(3_999);
        assert_eq!(bench.state(), Some(TransactionState::Ongoing));
        bench.auto_markers = false;
        bench.advance_ms(1);
        let markers = &bench.decided[0];
        assert_eq!((markers.producer, markers.is_commit, markers.raises_epoch), (epoch(1), false, true));
        bench.markers_written();
        assert_eq!(bench.state(), Some(TransactionState::CompleteAbort));
        assert_eq!(bench.producer(init(None)), epoch(2));
    }
}

/// Whatever part of its requests has reached the disk, a client that repeats the last one gets what it would have got.
#[test]
fn another_coordinator_continues_at_each_step() {
    for (version, is_commit) in [(V1, false), (V1, true), (V2, false), (V2, true)] {
        let mut bench = Bench::new();
        let producer = bench.begin(version);
        let expected = bench.producer(end(producer, is_commit, version));
        let states: Vec<_> = bench.log.iter().map(|record| record.value.as_ref().unwrap().state).collect();
        let outcome = |state: &TransactionState| state.outcome() == Some(is_commit);
        assert!(states.len() == 4 && states[2..].iter().all(outcome), "{states:?}");
        for length in 1..=4 {
            let mut next = Bench::with_log(config(), bench.log[..length].to_vec());
            if length == 1 {
                assert_eq!(next.call(add(producer, &[0], version)), DONE);
            }
            assert_eq!(next.producer(end(producer, is_commit, version)), expected);
            assert_eq!(next.state(), Some(states[3]));
        }
    }
}
