//! The requests of a producer whose transaction has timed out. The answers are those of Kafka 4.4.

use super::*;

const FENCED: Reply = Err(TransactionError::ProducerFenced);

/// Returns a shard in which the transaction of this producer has timed out.
fn timed_out(producer: Producer, version: TransactionVersion) -> Bench {
    let mut bench = bench_at(producer);
    assert_eq!(bench.call(add(producer, &[0], version)), DONE);
    bench.advance_ms(TIMEOUT_MS as u64);
    assert_eq!(bench.state(), Some(TransactionState::CompleteAbort));
    bench
}

#[test]
fn a_transaction_that_has_timed_out_is_neither_continued_nor_committed() {
    for version in [V1, V2] {
        let mut bench = timed_out(epoch(0), version);
        let written = bench.log.len();
        for late in [add(epoch(0), &[1], version), verify(epoch(0), &[0]), commit(epoch(0), V1)] {
            assert_eq!(bench.call(late), FENCED);
        }
        assert_eq!(bench.call(abort(epoch(0), V1)), FENCED, "the answer could not tell the new epoch");
        assert_eq!(bench.call(commit(epoch(0), V2)), Err(TransactionError::InvalidState));
        assert_eq!(bench.log.len(), written);
    }
}

#[test]
fn a_producer_recovers_from_a_timeout_also_at_another_coordinator() {
    // The markers have the last epoch, which no client gets.
    for (old, next) in [(epoch(0), epoch(1)), (epoch(32_766), next_id())] {
        for (version, fails_over) in [(V1, false), (V1, true), (V2, false), (V2, true)] {
            let mut bench = timed_out(old, version);
            if fails_over {
                bench.fail_over(false);
            }
            for _first_answer_was_lost in [false, true] {
                let recovery = if version == V2 { abort(old, V2) } else { init(Some(old)) };
                assert_eq!(bench.producer(recovery), next, "{version:?}");
            }
            assert_eq!(bench.call(add(next, &[1], version)), DONE);
            assert!(bench.call(abort(old, V2)).is_err(), "a delayed abort");
            bench.producer(commit(next, version));
            assert_eq!(bench.state(), Some(TransactionState::CompleteCommit));
        }
    }
}

#[test]
fn a_new_producer_id_waits_for_the_markers_of_the_timeout() {
    let last = epoch(32_766);
    let mut bench = bench_at(last);
    assert_eq!(bench.call(add(last, &[0], V2)), DONE);
    bench.auto_markers = false;
    bench.advance_ms(TIMEOUT_MS as u64);
    let aborted = bench.send(abort(last, V2));
    bench.assert_waiting(aborted);
    assert_eq!(bench.decided[0].producer, epoch(32_767));
    bench.markers_written();
    assert_eq!(bench.producer(abort(last, V2)), next_id());
}

#[test]
fn a_producer_that_was_replaced_stays_fenced() {
    for version in [V1, V2] {
        let assert_fenced = |bench: &mut Bench| {
            for late in [abort(epoch(0), V2), commit(epoch(0), V2), init(Some(epoch(0)))] {
                assert_eq!(bench.call(late), FENCED);
            }
        };
        let mut bench = timed_out(epoch(0), version);
        let second = bench.producer(init(None));
        assert_fenced(&mut bench);
        bench.fail_over(false);
        assert_fenced(&mut bench);
        // The timeout of the second producer lets only that one recover.
        assert_eq!(bench.call(add(second, &[0], version)), DONE);
        bench.advance_ms(TIMEOUT_MS as u64);
        assert_fenced(&mut bench);
        assert_eq!(bench.producer(init(Some(second))), epoch(3));
    }
}
