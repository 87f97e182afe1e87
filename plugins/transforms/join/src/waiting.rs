//! The records that wait for a partner, by key. Their values are in [pages](crate::pages).
//!
//! Most keys have few, which are one value of the store `waiting`. A key with many has further ones in `waiting-parts`, so
//! that a new record costs the same as the first. Records whose pairs are not all written yet are in `unfinished`.

use std::ops::RangeInclusive;
use std::rc::Rc;

use millstream_sdk::prelude::*;
use serde::{Deserialize, Serialize};

use crate::config::Plan;
use crate::json::Json;
use crate::queue::{ByTopic, Held, Part, Queue, Records, Stored, Whole};

/// The size of a part.
const PART_RECORDS: usize = 250;
/// Most expired records that a key keeps while others wait, to save a write. Their pages may be deleted.
const EXPIRED_MAX: usize = 3;
/// Most parts of a key and a topic. They are listed in one value.
const PARTS_MAX: usize = 5000;
/// Most parts that one timer reads to delete records. The next timer goes on.
const PARTS_DELETED_MAX: usize = 8;
/// Most bytes of a record that waits. A value in a store has up to 1 MB, with its key.
const RECORD_BYTES_MAX: usize = 900_000;

/// A record whose pairs are not all written yet.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Unfinished<V = Json> {
    pub(crate) held: Whole<V>,
    /// The records of the other topic from before this time had expired when it came.
    #[serde(default)]
    pub(crate) partners_from: i64,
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
    pub(crate) key: &'k [u8],
    by_topic: Vec<(Rc<str>, Queue)>,
}

/// The stores.
pub(crate) struct Waiting {
    queues: State<ByTopic>,
    parts: State<Records>,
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

    pub(crate) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> Result {
        self.queues.prefetch_keys(keys)
    }

