//! The records that wait for earlier ones, in the order in which they are judged.
//!
//! A key has the record's time, the hash of its value, and the hash of everything. So the order does not depend on that of
//! arrival, and equal records share an entry. A value has the number of these copies, and then the parts of the record.

use millstream_sdk::RecordBuilder;
use millstream_sdk::prelude::*;
use millstream_sdk::state::Bytes;
use record_identity::{hex, sha256};

/// Most bytes of a record that waits. An entry of a store has up to 1,000,000.
const RECORD_BYTES_MAX: usize = 999_000;

const TIME_DIGITS: usize = 19;

/// Stands for null in the place of a part's length.
const NULL: u32 = u32::MAX;

pub(crate) struct Waiting(State<Bytes>);

/// Equal records that wait.
pub(crate) struct Held {
    key: Vec<u8>,
    pub(crate) at: i64,
    pub(crate) copies: u64,
    /// The group, the value, the key, and the name and the value of each header: each behind its length.
    parts: Vec<u8>,
}

impl Waiting {
    pub(crate) fn open() -> Result<Self> {
        State::open("held").map(Self)
    }

    pub(crate) fn add(&mut self, record: &Record<'_>, group: &[u8]) -> Result<()> {
        let headers = record.headers().flat_map(|header| [Some(header.key), header.value]);
        let mut parts = Vec::new();
        for part in [Some(group), record.value(), record.key()].into_iter().chain(headers) {
            parts.extend(part.map_or(Ok(NULL), |part| u32::try_from(part.len()))?.to_be_bytes());
            parts.extend(part.unwrap_or_default());
        }
        if parts.len() > RECORD_BYTES_MAX {
            return Err(format!(
                "it has {} bytes, and a record that waits for `grace` can have {RECORD_BYTES_MAX}: make it smaller, \
                 or set `grace: none`",
                parts.len()
            )
            .into());
        }
        let (at, value, all) = (record.timestamp(), sha256(record.value()), sha256([&parts[..]]));
        let key = format!("{at:0TIME_DIGITS$} {} {}", hex(&value[..8]), hex(&all[..16])).into_bytes();
        let before = self.0.get(&key)?.map(|stored| Held::read(key.clone(), &stored)).transpose()?;
        self.put(Held { key, at, copies: before.map_or(0, |held| held.copies) + 1, parts })
    }

    /// Stores records, or deletes their entry if no copy is left.
    pub(crate) fn put(&mut self, held: Held) -> Result<()> {
        match held.copies {
            0 => self.0.delete(held.key),
            copies => self.0.put(held.key, Bytes([&copies.to_be_bytes()[..], &held.parts].concat())),
        }
    }

    /// Returns the first records before a time: up to `count_max`, and about `bytes_max`.
    pub(crate) fn before(&self, time: i64, count_max: usize, bytes_max: usize) -> Result<Vec<Held>> {
        let (mut due, mut bytes) = (Vec::new(), 0);
        for entry in self.0.range("", format!("{time:0TIME_DIGITS$}"))?.take(count_max) {
            let (key, stored) = entry?;
            due.push(Held::read(key, &stored)?);
            bytes += stored.len();
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(due)
    }

    /// Returns the time of the first record.
    pub(crate) fn earliest(&self) -> Result<Option<i64>> {
        let first = self.0.scan("")?.next().transpose()?;
        first.map(|(key, stored)| Ok(Held::read(key, &stored)?.at)).transpose()
    }
}

impl Held {
    fn read(key: Vec<u8>, stored: &[u8]) -> Result<Self> {
        let at = key.get(..TIME_DIGITS).and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        let (Some(at), Some((copies, parts))) = (at, stored.split_first_chunk()) else {
            return Err(Error::stop("the store \"held\" has an entry of another plugin: reset the stage"));
        };
        Ok(Self { key, at, copies: u64::from_be_bytes(*copies), parts: parts.to_vec() })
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

    pub(crate) fn group(&self) -> &[u8] {
        self.parts().next().flatten().unwrap_or_default()
    }

    pub(crate) fn value(&self) -> Option<&[u8]> {
        self.parts().nth(1).flatten()
    }

    /// Makes the record of a timer's output, which has no value and no headers so far.
    pub(crate) fn restore<'o, 'r>(&'r self, output: RecordBuilder<'o, 'r>) -> RecordBuilder<'o, 'r> {
        let mut output = output.timestamp(self.at).null_key();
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
