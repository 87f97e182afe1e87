//! Decides which records a task of a sink works on, for `sdk/wit/0.8/queue`. This module holds state only: it has no clock,
//! and the session does the waiting and the commits.
//!
//! ```text
//! fetched ──> offered ──> begun ──> done or rejected ──> committed
//!                ^          │ retry
//!                └── due ───┴── parked, if the sink has `queue:`
//! ```
//!
//! An offer changes nothing. So a plugin that works on one record at a time can take many of one key, and gets them in the
//! order of their offsets.

mod job;
mod line;
mod marks;
mod outage;
mod parked;
mod slots;
mod suspects;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use millstream_api::queue::QueueAction;
use millstream_planner::queue::QueueSpec;
use millstream_port::{OutputBatch, StateError, TopicPartition};

use self::job::{Attempts, Turn};
pub(super) use self::job::{Effect, Record};
use self::line::Line;
pub(super) use self::line::Parking;
pub(super) use self::marks::Marks;
use self::outage::Outage;
use self::parked::Parked;
use self::slots::Phase;
pub(super) use self::suspects::Suspects;
use crate::batch::InputBatch;
use crate::outputs::cut;
use crate::state::{SentChanges, Shelf};

/// The memory of all windows at which no more records are admitted. Unseen records have as much again.
const WINDOW_BYTES_MAX: usize = 32 << 20;
/// The unfinished records of all windows, for each record that may run.
const OPEN_PER_RUNNING: usize = 16;
/// The records that run or are offered, which the plugin has in its memory.
const RUNNING_BYTES_MAX: usize = 8 << 20;
/// A record is given up this long after its last attempt, because that failure may be the first of an outage.
const GIVE_UP_AFTER: Duration = Duration::from_secs(1);
/// Failures that don't count double the delay, up to this.
const OUTAGE_DELAY_MAX: Duration = Duration::from_secs(30);
/// The status names an attempt that takes longer.
const STUCK_AFTER_MS: i64 = 60_000;
/// Tickets start again here, so that those of a batch follow each other.
const TICKET_MAX: u32 = 1 << 31;

type Result<T = ()> = std::result::Result<T, StateError>;

/// The number of a line, and the turn of a record in it.
type Place = (i32, Turn);

/// A batch for the plugin.
pub(super) struct Offer {
    pub(super) batch: InputBatch,
    pub(super) first_ticket: u32,
    pub(super) attempt: u32,
}

pub(super) struct Failure {
    pub(super) reason: String,
    /// The delay that the plugin asks for.
    pub(super) after: Option<Duration>,
    /// True if a service has said that it is unavailable, or could not be reached.
    pub(super) is_refused: bool,
}

/// The records of one instance.
pub(super) struct Queue {
    spec: QueueSpec,
    concurrency: usize,
    lines: BTreeMap<i32, Line>,
    marks: BTreeMap<TopicPartition, Marks>,
    offers: Vec<Place>,
    /// The ticket of the first offer.
    first_ticket: u32,
    /// The line whose records are offered first.
    next_line: i32,
    running: HashMap<u32, Place, foldhash::fast::RandomState>,
    running_bytes: usize,
    retries_first: bool,
    outage: Outage,
    last_error: Option<String>,
}

impl Queue {
    pub(super) fn new(spec: QueueSpec, concurrency: usize) -> Self {
        assert!(concurrency > 0 && !spec.retry.is_empty());
        Self {
            spec,
            concurrency,
            lines: BTreeMap::new(),
            marks: BTreeMap::new(),
            offers: Vec::new(),
            first_ticket: 0,
            next_line: 0,
            running: HashMap::default(),
            running_bytes: 0,
            retries_first: true,
            outage: Outage::default(),
            last_error: None,
        }
    }

    /// Adds the line of the partitions with this number. It parks records if it has a shelf.
    pub(super) fn open(
        &mut self,
        number: i32,
        shelf: Option<Box<dyn Shelf>>,
        marks: Vec<(TopicPartition, Marks)>,
    ) -> Result {
        let parked = shelf.map(Parked::open).transpose()?;
        self.outage.since_ms =
            self.outage.since_ms.or(parked.as_ref().and_then(|of| of.totals.outage_since_ms));
        self.lines.insert(number, Line::new(parked));
        self.marks.extend(marks);
        Ok(())
    }

    /// Drops all lines, and returns their numbers. The results of running records are ignored.
    pub(super) fn close(&mut self) -> Vec<i32> {
        self.withdraw();
        self.marks.clear();
        // Other records may get the places of its witnesses.
        self.outage = Outage::default();
        self.running.clear();
        self.running_bytes = 0;
        std::mem::take(&mut self.lines).into_keys().collect()
    }