    pub(crate) fn queues<'k>(&self, key: &'k [u8]) -> Result<Queues<'k>> {
        Ok(Queues { key, by_topic: self.queues.get(key)?.unwrap_or_default().0 })
    }

    pub(crate) fn put(&mut self, Queues { key, by_topic }: Queues) -> Result {
        if by_topic.is_empty() { self.queues.delete(key) } else { self.queues.put(key, ByTopic(by_topic)) }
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
        let Some(at) = queues.position(topic) else { return Ok(true) };
        let queue = &mut queues.by_topic[at].1;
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
            let mut records = self.parts.get(&part_key)?.unwrap_or_default().0;
            let matched_before = matched(&records);
            let is_complete = visit(part.number, &mut records)?;
            if matched(&records) != matched_before {
                self.parts.put(&part_key, Records(records))?;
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
        let key = queues.key;
        let queue = queues.of(topic);
        if queue.newest.len() >= PART_RECORDS {
            let number = queue.next_part();
            queue.parts.extend(Part::of(number, &queue.newest));
            self.parts.put(numbered(key, topic, number), Records(std::mem::take(&mut queue.newest)))?;
        }
        queue.newest.push(held);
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

    pub(crate) fn delete_first_unfinished(&mut self, topic: &str, queues: &mut Queues) -> Result {
        let first = queues.of(topic).unfinished.next();
        first.map_or(Ok(()), |number| self.unfinished.delete(numbered(queues.key, topic, number)))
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
        let Some(at) = queues.position(topic) else { return Ok(()) };
        let queue = &mut queues.by_topic[at].1;
        let mut goes_on = true;
        let mut parts_left = PARTS_DELETED_MAX;
        for part in std::mem::take(&mut queue.parts) {
            if part.from >= time || !goes_on {
                queue.parts.push(part);
                continue;
            }
            let part_key = numbered(queues.key, topic, part.number);
            let mut records = self.parts.get(&part_key)?.unwrap_or_default().0;
            goes_on = delete_from(&mut records, time, &mut each)?;
            parts_left -= 1;
            goes_on &= parts_left > 0;
            match Part::of(part.number, &records) {
                Some(rest) => {
                    self.parts.put(&part_key, Records(records))?;
                    queue.parts.push(rest);
                }
                None => self.parts.delete(&part_key)?,
            }
        }
        if goes_on {
            delete_from(&mut queue.newest, time, &mut each)?;
        }
        if queue.earliest().is_none() {
            queues.by_topic.remove(at);
        }
        Ok(())
    }
}

impl Queues<'_> {
    pub(crate) fn topics(&self) -> Vec<Rc<str>> {
        self.by_topic.iter().map(|(topic, _)| Rc::clone(topic)).collect()
    }

    /// Returns the earliest timestamp of a record that waits.
    pub(crate) fn earliest(&self) -> Option<i64> {
        self.all().filter_map(Queue::earliest).min()
    }

    /// Returns the earliest timestamp of a record that needs a timer of its key: it may be written as unmatched, or is in
    /// no page.
    pub(crate) fn earliest_with_timer(&self, plan: &Plan) -> Option<i64> {
        let earliest = |(topic, queue): &(Rc<str>, Queue)| {
            let is_written = plan.writes_unmatched(topic);
            let parts = queue.parts.iter().filter(|part| is_written || !part.is_paged);
            let newest = queue.newest.iter().filter(|held| (is_written && !held.matched) || !held.is_paged());
            parts.map(|part| part.from).chain(newest.map(|held| held.at)).min()
        };
        self.by_topic.iter().filter_map(earliest).min()
    }

    pub(crate) fn has_unfinished(&self) -> bool {
        self.all().any(|queue| !queue.unfinished.is_empty())
    }

    /// False if the records from before `time` are so few that they can be deleted with the later ones.
    pub(crate) fn is_worth_trimming(&self, time: i64) -> bool {
        let newest = || self.all().flat_map(|queue| &queue.newest);
        let expired = newest().filter(|held| held.at < time).count();
        expired > EXPIRED_MAX
            || (expired > 0 && expired == newest().count())
            || self.all().flat_map(|queue| &queue.parts).any(|part| part.from < time)
    }

    /// Returns about the memory of the records, with the parts that one timer reads to delete those before `time`.
    pub(crate) fn bytes(&self, time: i64) -> usize {
        let of_value = |held: &Held| if let Stored::Inline(value) = &held.value { value.len() } else { 0 };
        let of_queue = |queue: &Queue| {
            let read = queue.parts.iter().filter(|part| part.from < time).take(PARTS_DELETED_MAX).count();
            let records = queue.newest.len() + queue.parts.len() + read * PART_RECORDS;
            records * size_of::<Held>() + queue.newest.iter().map(of_value).sum::<usize>()
        };
        self.all().map(of_queue).sum()
    }

    /// Rejects a value that can't wait.
    pub(crate) fn check_room(&self, topic: &str, value: &str) -> Result {
        let bytes = value.len();
        if bytes + self.key.len() > RECORD_BYTES_MAX {
            return Err(Error::reject(format!(
                "it has {bytes} bytes, and the limit for a record that waits is {RECORD_BYTES_MAX}"
            )));
        }
        if self.position(topic).is_some_and(|at| self.by_topic[at].1.parts.len() >= PARTS_MAX) {
            return Err(Error::reject("too many records with its key wait for a partner"));
        }
        Ok(())
    }

    /// Returns true if the records of a topic have all their notes of partners. If not, the caller must add them.
    pub(crate) fn begin_notes(&mut self, topic: &str) -> bool {
        self.position(topic).is_none_or(|at| std::mem::replace(&mut self.by_topic[at].1.notes_partners, true))
    }

    fn all(&self) -> impl Iterator<Item = &Queue> {
        self.by_topic.iter().map(|(_, queue)| queue)
    }

    fn position(&self, topic: &str) -> Option<usize> {
        self.by_topic.iter().position(|(name, _)| **name == *topic)
    }

    fn of(&mut self, topic: &str) -> &mut Queue {
        let at = self.by_topic.binary_search_by(|(name, _)| (**name).cmp(topic)).unwrap_or_else(|at| {
            self.by_topic.insert(at, (topic.into(), Queue { notes_partners: true, ..Queue::default() }));
            at
        });
        &mut self.by_topic[at].1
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
