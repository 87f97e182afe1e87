//! A record batch opened for plugins: its uncompressed records, and the position of each.

pub(crate) mod owned;

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millstream_record::varint::{put_varint, put_varlong, varint_bytes, varlong_bytes};
use millstream_record::{
    BatchError, CrcMismatch, DecompressError, Header, HeaderError, RecordBatch, RecordBody, RecordError,
    RecordIter, TimestampType, UnknownCompression,
};

/// Maximum size of a batch's uncompressed records. No client with default settings produces a larger batch, so a
/// smaller batch that exceeds this limit when uncompressed is a decompression bomb.
pub const UNCOMPRESSED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The reason why a batch cannot be opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InputError {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Crc(#[from] CrcMismatch),
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error(transparent)]
    Compression(#[from] UnknownCompression),
    #[error("can't decompress the records: {0}")]
    Decompress(String),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("the batch has {found} records instead of {declared}")]
    RecordsCount { declared: i32, found: usize },
    /// The record is too large for the form of the contract that the plugin uses.
    #[error("the record takes at least {bytes} bytes of memory as a typed record; the plugin has {max}")]
    TooLarge { bytes: usize, max: usize },
}

impl From<DecompressError> for InputError {
    fn from(error: DecompressError) -> Self {
        Self::Decompress(error.to_string())
    }
}

/// A range of bytes in a buffer that is known from the context. The end is exclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    pub start: u32,
    pub end: u32,
}

impl Span {
    /// Buffers that spans refer to are limited far below 4 GiB.
    pub(crate) fn new(start: usize, end: usize) -> Self {
        let narrow = |at| u32::try_from(at).expect("buffers of records are bounded below 4 GiB");
        Self { start: narrow(start), end: narrow(end) }
    }

    pub(crate) fn of(self, buffer: &[u8]) -> &[u8] {
        &buffer[self.start as usize..self.end as usize]
    }
}

/// One record of an [`InputBatch`].
#[derive(Debug, Clone, Copy)]
pub struct InputRecord {
    pub timestamp: i64,
    pub offset_delta: i32,
    pub(crate) body: Span,
    /// False saves the search for a header.
    pub(crate) may_have_headers: bool,
}

/// The decisions of earlier plugins in the chain about a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lineage {
    /// Index of the record in the stage's input from which this record was made.
    pub(crate) origin: u32,
    pub(crate) topic: Option<u16>,
    pub(crate) partition: Option<i32>,
}

pub use millstream_planner::stage::Position;

/// The place that the records of a batch had before they were repartitioned.
#[derive(Debug)]
pub struct Source {
    pub(crate) topic: Arc<str>,
    /// For each record, its offset delta in the batch, and its partition and offset in `topic`.
    pub(crate) places: Vec<(i32, i32, i64)>,
}

/// Records of one partition that a plugin transforms.
#[derive(Debug, Clone)]
pub struct InputBatch {
    pub position: Position,
    pub topic: Arc<str>,
    /// Set if `topic` is the repartition topic of a stage with several inputs.
    pub source: Option<Arc<Source>>,
    pub partition: i32,
    pub base_offset: i64,
    pub base_timestamp: i64,
    /// The timestamp of all records, if the broker sets it (`LogAppendTime`).
    pub append_time: Option<i64>,
    /// The records section, which is the input of `transform-batch`.
    pub(crate) section: Bytes,
    pub(crate) records: Vec<InputRecord>,
    /// Empty for a batch read from a topic.
    pub(crate) lineage: Vec<Lineage>,
}

impl InputBatch {
    /// Opens `batch`, a slice of `owner`. Skips the records below offset `from`, which have already been processed: a
    /// fetch returns whole batches. Returns `None` if no record is left, as in a control batch.
    pub fn open(
        position: Position,
        topic: &Arc<str>,
        partition: i32,
        batch: &RecordBatch<'_>,
        owner: &Bytes,
        from: i64,
    ) -> Result<Option<Self>, InputError> {
        batch.verify_crc()?;
        // Checked before the header is validated: a control marker can stand for batches that have lost all their
        // records, and then has no producer.
        if batch.is_control() || batch.last_offset() < from {
            return Ok(None);
        }
        batch.validate_header()?;
        let section = uncompressed_section(batch, owner)?;
        let mut opened = Self {
            position,
            topic: Arc::clone(topic),
            source: None,
            partition,
            base_offset: batch.base_offset(),
            base_timestamp: batch.base_timestamp(),
            append_time: (batch.timestamp_type() == TimestampType::LogAppendTime)
                .then(|| batch.max_timestamp()),
            section: Bytes::new(),
            records: Vec::new(),
            lineage: Vec::new(),
        };
        opened.index(batch, section, from)?;
        Ok(if opened.records.is_empty() { None } else { Some(opened) })
    }

