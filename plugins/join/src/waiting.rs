//! The records that wait for a partner, by key.
//!
//! Most keys have few, which are one value of the store `waiting`. A key with many has further ones in `waiting-parts`, so
//! that a new record costs the same as the first. Records whose pairs are not all written yet are in `unfinished`.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::rc::Rc;

use millstream_sdk::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

/// The size of a part.
const PART_RECORDS: usize = 250;
const PART_BYTES: usize = 64 * 1024;
/// Most parts of a key and a topic. They are listed in one value.
const PARTS_MAX: usize = 5000;
/// Most parts that one timer reads to delete records. The next timer goes on.
const PARTS_DELETED_MAX: usize = 8;
/// Most bytes of a record that waits. A value in a store has up to 1 MB, with its key.
const RECORD_BYTES_MAX: usize = 900_000;

/// A record's value as it stands in the output.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Json(Rc<RawValue>);

/// A record that waits.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Held {
    /// Its timestamp.
    pub(crate) at: i64,
    pub(crate) value: Json,
    /// True if it has had a partner, or may have missed one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) matched: bool,
}

/// A record whose pairs are not all written yet.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Unfinished {
    pub(crate) held: Held,
    /// The next record of the other topic to compare with.
    pub(crate) next: Place,
    /// The headers of the record, for the pairs that timers write.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) headers: Vec<(String, Option<Vec<u8>>)>,
}

/// A place in a queue. New records don't change it: the newest ones have the number of the part that they will become.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Place {
    part: u64,
    index: usize,
}

/// The waiting records of a key, by topic.
pub(crate) struct Queues<'k> {
    key: &'k [u8],
    by_topic: BTreeMap<String, Queue>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Queue {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    parts: Vec<Part>,
    newest: Vec<Held>,
    /// The numbers of the unfinished records.
    #[serde(default, skip_serializing_if = "Range::is_empty")]
    unfinished: Range<u64>,
    /// True if `matched` is set in all records that have had a partner.
    #[serde(default)]
    notes_partners: bool,
}

/// Records that are a value of their own.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Part {
    number: u64,
    /// The earliest and the latest timestamp.
    from: i64,
    to: i64,
}

/// The stores.
pub(crate) struct Waiting {
    queues: State<BTreeMap<String, Queue>>,
    parts: State<Vec<Held>>,
    unfinished: State<Unfinished>,
}

impl Waiting {
    pub(crate) fn open() -> Result<Self> {
        Ok(Self {
            queues: State::open("waiting")?,
            parts: State::open("waiting-parts")?,
            unfinished: State::open("unfinished")?,
        })
    }

