//! The parked records of a partition: those that lie below its committed offset, and are not finished.
//!
//! Each lane is a linked list, so no step scans, and memory does not grow with the records. A record has a timer if it is the
//! first of all its lanes. `docs/internals/format.md` has the stores.

use std::collections::HashSet;

use bytes::Bytes;
use millstream_api::queue::WAITING_STORE;
use millstream_planner::queue::Order;
use millstream_port::{OutputBatch, StateError};
use millstream_record::RecordBody;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::job::{Attempts, Lane, Record, Turn};
use crate::state::{SentChanges, Shelf};

const BODIES: &str = "@queue-bodies";
const LANES: &str = "@queue-lanes";
const LINKS: &str = "@queue-links";
const TOTALS: &str = "@queue-totals";
/// A record may be larger than an entry of a changelog.
const CHUNK_BYTES: usize = 512 * 1024;
/// About the bytes that a record takes in the stores beside its body.
const RECORD_BYTES: u64 = 256;
const SHOWN_KEY_BYTES_MAX: usize = 200;
/// So many fit into 150 KB.
const FREE_LANES_MAX: usize = 14_000;

type Result<T = ()> = std::result::Result<T, StateError>;

/// An entry of [`WAITING_STORE`]. Clients read it as `millstream_api::queue::WaitingRecord`.
#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    topic: String,
    offset: i64,
    timestamp: i64,
    /// Only for people.
    key: Option<String>,
    bytes: usize,
    pub(super) lanes: Vec<Lane>,
    #[serde(flatten)]
    pub(super) history: Attempts,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Totals {
    pub(super) records: u64,
    pub(super) bytes: u64,
    /// Above the turns of all records that were ever parked.
    pub(super) next_turn: Turn,
    /// The names of the orders in which the records were parked. New records keep these too, so that none overtakes.
    orders: Vec<String>,
    /// The start of an outage that has not ended. The next owner would copy the records of waiting keys until it noticed that.
    pub(super) outage_since_ms: Option<i64>,
}

pub(super) struct Parked {
    pub(super) shelf: Box<dyn Shelf>,
    pub(super) totals: Totals,
    /// Set while a limit of the pipeline's prefix allows no more records.
    pub(super) lack_of_room: Option<String>,
    /// Some lanes without a parked record. A look-up on the shelf takes as long as all other work on a record.
    free_lanes: HashSet<Lane, foldhash::fast::RandomState>,
}

impl Parked {
    pub(super) fn open(shelf: Box<dyn Shelf>) -> Result<Self> {
        let totals = read(&*shelf, TOTALS, b"")?.unwrap_or_default();
        Ok(Self { shelf, totals, lack_of_room: None, free_lanes: HashSet::default() })
    }

    /// Returns the changes since the last call.
    pub(super) fn send(&mut self, now_ms: i64) -> Result<Option<(SentChanges, Vec<OutputBatch>)>> {
        self.lack_of_room = if self.totals.records > 0 { self.shelf.lack_of_room()? } else { None };
        self.shelf.send(now_ms)
    }

    pub(super) fn note_outage(&mut self, since_ms: Option<i64>) {
        let since_ms = since_ms.filter(|_| self.totals.records > 0);
        if std::mem::replace(&mut self.totals.outage_since_ms, since_ms) != since_ms {
            self.save_totals();
        }
    }

    pub(super) fn keeps(&self, order: Order) -> bool {
        self.totals.orders.iter().any(|name| name == order.name())
    }

    pub(super) fn has_lane(&mut self, lane: Lane) -> Result<bool> {
        if self.totals.records == 0 || self.free_lanes.contains(&lane) {
            return Ok(false);
        }
        if self.ends_of(lane)?.is_some() {
            return Ok(true);
        }
        if self.free_lanes.len() == FREE_LANES_MAX {
            self.free_lanes.clear();
        }
        self.free_lanes.insert(lane);
        Ok(false)
    }

    /// Adds a record behind all others.
    pub(super) fn add(
        &mut self,
        turn: Turn,
        record: &Record,
        lanes: &[Lane],
        history: &Attempts,
        order: Order,
    ) -> Result {
        assert!(turn >= self.totals.next_turn, "records are parked in their order");
        let mut is_first = true;
        for lane in lanes {
            self.free_lanes.remove(lane);
            let ends = self.ends_of(*lane)?;
            if let Some((_, last)) = ends {
                is_first = false;
                self.write(LINKS, &link(*lane, last), &turn);
            }
            self.write(LANES, &lane.to_be_bytes(), &(ends.map_or(turn, |(first, _)| first), turn));
        }
        for (number, chunk) in record.body.chunks(CHUNK_BYTES).enumerate() {
            self.shelf.put(BODIES, &link(turn, number as u64), Some(chunk));
        }
        let shown = |key: &[u8]| String::from_utf8_lossy(&key[..key.len().min(SHOWN_KEY_BYTES_MAX)]).into();
        let entry = Entry {
            topic: record.topic.to_string(),
            offset: record.offset,
            timestamp: record.timestamp,
            key: record.fields().key().map(shown),
            bytes: record.body.len(),
            lanes: lanes.to_vec(),
            history: history.clone(),
        };
        self.write(WAITING_STORE, &name_of(turn), &entry);
        if is_first {
            self.shelf.set_timer(history.due_ms, turn, true);
        }
        if !self.keeps(order) {
            self.totals.orders.push(order.name().to_owned());
        }
        self.totals.records += 1;
        self.totals.bytes += RECORD_BYTES + entry.bytes as u64;
        self.totals.next_turn = turn + 1;
        self.save_totals();
        Ok(())
    }