    /// Returns false only if no header's name contains the text. That is much faster than reading the headers.
    pub(crate) fn may_have_header(&self, text: &str) -> bool {
        self.records.iter().any(|record| record.may_have_headers)
            && memchr::memmem::find(&self.section, text.as_bytes()).is_some()
    }

    /// Returns the topic that plugins see.
    pub(crate) fn source_topic(&self) -> &str {
        self.source.as_ref().map_or(&self.topic, |source| &source.topic)
    }

    /// Returns the partition and the offset of a record in [`Self::source_topic`].
    pub(crate) fn source_place(&self, record: &InputRecord) -> (i32, i64) {
        let places = self.source.as_ref().map_or(&[][..], |source| &source.places);
        match places.binary_search_by_key(&record.offset_delta, |(delta, ..)| *delta) {
            Ok(at) => (places[at].1, places[at].2),
            Err(_) => (self.partition, self.offset(record)),
        }
    }

    /// Returns the position of the first record, for messages.
    pub(crate) fn place(&self) -> String {
        match self.records.first() {
            // A record that is being produced has no offset yet.
            Some(first) if self.position != Position::Ingest => {
                let (partition, offset) = self.source_place(first);
                format!("topic {}, partition {partition}, offset {offset}", self.source_topic())
            }
            _ => format!("topic {}, partition {}", self.topic, self.partition),
        }
    }

    fn index(&mut self, batch: &RecordBatch<'_>, section: Bytes, from: i64) -> Result<(), InputError> {
        let declared = batch.records_count();
        // The header's count is not trusted. A record takes at least 7 bytes, so the section's size bounds the count.
        let claimed = usize::try_from(declared).unwrap_or(0);
        self.records.reserve_exact(claimed.min(section.len() / 7));
        let mut found = 0;
        let mut kept_from = section.len();
        let mut records = RecordIter::new(&section);
        let mut start = 0;
        while let Some(record) = records.next().transpose()? {
            found += 1;
            let end = start + record.raw.len();
            if batch.offset_of(&record) >= from {
                kept_from = kept_from.min(start);
                let body = Span::new(end - record.body.as_bytes().len() - kept_from, end - kept_from);
                let timestamp = batch.timestamp_of(&record);
                let may_have_headers = record.headers.len() > 0;
                self.records.push(InputRecord {
                    timestamp,
                    offset_delta: record.offset_delta,
                    body,
                    may_have_headers,
                });
            }
            start = end;
        }
        if found != claimed {
            return Err(InputError::RecordsCount { declared, found });
        }
        self.section = section.slice(kept_from..);
        Ok(())
    }

    /// Returns some of the records as a separate batch.
    pub(crate) fn slice(&self, range: Range<usize>) -> Self {
        let end_of = |index: usize| self.records[index].body.end;
        let start = if range.start == 0 { 0 } else { end_of(range.start - 1) };
        let end = if range.is_empty() { start } else { end_of(range.end - 1) };
        let moved = |record: &InputRecord| {
            let Span { start: from, end: to } = record.body;
            InputRecord { body: Span { start: from - start, end: to - start }, ..*record }
        };
        Self {
            section: self.section.slice(start as usize..end as usize),
            records: self.records[range.clone()].iter().map(moved).collect(),
            topic: Arc::clone(&self.topic),
            source: self.source.clone(),
            lineage: self.lineage.get(range).unwrap_or_default().to_vec(),
            ..*self
        }
    }

