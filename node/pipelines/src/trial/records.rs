//! Converts the records of a trial between their JSON and the runtime's form.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use millstream_api::record_json::{RecordKey, RecordValue};
use millstream_api::tap::TapHeader;
use millstream_api::trial::{self as api, TrialHeader, TrialInput};
use millstream_runtime::stage::StageSpec;
use millstream_runtime::trial::{TrialBatch, TrialOutput, TrialRecord};

/// Far enough from the largest number that a batch can't overflow its offsets.
const OFFSET_MAX: i64 = i64::MAX / 2;
/// The size of an empty record or header in the answer.
const JSON_OVERHEAD_BYTES: usize = 64;

/// Returns a batch of the stage's input with this record.
pub(super) fn batch_of(input: TrialInput, stage: &StageSpec, now_ms: i64) -> Result<TrialBatch, String> {
    let TrialInput { topic, partition, offset, timestamp, key, key_base64, value, value_base64, headers } =
        input;
    if partition < 0 || !(0..=OFFSET_MAX).contains(&offset) {
        return Err(format!("partition {partition} and offset {offset} are not a place in a topic"));
    }
    let header = |TrialHeader { key, value, value_base64 }| Ok((key, bytes("value", value, value_base64)?));
    let record = TrialRecord {
        timestamp: timestamp.unwrap_or(now_ms),
        key: bytes("key", key, key_base64)?,
        value: bytes("value", value, value_base64)?,
        headers: headers.into_iter().map(header).collect::<Result<_, String>>()?,
    };
    let topic = topic.or_else(|| stage.from.first().map(ToString::to_string)).unwrap_or_default();
    Ok(TrialBatch { position: stage.position, topic, partition, base_offset: offset, records: vec![record] })
}

fn bytes(name: &str, text: Option<String>, base64: Option<String>) -> Result<Option<Vec<u8>>, String> {
    match (text, base64) {
        (text, None) => Ok(text.map(String::into_bytes)),
        (None, Some(base64)) => BASE64_STANDARD
            .decode(base64)
            .map(Some)
            .map_err(|error| format!("{name}_base64 is not base64: {error}")),
        (Some(_), Some(_)) => Err(format!("it has both {name} and {name}_base64")),
    }
}

pub(super) fn size_of_output(TrialOutput { record, .. }: &TrialOutput) -> usize {
    let size = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
    let headers = record.headers.iter().map(|(key, value)| JSON_OVERHEAD_BYTES + key.len() + size(value));
    JSON_OVERHEAD_BYTES + size(&record.key) + size(&record.value) + headers.sum::<usize>()
}

/// `is_written` is false if the output goes to another plugin.
pub(super) fn to_json(output: TrialOutput, is_written: bool) -> api::TrialRecord {
    let TrialRecord { timestamp, key, value, headers } = output.record;
    let header = |(key, value): (String, Option<Vec<u8>>)| TapHeader {
        key,
        value: RecordValue::new(value.as_deref()),
    };
    api::TrialRecord {
        topic: is_written.then_some(output.topic),
        timestamp,
        key: RecordKey::new(key.as_deref()),
        value: RecordValue::new(value.as_deref()),
        headers: headers.into_iter().map(header).collect(),
    }
}
