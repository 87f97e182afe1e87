//! Writes a record that has passed a stage as a line of JSON.

use millstream_api::name_of;
use millstream_api::record_json::{RecordKey, RecordValue};
use millstream_api::tap::{self, TapHeader};
use millstream_base::ids::BrokerId;
use millstream_runtime::stage::TapRecord;

/// Returns the line of a record. `broker` is the broker where it passed, if the cluster has several.
pub(super) fn line(record: &TapRecord, broker: Option<BrokerId>) -> String {
    let headers = record.headers.iter();
    let line = tap::TapRecord {
        broker: broker.map(|broker| broker.0),
        side: record.side,
        topic: record.topic.to_string(),
        partition: record.partition,
        offset: record.offset,
        fate: record.fate.map(name_of),
        outputs: record.fate.map(|_| record.outputs),
        plugin: record.plugin.clone(),
        reason: record.reason.clone(),
        timestamp: record.timestamp,
        key: RecordKey::new(record.key.as_deref()),
        value: RecordValue::new(record.value.as_deref()),
        key_decoded: None,
        value_decoded: None,
        headers: headers
            .map(|(key, value)| TapHeader { key: key.clone(), value: RecordValue::new(value.as_deref()) })
            .collect(),
        cut: record.cut,
    };
    serde_json::to_string(&line).expect("records are texts, numbers and lists")
}

#[cfg(test)]
mod tests {
    use millstream_runtime::stage::{TapFate, TapSide};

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
