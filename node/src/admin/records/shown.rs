//! Converts selected records to JSON. In a list, large records are cut.

use millstream_api::record_json::{Decoded, RecordKey, RecordValue};
use millstream_api::records::{RecordSize, TopicRecord, TopicRecordHeader};
use millstream_codecs::Part;
use millstream_record::Header;
use millstream_topic_records::select::{Found, Selector};

use super::schemas::RecordSchemas;

/// A list shows a record whole if it has at most this many bytes.
const WHOLE_BYTES_MAX: usize = 8 << 10;
/// The parts of a larger record that a list shows.
const CUT_VALUE_BYTES: usize = 4 << 10;
const CUT_FIELD_BYTES: usize = 256;
const CUT_HEADERS: usize = 16;
/// The memory of an item besides the record's bytes.
const ITEM_BYTES: usize = 256;

/// Selects all records, as JSON.
pub(in crate::admin) struct Shown {
    topic: String,
    cuts: bool,
    schemas: Option<RecordSchemas>,
}

impl Shown {
    pub(in crate::admin) fn cut(topic: &str) -> Self {
        Self { topic: topic.to_owned(), cuts: true, schemas: None }
    }

    pub(in crate::admin) fn whole(topic: &str) -> Self {
        Self { topic: topic.to_owned(), cuts: false, schemas: None }
    }

    /// Adds the JSON of keys and values that have a schema.
    pub(in crate::admin) fn decoded_with(self, schemas: RecordSchemas) -> Self {
        Self { schemas: Some(schemas), ..self }
    }

    /// Returns a record with only its first `headers` headers, and about how many bytes it has.
    pub(in crate::admin) fn record(&self, found: &Found<'_>, headers: usize) -> (TopicRecord, usize) {
        let Found { partition, offset, timestamp, ref record } = *found;
        let decoded = |part| self.schemas.as_ref()?.decode(&self.topic, record, part).ok()?;
        let [key_decoded, value_decoded] = [Part::Key, Part::Value].map(decoded);
        let jsons = [&key_decoded, &value_decoded].into_iter().filter_map(|of| of.as_ref()?.json.as_ref());
        let bytes = record.body.as_bytes().len() + jsons.map(String::len).sum::<usize>();
        let is_cut = self.cuts && bytes > WHOLE_BYTES_MAX;
        let [value_max, field_max, headers_max] =
            if is_cut { [CUT_VALUE_BYTES, CUT_FIELD_BYTES, CUT_HEADERS] } else { [usize::MAX; 3] };
        let header = |header: Header<'_>| TopicRecordHeader {
            key: RecordKey::new(beginning(Some(header.key), field_max)),
            value: RecordValue::new(beginning(header.value, field_max)),
        };
        let shown = TopicRecord {
            topic: self.topic.clone(),
            partition,
            offset,
            timestamp: (timestamp >= 0).then_some(timestamp),
            key: RecordKey::new(beginning(record.key, field_max)),
            value: RecordValue::new(beginning(record.value, value_max)),
            key_decoded: key_decoded.map(|decoded| cut_json(decoded, field_max)),
            value_decoded: value_decoded.map(|decoded| cut_json(decoded, value_max)),
            headers: record.headers.clone().take(headers.min(headers_max)).map(header).collect(),
            cut: is_cut.then(|| RecordSize {
                key_bytes: record.key.map_or(0, <[u8]>::len),
                value_bytes: record.value.map_or(0, <[u8]>::len),
                headers: record.headers.clone().take(headers).count(),
            }),
        };
        let bytes = if is_cut { WHOLE_BYTES_MAX } else { bytes } + ITEM_BYTES + 64 * shown.headers.len();
        (shown, bytes)
    }
}

impl Selector for Shown {
    type Item = TopicRecord;

    fn item(&self, found: &Found<'_>) -> (TopicRecord, usize) {
        self.record(found, usize::MAX)
    }
}

fn cut_json(decoded: Decoded, bytes_max: usize) -> Box<Decoded> {
    let json = decoded.json.map(|json| json[..json.floor_char_boundary(bytes_max)].to_owned());
    Box::new(Decoded { json, ..decoded })
}

/// Returns at most `bytes_max` bytes. Text is not cut within a character, or it would be shown as binary.
fn beginning(bytes: Option<&[u8]>, bytes_max: usize) -> Option<&[u8]> {
    let bytes = bytes?;
    let Some(head) = bytes.get(..bytes_max).filter(|head| head.len() < bytes.len()) else {
        return Some(bytes);
    };
    match std::str::from_utf8(head) {
        Err(error) if error.error_len().is_none() => Some(&head[..error.valid_up_to()]),
        _ => Some(head),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_cut_between_characters() {
        let check = |bytes: &[u8], expected: &[u8]| assert_eq!(beginning(Some(bytes), 3), Some(expected));
        check(b"abcd", b"abc");
        check("ab€".as_bytes(), b"ab");
        check(b"a\xffcd", b"a\xffc");
        check(b"ab\xe2", b"ab\xe2");
        check(b"", b"");
    }
}
