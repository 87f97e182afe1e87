//! Tests of Kafka's rules for idempotent producers.

use millstream_base::ids::LeaderEpoch;

use super::*;
use crate::batch::Marker;

const ID: ProducerId = ProducerId(7);

fn stamp(epoch: i16, base_sequence: i32) -> ProducerBatch {
    ProducerBatch { id: ID, epoch: ProducerEpoch(epoch), base_sequence }
}

fn meta(epoch: i16, base_sequence: i32, base_offset: i64, count: i64) -> BatchMeta {
    BatchMeta {
        base_offset: Offset(base_offset),
        last_offset: Offset(base_offset + count - 1),
        leader_epoch: LeaderEpoch(0),
        max_timestamp: 0,
        length: 100,
        producer: Some(stamp(epoch, base_sequence)),
        is_transactional: false,
        is_control: false,
        marker: None,
    }
}

fn transactional(epoch: i16, base_sequence: i32, base_offset: i64) -> BatchMeta {
    BatchMeta { is_transactional: true, ..meta(epoch, base_sequence, base_offset, 1) }
}

fn marker(epoch: i16, offset: i64, is_commit: bool) -> BatchMeta {
    let marker = Some(Marker { is_commit, coordinator_epoch: 3 });
    BatchMeta { is_control: true, marker, ..transactional(epoch, -1, offset) }
}

/// Returns the states after batches of (epoch, base sequence, base offset, records). Each offset takes 10 ms.
fn states(batches: &[(i16, i32, i64, i64)]) -> ProducerStates {
    let mut states = ProducerStates::default();
    for (epoch, sequence, offset, count) in batches {
        states.update(&meta(*epoch, *sequence, *offset, *count), offset * 10);
    }
    states
}

fn out_of_order(found: i32, last: i32) -> Result<ProducerCheck, ProducerCheckError> {
    Err(ProducerCheckError::OutOfOrderSequence { found, last })
}

fn duplicate(base: i64, last: i64) -> Result<ProducerCheck, ProducerCheckError> {
    Ok(ProducerCheck::Duplicate { base_offset: Offset(base), last_offset: Offset(last) })
}

#[test]
fn the_next_sequence_is_new_and_a_gap_is_not() {
    let states = states(&[(0, 0, 0, 5)]);
    assert_eq!(states.check(&stamp(0, 5), 0), Ok(ProducerCheck::New));
    assert_eq!(states.check(&stamp(0, 6), 0), out_of_order(6, 4));
    assert_eq!(states.check(&stamp(0, 4), 0), out_of_order(4, 4));
}

#[test]
fn an_unknown_producer_may_start_anywhere() {
    let states = ProducerStates::default();
    assert_eq!(states.check(&stamp(0, 0), 0), Ok(ProducerCheck::New));
    assert_eq!(states.check(&stamp(3, 1_234), 9), Ok(ProducerCheck::New));
}

#[test]
fn the_last_five_batches_are_recognised() {
    let states =
        states(&[(0, 0, 0, 2), (0, 2, 2, 2), (0, 4, 4, 2), (0, 6, 6, 2), (0, 8, 8, 2), (0, 10, 10, 2)]);
    assert_eq!(states.check(&stamp(0, 2), 1), duplicate(2, 3));
    assert_eq!(states.check(&stamp(0, 10), 1), duplicate(10, 11));
    assert_eq!(states.check(&stamp(0, 0), 1), out_of_order(0, 11), "the sixth last is forgotten");
    assert_eq!(states.check(&stamp(0, 2), 0), out_of_order(2, 11), "other length, other batch");
}

#[test]
fn a_newer_epoch_starts_at_zero_and_fences_the_older() {
    let mut states = states(&[(1, 0, 0, 5)]);
    assert_eq!(states.check(&stamp(2, 5), 0), out_of_order(5, -1));
    assert_eq!(states.check(&stamp(2, 0), 0), Ok(ProducerCheck::New));
    let (found, current) = (ProducerEpoch(0), ProducerEpoch(1));
    assert_eq!(
        states.check(&stamp(0, 5), 0),
        Err(ProducerCheckError::InvalidProducerEpoch { found, current })
    );
    states.update(&meta(2, 0, 5, 1), 50);
    assert_eq!(states.check(&stamp(2, 1), 0), Ok(ProducerCheck::New));
    assert_eq!(states.check(&stamp(2, 0), 0), duplicate(5, 5));
    assert!(states.check(&stamp(1, 5), 0).is_err());
}

#[test]
fn sequences_wrap_around() {
    let mut states = states(&[(0, i32::MAX - 1, 0, 2)]);
    assert_eq!(states.check(&stamp(0, 0), 0), Ok(ProducerCheck::New));
    assert!(states.check(&stamp(0, 1), 0).is_err());
    states.update(&meta(0, 0, 2, 1), 20);
    assert_eq!(states.check(&stamp(0, i32::MAX - 1), 1), duplicate(0, 1));

    let within = stamp(0, i32::MAX - 1);
    assert_eq!(within.last_sequence(0), i32::MAX - 1);
    assert_eq!(within.last_sequence(1), i32::MAX);
    assert_eq!(within.last_sequence(2), 0);
    assert_eq!(within.last_sequence(4), 2);
}

