//! The part of a record that does not depend on its place in a batch.

use super::headers::Headers;
use super::parse::{RecordFault, parse_body};

/// Key, value and headers, encoded and well-formed: all bytes of a record from its key's length on.
///
/// To move a record, copy its body into another batch, with another offset and timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordBody<'a> {
    bytes: &'a [u8],
}

impl<'a> RecordBody<'a> {
    /// Checks `bytes`, which may come from outside, and returns them as a body.
    #[inline]
    pub fn parse(bytes: &'a [u8]) -> Result<Self, RecordFault> {
        parse_body(bytes)?;
        Ok(Self { bytes })
    }

    pub(super) fn trusted(bytes: &'a [u8]) -> Self {
        Self { bytes }
    }

    /// Returns the encoded body.
    #[must_use]
    pub fn as_bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns key, value and headers.
    #[must_use]
    #[inline]
    pub fn fields(&self) -> (Option<&'a [u8]>, Option<&'a [u8]>, Headers<'a>) {
        match parse_body(self.bytes) {
            Ok(fields) => (fields.key, fields.value, fields.headers),
            Err(_) => unreachable!("a body is checked before it is one"),
        }
    }
}
