//! The records that wait for earlier ones, in the order in which they are judged.
//!
//! A key has the record's time, its origin and place if it has them, and the number of its arrival. A value has a number of
//! copies, and then the parts of the record. Release 0.3 wrote hashes in the place of the number, and only its
//! entries have several copies.
//!
//! The key of a record that is [lined up](Wait) begins with the time for which it waits. Its own time and a letter end that key.

use millstream_sdk::RecordBuilder;
use millstream_sdk::description::{ORDER_HEADER, WAITING_STORE};
use millstream_sdk::prelude::*;
use millstream_sdk::state::Bytes;

use crate::{TIME_DIGITS, key_at};

/// Most bytes of a record that waits. An entry of a store has up to 1,000,000.
const RECORD_BYTES_MAX: usize = 999_000;

/// Room for the group, the key and the headers of most records.
const OTHER_BYTES: usize = 128;

const NUMBER_DIGITS: usize = 16;
/// A longer [`ORDER_HEADER`] is cut, as the host does.
const ORDER_BYTES_MAX: usize = 96;

/// Stands for null in the place of a part's length.
const NULL: u32 = u32::MAX;

/// Begins the number of an arrival. It sorts behind the hashes.
const NUMBERED: u8 = b'~';
/// The number of numbered records that wait, and that of the last arrival.
const COUNT: &str = "count";
const LAST: &str = "last";
/// The latest time of the numbered records.
const LATEST: &str = "latest";

pub struct Waiting {
    held: State<Bytes>,
    numbers: State<u64>,
}

/// The reason why a record waits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    ForTime,
    /// It is lined up behind the earlier records of its origin.
    InLine,
    /// Likewise, but it has passed already.
    AsWinner,
}

const IN_LINE: u8 = b'l';
const AS_WINNER: u8 = b'w';

/// Equal records that wait.
pub struct Held {
    key: Vec<u8>,
    pub at: i64,
    /// The timestamp of the record. It differs from `at` only if the record is lined up.
    pub(crate) time: i64,
    pub(crate) wait: Wait,
    pub copies: u64,
    /// The group, the value, the key, and the name and the value of each header: each behind its length.
    parts: Vec<u8>,
}

/// Returns `ORIGIN PLACE`, if earlier stages may have reordered the record.
pub fn order_of<'a>(record: &Record<'a>) -> Option<&'a [u8]> {
    record.header(ORDER_HEADER)?.value?.chunks(ORDER_BYTES_MAX).next()
}

impl Waiting {
    pub fn open() -> Result<Self> {
        Ok(Self { held: State::open("held")?, numbers: State::open(WAITING_STORE)? })
    }

    pub(crate) fn call_number(&self) -> u64 {
        self.held.call_number()
    }

    pub(crate) fn latest(&self) -> Result<Option<i64>> {
        Ok(self.numbers.get(LATEST)?.map(u64::cast_signed))
    }

    pub fn add(&mut self, record: &Record<'_>, group: &[u8]) -> Result<()> {
        self.add_for(record, group, record.timestamp(), Wait::ForTime)
    }

    /// Lets a record wait until event time has passed `at`.
    pub(crate) fn add_for(&mut self, record: &Record<'_>, group: &[u8], at: i64, wait: Wait) -> Result<()> {
        let headers = record.headers().flat_map(|header| [Some(header.key), header.value]);
        let mut parts = Vec::with_capacity(record.value().map_or(0, <[u8]>::len) + OTHER_BYTES);
        for part in [Some(group), record.value(), record.key()].into_iter().chain(headers) {
            parts.extend(part.map_or(Ok(NULL), |part| u32::try_from(part.len()))?.to_be_bytes());
            parts.extend(part.unwrap_or_default());
        }
        if parts.len() > RECORD_BYTES_MAX {
            return Err(format!(
                "it has {} bytes, and a record that waits for `grace` can have {RECORD_BYTES_MAX}: make it smaller, \
                 or for dedupe and throttle set `grace: none`",
                parts.len()
            )
            .into());
        }
        self.numbers.update(COUNT, |count| count.unwrap_or(0) + 1)?;
        let (time, number) = (record.timestamp(), self.numbers.update(LAST, |last| last.unwrap_or(0) + 1)?);
        self.numbers.update(LATEST, |latest| latest.unwrap_or(0).max(at.unsigned_abs()))?;
        let mut key = key_at(at, 1 + NUMBER_DIGITS);
        key.push(NUMBERED);
        if let Some(order) = order_of(record) {
            // Records without the header come first: they were written before their stage began to add it.
            key.push(NUMBERED);
            key.extend(order);
            key.push(b' ');
        }
        key.extend(
            (0..NUMBER_DIGITS)
                .rev()
                .map(|digit| b"0123456789abcdef"[((number >> (4 * digit)) & 15) as usize]),
        );
        if wait != Wait::ForTime {
            key.extend(&key_at(time, 0)[..TIME_DIGITS]);
            key.push(if wait == Wait::InLine { IN_LINE } else { AS_WINNER });
        }
        self.put(Held { key, at, time, wait, copies: 1, parts })
    }

