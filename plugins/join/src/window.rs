//! Joins the records that have the same key and nearly the same time.
//!
//! A record is joined with the waiting ones of the other topic, and then waits itself, until event time has
//! passed its timestamp, `within` and `grace`. So each pair is written by the record that begins to wait later. If the
//! pairs of a record are more than a call has room for, the record is *unfinished*: timers write the rest, and
//! no record of its key is deleted until then.

use millstream_sdk::prelude::*;
use table_rows::continue_at_once;

use crate::IGNORED_RECORDS;
use crate::config::Plan;
use crate::deleted::Deleted;
use crate::room::Room;
use crate::waiting::{Held, Json, Place, Queues, Unfinished, Waiting};

/// The counter of records that waited when their topic was removed from `topics`.
const ABANDONED_RECORDS: &str = "abandoned_records";

pub(crate) struct Window {
    plan: Plan,
    waiting: Waiting,
    deleted: Deleted,
    timers: Timers,
    room: Room,
}

impl Window {
    pub(crate) fn open(plan: Plan) -> Result<Self> {
        Ok(Self {
            plan,
            waiting: Waiting::open()?,
            deleted: Deleted::open()?,
            timers: Timers::open()?,
            room: Room::default(),
        })
    }

    pub(crate) fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        self.room.begin_record(out);
        if record.timer().is_some() {
            return self.on_timer(&record, out);
        }
        let side = self.plan.side_of_timed(&record)?;
        match (record.key(), record.value()) {
            (Some(key), Some(value)) => self.on_record(&record, side, (key, Json::new(value)?), out),
            (None, Some(value)) if self.plan.sides[side].writes_unmatched => {
                let value = self.plan.output(side, &Json::new(value)?, None);
                out.record(&record).value(value).emit()
            }
            _ => metrics::counter(IGNORED_RECORDS, 1),
        }
    }

    /// Writes a record with each of its partners, and lets it wait for further ones.
    fn on_record(
        &mut self,
        record: &Record<'_>,
        side: usize,
        (key, value): (&[u8], Json),
        out: &mut Output<'_>,
    ) -> Result<()> {
        let at = record.timestamp();
        let is_late = self.is_late(side, at)?;
        if is_late && !self.plan.takes_late(at)? {
            return Ok(());
        }
        let mut queues = self.queues(key)?;
        queues.check_room(&self.plan.sides[side].topic, &value)?;
        if queues.earliest().is_none_or(|earliest| at < earliest) {
            self.timers.set(Clock::Event, key, self.plan.end_of_wait(at))?;
        }
        let mut new = Unfinished {
            held: Held { at, value, matched: is_late },
            next: Place::default(),
            headers: Vec::new(),
        };
        let is_finished = self.write_pairs(record, side, &mut queues, &mut new, out)?;
        let topic = &self.plan.sides[side].topic;
        if is_finished {
            self.waiting.add(topic, &mut queues, new.held)?;
        } else {
            let headers = record.headers();
            new.headers
                .extend(headers.map(|of| (String::from_utf8_lossy(of.key).into(), of.value.map(Vec::from))));
            self.waiting.add_unfinished(topic, &mut queues, new)?;
            continue_at_once(&mut self.timers, key)?;
        }
        self.waiting.put(queues)
    }

    /// True if a record's own wait is over, or if a partner may have been deleted. Neither holds within `grace`.
    fn is_late(&mut self, side: usize, at: i64) -> Result<bool> {
        let waits_from = self.waits_from()?;
        let kept_from = self.deleted.before(&self.plan.sides[1 - side].topic, waits_from)?;
        // The other topic's first record may come long after this one.
        self.deleted.before(&self.plan.sides[side].topic, waits_from)?;
        Ok(at < waits_from || at.saturating_sub(self.plan.within_ms).max(0) < kept_from)
    }

    /// Writes the next pairs of a record. Returns false if there was no room for all of them.
    fn write_pairs(
        &mut self,
        cause: &Record<'_>,
        side: usize,
        queues: &mut Queues,
        Unfinished { held, next, headers }: &mut Unfinished,
        out: &mut Output<'_>,
    ) -> Result<bool> {
        let Self { plan, waiting, room, .. } = self;
        let partners = &plan.sides[1 - side].topic;
        waiting.visit(partners, queues, &plan.partner_times(held.at), next, |partner| {
            if !room.take(out) {
                return Ok(false);
            }
            held.matched = true;
            partner.matched = true;
            let pair = plan.output(side, &held.value, Some(&partner.value));
            let output = headers.iter().fold(out.record(cause), |output, (name, value)| match value {
                Some(value) => output.header(name.as_str(), &value[..]),
                None => output.null_header(name.as_str()),
            });
            output.value(pair).timestamp(held.at.max(partner.at)).emit()?;
            Ok(true)
        })
    }

    /// Does the work that is due for a key, and sets its next timer. The clock of the timer does not matter.
    fn on_timer(&mut self, timer: &Record<'_>, out: &mut Output<'_>) -> Result<()> {
        let Some(key) = timer.key() else { return Ok(()) };
        let mut queues = self.queues(key)?;
        if self.finish_records(timer, &mut queues, out)? {
            self.end_waits(timer, &mut queues, out)?;
            if let Some(earliest) = queues.earliest() {
                self.timers.set(Clock::Event, key, self.plan.end_of_wait(earliest))?;
            }
        } else {
            continue_at_once(&mut self.timers, key)?;
        }
        self.waiting.put(queues)
    }

    /// Writes further pairs of the unfinished records of a key. Returns true if none is left.
    fn finish_records(
        &mut self,
        timer: &Record<'_>,
        queues: &mut Queues,
        out: &mut Output<'_>,
    ) -> Result<bool> {
        for topic in queues.topics() {
            while let Some(mut first) = self.waiting.first_unfinished(&topic, queues)? {
                if let Some(side) = self.plan.side_of(&topic)
                    && !self.write_pairs(timer, side, queues, &mut first, out)?
                {
                    self.waiting.put_first_unfinished(&topic, queues, first)?;
                    return Ok(false);
                }
                self.waiting.finish_first(&topic, queues, first.held)?;
            }
        }
        Ok(true)
    }

    /// Deletes the records of a key whose time is over, and writes the unmatched ones, as far as there is room.
    fn end_waits(&mut self, timer: &Record<'_>, queues: &mut Queues, out: &mut Output<'_>) -> Result<()> {
        let waits_from = self.waits_from()?;
        let Self { plan, waiting, deleted, room, .. } = self;
        for topic in queues.topics() {
            let side = plan.side_of(&topic);
            let written_side = side.filter(|side| plan.sides[*side].writes_unmatched);
            let (mut count, mut latest) = (0, None);
            waiting.delete_before(&topic, queues, waits_from, |held| {
                if let Some(side) = written_side.filter(|_| !held.matched) {
                    if !room.take(out) {
                        return Ok(false);
                    }
                    out.record(timer)
                        .value(plan.output(side, &held.value, None))
                        .timestamp(held.at)
                        .emit()?;
                }
                count += 1;
                latest = latest.max(Some(held.at));
                Ok(true)
            })?;
            let Some(latest) = latest else { continue };
            deleted.note(&topic, latest, waits_from)?;
            if side.is_none() {
                metrics::counter(ABANDONED_RECORDS, count)?;
                log::warn(format!(
                    "deleted {count} waiting records of topic {topic:?}, which is no longer in `topics`; to write \
                     them, run `millstream pipeline flush` before such a change"
                ));
            }
        }
        Ok(())
    }

    /// Reads the records of a key. Older releases noted partners only for the topics of `unmatched`, so a topic that
    /// may be new there gets these notes now.
    fn queues<'k>(&mut self, key: &'k [u8]) -> Result<Queues<'k>> {
        let mut queues = self.waiting.queues(key)?;
        for (side, other) in [(0, 1), (1, 0)] {
            let (side, other) = (&self.plan.sides[side], &self.plan.sides[other]);
            if !side.writes_unmatched || queues.begin_notes(&side.topic) {
                continue;
            }
            let mut times = Vec::new();
            self.waiting.visit_all(&other.topic, &mut queues, |held| times.push(held.at))?;
            times.sort_unstable();
            self.waiting.visit_all(&side.topic, &mut queues, |held| {
                let wanted = self.plan.partner_times(held.at);
                let first = times.get(times.partition_point(|at| at < wanted.start()));
                held.matched |= first.is_some_and(|at| wanted.contains(at));
            })?;
        }
        Ok(queues)
    }

    /// Returns the earliest timestamp whose wait is not over.
    fn waits_from(&self) -> Result<i64> {
        Ok(self.timers.event_time()?.map_or(0, |now| now.saturating_sub(self.plan.wait_ms).max(0)))
    }
}
