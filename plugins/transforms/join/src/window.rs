//! Joins the records that have the same key and nearly the same time.
//!
//! A record is joined with the waiting ones of the other topic, and then waits itself, until event time has
//! passed its timestamp, `within` and `grace`. So each pair is written by the record that begins to wait later. If the
//! pairs of a record are more than a call has room for, the record is *unfinished*: timers write the rest, and
//! no record of its key is deleted until then.
//!
//! A record's value is written once, to a [page](crate::pages), and [its key](crate::waiting) gets the address. A
//! [`sweep`] ends its wait. From then on, the record is *expired*: it is not a partner, even while its page is stored.

mod sweep;

use millstream_sdk::RecordBuilder;
use millstream_sdk::prelude::*;
use table_rows::continue_at_once;

use crate::IGNORED_RECORDS;
use crate::config::Plan;
use crate::deleted::Deleted;
use crate::json::{Json, json_of};
use crate::pages::{PageId, Pages};
use crate::queue::{Held, Stored, Whole};
use crate::room::Room;
use crate::waiting::{Place, Queues, Unfinished, Waiting};
use crate::written::Written;

pub(crate) use sweep::Sweep;

/// The counter of records that waited when their topic was removed from `topics`.
const ABANDONED_RECORDS: &str = "abandoned_records";

pub(crate) struct Window {
    plan: Plan,
    waiting: Waiting,
    deleted: Deleted,
    timers: Timers,
    pages: Pages,
    sweep: State<Sweep>,
    /// The latest timestamp of a record that has begun to wait.
    latest: State<i64>,
    room: Room,
    call: Call,
}

/// The notes of the present call. Its records are of one topic.
#[derive(Default)]
struct Call {
    /// True once [`Window::begin_call`] has run for a record that was not rejected.
    has_begun: bool,
    /// For each side in `unmatched`, the earliest timestamp of a record that is written without a partner.
    unmatched_from: [Option<i64>; 2],
    /// The first page that a sweep will check, once a page was added.
    unchecked: PageId,
    /// Set by a sweep, which may have set timers behind this time. Later timers of this call must not overtake those.
    checked_until: Option<i64>,
}

impl Window {
    pub(crate) fn open(plan: Plan, sweep: State<Sweep>) -> Result<Self> {
        Ok(Self {
            pages: Pages::open(plan.slice_ms())?,
            plan,
            sweep,
            latest: State::open("latest")?,
            waiting: Waiting::open()?,
            deleted: Deleted::open()?,
            timers: Timers::open()?,
            room: Room::default(),
            call: Call::default(),
        })
    }