    /// Stores records, or deletes their entry if no copy is left.
    pub fn put(&mut self, held: Held) -> Result<()> {
        if held.copies > 0 {
            return self.held.put(held.key, Bytes([&held.copies.to_be_bytes()[..], &held.parts].concat()));
        }
        if held.key.contains(&NUMBERED)
            && self.numbers.update(COUNT, |count| count.unwrap_or(0).saturating_sub(1))? == 0
        {
            self.numbers.delete(COUNT)?;
            self.numbers.delete(LAST)?;
            self.numbers.delete(LATEST)?;
        }
        self.held.delete(held.key)
    }

    /// Returns the first records before a time: up to `count_max`, and about `bytes_max`. Also returns the time of the next one.
    pub fn before(&self, time: i64, count_max: usize, bytes_max: usize) -> Result<(Vec<Held>, Option<i64>)> {
        let mut due = Vec::new();
        let mut bytes = 0;
        for entry in self.held.scan("")? {
            let (key, stored) = entry?;
            let held = Held::read(key, &stored)?;
            if held.at >= time || due.len() == count_max || bytes >= bytes_max {
                return Ok((due, Some(held.at)));
            }
            bytes += stored.len();
            due.push(held);
        }
        Ok((due, None))
    }
}

impl Held {
    fn read(key: Vec<u8>, stored: &[u8]) -> Result<Self> {
        let time_at = |start: usize| str::from_utf8(key.get(start..start + TIME_DIGITS)?).ok()?.parse().ok();
        let wait = match key.last().filter(|_| key.get(TIME_DIGITS + 1) == Some(&NUMBERED)) {
            Some(&IN_LINE) => Wait::InLine,
            Some(&AS_WINNER) => Wait::AsWinner,
            _ => Wait::ForTime,
        };
        let at = time_at(0);
        let time = if wait == Wait::ForTime { at } else { time_at(key.len() - 1 - TIME_DIGITS) };
        let (Some(at), Some(time), Some((copies, parts))) = (at, time, stored.split_first_chunk()) else {
            return Err(Error::stop("the store \"held\" has an entry of another plugin: reset the stage"));
        };
        Ok(Self { key, at, time, wait, copies: u64::from_be_bytes(*copies), parts: parts.to_vec() })
    }

    /// Returns its `ORIGIN PLACE`, or nothing.
    pub(crate) fn order(&self) -> &[u8] {
        let rest = self.key.get(TIME_DIGITS + 1..).and_then(|rest| rest.strip_prefix(&[NUMBERED; 2]));
        let rest = rest.unwrap_or_default();
        &rest[..rest.iter().rposition(|byte| *byte == b' ').unwrap_or(0)]
    }

    fn parts(&self) -> impl Iterator<Item = Option<&[u8]>> {
        let mut rest = &self.parts[..];
        std::iter::from_fn(move || {
            let (length, after) = rest.split_first_chunk()?;
            let length = Some(u32::from_be_bytes(*length)).filter(|length| *length != NULL);
            let (part, after) = after.split_at_checked(length.unwrap_or(0) as usize)?;
            rest = after;
            Some(length.map(|_| part))
        })
    }

    pub fn group(&self) -> &[u8] {
        self.parts().next().flatten().unwrap_or_default()
    }

    pub fn value(&self) -> Option<&[u8]> {
        self.parts().nth(1).flatten()
    }

    pub fn record_key(&self) -> Option<&[u8]> {
        self.parts().nth(2).flatten()
    }

    pub fn header(&self, name: &str) -> Option<&[u8]> {
        let mut parts = self.parts().skip(3);
        let mut headers = std::iter::from_fn(|| parts.next().zip(parts.next()));
        headers.find(|(own, _)| *own == Some(name.as_bytes()))?.1
    }

    /// Makes the record of a timer's output, which has no value and no headers so far.
    pub fn restore<'o, 'r>(&'r self, output: RecordBuilder<'o, 'r>) -> RecordBuilder<'o, 'r> {
        let mut output = output.timestamp(self.time).null_key();
        let mut parts = self.parts().skip(1);
        if let Some(value) = parts.next().flatten() {
            output = output.value(value);
        }
        if let Some(key) = parts.next().flatten() {
            output = output.key(key);
        }
        while let (Some(name), Some(value)) = (parts.next(), parts.next()) {
            let name = String::from_utf8_lossy(name.unwrap_or_default());
            output = match value {
                Some(value) => output.header(name, value),
                None => output.null_header(name),
            };
        }
        output
    }
}
