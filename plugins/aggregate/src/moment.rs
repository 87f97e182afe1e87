//! The order of records for `first` and `last`: by time, then by number if they have one origin, and else by arrival.

use millstream_sdk::Record;
use millstream_sdk::description::ORDER_HEADER;
use serde::{Deserialize, Serialize};

/// A longer header is cut.
const NUMBER_BYTES_MAX: usize = 96;
/// Most bytes of the numbers of a moment. Then a record of yet another origin loses, which is right, too.
const NUMBERS_BYTES_MAX: usize = 1024;

/// Rows of a table are sorted by the fields alone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub(crate) struct Moment {
    pub(crate) at: i64,
    /// A record's [`ORDER_HEADER`]. For `last` of events, the greatest one of each origin at this time, with commas.
    pub(crate) numbers: String,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Stored {
    Time(i64),
    Numbered(i64, String),
}

impl Moment {
    pub(crate) fn at(at: i64) -> Self {
        Self { at, numbers: String::new() }
    }

    pub(crate) fn of(record: &Record<'_>) -> Self {
        let is_number =
            |number: &&[u8]| number.iter().all(|byte| byte.is_ascii_hexdigit() || b" .".contains(byte));
        let number =
            record.header(ORDER_HEADER).and_then(|header| header.value?.chunks(NUMBER_BYTES_MAX).next());
        let numbers = number.filter(is_number).map(|number| String::from_utf8_lossy(number).into_owned());
        Self { at: record.timestamp(), numbers: numbers.unwrap_or_default() }
    }

    /// Takes the event that arrives next. Returns true if that is the first one.
    pub(crate) fn lower(&mut self, next: &Self) -> bool {
        let is_first = *next < *self && (next.at < self.at || origin(&next.numbers) == origin(&self.numbers));
        if is_first {
            self.clone_from(next);
        }
        is_first
    }

    /// Takes the event that arrives next. Returns true if that is the last one.
    pub(crate) fn raise(&mut self, next: &Self) -> bool {
        if next.at > self.at {
            self.clone_from(next);
            return true;
        }
        if next.at < self.at || next.numbers.is_empty() {
            return next.at == self.at;
        }
        let mut start = 0;
        for known in self.numbers.split(',') {
            if origin(known) == origin(&next.numbers) {
                let is_last = *known <= *next.numbers;
                if is_last {
                    self.numbers.replace_range(start..start + known.len(), &next.numbers);
                }
                return is_last;
            }
            start += known.len() + 1;
        }
        if start < NUMBERS_BYTES_MAX {
            self.numbers.extend([",", &next.numbers]);
        }
        start < NUMBERS_BYTES_MAX
    }

    /// Returns bytes that sort as the moments do, if a zero follows them.
    pub(crate) fn order(&self) -> Vec<u8> {
        [&[1][..], &(self.at ^ i64::MIN).to_be_bytes(), self.numbers.as_bytes()].concat()
    }
}

fn origin(number: &str) -> Option<&str> {
    Some(number.split_once(' ')?.0)
}

impl From<Stored> for Moment {
    fn from(stored: Stored) -> Self {
        match stored {
            Stored::Time(at) => Self::at(at),
            Stored::Numbered(at, numbers) => Self { at, numbers },
        }
    }
}

impl From<Moment> for Stored {
    fn from(Moment { at, numbers }: Moment) -> Self {
        if numbers.is_empty() { Self::Time(at) } else { Self::Numbered(at, numbers) }
    }
}