    pub(super) fn find(&self, turn: Turn) -> Result<Option<Entry>> {
        read(&*self.shelf, WAITING_STORE, &name_of(turn))
    }

    pub(super) fn load(&self, turn: Turn) -> Result<(Record, Entry)> {
        let entry = self.find(turn)?.ok_or_else(|| damaged("a record is missing"))?;
        let mut body = Vec::new();
        for number in 0..entry.bytes.div_ceil(CHUNK_BYTES) {
            let chunk = self.shelf.get(BODIES, &link(turn, number as u64))?;
            body.extend(chunk.ok_or_else(|| damaged("the content of a record is missing"))?);
        }
        RecordBody::parse(&body).map_err(damaged)?;
        let Entry { topic, offset, timestamp, .. } = &entry;
        let (topic, body) = (topic.as_str().into(), Bytes::from(body));
        Ok((Record { topic, offset: *offset, timestamp: *timestamp, body }, entry))
    }

    /// Changes the history of a record, if it is parked.
    pub(super) fn change(&mut self, turn: Turn, change: impl FnOnce(&mut Attempts)) -> Result {
        let Some(mut entry) = self.find(turn)? else { return Ok(()) };
        let due_before = entry.history.due_ms;
        change(&mut entry.history);
        if self.is_first(turn, &entry.lanes)? {
            self.shelf.set_timer(due_before, turn, false);
            self.shelf.set_timer(entry.history.due_ms, turn, true);
        }
        self.write(WAITING_STORE, &name_of(turn), &entry);
        Ok(())
    }

    /// Removes a record that is the first of its lanes.
    pub(super) fn remove(&mut self, turn: Turn) -> Result {
        let entry = self.find(turn)?.ok_or_else(|| damaged("a record is missing"))?;
        self.shelf.set_timer(entry.history.due_ms, turn, false);
        self.shelf.put(WAITING_STORE, &name_of(turn), None);
        for number in 0..entry.bytes.div_ceil(CHUNK_BYTES) {
            self.shelf.put(BODIES, &link(turn, number as u64), None);
        }
        let mut successors = Vec::new();
        for lane in entry.lanes {
            let ends = self.ends_of(lane)?.filter(|(first, _)| *first == turn);
            let (_, last) = ends.ok_or_else(|| damaged("a record has overtaken another"))?;
            let Some(next) = read::<Turn>(&*self.shelf, LINKS, &link(lane, turn))? else {
                self.shelf.put(LANES, &lane.to_be_bytes(), None);
                continue;
            };
            self.shelf.put(LINKS, &link(lane, turn), None);
            self.write(LANES, &lane.to_be_bytes(), &(next, last));
            successors.push(next);
        }
        for next in successors {
            let next_entry = self.find(next)?.ok_or_else(|| damaged("a record is missing"))?;
            if self.is_first(next, &next_entry.lanes)? {
                self.shelf.set_timer(next_entry.history.due_ms, next, true);
            }
        }
        self.totals.records = self.totals.records.saturating_sub(1);
        self.totals.bytes = self.totals.bytes.saturating_sub(RECORD_BYTES + entry.bytes as u64);
        if self.totals.records == 0 {
            self.totals.orders.clear();
        }
        self.save_totals();
        Ok(())
    }

    fn is_first(&self, turn: Turn, lanes: &[Lane]) -> Result<bool> {
        for lane in lanes {
            if self.ends_of(*lane)?.is_some_and(|(first, _)| first != turn) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the first and the last record of a lane.
    fn ends_of(&self, lane: Lane) -> Result<Option<(Turn, Turn)>> {
        read(&*self.shelf, LANES, &lane.to_be_bytes())
    }

    fn save_totals(&mut self) {
        self.shelf.put(TOTALS, b"", Some(&json(&self.totals)));
    }

    fn write(&mut self, store: &str, key: &[u8], value: &impl Serialize) {
        self.shelf.put(store, key, Some(&json(value)));
    }
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("texts and numbers are JSON")
}

fn read<T: DeserializeOwned>(shelf: &dyn Shelf, store: &str, key: &[u8]) -> Result<Option<T>> {
    shelf.get(store, key)?.map(|bytes| serde_json::from_slice(&bytes).map_err(damaged)).transpose()
}

/// Has a fixed length, so that a scan lists the oldest record first.
fn name_of(turn: Turn) -> Vec<u8> {
    format!("{turn:020}").into_bytes()
}

fn link(first: u64, second: u64) -> Vec<u8> {
    [first.to_be_bytes(), second.to_be_bytes()].concat()
}

fn damaged(reason: impl std::fmt::Display) -> StateError {
    StateError::Fatal(format!("the parked records are damaged: {reason}; a reset of the sink deletes them"))
}