    pub(super) fn has_line(&self, number: i32) -> bool {
        self.lines.contains_key(&number)
    }

    pub(super) fn add(&mut self, batch: &InputBatch) {
        let line =
            self.lines.get_mut(&batch.partition).expect("a line is opened before its records are taken");
        line.unseen.extend(Record::all_of(batch));
    }

    /// Drops the unseen records of a partition, which is read from another offset now.
    pub(super) fn sought(&mut self, of: &TopicPartition) {
        self.withdraw();
        self.marks.remove(of);
        self.lines
            .entry(of.partition)
            .and_modify(|line| line.unseen.retain(|record| record.topic != of.topic));
    }

    /// True if more records should be fetched. The records of a line that is held up don't keep the others from it.
    pub(super) fn wants_input(&self) -> bool {
        let unseen = || self.lines.values().flat_map(|line| &line.unseen);
        let admitted = self.lines.values().filter(|line| self.admits(line)).map(|line| line.unseen.len());
        admitted.sum::<usize>() < self.concurrency
            && unseen().count() < OPEN_PER_RUNNING * OPEN_PER_RUNNING * self.concurrency
            && unseen().map(|record| record.body.len()).sum::<usize>() < WINDOW_BYTES_MAX
    }

    /// Returns the numbers of the lines that admit no records, and have enough for later.
    pub(super) fn held_up(&self) -> Vec<i32> {
        let held = self.lines.iter().filter(|(_, line)| !line.unseen.is_empty() && !self.admits(line));
        let has_enough = |line: &Line| {
            line.unseen.len() > self.concurrency
                || line.unseen.iter().map(|record| record.body.len()).sum::<usize>() > WINDOW_BYTES_MAX / 64
        };
        held.filter(|(_, line)| has_enough(line)).map(|(number, _)| *number).collect()
    }

