//! Records that own their bytes, for trials and reruns.

use millstream_record::{BatchBuilder, Header, RecordBody};

/// An input or output record.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrialRecord {
    /// Milliseconds since the Unix epoch.
    pub timestamp: i64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

pub(crate) fn append(batch: &mut BatchBuilder, record: &TrialRecord) -> Result<(), String> {
    let TrialRecord { timestamp, key, value, headers } = record;
    let headers = headers.iter().map(|(key, value)| Header { key: key.as_bytes(), value: value.as_deref() });
    let headers: Vec<Header<'_>> = headers.collect();
    batch.append(*timestamp, key.as_deref(), value.as_deref(), headers).map_err(|error| error.to_string())
}

/// Copies a record of a batch.
pub fn record(timestamp: i64, body: RecordBody<'_>) -> TrialRecord {
    let (key, value, headers) = body.fields();
    let header = |header: Header<'_>| {
        (String::from_utf8_lossy(header.key).into_owned(), header.value.map(<[u8]>::to_vec))
    };
    TrialRecord {
        timestamp,
        key: key.map(<[u8]>::to_vec),
        value: value.map(<[u8]>::to_vec),
        headers: headers.map(header).collect(),
    }
}
