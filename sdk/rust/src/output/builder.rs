//! An output that is being built.

use std::borrow::Cow;

use millstream_record::{Header, NewBody};
use serde::Serialize;

use super::packed::{BODY, put_body};
use super::{Route, Sink, TypedBody, TypedOutput};
use crate::record::Source;
use crate::{Error, Payload, Record, Result};

/// Kafka's limit on the name of a topic.
const TOPIC_BYTES_MAX: usize = 249;

/// An output that is being built. Nothing is written until [`emit`](Self::emit).
#[derive(Debug)]
#[must_use = "a record goes nowhere until `emit()` is called"]
pub struct RecordBuilder<'o, 'r> {
    sink: &'o mut Sink,
    scratch: &'o mut Vec<u8>,
    input: &'r Record<'r>,
    key: Field<'r>,
    value: Field<'r>,
    headers_cleared: bool,
    headers_added: Vec<(Cow<'r, str>, Option<Payload<'r>>)>,
    topic: Option<Cow<'r, str>>,
    partition: Option<u32>,
    timestamp: Option<i64>,
    error: Option<Error>,
}

/// The source of an output's key or value.
#[derive(Debug)]
enum Field<'r> {
    Input,
    Null,
    Bytes(Payload<'r>),
    Scratch,
}

impl<'o, 'r> RecordBuilder<'o, 'r> {
    pub(super) fn new(sink: &'o mut Sink, scratch: &'o mut Vec<u8>, input: &'r Record<'r>) -> Self {
        Self {
            sink,
            scratch,
            input,
            key: Field::Input,
            value: Field::Input,
            headers_cleared: false,
            headers_added: Vec::new(),
            topic: None,
            partition: None,
            timestamp: None,
            error: None,
        }
    }

    /// Sets the key.
    pub fn key(mut self, key: impl Into<Payload<'r>>) -> Self {
        self.key = Field::Bytes(key.into());
        self
    }

    /// Sets the key to null.
    pub fn null_key(mut self) -> Self {
        self.key = Field::Null;
        self
    }

    /// Sets the value.
    pub fn value(mut self, value: impl Into<Payload<'r>>) -> Self {
        self.value = Field::Bytes(value.into());
        self
    }

    /// Sets the value to null, which is a tombstone in a compacted topic.
    pub fn null_value(mut self) -> Self {
        self.value = Field::Null;
        self
    }

    /// Sets the value to `value` as JSON.
    pub fn json<T: Serialize + ?Sized>(mut self, value: &T) -> Self {
        self.scratch.clear();
        self.value = Field::Scratch;
        if let Err(error) = serde_json::to_writer(&mut *self.scratch, value) {
            self.error.get_or_insert_with(|| Error::reject(format!("can't be written as JSON: {error}")));
        }
        self
    }

    /// Adds a header after the existing ones.
    pub fn header(mut self, key: impl Into<Cow<'r, str>>, value: impl Into<Payload<'r>>) -> Self {
        self.headers_added.push((key.into(), Some(value.into())));
        self
    }

    /// Adds a header whose value is null.
    pub fn null_header(mut self, key: impl Into<Cow<'r, str>>) -> Self {
        self.headers_added.push((key.into(), None));
        self
    }

    /// Removes the headers with this key: those of the input, and those that were added before.
    pub fn remove_header(mut self, key: &str) -> Self {
        if !self.headers_cleared && self.input.headers().any(|header| header.key == key.as_bytes()) {
            let copy =
                |header: Header<'r>| (String::from_utf8_lossy(header.key), header.value.map(Payload::from));
            self.headers_added.splice(..0, self.input.headers().map(copy));
            self.headers_cleared = true;
        }
        self.headers_added.retain(|(added, _)| added != key);
        self
    }

    /// Removes all headers: those of the input, and those that were added before.
    pub fn clear_headers(mut self) -> Self {
        self.headers_cleared = true;
        self.headers_added.clear();
        self
    }

    /// Sends the output to another topic, which must be one of the outputs that the stage declares.
    pub fn topic(mut self, topic: impl Into<Cow<'r, str>>) -> Self {
        self.topic = Some(topic.into());
        self
    }

    /// Sends the output to this partition, instead of the one that follows from the key.
    pub fn partition(mut self, partition: u32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch, instead of the input record's.
    pub fn timestamp(mut self, timestamp: i64) -> Self {
        self.timestamp = Some(timestamp);
        self
    }

    /// Writes the output. Fails if Kafka could not store it: if the name of the topic is invalid, the timestamp is
    /// negative, or the partition is beyond 2^31. If this error is returned, the input record is rejected.
    pub fn emit(mut self) -> Result<()> {
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        let route = Route {
            index: self.input.index,
            topic: self.topic.as_deref(),
            partition: self.partition,
            timestamp: self.timestamp,
        };
        check(&route)?;
        if self.is_unchanged() {
            match self.sink {
                Sink::Packed(packed) => _ = packed.head(&route, 0),
                Sink::Typed(outputs) => outputs.push(TypedOutput::new(route, None)),
            }
            return Ok(());
        }
        let key = self.key.bytes(self.input.key, self.scratch);
        let value = self.value.bytes(self.input.value, self.scratch);
        // Most outputs add no header, and these forms take much less time.
        if let (Sink::Packed(packed), []) = (&mut *self.sink, &self.headers_added[..])
            && let Source::Packed(headers) = self.input.headers().0
        {
            let out = packed.head(&route, BODY);
            if self.headers_cleared || headers.len() == 0 {
                put_body(out, NewBody::new(key, value, std::iter::empty()));
            } else {
                put_body(out, NewBody::keeping(key, value, &headers));
            }
            return Ok(());
        }
        let kept = self.input.headers().take(if self.headers_cleared { 0 } else { usize::MAX });
        let added = self.headers_added.iter().map(|(key, value)| (key.as_bytes(), value.as_ref()));
        let headers =
            kept.chain(added.map(|(key, value)| Header { key, value: value.map(Payload::as_bytes) }));
        match self.sink {
            Sink::Packed(packed) => put_body(packed.head(&route, BODY), NewBody::new(key, value, headers)),
            Sink::Typed(outputs) => {
                outputs.push(TypedOutput::new(route, Some(TypedBody::new(key, value, headers))))
            }
        }
        Ok(())
    }

    fn is_unchanged(&self) -> bool {
        matches!((&self.key, &self.value), (Field::Input, Field::Input))
            && self.headers_added.is_empty()
            && (!self.headers_cleared || self.input.headers().len() == 0)
    }
}

impl Field<'_> {
    fn bytes<'b>(&'b self, input: Option<&'b [u8]>, scratch: &'b [u8]) -> Option<&'b [u8]> {
        match self {
            Self::Input => input,
            Self::Null => None,
            Self::Bytes(payload) => Some(payload.as_bytes()),
            Self::Scratch => Some(scratch),
        }
    }
}

fn check(route: &Route<'_>) -> Result<()> {
    if let Some(topic) = route.topic {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let is_name = (1..=TOPIC_BYTES_MAX).contains(&topic.len()) && topic.bytes().all(is_legal);
        if !is_name || topic == "." || topic == ".." {
            return Err(format!("{topic:?} is not a topic's name").into());
        }
    }
    if route.timestamp.is_some_and(|timestamp| timestamp < 0) {
        return Err("the timestamp is before 1970".into());
    }
    if route.partition.is_some_and(|partition| i32::try_from(partition).is_err()) {
        return Err("the partition is past 2147483647".into());
    }
    Ok(())
}
