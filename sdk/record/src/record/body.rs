//! The part of a record that does not depend on its place in a batch.

use alloc::vec::Vec;

use super::headers::{Header, Headers};
use super::parse::{RecordFault, parse_body, take_nullable_bytes};
use crate::varint::{clamped_i32, put_varint, varint_bytes};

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

    /// Returns bytes that have passed [`Self::parse`] before as a body. With others, its methods panic.
    #[must_use]
    #[inline]
    pub fn trusted(bytes: &'a [u8]) -> Self {
        Self { bytes }
    }

    /// Returns the encoded body.
    #[must_use]
    pub fn as_bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the key, without reading the rest.
    #[must_use]
    #[inline]
    pub fn key(&self) -> Option<&'a [u8]> {
        take_nullable_bytes(&mut { self.bytes }).expect("a body is checked before it is one")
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

/// The fields of a body that is not encoded yet.
#[derive(Debug)]
pub struct NewBody<'a, H> {
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    headers: H,
    /// More headers, which follow those.
    encoded: &'a [u8],
    headers_count: i32,
    /// The size of the encoded body.
    pub bytes: usize,
}

impl<'a, 'h, H: Iterator<Item = Header<'h>> + Clone> NewBody<'a, H> {
    /// Measures the fields.
    #[inline(always)]
    pub fn new(key: Option<&'a [u8]>, value: Option<&'a [u8]>, headers: H) -> Self {
        let mut headers_count = 0;
        let mut bytes = nullable_bytes(key).saturating_add(nullable_bytes(value));
        for header in headers.clone() {
            headers_count += 1;
            bytes = bytes.saturating_add(nullable_bytes(Some(header.key)));
            bytes = bytes.saturating_add(nullable_bytes(header.value));
        }
        let headers_count = clamped_i32(headers_count);
        bytes = bytes.saturating_add(varint_bytes(headers_count));
        Self { key, value, headers, encoded: &[], headers_count, bytes }
    }

    /// Appends the encoded body, which must have less than 2 GiB.
    #[inline]
    pub fn write(self, out: &mut Vec<u8>) {
        put_nullable(out, self.key);
        put_nullable(out, self.value);
        put_varint(out, self.headers_count);
        for header in self.headers {
            put_nullable(out, Some(header.key));
            put_nullable(out, header.value);
        }
        out.extend_from_slice(self.encoded);
    }
}

impl<'a> NewBody<'a, core::iter::Empty<Header<'a>>> {
    /// Takes the headers of another record in one piece, which is faster.
    #[inline]
    #[must_use]
    pub fn keeping(key: Option<&'a [u8]>, value: Option<&'a [u8]>, headers: &crate::Headers<'a>) -> Self {
        let (encoded, headers_count) = (headers.as_bytes(), clamped_i32(headers.len()));
        let bare = Self::new(key, value, core::iter::empty());
        let more = encoded.len() + varint_bytes(headers_count) - varint_bytes(0);
        Self { encoded, headers_count, bytes: bare.bytes.saturating_add(more), ..bare }
    }
}

#[inline(always)]
fn put_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_varint(out, bytes.map_or(-1, |bytes| clamped_i32(bytes.len())));
    out.extend_from_slice(bytes.unwrap_or_default());
}

#[inline]
fn nullable_bytes(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(varint_bytes(-1), |bytes| varint_bytes(clamped_i32(bytes.len())) + bytes.len())
}
