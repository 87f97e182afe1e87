//! The running results of a group in a window, and their form in the store.
//!
//! They are a JSON object like `{"count":12,"sum(size)":{"sum":5120,"count":11},"max(size)":4096}`. In format 0, they
//! were a text like `1f3a9c02#12 8d00be41+5120/11`, with a hash for each name.

use std::borrow::Cow;
use std::fmt;
use std::rc::Rc;

use serde::de::{Deserializer, Error, MapAccess, Visitor};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Serialize, Serializer};

use crate::histogram::Histogram;
use crate::json::Json;
use crate::members::Members;
use crate::moment::Moment;
use crate::number::Number;

/// The name of [`Totals::is_written`] in the store.
const WRITTEN: &str = "written";
/// The name of the [`Moment::numbers`] of the total before. After a rollback, release 0.3 takes it as an unused total.
const NUMBERS: &str = "last.numbers";

/// The running results of a group in a window.
#[derive(Clone, Debug)]
pub(crate) struct Totals {
    /// The SDK clones totals for each record, in case that it is rejected. So clones share memory until one changes.
    pub(crate) all: Rc<[Total]>,
    /// True if the last change was written, after `emit` has changed from `close` to `change`.
    pub(crate) is_written: bool,
}

/// One running result.
#[derive(Clone, Debug)]
pub(crate) struct Total {
    /// See [`Kind::name`] and [`Kind::old_name`].
    pub(crate) name: Rc<str>,
    pub(crate) amount: Amount,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Count,
    Sum,
    Min,
    Max,
    Histogram,
    Distinct,
    Top,
    First,
    Last,
}

#[derive(Clone, Debug)]
pub(crate) enum Amount {
    Count(u64),
    /// `None` until a record has had the field, at least as null.
    Sum(Option<Sum>),
    Min(Option<Number>),
    Max(Option<Number>),
    Histogram(Histogram),
    Members(Box<Members>),
    /// The moment and the value of the earliest record. Among equal moments, this is the one that was read first.
    First(Option<(Moment, Json)>),
    Last(Option<(Moment, Json)>),
    /// It was not kept for all records. The store does not have it.
    Unknown,
}

/// The sum of so many numbers.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sum {
    pub(crate) sum: Number,
    pub(crate) count: u64,
}

impl Totals {
    pub(crate) fn new(all: Rc<[Total]>) -> Self {
        Self { all, is_written: false }
    }

    /// Returns the numbers of the sets that have their members.
    pub(crate) fn sets(&self) -> Vec<u64> {
        let members = self.all.iter().filter_map(|total| match &total.amount {
            Amount::Members(members) => Some(members.sets()),
            _ => None,
        });
        members.flatten().collect()
    }
}

/// Each kind with its word, in the order of the variants.
const WORDS: [(Kind, &str); 9] = [
    (Kind::Count, "count"),
    (Kind::Sum, "sum"),
    (Kind::Min, "min"),
    (Kind::Max, "max"),
    (Kind::Histogram, "histogram"),
    (Kind::Distinct, "distinct"),
    (Kind::Top, "top"),
    (Kind::First, "first"),
    (Kind::Last, "last"),
];

impl Kind {
    fn word(self) -> &'static str {
        WORDS[self as usize].1
    }

    /// Returns the name of a total of this field, or of whole records: `sum(size)`, `count`.
    pub(crate) fn name(self, path: Option<&str>) -> String {
        path.map_or_else(|| self.word().to_owned(), |path| format!("{}({path})", self.word()))
    }

    /// Returns the name of a total of format 0, which has only a 32-bit FNV-1a hash: `sum#8d00be41`.
    pub(crate) fn old_name(self, path: Option<&str>) -> String {
        let text = format!("{self:?} {}", path.unwrap_or_default());
        let step = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        format!("{}#{:x}", self.word(), text.bytes().fold(0x811c_9dc5, step))
    }
}

impl Sum {
    pub(crate) fn add(&mut self, other: Self) {
        self.sum = self.sum.plus(other.sum);
        self.count += other.count;
    }
}

impl Amount {
    pub(crate) fn merge(&mut self, other: Self) {
        match (self, other) {
            (Self::Count(count), Self::Count(other)) => *count += other,
            (Self::Sum(sum), Self::Sum(Some(other))) => sum.get_or_insert_default().add(other),
            (Self::Sum(_), Self::Sum(None)) => {}
            (Self::Min(min), Self::Min(other)) => *min = (*min).into_iter().chain(other).min(),
            (Self::Max(max), Self::Max(other)) => *max = (*max).max(other),
            (Self::Histogram(histogram), Self::Histogram(other)) => histogram.merge(other),
            (Self::Members(members), Self::Members(other)) => members.joined.push(*other),
            (Self::First(first), Self::First(other)) => {
                *first = first.take().into_iter().chain(other).min_by(|one, other| one.0.cmp(&other.0))
            }
            (Self::Last(last), Self::Last(other)) => {
                *last = last.take().into_iter().chain(other).max_by(|one, other| one.0.cmp(&other.0))
            }
            (amount, _) => *amount = Self::Unknown,
        }
    }
}