    /// Returns at most `records_max` records, from index `start` on.
    pub(crate) fn part(&self, start: usize, records_max: usize) -> Cow<'_, Self> {
        let range = start..self.len().min(start.saturating_add(records_max));
        if range.len() == self.len() { Cow::Borrowed(self) } else { Cow::Owned(self.slice(range)) }
    }

    /// Returns one batch with these records and those of `later` batches, which have the same source and near offsets.
    pub(crate) fn joined(&self, later: &[Self]) -> Self {
        let mut section = Vec::new();
        let mut records = Vec::new();
        let mut places = Vec::new();
        for part in std::iter::once(self).chain(later) {
            for record in &part.records {
                let body = part.body(record);
                let offset_delta = part.offset(record).wrapping_sub(self.base_offset) as i32;
                put_record(
                    &mut section,
                    record.timestamp.wrapping_sub(self.base_timestamp),
                    offset_delta,
                    body,
                );
                records.push(InputRecord {
                    offset_delta,
                    body: Span::new(section.len() - body.len(), section.len()),
                    ..*record
                });
                let (partition, offset) = part.source_place(record);
                places.push((offset_delta, partition, offset));
            }
        }
        let source = self.source.as_ref().map(|of| Arc::new(Source { topic: Arc::clone(&of.topic), places }));
        let topic = Arc::clone(&self.topic);
        Self {
            topic,
            source,
            append_time: None,
            section: section.into(),
            records,
            lineage: Vec::new(),
            ..*self
        }
    }

    /// Returns the encoded key, value and headers of a record.
    pub(crate) fn body(&self, record: &InputRecord) -> &[u8] {
        record.body.of(&self.section)
    }

    #[inline]
    pub(crate) fn fields(&self, record: &InputRecord) -> RecordBody<'_> {
        // Records are checked when the batch is opened.
        RecordBody::trusted(self.body(record))
    }

    pub fn offset(&self, record: &InputRecord) -> i64 {
        self.base_offset.saturating_add(i64::from(record.offset_delta))
    }

    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns the number of records in the type that the contract uses.
    pub(crate) fn count(&self) -> u32 {
        u32::try_from(self.len()).expect("a batch's records are counted by an i32")
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }
}

/// Appends the body of a record, and returns its place.
pub(crate) fn put_body<'h>(
    payload: &mut Vec<u8>,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: impl Iterator<Item = Header<'h>> + Clone,
) -> Span {
    let start = payload.len();
    put_bytes(payload, key);
    put_bytes(payload, value);
    put_varint(payload, length(headers.clone().count()));
    for Header { key, value } in headers {
        put_bytes(payload, Some(key));
        put_bytes(payload, value);
    }
    Span::new(start, payload.len())
}

#[inline(always)]
fn put_bytes(payload: &mut Vec<u8>, bytes: Option<&[u8]>) {
    payload.reserve(varint_bytes(i32::MAX) + bytes.map_or(0, <[u8]>::len));
    put_varint(payload, bytes.map_or(-1, |bytes| length(bytes.len())));
    payload.extend_from_slice(bytes.unwrap_or_default());
}

fn length(length: usize) -> i32 {
    i32::try_from(length).expect("batches and the memory of plugins are below 2 GiB")
}

fn uncompressed_section(batch: &RecordBatch<'_>, owner: &Bytes) -> Result<Bytes, InputError> {
    match batch.compression()? {
        millstream_record::Compression::None => Ok(owner.slice_ref(batch.records_section())),
        compression => {
            let mut section = Vec::new();
            let compressed = batch.records_section();
            millstream_record::decompress(compression, compressed, UNCOMPRESSED_BYTES_MAX, &mut section)?;
            Ok(section.into())
        }
    }
}

pub(crate) fn put_record(section: &mut Vec<u8>, timestamp_delta: i64, offset_delta: i32, body: &[u8]) {
    let length = 1 + varlong_bytes(timestamp_delta) + varint_bytes(offset_delta) + body.len();
    // The body was in a batch before, or is within the limit on a plugin's outputs.
    put_varint(section, i32::try_from(length).expect("a record's length fits an i32"));
    section.push(0);
    put_varlong(section, timestamp_delta);
    put_varint(section, offset_delta);
    section.extend_from_slice(body);
}

#[cfg(test)]
pub(crate) mod tests;
