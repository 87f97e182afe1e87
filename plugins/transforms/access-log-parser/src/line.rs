//! A cursor over a line, and the errors of parsing one.

use std::borrow::Cow;

use millstream_sdk::find_byte;
use thiserror::Error;

use crate::quoted::{self, Closing};

/// Most characters of a field in an error.
const EXCERPT_CHARS_MAX: usize = 40;

/// The reason why a line is not an entry of an access log.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub(crate) enum LineError {
    #[error("the line is empty")]
    Empty,
    #[error("the line ends before the {0}")]
    Missing(&'static str),
    #[error("expected `client ident user [time]`, found {0:?}")]
    Start(String),
    #[error("the time {0:?} is not like 17/May/2015:10:05:03 +0000")]
    Time(String),
    #[error("the time {0:?} does not exist")]
    NoSuchTime(String),
    #[error("the time is before 1970")]
    BeforeEpoch,
    #[error("expected the {field} in quotes, found {found:?}")]
    NotQuoted { field: &'static str, found: String },
    #[error("the quote around the {0} is not closed")]
    Unclosed(&'static str),
    #[error("the status {0:?} is not three digits")]
    Status(String),
    #[error("the size {0:?} is not a number of bytes")]
    Bytes(String),
}

/// The rest of a line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Line<'a> {
    pub(crate) rest: &'a [u8],
}

impl<'a> Line<'a> {
    pub(crate) fn new(line: &'a [u8]) -> Result<Self, LineError> {
        let rest = line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line).trim_ascii();
        if rest.is_empty() { Err(LineError::Empty) } else { Ok(Self { rest }) }
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    /// Takes all bytes before the next `separator`, and skips the separator.
    pub(crate) fn until<const N: usize>(&mut self, separator: &[u8; N]) -> Option<&'a [u8]> {
        let mut end = 0;
        while self.rest[..end].last_chunk() != Some(separator) {
            end += find_byte(&self.rest[end..], [separator[N - 1]])? + 1;
        }
        let taken = &self.rest[..end - N];
        self.rest = &self.rest[end..];
        Some(taken)
    }

    /// Takes a field without spaces, and skips the spaces after it.
    pub(crate) fn word(&mut self, field: &'static str) -> Result<&'a [u8], LineError> {
        if self.rest.is_empty() {
            return Err(LineError::Missing(field));
        }
        let end = find_byte(self.rest, *b" ").unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(end);
        self.rest = rest.trim_ascii_start();
        Ok(word)
    }

    /// Skips fields without quotes.
    pub(crate) fn skip_unquoted(&mut self) {
        while !matches!(self.rest, [] | [b'"', ..]) && self.word("").is_ok() {}
    }

    /// Takes a field in quotes, and skips the spaces after it.
    pub(crate) fn quoted(&mut self, field: &'static str, closing: Closing) -> Result<&'a [u8], LineError> {
        let Some((b'"', inside)) = self.rest.split_first() else {
            return Err(match self.rest {
                [] => LineError::Missing(field),
                found => LineError::NotQuoted { field, found: excerpt(found) },
            });
        };
        let (quoted, rest) = quoted::split(inside, closing).ok_or(LineError::Unclosed(field))?;
        self.rest = rest.trim_ascii_start();
        Ok(quoted)
    }
}

/// Returns a field, or `None` if it is empty or `-`.
pub(crate) fn optional(field: &[u8]) -> Option<&[u8]> {
    (!matches!(field, b"" | b"-")).then_some(field)
}

/// Converts bytes to text, because JSON needs valid UTF-8.
pub(crate) fn text(field: &[u8]) -> Cow<'_, str> {
    // The check alone is much faster than the conversion.
    str::from_utf8(field).map_or_else(|_| String::from_utf8_lossy(field), Cow::Borrowed)
}

/// Returns the beginning of a field for an error.
pub(crate) fn excerpt(field: &[u8]) -> String {
    let mut excerpt: String =
        text(&field[..field.len().min(4 * EXCERPT_CHARS_MAX)]).chars().take(EXCERPT_CHARS_MAX).collect();
    if excerpt.len() < field.len() {
        excerpt.push('…');
    }
    excerpt
}
