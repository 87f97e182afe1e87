//! The entries of a commit: its appends and other changes, in order.

use millstream_base::ids::{
    LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicId, TopicIdPartition,
};
use uuid::Uuid;

use super::checkpoint::{decode_producers, encode_producers};
use super::packed::{MalformedRow, PackedReader, PackedWriter, add};
use crate::LogNumber;
use crate::batch::{BatchMeta, Marker, ProducerBatch};
use crate::state::Change;

/// Version 1 has no markers.
const ENTRIES_ROW_VERSION: u8 = 2;

const TAG_BATCHES: u8 = 1;
const TAG_CREATE: u8 = 2;
const TAG_DELETE: u8 = 3;
const TAG_TRUNCATE: u8 = 4;
const TAG_LOG_START: u8 = 5;
const TAG_RESTART: u8 = 6;
const TAG_REMOVE_SEGMENT: u8 = 7;
const TAG_ADD_SEGMENT: u8 = 8;
const TAG_PRODUCERS: u8 = 9;

const FLAG_PRODUCER: u8 = 1;
const FLAG_TRANSACTIONAL: u8 = 2;
const FLAG_CONTROL: u8 = 4;
const FLAG_ABORT: u8 = 8;
const FLAG_COMMIT: u8 = 16;
const FLAGS: u8 = FLAG_PRODUCER | FLAG_TRANSACTIONAL | FLAG_CONTROL | FLAG_ABORT | FLAG_COMMIT;

/// One change in a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Entry {
    Create(LogNumber, TopicIdPartition),
    Delete(LogNumber),
    Change(LogNumber, Change),
    /// The segment has no live data. Its file is removed once this is synced.
    RemoveSegment(u32),
    /// A compacted segment takes effect.
    AddSegment(u32),
}

/// Encodes the entries of a commit. Consecutive batches of one log share their common fields.
pub(crate) struct EntriesEncoder {
    row: PackedWriter,
    run: Option<Run>,
}

/// Consecutive batches of one log: the fields of the last one, to which the next one is encoded as a difference.
struct Run {
    log: LogNumber,
    next_offset: i64,
    leader_epoch: i32,
    max_timestamp: i64,
}

impl EntriesEncoder {
    /// `position` is that of the commit's first batch. The others follow without a gap.
    pub(crate) fn new(position: u64) -> Self {
        let mut row = PackedWriter::new(ENTRIES_ROW_VERSION);
        row.varint(position);
        Self { row, run: None }
    }

    pub(crate) fn push(&mut self, entry: &Entry) {
        match entry {
            Entry::Change(log, Change::Append(batch)) => return self.push_batch(*log, batch),
            Entry::Create(log, tp) => {
                self.tag(TAG_CREATE, log.0);
                self.row.raw(tp.topic_id.0.as_bytes());
                self.row.signed(i64::from(tp.partition.0));
            }
            Entry::Delete(log) => self.tag(TAG_DELETE, log.0),
            Entry::RemoveSegment(number) => self.tag(TAG_REMOVE_SEGMENT, *number),
            Entry::AddSegment(number) => self.tag(TAG_ADD_SEGMENT, *number),
            Entry::Change(log, Change::Truncate(offset)) => self.offset(TAG_TRUNCATE, *log, *offset),
            Entry::Change(log, Change::AdvanceLogStart(offset)) => self.offset(TAG_LOG_START, *log, *offset),
            Entry::Change(log, Change::Restart(offset)) => self.offset(TAG_RESTART, *log, *offset),
            Entry::Change(log, Change::Producers(producers)) => {
                self.tag(TAG_PRODUCERS, log.0);
                encode_producers(&mut self.row, producers);
            }
        }
        self.run = None;
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        self.row.finish()
    }

    fn tag(&mut self, tag: u8, number: u32) {
        self.row.u8(tag);
        self.row.varint(u64::from(number));
    }

    fn offset(&mut self, tag: u8, log: LogNumber, offset: Offset) {
        self.tag(tag, log.0);
        self.row.signed(offset.0);
    }

