//! Marks the copy that a replay writes behind a rejected record. A stage that reads both again must count only one.

use millstream_record::RecordBody;
use millstream_runtime::stage::TopicPartition;

/// Has `TOPIC PARTITION OFFSET` of the rejected record, and then `CORRECTED` if somebody has edited the copy.
pub const COPY_HEADER: &str = "millstream.replay.of";
const CORRECTED: &str = " corrected";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyKind {
    Unchanged,
    Corrected,
}

/// Returns the value of [`COPY_HEADER`].
pub fn copy_mark(topic: &str, partition: i32, offset: i64, is_corrected: bool) -> Vec<u8> {
    format!("{topic} {partition} {offset}{}", if is_corrected { CORRECTED } else { "" }).into_bytes()
}

/// Returns none unless the record at `offset` repeats one from `start` on. Plugins copy the header to their outputs, where it
/// names another topic.
pub(crate) fn copy_since(
    start: i64,
    of: &TopicPartition,
    offset: i64,
    body: RecordBody<'_>,
) -> Option<CopyKind> {
    let mark = str::from_utf8(body.fields().2.last_of(COPY_HEADER.as_bytes())?.value?).ok()?;
    let place = mark.strip_prefix(&*of.topic)?.strip_prefix(' ')?;
    // A correction may have another key, and so lie in another partition.
    if place.ends_with(CORRECTED) && !place.starts_with(&format!("{} ", of.partition)) {
        return Some(CopyKind::Corrected);
    }
    let original = place.strip_prefix(&format!("{} ", of.partition))?;
    let (original, kind) = original
        .strip_suffix(CORRECTED)
        .map_or((original, CopyKind::Unchanged), |of| (of, CopyKind::Corrected));
    (start..offset).contains(&original.parse().ok()?).then_some(kind)
}
