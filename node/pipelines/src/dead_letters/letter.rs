//! A dead letter: the original record, and the error that its last block of headers describes.

use millstream_base::ids::TopicName;
use millstream_runtime::printable::printable;
use millstream_runtime::stage::dead_letter_headers as names;
use serde::Serialize;

pub(super) type Header = (String, Option<Vec<u8>>);

/// Longest name in a block of headers. Stages write far shorter ones.
const NAME_BYTES_MAX: usize = 1024;

/// A record of a dead letter topic.
#[derive(Debug, Clone, PartialEq)]
pub struct Letter {
    pub partition: i32,
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp: Option<i64>,
    /// None if no stage has written the record.
    pub error: Option<Error>,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    /// The record's own headers, without those that describe `error`.
    pub headers: Vec<Header>,
    /// Number of headers whose names are not UTF-8. They are not in `headers`.
    pub unreadable: usize,
}

/// The error of a letter, and the position of the original record. `dlq show --json` prints its fields.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Error {
    pub reason: String,
    pub stage: String,
    pub plugin: Option<String>,
    pub version: Option<String>,
    pub sha256: Option<String>,
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    /// Time of the original record. Letters from older nodes have none.
    pub timestamp: Option<i64>,
    /// Original size of the value, if it was truncated.
    pub truncated: Option<u64>,
    /// Number of records, if the value is a whole batch.
    pub batch_records: Option<u64>,
    /// The partition and the offset in the repartition topic of a stage with several inputs.
    #[serde(skip)]
    pub repartitioned: Option<(i32, i64)>,
    #[serde(skip)]
    pub is_in_state: bool,
}

impl Error {
    /// True if the letter has a timer itself, and not its output. A replay would write it as a tombstone.
    pub fn is_timer(&self) -> bool {
        !self.is_in_state && names::TIMER_TOPICS.contains(&&*self.topic)
    }
}

impl Letter {
    /// Returns the letter with these headers, without a time, a key and a value.
    pub fn with_headers(partition: i32, offset: i64, headers: Vec<Header>) -> Self {
        let (headers, error) = split(headers);
        Self { partition, offset, timestamp: None, error, key: None, value: None, headers, unreadable: 0 }
    }

    pub fn place(&self) -> String {
        format!("partition {} offset {}", self.partition, self.offset)
    }

    /// Returns the timestamp of the original record, or else that of the letter.
    pub fn original_timestamp(&self) -> Option<i64> {
        let original = self.error.as_ref().and_then(|error| error.timestamp);
        original.or(self.timestamp).filter(|timestamp| *timestamp >= 0)
    }

    /// Returns the reason why the original record can't be restored from this letter; none if it can.
    pub fn incomplete(&self) -> Option<&'static str> {
        match &self.error {
            None => Some("no stage has written it"),
            Some(error) if error.is_timer() => {
                Some("it is a timer, or a row that a query already has and leaves out while it fails")
            }
            Some(Error { truncated: Some(_), .. }) => Some("its value is truncated"),
            Some(Error { batch_records: Some(_), .. }) => Some("it is a batch that can't be opened"),
            Some(_) if self.unreadable > 0 => Some("the name of a header is not UTF-8"),
            Some(_) => None,
        }
    }
}

/// Splits the headers into the record's own and the error that the last block describes.
fn split(mut headers: Vec<Header>) -> (Vec<Header>, Option<Error>) {
    let Some(begin) = headers.iter().rposition(|(name, _)| name == names::REASON) else {
        return (headers, None);
    };
    let block = &headers[begin..];
    if !block.iter().all(|(name, _)| name.starts_with(names::PREFIX)) {
        return (headers, None);
    }
    match read(block) {
        Some(error) => {
            headers.truncate(begin);
            (headers, Some(error))
        }
        None => (headers, None),
    }
}