    pub(crate) fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        self.room.begin_record(out);
        if self.pages.begin_record() {
            self.call = Call::default();
        }
        if let Some(key) = record.key().filter(|_| !self.call.has_begun) {
            self.begin_call(key, record.timer().is_some())?;
        }
        self.handle(&record, out)?;
        self.call.has_begun |= record.key().is_some();
        Ok(())
    }

    fn handle(&mut self, record: &Record<'_>, out: &mut Output<'_>) -> Result<()> {
        if let Some(timer) = record.timer() {
            let Some(key) = record.key() else { return Ok(()) };
            let event_time = (timer.clock == Clock::Event).then_some(timer.at);
            self.on_timer(record, key, event_time, out)?;
            return event_time.map_or(Ok(()), |time| self.sweep_if_due(key, time));
        }
        let side = self.plan.side_of_timed(record)?;
        match (record.key(), record.value()) {
            (Some(key), Some(value)) => self.on_record(record, side, (key, &json_of(value)?), out),
            (None, Some(value)) if self.plan.sides[side].writes_unmatched => {
                let value = self.plan.output(side, &Json::new(value)?, None);
                out.record(record).value(value).emit()
            }
            _ => metrics::counter(IGNORED_RECORDS, 1),
        }
    }

    /// Writes a record with each of its partners, and lets it wait for further ones.
    fn on_record(
        &mut self,
        record: &Record<'_>,
        side: usize,
        (key, value): (&[u8], &str),
        out: &mut Output<'_>,
    ) -> Result<()> {
        let at = record.timestamp();
        let waits_from = self.waits_from()?;
        let partners_from = self.deleted.before(&self.plan.sides[1 - side].topic, waits_from)?;
        let own_from = self.deleted.before(&self.plan.sides[side].topic, waits_from)?.max(waits_from);
        // Its own wait is over, or a partner may have expired. Neither holds within `grace`.
        let is_late = at < own_from || at.saturating_sub(self.plan.within_ms).max(0) < partners_from;
        if is_late && !self.plan.takes_late(at)? {
            return Ok(());
        }
        let mut queues = self.queues(key)?;
        let topic = record.topic();
        queues.check_room(topic, value)?;
        let mut new = Unfinished {
            held: Whole { at, value, matched: is_late },
            partners_from,
            next: Place::default(),
            headers: Vec::new(),
        };
        if self.write_pairs(record, side, &mut queues, &mut new, out)? {
            self.begin_wait(topic, &mut queues, &new.held, Written::of(record))?;
        } else {
            let held = Whole { at, value: Json::new(value.as_bytes())?, matched: new.held.matched };
            let headers =
                record.headers().map(|of| (String::from_utf8_lossy(of.key).into(), of.value.map(Vec::from)));
            let rest = Unfinished { held, partners_from, next: new.next, headers: headers.collect() };
            self.waiting.add_unfinished(topic, &mut queues, rest)?;
            continue_at_once(&mut self.timers, key)?;
        }
        self.waiting.put(queues)
    }

    /// Stores a record. It must not be rejected afterwards: that would not take it out of its page.
    fn begin_wait(
        &mut self,
        topic: &str,
        queues: &mut Queues,
        record: &Whole<impl AsRef<str>>,
        written: Written<'_>,
    ) -> Result {
        let Whole { at, ref value, matched } = *record;
        let value = written.stored(value.as_ref());
        let address = match self.pages.append(at, queues.key, value.as_ref())? {
            Some(address) => address,
            None => self.add_page(topic, at, queues.key, value.as_ref())?,
        };
        self.waiting.add(topic, queues, Held { at, value: Stored::Paged(address), matched })?;
        self.note_latest(at)?;
        if address.page < self.call.unchecked { self.set_timer(queues) } else { Ok(()) }
    }

    /// Writes the next pairs of a record. Returns false if there was no room for all of them.
    fn write_pairs(
        &mut self,
        cause: &Record<'_>,
        side: usize,
        queues: &mut Queues,
        Unfinished { held, partners_from, next, headers }: &mut Unfinished<impl AsRef<str>>,
        out: &mut Output<'_>,
    ) -> Result<bool> {
        let Self { plan, waiting, pages, room, .. } = self;
        let partners = &plan.sides[1 - side].topic;
        let own = if cause.timer().is_some() { Written::in_headers(headers) } else { Written::of(cause) };
        let ((from, to), shuffled) = (plan.partner_times(held.at).into_inner(), queues.key);
        waiting.visit(partners, queues, &(from.max(*partners_from)..=to), next, |partner| {
            if !room.take(out) {
                return Ok(false);
            }
            let pair = with_value(pages, partner, |written, other| {
                let value = || plan.pair(side, held.value.as_ref().as_bytes(), other);
                own.finds(shuffled, written, other)
                    .map(|is_found| is_found.then(|| (own.shared_key(written), value())))
            })?;
            let Some((key, pair)) = pair.transpose()?.flatten() else { return Ok(true) };
            held.matched = true;
            partner.matched = true;
            let output = headers.iter().fold(out.record(cause), |output, (name, value)| match value {
                Some(value) => output.header(name.as_str(), &value[..]),
                None => output.null_header(name.as_str()),
            });
            own.restore(output, key).value(pair).timestamp(held.at.max(partner.at)).emit()?;
            Ok(true)
        })
    }

    /// Does the work that is due for a key, and sets its next timer. `time` is that of a timer of event time.
    fn on_timer(
        &mut self,
        timer: &Record<'_>,
        key: &[u8],
        time: Option<i64>,
        out: &mut Output<'_>,
    ) -> Result<()> {
        let mut queues = self.queues(key)?;
        let time = time.filter(|time| self.call.checked_until.is_none_or(|until| *time <= until));
        if queues.has_unfinished() {
            if !self.finish_records(timer, &mut queues, out)? {
                continue_at_once(&mut self.timers, key)?;
                return self.waiting.put(queues);
            }
        } else if time.is_some() && time == self.timer_of(&queues) {
            // Only the exact timer writes: later stages wait as long as an output has ever been behind its timer.
            self.end_waits(&mut queues, Some((timer, out)))?;
        } else {
            return self.set_timer(&queues);
        }
        self.set_timer(&queues)?;
        self.waiting.put(queues)
    }

    /// Returns the time of a key's own timer, if it needs one.
    fn timer_of(&self, queues: &Queues) -> Option<i64> {
        queues.earliest_with_timer(&self.plan).map(|at| self.plan.end_of_wait(at))
    }

    fn set_timer(&mut self, queues: &Queues) -> Result {
        self.timer_of(queues).map_or(Ok(()), |at| self.timers.set(Clock::Event, queues.key, at))
    }

    /// Writes further pairs of the unfinished records of a key. Returns true if none is left.
    fn finish_records(
        &mut self,
        timer: &Record<'_>,
        queues: &mut Queues,
        out: &mut Output<'_>,
    ) -> Result<bool> {
        for topic in queues.topics() {
            self.pages.close();
            while let Some(mut first) = self.waiting.first_unfinished(&topic, queues)? {
                if let Some(side) = self.plan.side_of(&topic)
                    && !self.write_pairs(timer, side, queues, &mut first, out)?
                {
                    self.waiting.put_first_unfinished(&topic, queues, first)?;
                    return Ok(false);
                }
                self.waiting.delete_first_unfinished(&topic, queues)?;
                self.begin_wait(&topic, queues, &first.held, Written::in_headers(&first.headers))?;
            }
        }
        Ok(true)
    }

    /// Deletes the records of a key whose time is over, and writes the unmatched ones, as far as there is room.
    /// Without the key's timer, there is none.
    fn end_waits(
        &mut self,
        queues: &mut Queues,
        mut timer: Option<(&Record<'_>, &mut Output<'_>)>,
    ) -> Result<()> {
        let waits_from = self.waits_from()?;
        let Self { plan, waiting, pages, deleted, room, call, .. } = self;
        for topic in queues.topics() {
            let side = plan.side_of(&topic);
            let written_from = side.and_then(|side| call.unmatched_from[side]);
            let mut count = 0;
            let mut latest = None;
            waiting.delete_before(&topic, queues, waits_from, |held| {
                if let Some(side) = side.filter(|_| !held.matched)
                    && written_from.is_some_and(|from| held.at >= from)
                    && let Some((key, alone)) = with_value(pages, held, |written, value| {
                        (written.own_key().map(Vec::from), plan.pair(side, value, b"null"))
                    })?
                {
                    let Some((timer, out)) = &mut timer else { return Ok(false) };
                    if !room.take(out) {
                        return Ok(false);
                    }
                    let output = key.into_iter().fold(out.record(timer), RecordBuilder::key);
                    output.value(alone).timestamp(held.at).emit()?;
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

/// Returns what `make` makes of a waiting record, or `None` if a sweep has deleted its value.
fn with_value<T>(
    pages: &mut Pages,
    held: &Held,
    make: impl FnOnce(Written<'_>, &[u8]) -> T,
) -> Result<Option<T>> {
    match &held.value {
        Stored::Paged(address) => Ok(pages.value(*address)?.map(|stored| {
            let (written, value) = Written::split(&stored);
            make(written, value)
        })),
        Stored::Inline(value) => Ok(Some(make(Written::default(), value))),
    }
}
