//! Records to test with.

use millstream_record::NewBody;
use millstream_record::varint::{put_varint, put_varlong};

use crate::output::packed::length;
use crate::{Headers, Message};

/// A record to test with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Input {
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) headers: Vec<(String, Option<Vec<u8>>)>,
    pub(super) timestamp: i64,
}

impl Input {
    /// Returns a record with this value, no key, no headers, and timestamp 0.
    #[must_use]
    pub fn value(value: impl AsRef<[u8]>) -> Self {
        Self { value: Some(value.as_ref().to_vec()), ..Self::default() }
    }

    /// Returns a record without a value.
    #[must_use]
    pub fn null() -> Self {
        Self::default()
    }

    /// Sets the key.
    #[must_use]
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.key = Some(key.as_ref().to_vec());
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, key: &str, value: impl AsRef<[u8]>) -> Self {
        self.headers.push((key.to_owned(), Some(value.as_ref().to_vec())));
        self
    }

    /// Adds a header whose value is null.
    #[must_use]
    pub fn null_header(mut self, key: &str) -> Self {
        self.headers.push((key.to_owned(), None));
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn timestamp(mut self, timestamp: i64) -> Self {
        self.timestamp = timestamp;
        self
    }
}

impl From<&str> for Input {
    fn from(value: &str) -> Self {
        Self::value(value)
    }
}

impl From<String> for Input {
    fn from(value: String) -> Self {
        Self::value(value)
    }
}

/// Returns the records section of a batch.
pub(super) fn section(inputs: &[Input], base_timestamp: i64) -> Vec<u8> {
    let mut section = Vec::new();
    for (offset_delta, input) in (0..).zip(inputs) {
        let mut record = vec![0];
        put_varlong(&mut record, input.timestamp - base_timestamp);
        put_varint(&mut record, offset_delta);
        NewBody::new(input.key.as_deref(), input.value.as_deref(), Headers::of(&input.headers))
            .write(&mut record);
        put_varint(&mut section, length(record.len()));
        section.extend(record);
    }
    section
}

/// Returns the records for the plain form.
pub(super) fn messages(inputs: &[Input], base_offset: i64) -> Vec<Message> {
    let message = |(offset, input): (i64, &Input)| {
        let Input { key, value, headers, timestamp } = input.clone();
        Message { offset, timestamp, key, value, headers, ..Message::default() }
    };
    (base_offset..).zip(inputs).map(message).collect()
}