/// Reads a block of headers. Anybody who may produce to the topic may have written it, and its names are printed and
/// used in requests. So the names are cleaned here. The reason is kept as it is, so that it can be searched: clean it
/// before printing.
fn read(block: &[Header]) -> Option<Error> {
    let text = |name: &str| {
        let value = block.iter().find(|(header, _)| header == name)?.1.as_deref()?;
        Some(String::from_utf8_lossy(value).into_owned())
    };
    let name = |name: &str| text(name).map(|text| printable(&text, NAME_BYTES_MAX));
    let topic = text(names::TOPIC)?;
    let is_in_state = text(names::IN_STATE).is_some();
    if !names::TIMER_TOPICS.contains(&&*topic) {
        TopicName::new(&topic).ok()?;
    }
    let label = name(names::PLUGIN);
    let (plugin, version) = match label.as_deref().map(|label| label.rsplit_once('@')) {
        Some(Some((plugin, version))) => (Some(plugin.to_owned()), Some(version.to_owned())),
        _ => (label, None),
    };
    Some(Error {
        reason: text(names::REASON)?,
        plugin,
        version,
        sha256: name(names::PLUGIN_SHA256),
        stage: name(names::STAGE)?,
        topic,
        partition: text(names::PARTITION)?.parse().ok()?,
        offset: text(names::OFFSET)?.parse().ok()?,
        timestamp: text(names::TIMESTAMP).and_then(|timestamp| timestamp.parse().ok()),
        truncated: text(names::TRUNCATED).and_then(|bytes| bytes.parse().ok()),
        batch_records: text(names::BATCH_RECORDS).and_then(|records| records.parse().ok()),
        is_in_state,
        repartitioned: text(names::REPARTITIONED).and_then(|place| {
            let (partition, offset) = place.split_once(' ')?;
            Some((partition.parse().ok()?, offset.parse().ok()?))
        }),
    })
}

#[cfg(test)]
mod tests {
    use super::super::examples::{block, letter};
    use super::*;

    #[test]
    fn the_last_block_of_headers_is_the_latest_error() {
        let own = vec![("h".to_owned(), Some(b"x".to_vec())), ("none".to_owned(), None)];
        let (headers, error) = split([own.clone(), block("first"), block("second")].concat());
        assert_eq!(headers, [own, block("first")].concat(), "what happened before stays with the record");
        let expected = Error {
            reason: "second".into(),
            plugin: Some("a@b".into()),
            version: Some("v3:0f1e".into()),
            sha256: Some("0f1e2d".into()),
            stage: "p.s".into(),
            topic: "orders".into(),
            partition: 2,
            offset: 42,
            timestamp: Some(1000),
            ..Error::default()
        };
        assert_eq!(error, Some(expected));
        assert_eq!(letter("why").original_timestamp(), Some(1000));
    }

    #[test]
    fn other_headers_are_not_read_as_an_error() {
        let mut behind = block("why");
        behind.push(("h".to_owned(), None));
        let mut cut = block("why");
        cut.truncate(4);
        let mut garbled = block("why");
        garbled[5].1 = Some(b"two".to_vec());
        let with_topic = |topic: &str| {
            let mut headers = block("why");
            headers[4].1 = Some(topic.into());
            headers
        };
        let (escape, long) = (with_topic("\x1b]0;x\x07"), with_topic(&"x".repeat(250)));
        for headers in [Vec::new(), behind, cut, garbled, with_topic(""), with_topic(".."), escape, long] {
            assert_eq!(split(headers.clone()), (headers, None));
        }
    }

    #[test]
    fn a_letter_says_if_its_record_is_incomplete() {
        let mut whole = letter("why");
        assert_eq!(whole.incomplete(), None);
        for (name, expected) in [(names::TRUNCATED, "truncated"), (names::BATCH_RECORDS, "batch")] {
            let mut headers = block("why");
            headers.push((name.to_owned(), Some(b"9".to_vec())));
            whole.error = split(headers).1;
            assert!(whole.incomplete().is_some_and(|why| why.contains(expected)), "{name}");
        }
        whole.error = split(block("why")).1;
        whole.unreadable = 1;
        assert_eq!(whole.incomplete(), Some("the name of a header is not UTF-8"));
        whole.error = None;
        assert!(whole.incomplete().is_some());
    }
}