    /// Encodes a batch. If the batch before it has the same log, the log number is omitted and the fields are
    /// differences.
    fn push_batch(&mut self, log: LogNumber, batch: &BatchMeta) {
        let run = match self.run.take() {
            Some(run) if run.log == log => {
                self.row.u8(0);
                run
            }
            _ => {
                self.tag(TAG_BATCHES, log.0);
                Run { log, next_offset: 0, leader_epoch: 0, max_timestamp: 0 }
            }
        };
        let mut flags = 0;
        flags |= if batch.producer.is_some() { FLAG_PRODUCER } else { 0 };
        flags |= if batch.is_transactional { FLAG_TRANSACTIONAL } else { 0 };
        flags |= if batch.is_control { FLAG_CONTROL } else { 0 };
        flags |= match batch.marker {
            Some(Marker { is_commit: true, .. }) => FLAG_COMMIT,
            Some(Marker { is_commit: false, .. }) => FLAG_ABORT,
            None => 0,
        };
        let row = &mut self.row;
        row.u8(flags);
        row.signed(batch.base_offset.0.wrapping_sub(run.next_offset));
        row.varint((batch.last_offset.0 - batch.base_offset.0) as u64);
        row.varint(u64::from(batch.length));
        row.signed(batch.max_timestamp.wrapping_sub(run.max_timestamp));
        row.signed(i64::from(batch.leader_epoch.0) - i64::from(run.leader_epoch));
        if let Some(producer) = &batch.producer {
            row.signed(producer.id.0);
            row.signed(i64::from(producer.epoch.0));
            row.signed(i64::from(producer.base_sequence));
        }
        if let Some(marker) = &batch.marker {
            row.signed(i64::from(marker.coordinator_epoch));
        }
        self.run = Some(Run {
            log,
            next_offset: batch.end_offset().0,
            leader_epoch: batch.leader_epoch.0,
            max_timestamp: batch.max_timestamp,
        });
    }
}

/// Calls `each` with each entry of a commit and a position: of the entry's batch, or of the next batch if the entry
/// has none. Returns the position after the commit's last batch.
pub(crate) fn decode_entries(row: &[u8], mut each: impl FnMut(Entry, u64)) -> Result<u64, MalformedRow> {
    let (_, mut row) = PackedReader::up_to(row, ENTRIES_ROW_VERSION)?;
    let mut position = row.varint()?;
    let mut run: Option<Run> = None;
    while !row.is_empty() {
        let tag = row.u8()?;
        let number = match (tag, &run) {
            (0, Some(run)) => run.log.0,
            (0, None) => return Err(MalformedRow::Tag(0)),
            _ => row.narrow()?,
        };
        let log = LogNumber(number);
        let entry = match tag {
            0 | TAG_BATCHES => {
                let previous = if tag == 0 { run.take() } else { None };
                let (batch, next) = decode_batch(&mut row, log, previous)?;
                run = Some(next);
                let here = position;
                position = position.checked_add(u64::from(batch.length)).ok_or(MalformedRow::Range)?;
                each(Entry::Change(log, Change::Append(batch)), here);
                continue;
            }
            TAG_CREATE => {
                let topic_id = TopicId(Uuid::from_bytes(row.raw()?));
                let partition = PartitionIndex(row.narrow_signed()?);
                Entry::Create(log, TopicIdPartition { topic_id, partition })
            }
            TAG_DELETE => Entry::Delete(log),
            TAG_REMOVE_SEGMENT => Entry::RemoveSegment(number),
            TAG_ADD_SEGMENT => Entry::AddSegment(number),
            TAG_TRUNCATE => Entry::Change(log, Change::Truncate(Offset(row.signed()?))),
            TAG_LOG_START => Entry::Change(log, Change::AdvanceLogStart(Offset(row.signed()?))),
            TAG_RESTART => Entry::Change(log, Change::Restart(Offset(row.signed()?))),
            TAG_PRODUCERS => Entry::Change(log, Change::Producers(decode_producers(&mut row, true)?.into())),
            tag => return Err(MalformedRow::Tag(tag)),
        };
        run = None;
        each(entry, position);
    }
    Ok(position)
}