/// Parses a total of format 0.
fn old_total(text: &str) -> Option<Total> {
    let (hash, rest) = text.split_at(text.find(|character: char| !character.is_ascii_hexdigit())?);
    let (sign, text) = rest.split_at_checked(1)?;
    let limit = || if text.is_empty() { Some(None) } else { Number::parse(text).map(Some) };
    let (kind, amount) = match sign {
        "#" => (Kind::Count, Amount::Count(text.parse().ok()?)),
        "+" => {
            let (sum, count) = text.split_once('/')?;
            (Kind::Sum, Amount::Sum(Some(Sum { sum: Number::parse(sum)?, count: count.parse().ok()? })))
        }
        "<" => (Kind::Min, Amount::Min(limit()?)),
        ">" => (Kind::Max, Amount::Max(limit()?)),
        "~" => (Kind::Histogram, Amount::Histogram(Histogram::parse(text)?)),
        _ => return None,
    };
    Some(Total { name: format!("{}#{hash}", kind.word()).into(), amount })
}

impl Serialize for Totals {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for Total { name, amount } in self.all.iter() {
            let name: &str = name;
            match amount {
                Amount::Count(count) => map.serialize_entry(name, count)?,
                Amount::Sum(sum) => map.serialize_entry(name, sum)?,
                Amount::Min(number) | Amount::Max(number) => map.serialize_entry(name, number)?,
                Amount::Histogram(histogram) => map.serialize_entry(name, &format_args!("{histogram}"))?,
                Amount::Members(members) => map.serialize_entry(name, members)?,
                Amount::First(edge) | Amount::Last(edge) => {
                    map.serialize_entry(name, &edge.as_ref().map(|(moment, value)| (moment.at, value)))?;
                    if let Some((moment, _)) = edge.as_ref().filter(|(moment, _)| moment.numbers.is_some()) {
                        map.serialize_entry(NUMBERS, moment)?;
                    }
                }
                Amount::Unknown => {}
            }
        }
        if self.is_written {
            map.serialize_entry(WRITTEN, &true)?;
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for Totals {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TotalsVisitor)
    }
}

struct TotalsVisitor;

impl<'de> Visitor<'de> for TotalsVisitor {
    type Value = Totals;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("totals")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Totals, E> {
        let all = text.split_ascii_whitespace().map(old_total).collect::<Option<_>>();
        all.map(Totals::new).ok_or_else(|| E::custom(format_args!("{text:?} are not totals")))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Totals, A::Error> {
        let mut all = Vec::with_capacity(1);
        let mut is_written = false;
        while let Some(Name(name)) = map.next_key()? {
            let amount = match WORDS.iter().find(|(_, word)| name.starts_with(word)).map(|(kind, _)| kind) {
                Some(Kind::Count) => Amount::Count(map.next_value()?),
                Some(Kind::Sum) => Amount::Sum(map.next_value()?),
                Some(Kind::Min) => Amount::Min(map.next_value()?),
                Some(Kind::Max) => Amount::Max(map.next_value()?),
                Some(Kind::Histogram) => {
                    let histogram = Histogram::parse(map.next_value()?);
                    Amount::Histogram(histogram.ok_or_else(|| Error::custom("a histogram can't be read"))?)
                }
                Some(Kind::Distinct | Kind::Top) => Amount::Members(map.next_value()?),
                Some(Kind::First) => Amount::First(map.next_value()?),
                Some(Kind::Last) if *name == *NUMBERS => {
                    match all.last_mut().map(|total: &mut Total| &mut total.amount) {
                        Some(Amount::First(Some(edge)) | Amount::Last(Some(edge))) => {
                            edge.0 = map.next_value()?
                        }
                        _ => return Err(Error::custom("numbers follow no first or last value")),
                    }
                    continue;
                }
                Some(Kind::Last) => Amount::Last(map.next_value()?),
                None if *name == *WRITTEN => {
                    is_written = map.next_value()?;
                    continue;
                }
                None => return Err(Error::custom(format_args!("{name:?} is not a total"))),
            };
            all.push(Total { name: name.into(), amount });
        }
        Ok(Totals { all: all.into(), is_written })
    }
}

/// The name of a total. It is copied only once, unless it has escapes.
#[derive(Deserialize)]
#[serde(transparent)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);
