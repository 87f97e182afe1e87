//! Marks the copy that a replay writes behind a rejected record. A stage that reads both again must count only one.

use millstream_record::RecordBody;
use millstream_runtime::stage::TopicPartition;

/// Has `TOPIC PARTITION OFFSET` of the rejected record.
pub const COPY_HEADER: &str = "millstream.replay.of";

/// Returns the value of [`COPY_HEADER`].
pub fn copy_mark(topic: &str, partition: i32, offset: i64) -> Vec<u8> {
    format!("{topic} {partition} {offset}").into_bytes()
}

/// True if the record at `offset` repeats an earlier one, from `start` on. Plugins copy the header to their outputs, where it
/// names another topic.
pub(crate) fn is_copy_since(start: i64, of: &TopicPartition, offset: i64, body: RecordBody<'_>) -> bool {
    let original = || {
        let mark = str::from_utf8(body.fields().2.last_of(COPY_HEADER.as_bytes())?.value?).ok()?;
        mark.strip_prefix(&format!("{} {} ", of.topic, of.partition))?.parse().ok()
    };
    original().is_some_and(|original| (start..offset).contains(&original))
}