fn decode_batch(
    row: &mut PackedReader<'_>,
    log: LogNumber,
    run: Option<Run>,
) -> Result<(BatchMeta, Run), MalformedRow> {
    let run = run.unwrap_or(Run { log, next_offset: 0, leader_epoch: 0, max_timestamp: 0 });
    let flags = row.u8()?;
    if flags & !FLAGS != 0 {
        return Err(MalformedRow::Tag(flags));
    }
    let base_offset = run.next_offset.wrapping_add(row.signed()?);
    let last_offset = add(base_offset, row.narrow::<i32>()?.into())?;
    let end_offset = add(last_offset, 1)?;
    if base_offset < 0 {
        return Err(MalformedRow::Range);
    }
    let length = row.narrow()?;
    let max_timestamp = run.max_timestamp.wrapping_add(row.signed()?);
    let leader_epoch = add(run.leader_epoch.into(), row.signed()?)?;
    let leader_epoch = i32::try_from(leader_epoch).map_err(|_| MalformedRow::Range)?;
    let producer = if flags & FLAG_PRODUCER == 0 {
        None
    } else {
        Some(ProducerBatch {
            id: ProducerId(row.signed()?),
            epoch: ProducerEpoch(row.narrow_signed()?),
            base_sequence: row.narrow_signed()?,
        })
    };
    let marker = match flags & (FLAG_ABORT | FLAG_COMMIT) {
        0 => None,
        FLAG_ABORT => Some(Marker { is_commit: false, coordinator_epoch: row.narrow_signed()? }),
        FLAG_COMMIT => Some(Marker { is_commit: true, coordinator_epoch: row.narrow_signed()? }),
        _ => return Err(MalformedRow::Tag(flags)),
    };
    let batch = BatchMeta {
        base_offset: Offset(base_offset),
        last_offset: Offset(last_offset),
        leader_epoch: LeaderEpoch(leader_epoch),
        max_timestamp,
        length,
        producer,
        is_transactional: flags & FLAG_TRANSACTIONAL != 0,
        is_control: flags & FLAG_CONTROL != 0,
        marker,
    };
    Ok((batch, Run { log, next_offset: end_offset, leader_epoch, max_timestamp }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn any_batch() -> impl Strategy<Value = BatchMeta> {
        let marker = any::<(bool, i32)>()
            .prop_map(|(is_commit, coordinator_epoch)| Marker { is_commit, coordinator_epoch });
        (
            0..i64::MAX - 2_000_000_000,
            0..i32::MAX,
            any::<u32>(),
            any::<i64>(),
            any::<i32>(),
            proptest::option::of((any::<i64>(), any::<i16>(), any::<i32>())),
            any::<(bool, bool)>(),
            proptest::option::of(marker),
        )
            .prop_map(|(base, delta, length, max_timestamp, epoch, producer, flags, marker)| {
                BatchMeta {
                    base_offset: Offset(base),
                    last_offset: Offset(base + i64::from(delta.min(1_000_000_000))),
                    leader_epoch: LeaderEpoch(epoch),
                    max_timestamp,
                    length,
                    producer: producer.map(|(id, epoch, base_sequence)| ProducerBatch {
                        id: ProducerId(id),
                        epoch: ProducerEpoch(epoch),
                        base_sequence,
                    }),
                    is_transactional: flags.0,
                    is_control: flags.1,
                    marker,
                }
            })
    }

    fn any_entry() -> impl Strategy<Value = Entry> {
        let log = (0..4u32).prop_map(LogNumber);
        let batch = (log.clone(), any_batch()).prop_map(|(log, b)| Entry::Change(log, Change::Append(b)));
        let offset = any::<i64>().prop_map(Offset);
        prop_oneof![
            6 => batch,
            1 => (log.clone(), any::<(u128, i32)>()).prop_map(|(log, (id, partition))| {
                let topic_id = TopicId(Uuid::from_u128(id));
                Entry::Create(log, TopicIdPartition { topic_id, partition: PartitionIndex(partition) })
            }),
            1 => log.clone().prop_map(Entry::Delete),
            1 => any::<u32>().prop_map(Entry::RemoveSegment),
            1 => any::<u32>().prop_map(Entry::AddSegment),
            1 => (log.clone(), offset.clone()).prop_map(|(l, o)| Entry::Change(l, Change::Truncate(o))),
            1 => (log.clone(), offset.clone()).prop_map(|(l, o)| Entry::Change(l, Change::AdvanceLogStart(o))),
            1 => (log, offset).prop_map(|(l, o)| Entry::Change(l, Change::Restart(o))),
        ]
    }

    proptest! {
        #[test]
        fn entries_round_trip(entries in proptest::collection::vec(any_entry(), 0..40), start in 0..1u64 << 40) {
            let mut encoder = EntriesEncoder::new(start);
            entries.iter().for_each(|entry| encoder.push(entry));
            let row = encoder.finish();

            let mut expected_position = start;
            let mut found = Vec::new();
            let end = decode_entries(&row, |entry, position| {
                assert_eq!(position, expected_position);
                if let Entry::Change(_, Change::Append(batch)) = &entry {
                    expected_position += u64::from(batch.length);
                }
                found.push(entry);
            }).unwrap();
            prop_assert_eq!(found, entries);
            prop_assert_eq!(end, expected_position);
        }

        #[test]
        fn malformed_rows_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            // Rows with a valid checksum, as an attacker or a later release would make them.
            for version in 1..=ENTRIES_ROW_VERSION {
                let mut row = PackedWriter::new(version);
                row.raw(&bytes);
                let _ = decode_entries(&row.finish(), |_, _| {});
            }
            let _ = decode_entries(&bytes, |_, _| {});
        }
    }
}
