//! The order of records for `first` and `last`: by time, then by number if they have one origin, and else by arrival.

use std::rc::Rc;

use millstream_sdk::Record;
use millstream_sdk::description::ORDER_HEADER;
use serde::{Deserialize, Serialize};

/// A longer header is cut.
const NUMBER_BYTES_MAX: usize = 96;
/// Most origins of a moment. All records of further ones lose, which is right, too: origins have no order among them.
const ORIGINS_MAX: usize = 32;

/// Rows of a table are sorted by the fields alone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub(crate) struct Moment {
    pub(crate) at: i64,
    /// A record's [`ORDER_HEADER`]. For `last` of events, the greatest one of each origin at this time, with commas.
    pub(crate) numbers: Option<Rc<[u8]>>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Stored {
    Time(i64),
    Numbered(i64, String),
}

impl Moment {
    pub(crate) fn of(record: &Record<'_>) -> Self {
        let number =
            record.header(ORDER_HEADER).and_then(|header| header.value?.chunks(NUMBER_BYTES_MAX).next());
        Self { at: record.timestamp(), numbers: number.map(Rc::from) }
    }

    /// Takes the event that arrives next. Returns true if that is the first one.
    pub(crate) fn lower(&mut self, next: &Self) -> bool {
        let is_first = *next < *self && (next.at < self.at || origin(next.bytes()) == origin(self.bytes()));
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
        let Some(own) = origin(next.bytes()).filter(|_| next.at == self.at) else {
            return next.at == self.at;
        };
        let mut numbers = Vec::with_capacity(self.bytes().len() + next.bytes().len() + 1);
        numbers.extend(next.bytes());
        let mut others = 0;
        for known in self.bytes().split(|byte| *byte == b',') {
            if !known.starts_with(own) {
                numbers.push(b',');
                numbers.extend(known);
                others += 1;
            } else if known > next.bytes() {
                return false;
            }
        }
        let fits = others < ORIGINS_MAX;
        if fits {
            self.numbers = Some(numbers.into());
        }
        fits
    }

    fn bytes(&self) -> &[u8] {
        self.numbers.as_deref().unwrap_or_default()
    }

    /// Returns bytes that sort as the moments do, if a zero follows them.
    pub(crate) fn order(&self) -> Vec<u8> {
        [&[1][..], &(self.at ^ i64::MIN).to_be_bytes(), self.bytes()].concat()
    }
}

fn origin(number: &[u8]) -> Option<&[u8]> {
    Some(&number[..=number.iter().position(|byte| *byte == b' ')?])
}

/// Each byte is one character, so that any header is read as it was written.
impl From<Moment> for Stored {
    fn from(Moment { at, numbers }: Moment) -> Self {
        numbers.map_or(Self::Time(at), |bytes| {
            Self::Numbered(at, bytes.iter().copied().map(char::from).collect())
        })
    }
}

impl From<Stored> for Moment {
    fn from(stored: Stored) -> Self {
        match stored {
            Stored::Time(at) => Self { at, numbers: None },
            Stored::Numbered(at, text) => {
                Self { at, numbers: Some(text.chars().flat_map(u8::try_from).collect()) }
            }
        }
    }
}
