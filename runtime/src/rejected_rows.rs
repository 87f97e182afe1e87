//! The tombstone that stands for a rejected row in a table.
//!
//! The row's earlier version is outdated, and the writer can't know who adds it up. So it deletes the row for all readers
//! of the table. Sinks and readers of events have not asked for such deletes, and skip them.

use millstream_description::{CHANGE_HEADER, ROW_HEADER};
use millstream_record::{Header, RecordBody};

use crate::batch::{InputBatch, Span, put_body};

const REJECTED_HEADER: &str = "millstream.rejected";

/// Appends the tombstone for a row.
pub(crate) fn put_rejected_row(row: RecordBody<'_>, payload: &mut Vec<u8>) -> Span {
    let (key, _, headers) = row.fields();
    put_body(
        payload,
        key,
        None,
        headers.chain([Header { key: REJECTED_HEADER.as_bytes(), value: Some(&[]) }]),
    )
}

pub(crate) fn is_rejected_row(record: RecordBody<'_>) -> bool {
    let (_, value, headers) = record.fields();
    let has = |name: &str| headers.clone().any(|header| header.key == name.as_bytes());
    // A plugin that adds rows up may have copied the headers of this tombstone to that of an empty group.
    value.is_none() && has(REJECTED_HEADER) && !has(ROW_HEADER)
}

/// Returns the input of a sink, which keeps the last version that it has got.
pub(crate) fn for_sink(input: InputBatch) -> InputBatch {
    without(input, is_rejected_row)
}

/// Returns the input of a stage that reads no table. Totals of captured rows must still see each change, to stop at it.
pub(crate) fn for_events(input: InputBatch) -> InputBatch {
    without(input, |record| {
        is_rejected_row(record) && record.fields().2.last_of(CHANGE_HEADER.as_bytes()).is_none()
    })
}

fn without(input: InputBatch, is_skipped: impl Fn(RecordBody<'_>) -> bool) -> InputBatch {
    if !input.may_have_header(REJECTED_HEADER) {
        return input;
    }
    let kept = (0..input.len()).filter(|at| !is_skipped(input.fields(&input.records[*at])));
    input.slice(0..0).joined(&Vec::from_iter(kept.map(|at| input.slice(at..at + 1))))
}