    pub(crate) fn queues<'k>(&self, key: &'k [u8]) -> Result<Queues<'k>> {
        Ok(Queues { key, by_topic: self.queues.get(key)?.unwrap_or_default() })
    }

    pub(crate) fn put(&mut self, Queues { key, by_topic }: Queues) -> Result {
        if by_topic.is_empty() { self.queues.delete(key) } else { self.queues.put(key, by_topic) }
    }

    /// Calls `each` with the records from `next` on whose time is in a range, and keeps its changes of `matched`. If
    /// `each` returns false, so does this function, and `next` is the place of that record.
    pub(crate) fn visit(
        &mut self,
        topic: &str,
        queues: &mut Queues,
        times: &RangeInclusive<i64>,
        next: &mut Place,
        mut each: impl FnMut(&mut Held) -> Result<bool>,
    ) -> Result<bool> {
        let Some(queue) = queues.by_topic.get_mut(topic) else { return Ok(true) };
        let first = *next;
        let mut visit = |part: u64, records: &mut [Held]| -> Result<bool> {
            let skipped = if part == first.part { first.index } else { 0 };
            for (index, held) in records.iter_mut().enumerate().skip(skipped) {
                if times.contains(&held.at) && !each(held)? {
                    *next = Place { part, index };
                    return Ok(false);
                }
            }
            Ok(true)
        };
        let matched = |records: &[Held]| records.iter().filter(|held| held.matched).count();
        for part in &queue.parts {
            if part.number < first.part || part.from > *times.end() || part.to < *times.start() {
                continue;
            }
            let part_key = numbered(queues.key, topic, part.number);
            let mut records = self.parts.get(&part_key)?.unwrap_or_default();
            let matched_before = matched(&records);
            let is_complete = visit(part.number, &mut records)?;
            if matched(&records) != matched_before {
                self.parts.put(&part_key, records)?;
            }
            if !is_complete {
                return Ok(false);
            }
        }
        visit(queue.next_part(), &mut queue.newest)
    }

    /// Calls `each` with all records of a queue.
    pub(crate) fn visit_all(
        &mut self,
        topic: &str,
        queues: &mut Queues,
        mut each: impl FnMut(&mut Held),
    ) -> Result {
        let each = |held: &mut Held| {
            each(held);
            Ok(true)
        };
        self.visit(topic, queues, &(0..=i64::MAX), &mut Place::default(), each).map(drop)
    }

    /// Adds a record to the end of a queue.
    pub(crate) fn add(&mut self, topic: &str, queues: &mut Queues, held: Held) -> Result {
        let bytes = held.value.text().len();
        let key = queues.key;
        let queue = queues.of(topic);
        let newest_bytes: usize = queue.newest.iter().map(|held| held.value.text().len()).sum();
        if queue.newest.len() >= PART_RECORDS || newest_bytes + bytes > PART_BYTES {
            self.close_part(key, topic, queue)?;
        }
        queue.newest.push(held);
        if bytes > PART_BYTES {
            self.close_part(key, topic, queue)?;
        }
        Ok(())
    }

    /// Moves the newest records to a part of their own.
    fn close_part(&mut self, key: &[u8], topic: &str, queue: &mut Queue) -> Result {
        let Some((from, to)) = span(&queue.newest) else { return Ok(()) };
        let number = queue.next_part();
        self.parts.put(numbered(key, topic, number), std::mem::take(&mut queue.newest))?;
        queue.parts.push(Part { number, from, to });
        Ok(())
    }

    pub(crate) fn add_unfinished(&mut self, topic: &str, queues: &mut Queues, record: Unfinished) -> Result {
        let number = queues.of(topic).unfinished.end;
        queues.of(topic).unfinished.end += 1;
        self.unfinished.put(numbered(queues.key, topic, number), record)
    }

    pub(crate) fn first_unfinished(&self, topic: &str, queues: &mut Queues) -> Result<Option<Unfinished>> {
        let first = queues.of(topic).unfinished.clone().next();
        first.map_or(Ok(None), |number| self.unfinished.get(numbered(queues.key, topic, number)))
    }

    pub(crate) fn put_first_unfinished(
        &mut self,
        topic: &str,
        queues: &mut Queues,
        record: Unfinished,
    ) -> Result {
        self.unfinished.put(numbered(queues.key, topic, queues.of(topic).unfinished.start), record)
    }

    /// Lets the first unfinished record wait.
    pub(crate) fn finish_first(&mut self, topic: &str, queues: &mut Queues, held: Held) -> Result {
        if let Some(number) = queues.of(topic).unfinished.next() {
            self.unfinished.delete(numbered(queues.key, topic, number))?;
        }
        self.add(topic, queues, held)
    }

    /// Deletes the records of a queue from before `time`, until `each` returns false for one. No record of the key may
    /// be unfinished, because places change.
    pub(crate) fn delete_before(
        &mut self,
        topic: &str,
        queues: &mut Queues,
        time: i64,
        mut each: impl FnMut(&Held) -> Result<bool>,
    ) -> Result {
        let Some(mut queue) = queues.by_topic.remove(topic) else { return Ok(()) };
        let mut goes_on = true;
        let mut parts_left = PARTS_DELETED_MAX;
        for part in std::mem::take(&mut queue.parts) {
            if part.from >= time || !goes_on {
                queue.parts.push(part);
                continue;
            }
            let part_key = numbered(queues.key, topic, part.number);
            let mut records = self.parts.get(&part_key)?.unwrap_or_default();
            goes_on = delete_from(&mut records, time, &mut each)?;
            parts_left -= 1;
            goes_on &= parts_left > 0;
            match span(&records) {
                Some((from, to)) => {
                    self.parts.put(&part_key, records)?;
                    queue.parts.push(Part { from, to, ..part });
                }
                None => self.parts.delete(&part_key)?,
            }
        }
        if goes_on {
            delete_from(&mut queue.newest, time, &mut each)?;
        }
        if queue.earliest().is_some() {
            queues.by_topic.insert(topic.to_owned(), queue);
        }
        Ok(())
    }
}

