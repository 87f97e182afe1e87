//! Takes records out of the batches that a build has fetched.

use bytes::Bytes;
use millstream_record::{BatchBuilder, RecordBatch, RecordBody, RecordIter};
use millstream_runtime::batch::UNCOMPRESSED_BYTES_MAX;
use millstream_runtime::stage::CHANGE_HEADER;

/// Chooses records by their offsets and bodies.
type Choice<'a> = &'a dyn Fn(i64, RecordBody<'_>) -> bool;

/// Returns batches that end exactly at `limit`, or nothing if `position` has reached it. None if no batch goes beyond it.
pub(super) fn batches_before(batches: &Bytes, position: i64, limit: i64) -> Result<Option<Bytes>, String> {
    let mut kept = Vec::new();
    let mut next = position;
    for batch in RecordBatch::batches(batches) {
        let batch = batch.map_err(|error| error.to_string())?;
        if batch.next_offset() <= limit {
            next = batch.next_offset();
            kept.push(batch.bytes());
            continue;
        }
        let mut kept = kept.concat();
        if next < limit {
            kept.extend(part_of(&batch, limit, &|offset, _| offset >= limit)?);
        }
        return Ok(Some(kept.into()));
    }
    Ok(None)
}

/// Returns the batches without some records. A batch that can't be read stays, because its stage decides about that.
pub(super) fn without(batches: &Bytes, is_removed: Choice<'_>) -> Bytes {
    if !RecordBatch::batches(batches).map_while(Result::ok).any(|batch| has_record(&batch, is_removed)) {
        return batches.clone();
    }
    let (mut kept, mut read) = (Vec::new(), 0);
    for batch in RecordBatch::batches(batches).map_while(Result::ok) {
        let part = has_record(&batch, is_removed).then(|| part_of(&batch, batch.next_offset(), is_removed));
        kept.extend_from_slice(part.and_then(Result::ok).as_deref().unwrap_or(batch.bytes()));
        read += batch.bytes().len();
    }
    kept.extend_from_slice(&batches[read..]);
    kept.into()
}

/// True if a source has captured an inserted row of a table that has no key.
pub(super) fn has_keyless_row(batches: &Bytes) -> bool {
    let is_keyless = |_, body: RecordBody<'_>| {
        let (key, _, headers) = body.fields();
        key.is_none()
            && headers.last_of(CHANGE_HEADER.as_bytes()).is_some_and(|mark| mark.value == Some(b"c"))
    };
    RecordBatch::batches(batches).map_while(Result::ok).any(|batch| has_record(&batch, &is_keyless))
}

fn has_record(batch: &RecordBatch<'_>, is_chosen: Choice<'_>) -> bool {
    batch.uncompressed_records(UNCOMPRESSED_BYTES_MAX).is_ok_and(|section| {
        RecordIter::new(&section)
            .map_while(Result::ok)
            .any(|record| is_chosen(batch.offset_of(&record), record.body))
    })
}

/// Returns a batch that ends at `end`. Compaction may have left a gap before that. Then it has no records, and leads over it.
fn part_of(batch: &RecordBatch<'_>, end: i64, is_removed: Choice<'_>) -> Result<Vec<u8>, String> {
    // The part gets a new checksum, which must not hide damage.
    batch.verify_crc().map_err(|error| error.to_string())?;
    let base = batch.base_offset().min(end - 1);
    let delta = |offset: i64| i32::try_from(offset - base).map_err(|error| error.to_string());
    let mut part = BatchBuilder::new(usize::MAX)
        .base_offset(base)
        .last_offset_delta(delta(end - 1)?)
        .producer(batch.producer_id(), batch.producer_epoch(), batch.base_sequence())
        .transactional(batch.is_transactional());
    let section = batch.uncompressed_records(UNCOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())?;
    for record in RecordIter::new(&section) {
        let record = record.map_err(|error| error.to_string())?;
        let (offset, timestamp) = (batch.offset_of(&record), batch.timestamp_of(&record));
        if !is_removed(offset, record.body) {
            part.append_body_at(delta(offset)?, timestamp, record.body).map_err(|error| error.to_string())?;
        }
    }
    part.finish().map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_end_exactly_at_the_limit() {
        let batch = |base: i64| {
            let mut batch = BatchBuilder::new(usize::MAX).base_offset(base);
            (0..3).for_each(|_| batch.append(7, None, Some(b"v"), []).unwrap());
            batch.finish().unwrap()
        };
        let batches: Bytes = [batch(0), batch(10)].concat().into();
        // The offsets of the records, and the offset behind the last batch.
        let cut = |position, limit| {
            let kept = batches_before(&batches, position, limit).unwrap()?;
            let (mut offsets, mut next) = (Vec::new(), position);
            for batch in RecordBatch::batches(&kept).map(Result::unwrap) {
                let section = batch.uncompressed_records(1000).unwrap();
                offsets.extend(RecordIter::new(&section).map(|record| batch.offset_of(&record.unwrap())));
                next = batch.next_offset();
            }
            Some((offsets, next))
        };
        assert_eq!(cut(0, 13), None);
        assert_eq!(cut(0, 12), Some((vec![0, 1, 2, 10, 11], 12)));
        assert_eq!(cut(0, 7), Some((vec![0, 1, 2], 7)));
        assert_eq!(cut(0, 3), Some((vec![0, 1, 2], 3)));
        assert_eq!(cut(1, 2), Some((vec![0, 1], 2)));
        assert_eq!(cut(1, 1), Some((vec![], 1)));
        assert_eq!(cut(2, 0), Some((vec![], 2)));
    }
}