#[test]
fn a_marker_raises_the_epoch_without_a_sequence() {
    let mut states = states(&[(0, 0, 0, 5)]);
    assert_eq!(states.update(&marker(1, 5, true), 50), None, "there was no transaction");
    assert_eq!(states.check(&stamp(1, 0), 0), Ok(ProducerCheck::New));
    assert_eq!(states.check(&stamp(1, 5), 0), out_of_order(5, -1));
    assert!(states.check(&stamp(0, 5), 0).is_err());
}

#[test]
fn a_transaction_is_open_from_its_first_batch_to_its_marker() {
    let mut states = ProducerStates::default();
    for (sequence, offset) in [(0, 10), (1, 20)] {
        assert_eq!(states.update(&transactional(0, sequence, offset), 0), None);
        assert_eq!(states.first_open_offset(), Some(Offset(10)));
    }
    let (first_offset, marker_offset) = (Offset(10), Offset(30));
    let ended = EndedTransaction { producer_id: ID, first_offset, marker_offset, is_commit: false };
    assert_eq!(states.update(&marker(0, 30, false), 0), Some(ended));
    assert_eq!(states.first_open_offset(), None);
    assert_eq!(states.get(ID).unwrap().coordinator_epoch, 3);
    // The epoch is the same, so the sequences go on.
    assert_eq!(states.check(&stamp(0, 2), 0), Ok(ProducerCheck::New));
    assert_eq!(states.check(&stamp(0, 0), 0), duplicate(10, 10));
}

#[test]
fn a_marker_may_be_the_first_batch_of_its_producer() {
    let mut states = ProducerStates::default();
    assert_eq!(states.update(&marker(4, 0, false), 0), None);
    let state = states.get(ID).unwrap();
    assert_eq!((state.epoch, state.coordinator_epoch, state.transaction_start), (ProducerEpoch(4), 3, None));
}

#[test]
fn a_producer_with_an_open_transaction_is_never_forgotten() {
    let mut states = ProducerStates::default();
    states.update(&transactional(0, 0, 0), 0);
    states.expire(i64::MAX, 0);
    assert_eq!(states.len(), 1);
    for id in 100..=PRODUCERS_MAX as i64 + 100 {
        let producer = Some(ProducerBatch { id: ProducerId(id), ..stamp(0, 0) });
        states.update(&BatchMeta { producer, ..meta(0, 0, id, 1) }, id);
    }
    assert!(states.get(ID).is_some() && states.len() < PRODUCERS_MAX);
    states.update(&marker(0, 1_000_000, true), 0);
    states.expire(i64::MAX, 0);
    assert!(states.is_empty());
}

/// Otherwise, a new leader would refuse the producer's next batch because of the gap that the truncation made.
#[test]
fn any_sequence_may_follow_the_truncated_batches_of_a_transaction() {
    let mut states = ProducerStates::default();
    for sequence in 0..10 {
        states.update(&transactional(0, sequence, sequence.into()), 0);
    }
    states.truncate(Offset(3));
    assert_eq!(states.first_open_offset(), Some(Offset(0)));
    assert_eq!(states.check(&stamp(0, 3), 0), Ok(ProducerCheck::New));
    states.update(&marker(0, 3, true), 0);
    assert_eq!(states.check(&stamp(0, 3), 0), Ok(ProducerCheck::New));
}

#[test]
fn expiration_counts_from_the_last_batch() {
    let mut states = states(&[(0, 0, 0, 5), (0, 5, 100, 1)]);
    states.expire(1_499, 500);
    assert_eq!(states.len(), 1);
    states.expire(1_500, 500);
    assert!(states.is_empty());
    assert_eq!(states.check(&stamp(0, 99), 0), Ok(ProducerCheck::New));
}

#[test]
fn truncation_forgets_the_removed_batches() {
    let mut cut = states(&[(0, 0, 0, 5), (0, 5, 5, 5)]);
    cut.truncate(Offset(7));
    assert_eq!(cut.check(&stamp(0, 5), 4), Ok(ProducerCheck::New), "cut off, so not a duplicate");
    cut.truncate(Offset(0));
    assert!(cut.is_empty());
}

#[test]
fn the_number_of_producers_is_limited() {
    let mut states = ProducerStates::default();
    for id in 0..PRODUCERS_MAX as i64 + 1 {
        let mut batch = meta(0, 0, id, 1);
        batch.producer = Some(ProducerBatch { id: ProducerId(id), ..stamp(0, 0) });
        states.update(&batch, id);
    }
    assert!(states.len() <= PRODUCERS_MAX);
    assert!(states.get(ProducerId(0)).is_none(), "the longest idle goes first");
    assert!(states.get(ProducerId(PRODUCERS_MAX as i64)).is_some());
}
