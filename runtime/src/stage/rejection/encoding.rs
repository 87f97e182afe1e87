//! Encodes dead letters: the rejected record, with the reason in its headers. A dead letter always fits its topic. If
//! the whole record does not fit, its value is cut, and a header says so.

use millstream_record::varint::varint_bytes;
use millstream_record::{Header, Headers, RecordBatch};

use super::headers::{
    BATCH_RECORDS, IN_STATE, OFFSET, PARTITION, PLUGIN, PLUGIN_SHA256, REASON, REPARTITIONED, STAGE,
    TIMESTAMP, TOPIC, TRUNCATED,
};
use crate::batch::{InputBatch, InputRecord, put_body};
use crate::plugin::FAILED_CALL_HEADER;
use crate::stage::spec::{StagePlugin, StageSpec};

/// The offset in the headers of a record that was never stored.
const NO_OFFSET: i64 = -1;

/// A rejected record or batch, and its place.
pub(crate) struct Original<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(in crate::stage) timestamp: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    /// Headers that are parsed only when they are needed, because a record can have millions of them.
    headers: Option<Headers<'a>>,
    /// The number of records of a batch that could not be opened; none for a record.
    batch_records: Option<i32>,
    /// The partition and the offset in a repartition topic, if `topic` is the source of the record there.
    repartitioned: Option<(i32, i64)>,
    pub(in crate::stage) is_in_state: bool,
    /// The value of [`FAILED_CALL_HEADER`].
    pub(crate) failed_call: Option<&'a str>,
}

impl<'a> Original<'a> {
    pub(crate) fn record(input: &'a InputBatch, record: &InputRecord) -> Self {
        let (key, value, headers) = input.fields(record).fields();
        let (partition, offset) = input.source_place(record);
        Self {
            topic: input.source_topic(),
            partition,
            offset,
            timestamp: record.timestamp,
            key,
            value,
            headers: Some(headers),
            batch_records: None,
            repartitioned: input.source.as_ref().map(|_| (input.partition, input.offset(record))),
            is_in_state: false,
            failed_call: None,
        }
    }

    /// Puts the rejected output of a timer in the place of the timer, which has no value.
    pub(in crate::stage) fn or_output(self, output: Option<(i64, &'a [u8])>) -> Self {
        let Some((timestamp, body)) = output else { return self };
        let Ok(body) = millstream_record::RecordBody::parse(body) else { return self };
        let (key, value, headers) = body.fields();
        Self { timestamp, key, value, headers: Some(headers), is_in_state: true, ..self }
    }

    /// Returns a record that a producer sends, which is not stored yet.
    pub(crate) fn unstored(input: &'a InputBatch, index: u32) -> Self {
        Self { offset: NO_OFFSET, ..Self::record(input, &input.records[index as usize]) }
    }

    /// Returns a batch that can't be opened, from `offset` on.
    pub(crate) fn batch(topic: &'a str, partition: i32, offset: i64, batch: &RecordBatch<'a>) -> Self {
        Self {
            topic,
            partition,
            offset,
            timestamp: batch.max_timestamp(),
            key: None,
            value: Some(batch.bytes()),
            headers: None,
            batch_records: Some(batch.records_count()),
            repartitioned: None,
            is_in_state: false,
            failed_call: None,
        }
    }
}

/// The reason for a dead letter, for its headers.
pub(crate) struct Cause<'a> {
    pub(in crate::stage) reason: &'a str,
    /// Name and version.
    pub(in crate::stage) plugin: Option<String>,
    /// The SHA-256 of the plugin's component, in hexadecimal.
    pub(in crate::stage) plugin_sha256: Option<String>,
    /// Pipeline and stage, with a dot between them.
    pub(in crate::stage) stage: String,
}

impl<'a> Cause<'a> {
    /// Describes a rejection. `plugin` is none if no plugin rejected the record.
    pub(crate) fn of(spec: &StageSpec, reason: &'a str, plugin: Option<&StagePlugin>) -> Self {
        Self {
            reason,
            plugin: plugin.map(StagePlugin::label),
            plugin_sha256: plugin.map(|plugin| hex::encode(plugin.plugin.sha256())),
            stage: format!("{}.{}", spec.pipeline, spec.name),
        }
    }
}

/// Encodes the body of a dead letter. It is complete if `fits` accepts it, otherwise cut to `bytes_max`. Returns none
/// if not even the headers fit.
pub(in crate::stage) fn body(
    original: &Original<'_>,
    cause: &Cause<'_>,
    bytes_max: usize,
    fits: impl Fn(&[u8]) -> bool,
) -> Option<Vec<u8>> {
    let (partition, offset) = (original.partition.to_string(), original.offset.to_string());
    let timestamp = original.timestamp.to_string();
    let value_bytes = original.value.map_or(0, <[u8]>::len).to_string();
    let batch_records = original.batch_records.map(|records| records.to_string());
    let repartitioned = original.repartitioned.map(|(partition, offset)| format!("{partition} {offset}"));
    // Before the reason, a header is one of the record's own, which a replay keeps.
    let mut added = Vec::from_iter(original.failed_call.map(|call| header(FAILED_CALL_HEADER, call)));
    added.push(header(REASON, cause.reason));
    added.extend(cause.plugin.as_ref().map(|plugin| header(PLUGIN, plugin)));
    added.extend(cause.plugin_sha256.as_ref().map(|sha256| header(PLUGIN_SHA256, sha256)));
    added.push(header(STAGE, &cause.stage));
    added.push(header(TOPIC, original.topic));
    added.push(header(PARTITION, &partition));
    added.push(header(OFFSET, &offset));
    added.push(header(TIMESTAMP, &timestamp));
    added.extend(batch_records.as_ref().map(|records| header(BATCH_RECORDS, records)));
    added.extend(repartitioned.as_ref().map(|place| header(REPARTITIONED, place)));
    added.extend(original.is_in_state.then(|| header(IN_STATE, "true")));
    let whole = encoded(original.key, original.value, original.headers.clone(), &added);
    if fits(&whole) {
        return Some(whole);
    }
    added.push(header(TRUNCATED, &value_bytes));
    let cut = |key: Option<&[u8]>, headers: Option<Headers<'_>>| {
        let without_value = encoded(key, Some(&[]), headers.clone(), &added).len();
        // The varint of the value's length grows with the value.
        let room = bytes_max.checked_sub(without_value + varint_bytes(i32::MAX))?;
        let value = original.value.map(|value| &value[..value.len().min(room)]);
        Some(encoded(key, value, headers, &added))
    };
    cut(original.key, original.headers.clone()).or_else(|| cut(None, None))
}

fn header<'a>(key: &'a str, value: &'a str) -> Header<'a> {
    Header { key: key.as_bytes(), value: Some(value.as_bytes()) }
}

/// Encodes a record with its own headers, followed by those that are added.
fn encoded(
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    own: Option<Headers<'_>>,
    added: &[Header<'_>],
) -> Vec<u8> {
    let mut out = Vec::new();
    put_body(&mut out, key, value, own.into_iter().flatten().chain(added.iter().copied()));
    out
}
