//! Keeps the bytes of keys in the results of a join by time, and tells the spellings of a number apart.
//!
//! The shuffle gives `"EUR"` the key `EUR`. In the first edition of the pipeline file, it adds the written key as a header.
//! A result has that key if all its records agree on it.
//!
//! If one input has the keys of a field and the other those of a producer, the shuffle also gives `1.10` the key `1.1`. The
//! number 1.1 belongs to both, but the text `1.1` only to the second. Another header says which of the three a record has. A
//! third one marks the row of a stage's table that shows that its key `1.10` is a text, or leaves that in doubt.

use std::borrow::Cow;

use millstream_sdk::description::{FOUND_HEADER, NUMBER_HEADER, WRITTEN_HEADER};
use millstream_sdk::{Error, Record, RecordBuilder, Result};
use table_rows::columns::IN_DOUBT;
use table_rows::key_field::doubt_about;

use crate::text::Reader;

/// These precede the headers in a stored value. No JSON begins with them.
const NUMBER_MARK: u8 = b'#';
const KEY_MARK: u8 = b'=';
const FOUND_MARK: u8 = b'?';

/// The form that the key of a record had before the shuffle.
#[derive(Clone, Copy, Default)]
pub(crate) struct Written<'a> {
    key: Option<&'a [u8]>,
    /// It is empty for a number.
    number: Option<&'a [u8]>,
    found: Option<&'a [u8]>,
}

impl<'a> Written<'a> {
    /// `header` returns the value of a record's header.
    pub(crate) fn new(header: impl Fn(&str) -> Option<&'a [u8]>) -> Self {
        Self { key: header(WRITTEN_HEADER), number: header(NUMBER_HEADER), found: header(FOUND_HEADER) }
    }

    pub(crate) fn of(record: &Record<'a>) -> Self {
        Self::new(|name| record.header(name)?.value)
    }

    /// Reads the headers of a record that is unfinished.
    pub(crate) fn in_headers(headers: &'a [(String, Option<Vec<u8>>)]) -> Self {
        Self::new(|wanted| headers.iter().find(|(name, _)| name == wanted)?.1.as_deref())
    }

    /// Splits a [`stored`](Self::stored) text into the form of its key and its value.
    pub(crate) fn split(stored: &'a [u8]) -> (Self, &'a [u8]) {
        let mut text = Reader(stored);
        let number = text.bytes(NUMBER_MARK);
        let key = text.bytes(KEY_MARK);
        let found = text.bytes(FOUND_MARK);
        (Self { key, number, found }, text.0)
    }

    /// Returns the text that is stored for a record.
    pub(crate) fn stored(self, value: &str) -> Cow<'_, str> {
        let mut text = String::new();
        for (mark, header) in [(NUMBER_MARK, self.number), (KEY_MARK, self.key), (FOUND_MARK, self.found)] {
            if let Some(header) = header.and_then(|header| str::from_utf8(header).ok()) {
                text += &format!("{}{}:{header}", char::from(mark), header.len());
            }
        }
        if text.is_empty() { value.into() } else { (text + value).into() }
    }

    /// Leaves out the written key, which decides on no partner.
    pub(crate) fn without_key(self) -> Self {
        Self { key: None, ..self }
    }

    /// Returns the text of a key like `1.10`, which the shuffle has shortened.
    pub(crate) fn spelling(self) -> Option<&'a [u8]> {
        self.number.filter(|spelling| !spelling.is_empty())
    }

    /// True if the key was made of a number in a field.
    pub(crate) fn is_number(self) -> bool {
        self.number.is_some_and(<[u8]>::is_empty)
    }

    /// True if two records that the shuffle has given one key belong together. Stops the stage if that is in doubt.
    pub(crate) fn equals(self, other: Written<'_>) -> Result<bool> {
        let (row, field) = if self.found.is_some() { (self, other) } else { (other, self) };
        let is_spelled_alike = row.number == field.number;
        match (row.found, row.spelling()) {
            (None, _) => Ok(is_spelled_alike || row.is_number() || field.is_number()),
            (Some(IN_DOUBT), Some(key)) if field.is_number() => Err(Error::stop(doubt_about(key))),
            (Some(IN_DOUBT), None) => Err(Error::stop(doubt_about(b"null"))),
            (Some(_), _) => Ok(is_spelled_alike),
        }
    }

    /// Returns the key of a record's result, unless it is that of the shuffle.
    pub(crate) fn own_key(self) -> Option<&'a [u8]> {
        self.key.or(self.spelling())
    }

    /// Returns the key of a pair's result, unless it is that of the shuffle.
    pub(crate) fn shared_key(self, other: Written<'_>) -> Option<&'a [u8]> {
        let key = self.key.filter(|_| self.key == other.key);
        key.or(self.spelling().filter(|_| self.number == other.number))
    }

    /// Removes the headers from a result of this record, and gives the result that key.
    pub(crate) fn restore<'o, 'r>(
        self,
        mut output: RecordBuilder<'o, 'r>,
        key: Option<&[u8]>,
    ) -> RecordBuilder<'o, 'r> {
        if self.key.or(self.number).or(self.found).is_some() {
            output =
                output.remove_header(WRITTEN_HEADER).remove_header(NUMBER_HEADER).remove_header(FOUND_HEADER);
        }
        key.map(Vec::from).into_iter().fold(output, RecordBuilder::key)
    }
}
