//! Keeps the bytes of keys in the results of a join by time.
//!
//! The shuffle gives `"EUR"` the key `EUR`. In the first edition of the pipeline file, it adds the written key as a header.
//! A result has that key if all its records agree on it.

use std::borrow::Cow;

use millstream_sdk::RecordBuilder;
use millstream_sdk::prelude::*;
use record_gate::Held;
use table_rows::columns::WRITTEN_HEADER;

use crate::text::Reader;

/// Precedes the written key in a stored value. No JSON begins with it.
const MARK: u8 = b'=';

pub(crate) fn of<'r>(record: &Record<'r>) -> Option<&'r [u8]> {
    record.header(WRITTEN_HEADER)?.value
}

pub(crate) fn of_held(held: &Held) -> Option<Vec<u8>> {
    held.header(WRITTEN_HEADER).map(Vec::from)
}

/// Returns the written key of a record whose headers are stored.
pub(crate) fn in_headers(headers: &[(String, Option<Vec<u8>>)]) -> Option<&[u8]> {
    headers.iter().find(|(name, _)| name == WRITTEN_HEADER)?.1.as_deref()
}

/// Returns the text that is stored for a waiting record.
pub(crate) fn stored<'v>(key: Option<&[u8]>, value: &'v str) -> Cow<'v, str> {
    match key.and_then(|key| str::from_utf8(key).ok()) {
        Some(key) => format!("{}{}:{key}{value}", char::from(MARK), key.len()).into(),
        None => value.into(),
    }
}

/// Returns the written key and the value of a [`stored`] text.
pub(crate) fn split(stored: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let mut text = Reader(stored);
    (text.bytes(MARK), text.0)
}

/// Removes the header from a result, and gives the result this key.
pub(crate) fn restore<'o, 'r>(output: RecordBuilder<'o, 'r>, key: Option<Vec<u8>>) -> RecordBuilder<'o, 'r> {
    key.into_iter().fold(output.remove_header(WRITTEN_HEADER), RecordBuilder::key)
}
