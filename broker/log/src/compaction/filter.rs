//! Removes records from a batch, for compaction.

use std::borrow::Cow;

use millstream_record::{Record, RecordBatch, RecordIter};

use super::TombstoneHold;
use crate::batch::{OPENED_BYTES_MAX, finish_replacement, replacement_builder};

/// Parameters of [`filter`].
pub(super) struct Filter {
    pub(super) now_ms: i64,
    pub(super) delete_retention_ms: i64,
    pub(super) tombstone_hold: Option<TombstoneHold>,
    /// Records at or after this offset are kept.
    pub(super) end: i64,
    /// True if the batch is kept even without records.
    pub(super) is_needed: bool,
}

impl Filter {
    /// Returns the delete horizon of tombstones and markers that have none yet.
    pub(super) fn new_horizon(&self) -> i64 {
        self.now_ms.saturating_add(self.delete_retention_ms)
    }

    /// True if the tombstone at this offset has stayed long enough.
    fn has_expired(&self, offset: i64, horizon: i64) -> bool {
        let hold = self.tombstone_hold.filter(|hold| offset >= hold.from.0);
        self.now_ms >= horizon.saturating_add(hold.map_or(0, |hold| hold.extra_ms))
    }
}

pub(super) enum Filtered {
    /// The batch is kept unchanged.
    Whole,
    Rebuilt {
        bytes: Vec<u8>,
        /// Largest timestamp of the remaining records. `None` if no record has a timestamp.
        max_timestamp: Option<i64>,
    },
    Dropped,
}

/// A batch whose records can be parsed and have valid offsets. This must be checked: if the topic wasn't compacted
/// when a compressed batch was appended, nobody has opened the batch yet.
struct Opened<'a> {
    batch: RecordBatch<'a>,
    section: Cow<'a, [u8]>,
}

impl<'a> Opened<'a> {
    /// Returns `None` for a batch that is kept unchanged: a control batch, or one that can't be opened.
    fn new(bytes: &'a [u8]) -> Option<Self> {
        let batch = RecordBatch::new(bytes).ok().filter(|batch| !batch.is_control())?;
        let section = batch.uncompressed_records(OPENED_BYTES_MAX).ok()?;
        let mut next = 0;
        let mut count = 0;
        for record in RecordIter::new(&section) {
            let delta = record.ok()?.offset_delta;
            if delta < next || delta > batch.last_offset_delta() {
                return None;
            }
            (next, count) = (delta.checked_add(1)?, count + 1);
        }
        (batch.records_count() == count).then_some(Self { batch, section })
    }

    fn records(&self) -> impl Iterator<Item = Record<'_>> {
        RecordIter::new(&self.section).map(|record| record.expect("all of them were parsed before"))
    }
}

