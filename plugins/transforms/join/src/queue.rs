//! The values of the stores `waiting` and `waiting-parts`: the times and addresses of a key's records.
//!
//! | text | meaning |
//! | --- | --- |
//! | `TOPIC:` … `;` | a queue; with `?` behind the colon, it lacks notes of partners |
//! | `!START-END` | the numbers of its unfinished records |
//! | `#NUMBER,FROM-TO` | a part; with `=` behind it, some of its records are in no page |
//! | ` TIME@AGE.NUMBER.OFFSET` | a record whose page begins `AGE` ms earlier; with `+` behind it, it is matched |
//! | ` TIME=LENGTH:VALUE` | a record that is in no page |
//!
//! Releases up to 0.3 wrote JSON with the values in it. That is still read, and these records stay in no page.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use millstream_sdk::state::Value;
use serde::{Deserialize, Serialize};

use crate::json::Json;
use crate::pages::{Address, PageId};
use crate::text::{MALFORMED, Reader, put_bytes, put_number};

/// A record with its value.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Whole<V = Json> {
    pub(crate) at: i64,
    pub(crate) value: V,
    #[serde(default)]
    pub(crate) matched: bool,
}

/// A record that waits.
#[derive(Clone, Deserialize)]
#[serde(from = "Whole")]
pub(crate) struct Held {
    /// Its timestamp.
    pub(crate) at: i64,
    pub(crate) value: Stored,
    /// True if it has had a partner, or may have missed one.
    pub(crate) matched: bool,
}

#[derive(Clone)]
pub(crate) enum Stored {
    Paged(Address),
    Inline(Rc<[u8]>),
}

/// The records of a key and a topic, in the order in which they began to wait.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Queue {
    pub(crate) parts: Vec<Part>,
    pub(crate) newest: Vec<Held>,
    /// The numbers of the unfinished records.
    pub(crate) unfinished: Range<u64>,
    /// True if `matched` is set in all records that have had a partner.
    pub(crate) notes_partners: bool,
}

/// Records that are a value of their own.
#[derive(Clone, Copy, Deserialize)]
pub(crate) struct Part {
    pub(crate) number: u64,
    /// The earliest and the latest timestamp.
    pub(crate) from: i64,
    pub(crate) to: i64,
    /// True if all its records are in pages.
    #[serde(default)]
    pub(crate) is_paged: bool,
}

/// The queues of a key, sorted by their topics.
#[derive(Clone, Default)]
pub(crate) struct ByTopic(pub(crate) Vec<(Rc<str>, Queue)>);

/// The records of a part.
#[derive(Clone, Default)]
pub(crate) struct Records(pub(crate) Vec<Held>);

impl From<Whole> for Held {
    fn from(Whole { at, value, matched }: Whole) -> Self {
        Self { at, value: Stored::Inline(value.text().as_bytes().into()), matched }
    }
}

impl Held {
    pub(crate) fn is_paged(&self) -> bool {
        matches!(self.value, Stored::Paged(_))
    }
}

impl Part {
    /// Returns `None` without records.
    pub(crate) fn of(number: u64, records: &[Held]) -> Option<Self> {
        let times = || records.iter().map(|held| held.at);
        Some(Self {
            number,
            from: times().min()?,
            to: times().max()?,
            is_paged: records.iter().all(Held::is_paged),
        })
    }
}

impl Queue {
    pub(crate) fn earliest(&self) -> Option<i64> {
        let newest = self.newest.iter().map(|held| held.at);
        self.parts.iter().map(|part| part.from).chain(newest).min()
    }

    pub(crate) fn next_part(&self) -> u64 {
        self.parts.last().map_or(0, |last| last.number + 1)
    }

    fn write(&self, text: &mut Vec<u8>) {
        text.extend((!self.notes_partners).then_some(b'?'));
        if !self.unfinished.is_empty() {
            put_number(text, b'!', self.unfinished.start);
            put_number(text, b'-', self.unfinished.end);
        }
        for part in &self.parts {
            put_number(text, b'#', part.number);
            put_number(text, b',', part.from.unsigned_abs());
            put_number(text, b'-', part.to.unsigned_abs());
            text.extend((!part.is_paged).then_some(b'='));
        }
        write_records(text, &self.newest);
    }

    fn read(text: &mut Reader<'_>) -> Option<Self> {
        let mut queue = Self { notes_partners: !text.mark(b'?'), ..Self::default() };
        if let Some(start) = text.number(b'!') {
            queue.unfinished = start..text.number(b'-')?;
        }
        while let Some(number) = text.number(b'#') {
            let from = text.number(b',')?;
            let to = text.number(b'-')?;
            queue.parts.push(Part { number, from, to, is_paged: !text.mark(b'=') });
        }
        queue.newest = read_records(text)?;
        Some(queue)
    }
}

fn write_records(text: &mut Vec<u8>, records: &[Held]) {
    for held in records {
        put_number(text, b' ', held.at.unsigned_abs());
        match &held.value {
            Stored::Paged(Address { page, offset }) => {
                put_number(text, b'@', held.at.abs_diff(page.from));
                put_number(text, b'.', page.number);
                put_number(text, b'.', u64::from(*offset));
            }
            Stored::Inline(value) => put_bytes(text, b'=', value),
        }
        text.extend(held.matched.then_some(b'+'));
    }
    text.push(b';');
}

fn read_records(text: &mut Reader<'_>) -> Option<Vec<Held>> {
    let mut records = Vec::new();
    while let Some(at) = text.number::<i64>(b' ') {
        let value = match text.number::<i64>(b'@') {
            Some(age) => {
                let page = PageId { from: at - age, number: text.number(b'.')? };
                Stored::Paged(Address { page, offset: text.number(b'.')? })
            }
            None => Stored::Inline(text.bytes(b'=')?.into()),
        };
        records.push(Held { at, value, matched: text.mark(b'+') });
    }
    text.mark(b';').then_some(records)
}

impl Value for ByTopic {
    fn encode(&self) -> Result<Vec<u8>, String> {
        let mut text = Vec::with_capacity(96);
        for (topic, queue) in &self.0 {
            text.extend_from_slice(topic.as_bytes());
            text.push(b':');
            queue.write(&mut text);
        }
        Ok(text)
    }

    fn decode(bytes: &[u8]) -> Result<Self, String> {
        if bytes.starts_with(b"{") {
            let queues: BTreeMap<Rc<str>, Queue> =
                serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
            return Ok(Self(queues.into_iter().collect()));
        }
        let mut text = Reader(bytes);
        let mut queues = Vec::with_capacity(2);
        while !text.0.is_empty() {
            queues.push((text.topic().ok_or(MALFORMED)?.into(), Queue::read(&mut text).ok_or(MALFORMED)?));
        }
        Ok(Self(queues))
    }
}

impl Value for Records {
    fn encode(&self) -> Result<Vec<u8>, String> {
        let mut text = Vec::new();
        write_records(&mut text, &self.0);
        Ok(text)
    }

    fn decode(bytes: &[u8]) -> Result<Self, String> {
        if bytes.starts_with(b"[") {
            return serde_json::from_slice(bytes).map(Self).map_err(|error| error.to_string());
        }
        Ok(Self(read_records(&mut Reader(bytes)).ok_or(MALFORMED)?))
    }
}
