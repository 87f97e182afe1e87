//! Writes a record that has passed a stage as a line of JSON.

use millstream_base::ids::BrokerId;
use millstream_runtime::stage::{TapFate, TapRecord, TapSide};
use serde::Serialize;

use crate::record_json::{RecordHeader, key, value};

#[derive(Serialize)]
struct Line<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    broker: Option<BrokerId>,
    side: TapSide,
    topic: &'a str,
    partition: i32,
    offset: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    fate: Option<TapFate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outputs: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    plugin: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
    timestamp: i64,
    #[serde(flatten, serialize_with = "key")]
    key: Option<&'a [u8]>,
    #[serde(flatten, serialize_with = "value")]
    value: Option<&'a [u8]>,
    headers: Vec<RecordHeader<'a>>,
    /// True if the key, the value or the headers were cut because they are too long.
    cut: bool,
}

/// Returns the line of a record. `broker` is the broker where it passed, if the cluster has several.
pub(super) fn line(record: &TapRecord, broker: Option<BrokerId>) -> String {
    let headers = record.headers.iter();
    let line = Line {
        broker,
        side: record.side,
        topic: &record.topic,
        partition: record.partition,
        offset: record.offset,
        fate: record.fate,
        outputs: record.fate.map(|_| record.outputs),
        plugin: record.plugin.as_deref(),
        reason: record.reason.as_deref(),
        timestamp: record.timestamp,
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers: headers.map(|(key, value)| RecordHeader { key, value: value.as_deref() }).collect(),
        cut: record.cut,
    };
    serde_json::to_string(&line).expect("records are texts, numbers and lists")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> TapRecord {
        TapRecord {
            side: TapSide::In,
            topic: "in".into(),
            partition: 1,
            offset: 42,
            fate: Some(TapFate::DeadLettered),
            outputs: 0,
            plugin: Some("check".to_owned()),
            reason: Some("why".to_owned()),
            timestamp: 7,
            key: Some(vec![0xff]),
            value: None,
            headers: vec![("h".to_owned(), None)],
            cut: false,
        }
    }

    #[test]
    fn a_record_is_a_line() {
        let expected = "{\"side\":\"in\",\"topic\":\"in\",\"partition\":1,\"offset\":42,\"fate\":\"dead_lettered\",\
                        \"outputs\":0,\"plugin\":\"check\",\"reason\":\"why\",\"timestamp\":7,\"key_base64\":\"/w==\",\
                        \"value\":null,\"headers\":[{\"key\":\"h\",\"value\":null}],\"cut\":false}";
        assert_eq!(line(&record(), None), expected);
        assert!(line(&record(), Some(BrokerId(3))).starts_with("{\"broker\":3,\"side\""));
        let output = line(&TapRecord { side: TapSide::Out, fate: None, ..record() }, None);
        assert!(output.contains("\"out\"") && !output.contains("outputs") && !output.contains("fate"));
    }
}