impl Queues<'_> {
    pub(crate) fn topics(&self) -> Vec<String> {
        self.by_topic.keys().cloned().collect()
    }

    /// Returns the earliest timestamp of a record that waits.
    pub(crate) fn earliest(&self) -> Option<i64> {
        self.by_topic.values().filter_map(Queue::earliest).min()
    }

    /// Rejects a value that can't wait.
    pub(crate) fn check_room(&self, topic: &str, value: &Json) -> Result {
        let bytes = value.text().len();
        if bytes + self.key.len() > RECORD_BYTES_MAX {
            return Err(Error::reject(format!(
                "it has {bytes} bytes; {RECORD_BYTES_MAX} can wait for a partner"
            )));
        }
        if self.by_topic.get(topic).is_some_and(|queue| queue.parts.len() >= PARTS_MAX) {
            return Err(Error::reject("too many records with its key wait for a partner"));
        }
        Ok(())
    }

    /// Returns true if the records of a topic have all their notes of partners. If not, the caller must add them.
    pub(crate) fn begin_notes(&mut self, topic: &str) -> bool {
        self.by_topic.get_mut(topic).is_none_or(|queue| std::mem::replace(&mut queue.notes_partners, true))
    }

    fn of(&mut self, topic: &str) -> &mut Queue {
        self.by_topic
            .entry(topic.to_owned())
            .or_insert_with(|| Queue { notes_partners: true, ..Queue::default() })
    }
}

impl Queue {
    fn earliest(&self) -> Option<i64> {
        let newest = self.newest.iter().map(|held| held.at);
        self.parts.iter().map(|part| part.from).chain(newest).min()
    }

    fn next_part(&self) -> u64 {
        self.parts.last().map_or(0, |last| last.number + 1)
    }
}

/// Returns the key of a part or of an unfinished record.
fn numbered(key: &[u8], topic: &str, number: u64) -> Vec<u8> {
    [key, format!("/{topic}/{number}").as_bytes()].concat()
}

/// Deletes records from before `time`. Returns false as soon as `each` does, whose record stays.
fn delete_from(
    records: &mut Vec<Held>,
    time: i64,
    each: &mut impl FnMut(&Held) -> Result<bool>,
) -> Result<bool> {
    let mut goes_on = true;
    for held in std::mem::take(records) {
        if held.at < time && goes_on {
            goes_on = each(&held)?;
            if goes_on {
                continue;
            }
        }
        records.push(held);
    }
    Ok(goes_on)
}

fn span(records: &[Held]) -> Option<(i64, i64)> {
    let times = || records.iter().map(|held| held.at);
    times().min().zip(times().max())
}

impl Json {
    /// Returns JSON unchanged, and other text as a string.
    pub(crate) fn new(value: &[u8]) -> Result<Self> {
        let text = std::str::from_utf8(value)
            .map_err(|_| Error::reject("the value is not text, so it can't be a part of JSON"))?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        millstream_sdk::check_json_nesting(text.as_bytes())?;
        let json = serde_json::from_str::<Box<RawValue>>(text).or_else(|_| to_raw_value(text))?;
        Ok(Self(json.into()))
    }

    pub(crate) fn text(&self) -> &str {
        self.0.get()
    }
}
