//! An input record, read in place.

use std::cell::OnceCell;
use std::iter::FusedIterator;

pub use millstream_record::Header;
use serde::Deserialize;

use crate::registry::Destinations;
use crate::state::{Clock, Timer};
use crate::{JsonObject, Message, Result};

/// The position of a transform in the flow of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Position {
    /// After a topic: the outputs are written to topics.
    #[default]
    Stream,
    /// Before a topic: the transform gets what producers send, before it is stored. Records have no offsets yet, and
    /// each may have one output.
    Ingest,
    /// Between a topic and its readers: nothing is stored, and each record may have one output.
    View,
}

/// The origin of a batch.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batch {
    pub(crate) position: Position,
    pub(crate) topic: String,
    pub(crate) partition: u32,
    pub(crate) base_offset: i64,
    pub(crate) base_timestamp: i64,
    pub(crate) append_time: Option<i64>,
    /// Set when the transform first asks for an output topic.
    pub(crate) destinations: OnceCell<Destinations>,
}

/// An input record, borrowed from its batch.
#[derive(Clone, Debug)]
pub struct Record<'a> {
    pub(crate) batch: &'a Batch,
    pub(crate) index: u32,
    offset: i64,
    timestamp: i64,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) headers: Headers<'a>,
}

/// The remaining headers of a record, in their order. A key may occur more than once.
#[derive(Clone, Debug)]
pub struct Headers<'a>(pub(crate) Source<'a>);

#[derive(Clone, Debug)]
pub(crate) enum Source<'a> {
    Packed(millstream_record::Headers<'a>),
    Typed(std::slice::Iter<'a, (String, Option<Vec<u8>>)>),
}

impl<'a> Record<'a> {
    pub(crate) fn from_packed(batch: &'a Batch, index: u32, record: millstream_record::Record<'a>) -> Self {
        Self {
            batch,
            index,
            offset: batch.base_offset.wrapping_add(record.offset_delta.into()),
            timestamp: batch
                .append_time
                .unwrap_or_else(|| batch.base_timestamp.wrapping_add(record.timestamp_delta)),
            key: record.key,
            value: record.value,
            headers: Headers(Source::Packed(record.headers)),
        }
    }

    pub(crate) fn from_typed(batch: &'a Batch, index: u32, message: &'a Message) -> Self {
        Self {
            batch,
            index,
            offset: message.offset,
            timestamp: message.timestamp,
            key: message.key.as_deref(),
            value: message.value.as_deref(),
            headers: Headers::of(&message.headers),
        }
    }

    /// Returns the position of the transform: the same plugin can be used in several positions.
    #[must_use]
    pub fn position(&self) -> Position {
        self.batch.position
    }

    /// Returns the topic that the record was read from.
    #[must_use]
    pub fn topic(&self) -> &'a str {
        &self.batch.topic
    }

    /// Returns the timer that this record stands for, or `None` for a record of a topic. A transform gets such records
    /// only if it sets [`Timers`](crate::Timers).
    #[must_use]
    pub fn timer(&self) -> Option<Timer> {
        let clock =
            [Clock::Event, Clock::Wall].into_iter().find(|clock| clock.topic() == self.batch.topic)?;
        Some(Timer { clock, at: self.timestamp })
    }

    /// Returns the record's partition in the topic.
    #[must_use]
    pub fn partition(&self) -> u32 {
        self.batch.partition
    }

    /// Returns the record's offset in the partition. After another plugin of the same stage, several records may share
    /// one.
    #[must_use]
    pub fn offset(&self) -> i64 {
        self.offset
    }

    /// Returns the record's timestamp, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn timestamp(&self) -> i64 {
        self.timestamp
    }

    /// Returns the key, or `None` if it is null.
    #[must_use]
    pub fn key(&self) -> Option<&'a [u8]> {
        self.key
    }

    /// Returns the value, or `None` if it is null, as in a tombstone.
    #[must_use]
    pub fn value(&self) -> Option<&'a [u8]> {
        self.value
    }

    /// Returns the headers, in order.
    #[must_use]
    pub fn headers(&self) -> Headers<'a> {
        self.headers.clone()
    }

    /// Returns the last header with this key, which is the valid one.
    #[must_use]
    #[inline]
    pub fn header(&self, key: &str) -> Option<Header<'a>> {
        if self.headers.len() == 0 { None } else { self.last_header(key.as_bytes()) }
    }

    #[inline(never)]
    fn last_header(&self, key: &[u8]) -> Option<Header<'a>> {
        match &self.headers.0 {
            Source::Packed(headers) => headers.last_of(key),
            Source::Typed(_) => self.headers().filter(|header| header.key == key).last(),
        }
    }

    /// Returns the value. Fails if it is null.
    pub fn bytes(&self) -> Result<&'a [u8]> {
        Ok(self.value.ok_or("the value is null")?)
    }

    /// Returns the value as text. Fails if it is not UTF-8.
    pub fn text(&self) -> Result<&'a str> {
        std::str::from_utf8(self.bytes()?).map_err(|error| format!("the value is not UTF-8: {error}").into())
    }

    /// Reads the value as JSON. Strings can be borrowed from it: `&str` if it has no escapes, and `#[serde(borrow)]
    /// Cow<str>` in any case. A byte order mark before the JSON is ignored.
    pub fn json<T: Deserialize<'a>>(&self) -> Result<T> {
        let bytes = self.bytes()?;
        let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
        crate::check_json_nesting(bytes)?;
        serde_json::from_slice(bytes)
            .map_err(|error| format!("the value is not the JSON it should be: {error}").into())
    }

    /// Reads the value as a JSON object, to change some of its fields. The others keep their bytes and their order.
    /// Write the object with [`value`](crate::RecordBuilder::value). A byte order mark before it is left out.
    pub fn json_object(&self) -> Result<JsonObject<'a>> {
        let text = self.text()?;
        JsonObject::parse(text.strip_prefix('\u{feff}').unwrap_or(text))
    }
}

impl<'a> Headers<'a> {
    pub(crate) fn of(headers: &'a [(String, Option<Vec<u8>>)]) -> Self {
        Self(Source::Typed(headers.iter()))
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    #[inline]
    fn next(&mut self) -> Option<Header<'a>> {
        match &mut self.0 {
            Source::Packed(headers) => headers.next(),
            Source::Typed(headers) => {
                headers.next().map(|(key, value)| Header { key: key.as_bytes(), value: value.as_deref() })
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match &self.0 {
            Source::Packed(headers) => headers.size_hint(),
            Source::Typed(headers) => headers.size_hint(),
        }
    }
}

impl ExactSizeIterator for Headers<'_> {}
impl FusedIterator for Headers<'_> {}