    fn admits(&self, line: &Line) -> bool {
        match &line.parked {
            Some(parked) => parked.totals.bytes < self.spec.bytes_max && parked.lack_of_room.is_none(),
            // A plugin that works on one record at a time relies on the order of the partition.
            None => line.failed.is_empty(),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.lines.values().map(|line| line.open).sum::<usize>() >= OPEN_PER_RUNNING * self.concurrency
            || self.lines.values().map(|line| line.bytes).sum::<usize>() >= WINDOW_BYTES_MAX
    }

    /// Makes due records ready.
    pub(super) fn wake(&mut self, now_ms: i64) -> Result {
        let loaded_max = 2 * self.concurrency;
        self.lines.values_mut().try_for_each(|line| line.wake(now_ms, loaded_max))
    }

    /// Returns a time before which no record becomes due, and no probe. It may have passed.
    pub(super) fn quiet_until(&mut self) -> i64 {
        self.next_times().min().unwrap_or(i64::MAX)
    }

    /// Returns the first such time that has not passed; none before the first record.
    pub(super) fn next_time_after(&mut self, now_ms: i64) -> Option<i64> {
        let has_records = self.lines.values().any(|line| line.slots.next_turn() > 0);
        has_records.then(|| self.next_times().filter(|at_ms| *at_ms > now_ms).min().unwrap_or(i64::MAX))
    }

    fn next_times(&mut self) -> impl Iterator<Item = i64> {
        let probe = self.outage.since_ms.map(|_| self.outage.next_probe_ms);
        self.lines.values_mut().flat_map(Line::next_times).chain(probe)
    }

    pub(super) fn withdraw(&mut self) {
        let next = self.first_ticket + u32::try_from(self.offers.len()).expect("at most the concurrency");
        self.first_ticket = if next < TICKET_MAX { next } else { 0 };
        self.offers.clear();
    }

    /// Replaces the offers. The lines take turns, so that a backlog in one does not starve the others.
    pub(super) fn offer(&mut self, records_max: usize, now_ms: i64) -> Vec<Offer> {
        self.withdraw();
        let mut room = records_max.min(self.concurrency.saturating_sub(self.running.len()));
        let (mut new_room, mut bytes, is_full) =
            (self.outage.room(now_ms), self.running_bytes, self.is_full());
        let (mut made, mut places) = (Vec::new(), Vec::new());
        for (number, line) in self.lines.range(self.next_line..).chain(self.lines.range(..self.next_line)) {
            let slot = |(_, turn): &(bool, Turn)| {
                (*turn, &line.slots[*turn].record, Some(&line.slots[*turn].history))
            };
            let unseen = line.unseen.iter().take_while(|_| !is_full && self.admits(line));
            let unseen = (line.slots.next_turn()..).zip(unseen).map(|(turn, record)| (turn, record, None));
            let new = line.ready.range((true, 0)..).map(slot).chain(unseen).take(new_room);
            // Retries and new records take turns, or else many bad records would starve all others.
            let retries_first = self.retries_first || line.parked.is_none();
            let retries = |is_now: bool| line.ready.range(..(true, 0)).take_while(move |_| is_now).map(slot);
            let mut chosen: Vec<(&Record, u32)> = Vec::new();
            for (turn, record, history) in retries(retries_first).chain(new).chain(retries(!retries_first)) {
                if room == 0 || bytes >= RUNNING_BYTES_MAX {
                    break;
                }
                let is_new = history.is_none_or(|history| history.failures == 0);
                (room, new_room, bytes) =
                    (room - 1, new_room - usize::from(is_new), bytes + record.body.len());
                chosen.push((record, history.map_or(0, |history| history.attempts).saturating_add(1)));
                places.push((*number, turn));
            }
            let mut first_ticket = self.first_ticket + (places.len() - chosen.len()) as u32;
            // The distance of neighbours is limited so that the offset deltas of a batch fit.
            let fits = |a: &(&Record, u32), b: &(&Record, u32)| {
                (&a.0.topic, a.1) == (&b.0.topic, b.1) && (1..1 << 16).contains(&(b.0.offset - a.0.offset))
            };
            for part in chosen.chunk_by(fits) {
                let batch = part[0].0.batch(*number, part[1..].iter().map(|(record, _)| *record));
                made.push(Offer { batch, first_ticket, attempt: part[0].1 });
                first_ticket += part.len() as u32;
            }
        }
        self.next_line = places.first().map_or(self.next_line, |(number, _)| number.saturating_add(1));
        self.retries_first ^= !places.is_empty();
        self.offers = places;
        made
    }

    /// Returns true if the record with this ticket runs now.
    pub(super) fn begin(&mut self, ticket: u32, target: Option<&str>, now_ms: i64) -> Result<bool> {
        let offer = ticket.checked_sub(self.first_ticket).and_then(|at| self.offers.get(at as usize));
        let Some(&(number, turn)) = offer else { return Ok(false) };
        let may_be_new = self.outage.room(now_ms) > 0;
        let is_admitted =
            turn == self.lines[&number].slots.next_turn() && may_be_new && self.admits(&self.lines[&number]);
        let line = self.lines.get_mut(&number).expect("offers are withdrawn with their lines");
        if is_admitted {
            let Record { topic, offset, .. } = &line.unseen[0];
            let of = TopicPartition { topic: topic.clone(), partition: number };
            let is_done = self.marks.get_mut(&of).is_some_and(|marks| marks.pass(*offset));
            line.admit(&self.spec, target, is_done, now_ms)?;
            self.outage.probed(now_ms);
            if line.slots[turn].phase == Phase::Blocked {
                self.outage.blocked();
                return self.judge_outage(now_ms).map(|()| false);
            }
        }
        let Some(slot) = line.slots.get(turn).filter(|slot| slot.phase == Phase::Ready) else {
            return Ok(false);
        };
        let is_new = slot.history.failures == 0;
        if (is_new && !may_be_new) || verdict(&self.spec, &slot.history).is_some() {
            return Ok(false);
        }
        if is_new {
            self.outage.probed(now_ms);
        }
        self.running_bytes += slot.record.body.len();
        line.run(turn, now_ms);
        self.running.insert(ticket, (number, turn));
        Ok(true)
    }

    /// Returns the partition's number and the record of a ticket that runs.
    pub(super) fn record(&self, ticket: u32) -> Option<(i32, &Record)> {
        let (number, turn) = self.running.get(&ticket)?;
        Some((*number, &self.lines[number].slots[*turn].record))
    }

    pub(super) fn running(&self) -> impl ExactSizeIterator<Item = (u32, i32, &Record)> {
        self.running
            .iter()
            .map(|(ticket, (number, turn))| (*ticket, *number, &self.lines[number].slots[*turn].record))
    }

    fn end(&mut self, ticket: u32) -> Option<Place> {
        self.running_bytes -= self.record(ticket)?.1.body.len();
        self.running.remove(&ticket)
    }

    pub(super) fn finish(&mut self, ticket: u32, effect: Effect, now_ms: i64) -> Result {
        let Some((number, turn)) = self.end(ticket) else { return Ok(()) };
        // A service that refuses a record is up, too.
        self.outage.succeeded(&self.lines[&number].slots[turn].record, now_ms);
        self.line(number).finish(turn, effect, now_ms)
    }

    pub(super) fn fail(
        &mut self,
        ticket: u32,
        Failure { reason, after, is_refused }: Failure,
        now_ms: i64,
    ) -> Result {
        let Some((number, turn)) = self.end(ticket) else { return Ok(()) };
        let line = self.lines.get_mut(&number).expect("running records are dropped with their lines");
        let mut history = line.slots[turn].history.clone();
        // A plugin that names a time has not met an outage. Without parking, there is nothing to protect.
        let may_be_outage = after.is_none() && line.parked.is_some();
        let counts = !may_be_outage
            || self.outage.failed((number, turn), &line.slots[turn].record, &history, is_refused);
        let usual = self.spec.retry[(history.attempts as usize).min(self.spec.retry.len() - 1)];
        let doublings = if counts { 0 } else { (history.failures - history.attempts).min(16) };
        history.attempts = history.attempts.saturating_add(counts.into());
        history.failures = history.failures.saturating_add(1);
        let delay = match self.spec.attempts.is_some_and(|limit| history.attempts >= limit) {
            true => GIVE_UP_AFTER,
            false => after.unwrap_or(usual.saturating_mul(1 << doublings).min(OUTAGE_DELAY_MAX.max(usual))),
        };
        history.due_ms = now_ms.saturating_add(delay.as_millis().try_into().unwrap_or(i64::MAX));
        (history.since_ms, history.error) = (now_ms, Some(reason.clone()));
        line.change(turn, true, now_ms, |of| of.clone_from(&history))?;
        self.last_error = Some(reason);
        self.judge_outage(now_ms)
    }

    /// Gives records the attempts back that they have used at the beginning of an outage.
    fn judge_outage(&mut self, now_ms: i64) -> Result {
        for ((number, turn), used) in self.outage.judge(now_ms) {
            let Some(line) = self.lines.get_mut(&number) else { continue };
            line.change(turn, false, now_ms, |of| of.attempts = of.attempts.saturating_sub(used))?;
        }
        Ok(())
    }

    /// Rejects the ready records that are given up. If the sink `stops` at those, returns the first instead.
    pub(super) fn give_up(&mut self, stops: bool, now_ms: i64) -> Result<Option<(i32, Record, String)>> {
        for (number, line) in &mut self.lines {
            let verdicts = line
                .ready
                .iter()
                .filter_map(|(_, turn)| Some((*turn, verdict(&self.spec, &line.slots[*turn].history)?)));
            for (turn, reason) in Vec::from_iter(verdicts) {
                if stops {
                    // It gets another attempt when the sink runs again.
                    let record = line.slots[turn].record.clone();
                    let limit = self.spec.attempts.unwrap_or(u32::MAX);
                    line.change(turn, false, now_ms, |of| of.attempts = of.attempts.min(limit - 1))?;
                    return Ok(Some((*number, record, reason)));
                }
                self.outage.given_up(&line.slots[turn].record);
                line.finish(turn, Effect::Rejected(reason), now_ms)?;
            }
        }
        Ok(None)
    }

    /// Carries out an operator's order for a parked record. It keeps its place in its lanes.
    pub(super) fn obey(&mut self, (number, turn): Place, action: QueueAction, now_ms: i64) -> Result {
        let limit = self.spec.attempts.unwrap_or(u32::MAX);
        let line = self.line(number);
        if line.parked.as_ref().map(|parked| parked.find(turn)).transpose()?.flatten().is_none() {
            return Ok(());
        }
        line.change(turn, false, now_ms, |of| {
            (of.due_ms, of.attempts) = (now_ms, of.attempts.min(limit - 1));
            of.is_rejected = action == QueueAction::Reject;
            if of.is_rejected {
                let last = of.error.as_ref().map_or_else(String::new, |error| format!(", after: {error}"));
                of.error = Some(cut(&format!("an operator has rejected the record{last}")));
            }
        })
    }

    fn line(&mut self, number: i32) -> &mut Line {
        self.lines.get_mut(&number).expect("the line is open")
    }

    /// Lets finished and parked records leave the windows. Returns the finished ones, with the numbers of their partitions.
    pub(super) fn advance(&mut self, parking: Parking, now_ms: i64) -> Result<Vec<(i32, Record, Effect)>> {
        let mut finished = Vec::new();
        for (number, line) in &mut self.lines {
            line.advance(&self.spec, parking, now_ms)?;
            line.parked.iter_mut().for_each(|parked| parked.note_outage(self.outage.since_ms));
            finished.extend(line.finished.drain(..).map(|(record, effect)| (*number, record, effect)));
        }
        Ok(finished)
    }

    /// Returns the finished records that are left in the windows, and marks them. The lines must be closed next.
    pub(super) fn mark_finished(&mut self) -> Vec<(i32, Record, Effect)> {
        let (mut finished, mut marks) = (Vec::new(), BTreeMap::<TopicPartition, Marks>::new());
        for (number, line) in &self.lines {
            for (_, slot) in line.slots.window() {
                let Phase::Finished(effect) = &slot.phase else { continue };
                let of = TopicPartition { topic: slot.record.topic.clone(), partition: *number };
                marks.entry(of).or_default().push(slot.record.offset..slot.record.offset + 1);
                finished.push((*number, slot.record.clone(), effect.clone()));
            }
        }
        for (of, later) in std::mem::take(&mut self.marks) {
            marks.entry(of).or_default().append(later);
        }
        self.marks = marks;
        finished
    }

    /// Returns the end of the metadata for an offset.
    pub(super) fn mark(&self, of: &TopicPartition, committed: i64) -> String {
        self.marks.get(of).map(|marks| marks.text(committed)).unwrap_or_default()
    }

    /// Returns the first offset that can't be committed; none if all fetched records can.
    pub(super) fn first_open(&self, of: &TopicPartition) -> Option<i64> {
        self.lines.get(&of.partition)?.first_open(&of.topic)
    }

    /// Returns the changes of the parked records since the last call.
    pub(super) fn send(&mut self, now_ms: i64) -> Result<Vec<(SentChanges, Vec<OutputBatch>)>> {
        let shelves = self.lines.values_mut().filter_map(|line| line.parked.as_mut());
        shelves.filter_map(|parked| parked.send(now_ms).transpose()).collect()
    }

    pub(super) fn parked_records(&self) -> u64 {
        self.lines.values().flat_map(|line| &line.parked).map(|parked| parked.totals.records).sum()
    }

    pub(super) fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }

    /// Says why records are held up, if they are.
    pub(super) fn trouble(&self, now_ms: i64) -> Option<String> {
        let running = self.running.values().map(|(number, turn)| (number, &self.lines[number].slots[*turn]));
        let oldest = running.min_by_key(|(_, slot)| slot.begun_ms);
        if let Some((number, slot)) = oldest.filter(|(_, slot)| now_ms - slot.begun_ms > STUCK_AFTER_MS) {
            let Record { topic, offset, .. } = &slot.record;
            return Some(format!(
                "its handler has not returned for over a minute, for the record at offset {offset} of {topic}-{number}"
            ));
        }
        if let Some(error) = self.last_error.as_ref().filter(|_| self.outage.is_in_doubt()) {
            let probes = if self.outage.since_ms.is_some() { ", and new records only probe" } else { "" };
            return Some(format!(
                "all records fail, so no attempts are used up until one succeeds{probes}: {error}"
            ));
        }
        let (number, line) = self.lines.iter().find(|(_, line)| !self.admits(line))?;
        if let Some(reason) = line.parked.as_ref().and_then(|parked| parked.lack_of_room.as_ref()) {
            return Some(format!(
                "partition {number} is not read, because no record can be parked: {reason}"
            ));
        }
        let Some(slot) = line.failed.first().filter(|_| line.parked.is_none()).map(|turn| &line.slots[*turn])
        else {
            return Some(format!(
                "partition {number} is not read, because its waiting records have reached \"bytes_max\" of the queue"
            ));
        };
        let (Record { topic, offset, .. }, error) =
            (&slot.record, slot.history.error.as_deref().unwrap_or_default());
        Some(format!(
            "{topic}-{number} waits for its record at offset {offset}, which has failed {} time(s): {error}; to let other \
             keys continue, give the sink a \"queue\"",
            slot.history.failures
        ))
    }
}

/// Returns the reason to reject a record without another attempt.
fn verdict(spec: &QueueSpec, history: &Attempts) -> Option<String> {
    let error = history.error.as_ref()?;
    if history.is_rejected {
        return Some(error.clone());
    }
    let is_exhausted = spec.attempts.is_some_and(|limit| history.attempts >= limit);
    is_exhausted.then(|| cut(&format!("{} attempt(s) have failed: {error}", history.attempts)))
}
