//! A log's state in a checkpoint.

use millstream_base::ids::{
    LeaderEpoch, Offset, PartitionIndex, Producer, ProducerEpoch, ProducerId, TopicId, TopicIdPartition,
};
use uuid::Uuid;

use super::packed::{MalformedRow, PackedReader, PackedWriter, add};
use crate::producer_states::{AppendedBatch, PRODUCER_BATCHES_MAX, ProducerState, ProducerStates};
use crate::recent_markers::{RecentMarker, RecentMarkers};
use crate::state::LogState;

/// Version 1 has no transactions.
const CHECKPOINT_ROW_VERSION: u8 = 2;

/// First offset of a producer's transaction if none is open.
const NO_TRANSACTION: i64 = -1;
/// Offset of the newest marker that was forgotten if there was none.
const NO_MARKER: i64 = -1;

pub(crate) fn encode_checkpoint(tp: &TopicIdPartition, state: &LogState) -> Vec<u8> {
    let mut row = PackedWriter::new(CHECKPOINT_ROW_VERSION);
    row.raw(tp.topic_id.0.as_bytes());
    row.signed(i64::from(tp.partition.0));
    row.signed(state.log_start_offset.0);
    row.signed(state.log_end_offset.0);
    let epochs = state.leader_epochs.entries();
    row.varint(epochs.len() as u64);
    for (epoch, start) in epochs {
        row.signed(i64::from(epoch.0));
        row.signed(start.0);
    }
    encode_producers(&mut row, &state.producer_states);
    encode_markers(&mut row, &state.recent_markers);
    row.signed(state.recent_markers.forgotten.map_or(NO_MARKER, |offset| offset.0));
    row.u8(u8::from(state.lacks_transactions));
    row.finish()
}

pub(super) fn encode_producers(row: &mut PackedWriter, producers: &ProducerStates) {
    row.varint(producers.len() as u64);
    for (id, producer) in producers.iter() {
        row.signed(id.0);
        row.signed(i64::from(producer.epoch.0));
        row.signed(producer.last_append_ms);
        row.u8(producer.batches.len() as u8);
        for batch in &producer.batches {
            row.signed(i64::from(batch.base_sequence));
            row.signed(i64::from(batch.last_sequence));
            row.signed(batch.base_offset.0);
            row.varint((batch.last_offset.0 - batch.base_offset.0) as u64);
        }
        row.signed(producer.transaction_start.map_or(NO_TRANSACTION, |first_offset| first_offset.0));
        row.signed(i64::from(producer.coordinator_epoch));
    }
}

fn encode_markers(row: &mut PackedWriter, markers: &RecentMarkers) {
    let markers = markers.iter();
    row.varint(markers.len() as u64);
    let mut next = 0;
    for marker in markers {
        row.varint((marker.offset.0 - next) as u64);
        next = marker.offset.0 + 1;
        row.varint((marker.offset.0 - marker.first_offset.0) as u64);
        row.signed(marker.producer.id.0);
        row.signed(i64::from(marker.producer.epoch.0));
    }
}

pub(crate) fn decode_checkpoint(row: &[u8]) -> Result<(TopicIdPartition, LogState), MalformedRow> {
    let (version, mut row) = PackedReader::up_to(row, CHECKPOINT_ROW_VERSION)?;
    let has_transactions = version >= CHECKPOINT_ROW_VERSION;
    let topic_id = TopicId(Uuid::from_bytes(row.raw()?));
    let partition = PartitionIndex(row.narrow_signed()?);
    let log_start_offset = Offset(row.signed()?);
    let log_end_offset = Offset(row.signed()?);
    if log_start_offset > log_end_offset || log_start_offset < Offset::ZERO {
        return Err(MalformedRow::Range);
    }
    let mut state = LogState { log_start_offset, log_end_offset, ..LogState::default() };
    for _ in 0..row.varint()? {
        state.leader_epochs.assign(LeaderEpoch(row.narrow_signed()?), Offset(row.signed()?));
    }
    state.producer_states = decode_producers(&mut row, has_transactions)?;
    if has_transactions {
        state.recent_markers = decode_markers(&mut row)?;
        state.recent_markers.forgotten = Some(row.signed()?).filter(|offset| *offset >= 0).map(Offset);
        state.lacks_transactions = row.u8()? != 0;
    }
    row.end()?;
    Ok((TopicIdPartition { topic_id, partition }, state))
}

