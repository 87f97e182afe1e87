//! The rows of a result, and the fields of a message.

use std::str::FromStr;

use crate::{Failure, Result};

/// A row of a result, with its values as text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row(pub Vec<Option<String>>);

impl Row {
    /// Reads the body of a DataRow.
    pub fn parse(body: &[u8]) -> Result<Self> {
        let mut reader = Reader(body);
        let mut values = Vec::new();
        for _ in 0..reader.u16()? {
            values.push(reader.value()?.map(|text| String::from_utf8_lossy(text).into_owned()));
        }
        Ok(Self(values))
    }

    /// Returns a value, or `None` for NULL.
    pub fn get(&self, column: usize) -> Option<&str> {
        self.0.get(column)?.as_deref()
    }

    /// Returns a value. NULL is an empty text.
    pub fn text(&self, column: usize) -> &str {
        self.get(column).unwrap_or_default()
    }

    /// Returns a boolean. NULL is false.
    pub fn flag(&self, column: usize) -> bool {
        self.text(column) == "t"
    }

    /// Returns a number. NULL is an error.
    pub fn number<T: FromStr>(&self, column: usize) -> Result<T> {
        self.text(column).parse().map_err(|_| Failure::malformed())
    }
}

/// Takes fields from the front of a message. A message that ends too early is an error.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    /// Takes a byte.
    #[inline]
    pub fn u8(&mut self) -> Result<u8> {
        self.array().map(u8::from_be_bytes)
    }

    /// Takes a number of 16 bits.
    #[inline]
    pub fn u16(&mut self) -> Result<u16> {
        self.array().map(u16::from_be_bytes)
    }

    /// Takes a number of 32 bits.
    #[inline]
    pub fn u32(&mut self) -> Result<u32> {
        self.array().map(u32::from_be_bytes)
    }

    /// Takes a number of 64 bits.
    #[inline]
    pub fn u64(&mut self) -> Result<u64> {
        self.array().map(u64::from_be_bytes)
    }

    /// Takes a text that ends with a zero byte.
    pub fn text(&mut self) -> Result<&'a str> {
        let end = self.0.iter().position(|byte| *byte == 0).ok_or_else(Failure::malformed)?;
        let text = std::str::from_utf8(&self.0[..end]).map_err(|_| Failure::malformed())?;
        self.0 = &self.0[end + 1..];
        Ok(text)
    }

    /// Takes a length and as many bytes. The length -1 is NULL.
    #[inline]
    pub fn value(&mut self) -> Result<Option<&'a [u8]>> {
        let length = self.u32()?;
        if length == u32::MAX {
            return Ok(None);
        }
        self.0.split_off(..length as usize).map(Some).ok_or_else(Failure::malformed)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or_else(Failure::malformed)?;
        self.0 = rest;
        Ok(*bytes)
    }
}
