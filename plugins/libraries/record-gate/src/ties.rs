//! Orders a gate's waiting records when their timestamps alone give no order.
//!
//! A record has *lost its origin* if a stage has moved it without a number. Its [order](crate::order_of) then begins
//! with `!`, and holds only within its *lane*.

use std::sync::LazyLock;

use millstream_sdk::prelude::*;
use record_identity::{first_bits, sha256};
use serde::{Deserialize, Serialize};

use crate::key_at;

const LOST: &[u8] = b"!";
/// A record is compared with so many waiting winners.
const WINNERS_MAX: usize = 64;

/// True if the file has `ties: any`. Records that were marked before may still wait.
static TAKES_ANY: LazyLock<bool> = LazyLock::new(|| std::env::var_os("MILLSTREAM_TIES").is_some());

/// Returns the lane of a record that has lost its origin: its partition, and the text behind a colon. None, too, if any
/// record may win a tie.
pub fn lost_lane(order: &[u8]) -> Option<Vec<u8>> {
    (order.starts_with(LOST) && !*TAKES_ANY).then(|| lane_of(order))
}

fn lane_of(order: &[u8]) -> Vec<u8> {
    let number = order.split(|byte| *byte == b'.').next().unwrap_or_default();
    let finer = number.iter().position(|byte| *byte == b':').map_or(&[][..], |at| &number[at..]);
    [origin_of(order), finer].concat()
}

/// Creates the stop at a tie between two lanes.
pub fn lost_tie(at: i64) -> Error {
    Error::stop(format!(
        "records with the time {at} differ, and earlier stages have lost their order: if these are in another pipeline, apply \
         it again, so that it numbers its next records. To let any of the earlier ones win, write `ties: any` at the top of \
         this file"
    ))
}

/// Includes the blank.
fn origin_of(order: &[u8]) -> &[u8] {
    order.split_inclusive(|byte| *byte == b' ').next().unwrap_or_default()
}

/// Returns the key of the records that have an order with this one.
fn tail_key(group: &[u8], order: &[u8]) -> Vec<u8> {
    group_key(group, &lane_of(order))
}

fn hash_of(record: &Record<'_>) -> u64 {
    first_bits(&sha256([record.key().unwrap_or_default(), b"\0", record.value().unwrap_or_default()]))
}

fn group_key(group: &[u8], rest: &[u8]) -> Vec<u8> {
    [group, b"\0", rest].concat()
}

fn tie_key(at: i64, group: &[u8]) -> Vec<u8> {
    let mut key = key_at(at, group.len());
    key.extend_from_slice(group);
    key
}

/// The records of a group that have one time, and have lost their origin.
#[derive(Clone, Serialize, Deserialize)]
struct Tie {
    count: u64,
    /// The hashes of their lane and of their content. None if they have several.
    lane: Option<u64>,
    content: Option<u64>,
}

pub(crate) struct Ties {
    /// By time and group.
    lost: State<Tie>,
    /// By group and origin: the greatest order that waits, and the time for which it does.
    tails: State<(String, i64)>,
    /// By group, origin and order: the time for which a record waits. It never falls within an origin.
    lines: State<i64>,
    /// By group and order: the time and the hash of each record that has passed, and whose output waits.
    winners: State<(i64, u64)>,
}

impl Ties {
    pub(crate) fn open() -> Result<Self> {
        Ok(Self {
            lost: State::open("ties")?,
            tails: State::open("tails")?,
            lines: State::open("lines")?,
            winners: State::open("winners")?,
        })
    }

    /// Notes a record that waits for its verdict.
    pub(crate) fn add(&mut self, record: &Record<'_>, group: &[u8], order: &[u8]) -> Result<()> {
        let Some(lane) = lost_lane(order).filter(|_| !group.is_empty()) else { return Ok(()) };
        let (lane, content) = (Some(first_bits(&sha256([&lane[..]]))), Some(hash_of(record)));
        let key = tie_key(record.timestamp(), group);
        let tie = self.lost.get(&key)?.map_or(Tie { count: 1, lane, content }, |tie| Tie {
            count: tie.count + 1,
            lane: lane.filter(|_| tie.lane == lane),
            content: content.filter(|_| tie.content == content),
        });
        self.lost.put(key, tie)
    }

