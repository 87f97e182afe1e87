//! Keeps the bytes of keys in the results of a join by time, and tells the spellings of a number apart.
//!
//! The shuffle gives `"EUR"` the key `EUR`, and adds the written key as a header. In the first edition of the pipeline file, a
//! result has that key if all its records agree on it.
//!
//! If one input has the keys of a field and the other those of a producer, the shuffle also gives `1.10` the key `1.1`. The
//! number 1.1 belongs to both, but the text `1.1` only to the second. Another header says which of the three a record has. A
//! third one marks the row of a stage's table that shows that its key `1.10` is a text, or leaves that in doubt. A text
//! with quotes, like `"x"`, is such a spelling of x.

use std::borrow::Cow;

use millstream_sdk::description::{
    FIELD_HEADER, FOUND_HEADER, NUMBER_HEADER, READING_HEADER, WRITTEN_HEADER,
};
use millstream_sdk::{Error, Record, RecordBuilder, Result};
use table_rows::columns::IN_DOUBT;
use table_rows::ignores_quotes;
use table_rows::key_field::{KeyField, doubt_about};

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
    /// The field of which a stage makes the keys of the other input. It is not stored.
    field: Option<&'a [u8]>,
}

impl<'a> Written<'a> {
    /// `header` returns the value of a record's header.
    pub(crate) fn new(header: impl Fn(&str) -> Option<&'a [u8]>) -> Self {
        let [key, number, found, field] =
            [WRITTEN_HEADER, NUMBER_HEADER, FOUND_HEADER, FIELD_HEADER].map(header);
        Self { key, number, found, field }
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
        (Self { key, number, found, field: None }, text.0)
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

    /// Returns the bytes of a key that is JSON, like `"EUR"`.
    pub(crate) fn json(self) -> Option<&'a [u8]> {
        self.key
    }

    /// Returns the bytes of a key that is known to be a text, and that the shuffle has changed.
    pub(crate) fn text(self) -> Option<&'a [u8]> {
        self.found.and(self.spelling()).filter(|_| self.key.is_none())
    }

    /// Returns the text of a key like `1.10`, which the shuffle has shortened.
    pub(crate) fn spelling(self) -> Option<&'a [u8]> {
        self.number.filter(|spelling| !spelling.is_empty())
    }

    /// True if the key was made of a number in a field.
    pub(crate) fn is_number(self) -> bool {
        self.number.is_some_and(<[u8]>::is_empty)
    }

    /// True if a stored record belongs to this one. The shuffle has given both that key. Stops the stage if that is in doubt.
    pub(crate) fn finds(self, key: &[u8], other: Written<'_>, value: &[u8]) -> Result<bool> {
        // A text also equals a key that is JSON with exactly its bytes.
        if [(self, other), (other, self)]
            .iter()
            .any(|(text, json)| json.key.is_some() && text.text() == json.key)
        {
            return Ok(true);
        }
        // A row that was stored before its table had a writer has no header that says what it shows. Its key can only
        // be a text that looks like JSON if it has escaped quotes.
        if let Some(field) = self.field.filter(|_| other.found.is_none())
            && (other.number.is_some() || key == b"null" || (other.key.is_some() && value.contains(&b'\\')))
        {
            match KeyField::of(other.key.or(other.spelling()).unwrap_or(key), value, str::from_utf8(field)?) {
                KeyField::Null => return Ok(false),
                KeyField::Text(text) => return Ok(text.as_bytes() == self.spelling().unwrap_or(key)),
                KeyField::Other | KeyField::Unknown => {}
            }
        }
        let (row, field) = if self.found.is_some() { (self, other) } else { (other, self) };
        let is_spelled_alike = row.number == field.number;
        match (row.found, row.spelling()) {
            (None, _) => Ok(is_spelled_alike || row.is_number() || field.is_number()),
            (Some(IN_DOUBT), Some(key)) if field.is_number() => Err(Error::stop(doubt_about(key))),
            (Some(IN_DOUBT), None) if field.found.is_none() => Err(Error::stop(doubt_about(b"null"))),
            (Some(_), _) => Ok(is_spelled_alike),
        }
    }

    /// Returns the key of a record's result, unless it is that of the shuffle.
    pub(crate) fn own_key(self) -> Option<&'a [u8]> {
        self.key.filter(|_| !ignores_quotes()).or(self.spelling())
    }

    /// Returns the key of a pair's result, unless it is that of the shuffle.
    pub(crate) fn shared_key(self, other: Written<'_>) -> Option<&'a [u8]> {
        let key = self.own_key().filter(|own| other.own_key() == Some(own));
        key.or(self.spelling().filter(|_| self.number == other.number))
    }

    /// Removes the headers from a result of this record, and gives the result that key.
    pub(crate) fn restore<'o, 'r>(
        self,
        mut output: RecordBuilder<'o, 'r>,
        key: Option<&[u8]>,
    ) -> RecordBuilder<'o, 'r> {
        if self.key.or(self.number).or(self.found).or(self.field).is_some() {
            let names = [WRITTEN_HEADER, NUMBER_HEADER, FOUND_HEADER, FIELD_HEADER, READING_HEADER];
            output = names.iter().fold(output, |output, name| output.remove_header(name));
        }
        key.map(Vec::from).into_iter().fold(output, RecordBuilder::key)
    }
}
