//! Iterates over records.

use core::iter::FusedIterator;

use super::body::RecordBody;
use super::headers::Headers;
use super::parse::{RecordError, take_record};

/// One record, borrowed from its section.
#[derive(Clone, Debug)]
pub struct Record<'a> {
    /// No bit has a meaning yet.
    pub attributes: i8,
    /// The record's timestamp minus the batch's: see `RecordBatch::timestamp_of`.
    pub timestamp_delta: i64,
    /// The record's offset minus the batch's: see `RecordBatch::offset_of`.
    pub offset_delta: i32,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value. `None` is a tombstone in a compacted topic.
    pub value: Option<&'a [u8]>,
    /// The headers, which are read on demand.
    pub headers: Headers<'a>,
    /// Key, value and headers, encoded.
    pub body: RecordBody<'a>,
    /// The whole record, which begins with its length.
    pub raw: &'a [u8],
}

/// The records of an uncompressed section. The iterator ends after an error.
///
/// It reads to the end of the section. `RecordBatch::validate_records` also compares the number of records with the
/// header's.
#[derive(Clone, Debug)]
pub struct RecordIter<'a> {
    rest: &'a [u8],
    index: i32,
    failed: bool,
}

impl<'a> RecordIter<'a> {
    /// Returns the records of `uncompressed`.
    #[must_use]
    pub fn new(uncompressed: &'a [u8]) -> Self {
        Self { rest: uncompressed, index: 0, failed: false }
    }

    /// Returns the bytes that have not been read yet. After an error, they begin with the invalid record.
    #[must_use]
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }
}

impl<'a> Iterator for RecordIter<'a> {
    type Item = Result<Record<'a>, RecordError>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.failed || self.rest.is_empty() {
            return None;
        }
        let index = self.index;
        // This saturates, because a guest's section need not fit into a batch. The index only names an invalid record.
        self.index = index.saturating_add(1);
        let record = take_record(&mut self.rest).map_err(|fault| RecordError { index, fault });
        self.failed = record.is_err();
        Some(record)
    }
}

impl FusedIterator for RecordIter<'_> {}