/// Calls `each` with the offset of each record and the record. Does nothing if the batch can't be opened.
pub(super) fn each_record(bytes: &[u8], mut each: impl FnMut(i64, &Record<'_>)) {
    let Some(opened) = Opened::new(bytes) else { return };
    for record in opened.records() {
        each(opened.batch.offset_of(&record), &record);
    }
}

/// True if a record without a key may be the TRUNCATE of a captured table. It was written under an earlier policy, and
/// deletes rows of all partitions, which would return without it. Keeping a record too many does no harm.
fn may_be_truncate(record: &Record<'_>) -> bool {
    let has = |part: &[u8]| record.value.is_some_and(|value| value.windows(part.len()).any(|at| at == part));
    let is_marked =
        record.headers.clone().any(|header| header.key == b"cdc.op" && header.value == Some(b"t"));
    // The operation of Debezium's envelope: in JSON, and behind its length in Avro and in Protobuf.
    is_marked || (has(br#""op""#) && has(br#""t""#)) || has(b"\x02t") || has(b"\x01t")
}

/// Removes superseded records, expired tombstones, and records without a key, except for a TRUNCATE. Calls
/// `is_superseded` for each record, in the order of [`each_record`].
pub(super) fn filter(
    bytes: &[u8],
    rules: &Filter,
    mut is_superseded: impl FnMut(i64, Option<&[u8]>) -> bool,
) -> Filtered {
    let Some(opened) = Opened::new(bytes) else { return Filtered::Whole };
    let batch = &opened.batch;
    let horizon = batch.has_delete_horizon().then(|| batch.base_timestamp());
    let (mut kept, mut found, mut has_new_tombstone) = (Vec::new(), 0, false);
    for record in opened.records() {
        found += 1;
        let offset = batch.offset_of(&record);
        let is_removed =
            is_superseded(offset, record.key) || (record.key.is_none() && !may_be_truncate(&record));
        if offset < rules.end {
            let is_tombstone = record.value.is_none();
            let is_expired = horizon.is_some_and(|horizon| rules.has_expired(offset, horizon));
            if is_removed || (is_tombstone && is_expired) {
                continue;
            }
            has_new_tombstone |= is_tombstone && horizon.is_none();
        }
        kept.push(record);
    }
    // This also applies to a batch that was empty before: it may not be needed any more.
    if kept.is_empty() && !rules.is_needed && batch.last_offset() < rules.end {
        return Filtered::Dropped;
    }
    if kept.len() == found && !has_new_tombstone {
        return Filtered::Whole;
    }
    let new_horizon = has_new_tombstone.then(|| rules.new_horizon());
    rebuild(batch, &kept, new_horizon).unwrap_or(Filtered::Whole)
}

/// Builds the batch with only the `kept` records, at their offsets.
pub(super) fn rebuild(
    batch: &RecordBatch<'_>,
    kept: &[Record<'_>],
    new_horizon: Option<i64>,
) -> Option<Filtered> {
    let mut builder = replacement_builder(batch, usize::MAX).ok()?;
    if let Some(horizon) = new_horizon {
        builder = builder.delete_horizon(horizon);
    }
    for record in kept {
        builder.append_body_at(record.offset_delta, batch.timestamp_of(record), record.body).ok()?;
    }
    // Records without a timestamp are as old as the append of their batch. The index has that time.
    let max_timestamp = kept.iter().map(|record| batch.timestamp_of(record)).max().filter(|&time| time >= 0);
    Some(Filtered::Rebuilt { bytes: finish_replacement(builder).ok()?, max_timestamp })
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_record::{BatchBuilder, Compression};

    const DAY: i64 = 86_400_000;

    /// Returns a batch at offset 100 of records with these keys. A `-` in front of a key makes a tombstone.
    fn batch(compression: Compression, keys: &[&str]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(1 << 20)
            .base_offset(100)
            .partition_leader_epoch(7)
            .producer(5, 1, 40)
            .compression(compression);
        for (index, key) in keys.iter().enumerate() {
            let (key, value) = match key.strip_prefix('-') {
                Some(key) => (key, None),
                None => (*key, Some(&b"value"[..])),
            };
            builder.append(1000 + index as i64, Some(key.as_bytes()), value, []).unwrap();
        }
        builder.finish().unwrap()
    }

    fn rules() -> Filter {
        Filter {
            now_ms: 5000,
            delete_retention_ms: DAY,
            tombstone_hold: None,
            end: i64::MAX,
            is_needed: false,
        }
    }

    /// Returns offset, key and timestamp of the records in a batch.
    fn left(bytes: &[u8]) -> Vec<(i64, String, i64)> {
        let batch = RecordBatch::new(bytes).unwrap();
        batch.verify_crc().unwrap();
        batch.validate_header().unwrap();
        let mut found = Vec::new();
        each_record(bytes, |offset, record| {
            let key = String::from_utf8(record.key.unwrap().to_vec()).unwrap();
            found.push((offset, key, batch.timestamp_of(record)));
        });
        found
    }

    fn rebuilt(filtered: Filtered) -> Vec<u8> {
        match filtered {
            Filtered::Rebuilt { bytes, .. } => bytes,
            Filtered::Whole => panic!("the batch is unchanged"),
            Filtered::Dropped => panic!("the batch is dropped"),
        }
    }

    #[test]
    fn kept_records_keep_their_offsets_and_timestamps() {
        for compression in [Compression::None, Compression::Zstd, Compression::Lz4] {
            let bytes = batch(compression, &["a", "b", "a", "c"]);
            let kept = rebuilt(filter(&bytes, &rules(), |offset, key| key == Some(b"a") && offset < 102));
            let expected = [(101, "b", 1001), (102, "a", 1002), (103, "c", 1003)];
            assert_eq!(left(&kept), expected.map(|(offset, key, time)| (offset, key.to_owned(), time)));
            let (old, new) = (RecordBatch::new(&bytes).unwrap(), RecordBatch::new(&kept).unwrap());
            assert_eq!((new.base_offset(), new.last_offset()), (old.base_offset(), old.last_offset()));
            assert_eq!((new.producer_id(), new.base_sequence()), (5, 40));
            assert_eq!((new.compression(), new.partition_leader_epoch()), (Ok(compression), 7));
        }
    }

    #[test]
    fn an_empty_batch_is_dropped_unless_it_is_needed() {
        let bytes = batch(Compression::None, &["a", "b"]);
        assert!(matches!(filter(&bytes, &rules(), |_, _| true), Filtered::Dropped));
        assert!(matches!(filter(&bytes, &rules(), |_, _| false), Filtered::Whole));
        let empty = rebuilt(filter(&bytes, &Filter { is_needed: true, ..rules() }, |_, _| true));
        assert_eq!(left(&empty), []);
        assert_eq!(RecordBatch::new(&empty).unwrap().next_offset(), 102);
        let before = Filter { end: 101, ..rules() };
        assert_eq!(left(&rebuilt(filter(&bytes, &before, |_, _| true))), [(101, "b".to_owned(), 1001)]);
    }

    #[test]
    fn a_tombstone_is_kept_for_its_retention_time() {
        let bytes = batch(Compression::None, &["a", "-b"]);
        let marked = rebuilt(filter(&bytes, &rules(), |_, _| false));
        let view = RecordBatch::new(&marked).unwrap();
        assert_eq!((view.has_delete_horizon(), view.base_timestamp()), (true, 5000 + DAY));
        assert_eq!(left(&marked), [(100, "a".to_owned(), 1000), (101, "b".to_owned(), 1001)]);
        let early = Filter { now_ms: 5000 + DAY - 1, ..rules() };
        assert!(matches!(filter(&marked, &early, |_, _| false), Filtered::Whole));
        let late = Filter { now_ms: 5000 + DAY, ..rules() };
        assert_eq!(left(&rebuilt(filter(&marked, &late, |_, _| false))), [(100, "a".to_owned(), 1000)]);
        assert!(matches!(
            filter(&batch(Compression::None, &["-b"]), &rules(), |_, _| true),
            Filtered::Dropped
        ));
    }

    #[test]
    fn an_unread_tombstone_is_kept_until_its_hold_ends() {
        let bytes = batch(Compression::None, &["a", "-read", "-unread"]);
        let marked = rebuilt(filter(&bytes, &rules(), |_, _| false));
        let tombstone_hold = Some(TombstoneHold { from: millstream_base::ids::Offset(102), extra_ms: DAY });
        let offsets_at = |now_ms| {
            let kept = rebuilt(filter(&marked, &Filter { now_ms, tombstone_hold, ..rules() }, |_, _| false));
            Vec::from_iter(left(&kept).into_iter().map(|(offset, ..)| offset))
        };
        assert_eq!(offsets_at(5000 + 2 * DAY - 1), [100, 102]);
        assert_eq!(offsets_at(5000 + 2 * DAY), [100]);
    }

    #[test]
    fn a_batch_that_cannot_be_opened_is_kept() {
        let mut bytes = batch(Compression::Zstd, &["a"]);
        bytes.truncate(bytes.len() - 3);
        let length = (bytes.len() - 12) as u32;
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        assert!(matches!(filter(&bytes, &rules(), |_, _| true), Filtered::Whole));
        assert!(matches!(filter(b"no batch", &rules(), |_, _| true), Filtered::Whole));
    }
}