pub(super) fn decode_producers(
    row: &mut PackedReader<'_>,
    has_transactions: bool,
) -> Result<ProducerStates, MalformedRow> {
    let mut producers = ProducerStates::default();
    for _ in 0..row.varint()? {
        let id = ProducerId(row.signed()?);
        producers.insert(id, decode_producer(row, has_transactions)?);
    }
    Ok(producers)
}

fn decode_producer(
    row: &mut PackedReader<'_>,
    has_transactions: bool,
) -> Result<ProducerState, MalformedRow> {
    let epoch = ProducerEpoch(row.narrow_signed()?);
    let last_append_ms = row.signed()?;
    let count = row.u8()?;
    if usize::from(count) > PRODUCER_BATCHES_MAX {
        return Err(MalformedRow::Range);
    }
    let mut producer = ProducerState::new(epoch, last_append_ms);
    for _ in 0..count {
        let base_sequence = row.narrow_signed()?;
        let last_sequence = row.narrow_signed()?;
        let base_offset = row.signed()?;
        let last_offset = Offset(add(base_offset, row.narrow()?)?);
        producer.batches.push_back(AppendedBatch {
            base_sequence,
            last_sequence,
            base_offset: Offset(base_offset),
            last_offset,
        });
    }
    if has_transactions {
        producer.transaction_start = Some(row.signed()?).filter(|first| *first >= 0).map(Offset);
        producer.coordinator_epoch = row.narrow_signed()?;
    }
    Ok(producer)
}

fn decode_markers(row: &mut PackedReader<'_>) -> Result<RecentMarkers, MalformedRow> {
    let mut markers = RecentMarkers::default();
    let mut next = 0;
    for _ in 0..row.varint()? {
        let offset = add(next, row.narrow()?)?;
        next = add(offset, 1)?;
        let first_offset = offset - row.narrow::<i64>()?;
        if first_offset < 0 {
            return Err(MalformedRow::Range);
        }
        let producer = Producer { id: ProducerId(row.signed()?), epoch: ProducerEpoch(row.narrow_signed()?) };
        markers.push(RecentMarker { offset: Offset(offset), producer, first_offset: Offset(first_offset) });
    }
    Ok(markers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{BatchMeta, Marker, ProducerBatch};
    use crate::state::Change;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_state_round_trips(batches in proptest::collection::vec(
            (1..1000i64, 0..9i32, any::<i64>(), 0..6i64, 0..3i16, 0..i32::MAX, any::<(bool, bool)>()), 0..60,
        ), cut in 0..2000i64) {
            let mut state = LogState::default();
            for (count, epoch, now_ms, id, producer_epoch, base_sequence, (is_transactional, is_marker)) in batches {
                let producer = ProducerBatch {
                    id: ProducerId(id), epoch: ProducerEpoch(producer_epoch), base_sequence,
                };
                state.fold(&Change::Append(BatchMeta {
                    base_offset: state.log_end_offset,
                    last_offset: state.log_end_offset.plus(count - 1),
                    leader_epoch: LeaderEpoch(epoch),
                    max_timestamp: 0,
                    length: 100,
                    producer: Some(producer),
                    is_transactional,
                    is_control: id == 5 || is_marker,
                    marker: is_marker.then_some(Marker { is_commit: false, coordinator_epoch: epoch }),
                }), now_ms);
            }
            state.fold(&Change::AdvanceLogStart(Offset(cut).min(state.log_end_offset)), 0);
            let tp = TopicIdPartition { topic_id: TopicId(Uuid::from_u128(9)), partition: PartitionIndex(3) };
            prop_assert_eq!(decode_checkpoint(&encode_checkpoint(&tp, &state)).unwrap(), (tp, state));
        }

        #[test]
        fn malformed_rows_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            for version in 1..=CHECKPOINT_ROW_VERSION {
                let mut row = PackedWriter::new(version);
                row.raw(&bytes);
                let _ = decode_checkpoint(&row.finish());
            }
        }
    }
}