    /// Forgets the tie of a record that is due. Returns the number of its records, if they differ and their order is unknown.
    pub(crate) fn take(&mut self, at: i64, group: &[u8], order: &[u8]) -> Result<Option<u64>> {
        if !order.starts_with(LOST) {
            return Ok(None);
        }
        let key = tie_key(at, group);
        let Some(tie) = self.lost.get(&key)? else { return Ok(None) };
        self.lost.delete(key)?;
        Ok((tie.lane.is_none() && tie.content.is_none() && !*TAKES_ANY).then_some(tie.count))
    }

    /// Returns the time for which a record has to wait, so that it keeps its place in its origin even if its timestamp goes
    /// back. None if it is too late to wait.
    pub(crate) fn line_up(
        &mut self,
        group: &[u8],
        order: &[u8],
        at: i64,
        waits_from: i64,
    ) -> Result<Option<i64>> {
        let key = tail_key(group, order);
        let (own, order) = (group_key(&key, order), String::from_utf8_lossy(order));
        let until = match self.tails.get(&key)? {
            // Records that wait for the same time leave in their order, so it takes the time of the next one.
            Some((last, until)) if *last > *order => {
                let next = self.lines.range(own.clone(), group_key(&key, &[u8::MAX]))?.next().transpose()?;
                let until = next.map_or(until, |(_, until)| until);
                return self.lines.put(own, until).map(|()| Some(until));
            }
            Some((_, until)) => at.max(until),
            None if at < waits_from => return Ok(None),
            None => at,
        };
        self.lines.put(own, until)?;
        self.tails.put(key, (order.into_owned(), until)).map(|()| Some(until))
    }

    pub(crate) fn add_winner(&mut self, record: &Record<'_>, group: &[u8], order: &[u8]) -> Result<()> {
        self.winners.put(group_key(group, order), (record.timestamp(), hash_of(record)))
    }

    /// Forgets a record that was [lined up](Self::line_up).
    pub(crate) fn remove(&mut self, group: &[u8], order: &[u8], has_passed: bool) -> Result<()> {
        let key = tail_key(group, order);
        self.lines.delete(group_key(&key, order))?;
        if self.tails.get(&key)?.is_some_and(|(last, _)| last == String::from_utf8_lossy(order)) {
            self.tails.delete(key)?;
        }
        if has_passed { self.winners.delete(group_key(group, order)) } else { Ok(()) }
    }

    /// Stops if a record has failed only because a later one of its origin has come first.
    pub(crate) fn check_loser(
        &self,
        record: &Record<'_>,
        group: &[u8],
        order: &[u8],
        is_overtaken: bool,
    ) -> Result<()> {
        let (at, lane) = (record.timestamp(), lost_lane(order));
        let (from, origins) = if lane.is_some() { (LOST, LOST) } else { (order, origin_of(order)) };
        let end = [&group_key(group, origins)[..], &[u8::MAX]].concat();
        for winner in self.winners.range(group_key(group, from), end)?.take(WINNERS_MAX) {
            let (key, (won_at, hash)) = winner?;
            let other = &key[group.len() + 1..];
            let is_rival = (won_at == at || (is_overtaken && won_at > at)) && hash != hash_of(record);
            if is_rival && lost_lane(other) != lane {
                return Err(lost_tie(at));
            }
            if is_rival && other > order {
                return Err(Error::stop(
                    "earlier stages have reordered the records of a group, so the wrong one would be rejected: write \
                     {to: TOPIC} in the place of reject, add that topic to the stage's `to`, and rebuild the pipeline",
                ));
            }
        }
        Ok(())
    }
}
