//! The order of records for `first` and `last`.

use millstream_sdk::Record;
use millstream_sdk::description::ORDER_HEADER;
use serde::{Deserialize, Serialize};

/// A number is cut to this length, for which the totals have room.
const NUMBER_BYTES_MAX: usize = 96;

/// The time of a record. Among equal times, its number in its origin decides, if an earlier stage has moved it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub(crate) struct Moment(i64, String);

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Stored {
    Time(i64),
    Numbered(i64, String),
}

impl Moment {
    pub(crate) fn of(record: &Record<'_>) -> Self {
        let Some(header) = record.header(ORDER_HEADER) else {
            return Self(record.timestamp(), String::new());
        };
        let digits = header.value.unwrap_or_default().iter().take(NUMBER_BYTES_MAX);
        let mut number = String::with_capacity(digits.len());
        number.extend(digits.filter(|byte| byte.is_ascii_hexdigit()).map(|byte| char::from(*byte)));
        Self(record.timestamp(), number)
    }

    /// Returns bytes that sort as the moments do, if a zero follows them.
    pub(crate) fn order(&self) -> Vec<u8> {
        [&[1][..], &(self.0 ^ i64::MIN).to_be_bytes(), self.1.as_bytes()].concat()
    }
}

impl From<Stored> for Moment {
    fn from(stored: Stored) -> Self {
        match stored {
            Stored::Time(at) => Self(at, String::new()),
            Stored::Numbered(at, number) => Self(at, number),
        }
    }
}

impl From<Moment> for Stored {
    fn from(Moment(at, number): Moment) -> Self {
        if number.is_empty() { Self::Time(at) } else { Self::Numbered(at, number) }
    }
}
