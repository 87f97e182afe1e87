//! The key or the value of a record.

use std::fmt;

use millstream_formats::{Frame, KEY_SCHEMA_HEADER, VALUE_SCHEMA_HEADER};
use millstream_sdk::{Error, Record, RecordBuilder, Result};

/// A part of a record that has a schema of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    /// Returns the schema id that this part of the record names, in a header or in front of `bytes`.
    pub fn frame<'r>(self, record: &Record<'r>, bytes: &'r [u8]) -> Result<Option<Frame<'r>>> {
        Ok(Frame::read(record.header(self.header()).and_then(|header| header.value), bytes)?)
    }

    /// Replaces this part of an output, and removes the header that named its old schema.
    pub fn set<'o, 'r>(self, output: RecordBuilder<'o, 'r>, bytes: &'r [u8]) -> RecordBuilder<'o, 'r> {
        let output = output.remove_header(self.header());
        match self {
            Self::Key => output.key(bytes),
            Self::Value => output.value(bytes),
        }
    }

    /// Names this part in the reason of a rejection.
    #[must_use]
    pub fn blame(self, error: Error) -> Error {
        match error {
            Error::Reject(reason) => Error::Reject(format!("{self}: {reason}")),
            error => error,
        }
    }

    fn header(self) -> &'static str {
        match self {
            Self::Key => KEY_SCHEMA_HEADER,
            Self::Value => VALUE_SCHEMA_HEADER,
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Key => "key",
            Self::Value => "value",
        })
    }
}
