//! Writes a flat JSON object without serde.

use millstream_value::search::{CONTROL_OR_NOT_ASCII, first};

use crate::Payload;

/// Writes a flat JSON object field by field. For long texts, this is several times as fast as
/// [`RecordBuilder::json`](crate::RecordBuilder::json), and the bytes are the same.
///
/// ```
/// use millstream_sdk::JsonWriter;
/// use millstream_sdk::prelude::*;
/// # use millstream_sdk::testing::Harness;
///
/// #[transform]
/// fn wrap(record: Record, out: &mut Output) -> Result<()> {
///     let mut json = JsonWriter::with_capacity(256);
///     json.text("key", record.key());
///     json.text("line", record.value());
///     json.integer("offset", record.offset());
///     out.record(&record).value(json).emit()
/// }
/// # let outcome = Harness::<wrap>::new("null").unwrap().run(["a \"b\""]).unwrap();
/// # assert_eq!(outcome.outputs[0].text(), r#"{"key":null,"line":"a \"b\"","offset":0}"#);
/// ```
#[derive(Clone, Debug, Default)]
pub struct JsonWriter {
    /// The object without its closing brace. It is empty before the first field.
    bytes: Vec<u8>,
}

impl JsonWriter {
    /// Returns an empty object that has room for so many bytes.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes) }
    }

    /// Adds a string, or null. Bytes that are not UTF-8 become U+FFFD.
    #[inline(always)]
    pub fn text(&mut self, name: &str, text: Option<&[u8]>) {
        self.name(name);
        match text {
            Some(text) => self.string(text),
            None => self.bytes.extend_from_slice(b"null"),
        }
    }

    /// Adds a whole number.
    #[inline(always)]
    pub fn integer(&mut self, name: &str, number: impl itoa::Integer) {
        self.name(name);
        self.bytes.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    }

    /// Most names are constants, which the compiler checks when this function is inlined.
    #[inline(always)]
    fn name(&mut self, name: &str) {
        self.bytes.push(if self.bytes.is_empty() { b'{' } else { b',' });
        if name.bytes().any(|byte| matches!(byte, ..b' ' | b'"' | b'\\')) {
            self.string(name.as_bytes());
        } else {
            self.quoted(name.as_bytes());
        }
        self.bytes.push(b':');
    }

    #[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
    fn string(&mut self, text: &[u8]) {
        if first::<2, CONTROL_OR_NOT_ASCII>(text, *b"\"\\").is_none() {
            return self.quoted(text);
        }
        serde_json::to_writer(&mut self.bytes, &String::from_utf8_lossy(text)).expect("a vector can grow");
    }

    #[inline(always)]
    fn quoted(&mut self, text: &[u8]) {
        self.bytes.push(b'"');
        self.bytes.extend_from_slice(text);
        self.bytes.push(b'"');
    }
}

impl From<JsonWriter> for Payload<'_> {
    fn from(JsonWriter { mut bytes }: JsonWriter) -> Self {
        if bytes.is_empty() {
            bytes.push(b'{');
        }
        bytes.push(b'}');
        bytes.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_those_of_serde_json() {
        assert_eq!(Payload::from(JsonWriter::default()).as_bytes(), b"{}");
        for byte in 0..=u8::MAX {
            let text = [b"a text of more than a block ", &[byte][..], "é".as_bytes()].concat();
            for text in [&text[..], &text[..29], &text[28..29]] {
                let lossy = String::from_utf8_lossy(text).into_owned();
                let mut json = JsonWriter::default();
                json.text(&lossy, Some(text));
                json.integer("n", u64::MAX);
                let quoted = serde_json::Value::from(lossy);
                let expect = format!(r#"{{{quoted}:{quoted},"n":{}}}"#, u64::MAX);
                assert_eq!(Payload::from(json).as_bytes(), expect.as_bytes());
            }
        }
    }
}
