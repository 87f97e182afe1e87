//! The common part of `builtin:dedupe` and `builtin:throttle`. A [`Rule`] decides which records of a group pass.
//!
//! The right answer is that of records in the order of their times, but partitions are read in any order.
//!
//! - By default, and with a grace, records wait until event time has passed them, and the rule gets them in order.
//!   Those with equal times have the order of their origin.
//! - With `grace: none`, the rule gets each record at once, and reports if that has changed the answer. Such a record is counted
//!   as late.
//! - If earlier stages can reorder the records of a group, those with a number wait even then, and keep the order of their origin.
//!   Only its own call can reject a record. So with `reject`, the winners wait, and the gate stops if one was the wrong one.
//!
//! No timer is later than a record and its grace. A flush moves event time to the last timer, so it would otherwise make
//! the gate forget its groups, and the next records late.

mod memory;
mod ties;
mod waiting;

pub use memory::{Memory, Slot};
use millstream_sdk::description::{Description, Groups, Growth, Waits};
use millstream_sdk::prelude::*;
use millstream_sdk::window::configured_time;
use record_identity::{Identity, Missing, hex, sha256};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use ties::Ties;
pub use ties::{lost_lane, lost_tie};
use waiting::Wait;
pub use waiting::{Held, Waiting, order_of};

/// The host sets it if earlier stages can reorder the records of a group.
const REORDERED: &str = "MILLSTREAM_REORDERED";

const DROPPED_RECORDS: &str = "dropped_records";
const LATE_RECORDS: &str = "late_records";

/// The key of the timer that releases and deletes. It is due at once, and a call gets it only once, which limits the
/// call's work. Timers with the other key only set it.
const WORK: &str = "work";
const WAKE: &str = "wake";

/// The records and the bytes that one call releases: they are within the default limits of a plugin. With the next record, they
/// fill five pages of a scan.
const RELEASED_MAX: usize = 991;
const RELEASED_BYTES_MAX: usize = 4 << 20;

/// Sums of such a time and a few configured times fit a timestamp.
const TIME_MAX: i64 = i64::MAX / 4;
const TIME_DIGITS: usize = 19;

/// Room for a usual group.
const GROUP_BYTES: usize = 64;

/// Decides which records of a group pass.
pub trait Rule {
    /// The value that is remembered for a group and a span of time.
    type Entry: Serialize + DeserializeOwned + Clone + 'static;

    /// The slots that `judge` reads, counted from that of the record.
    const SLOTS: &[i64];

    fn judge(&self, memory: &mut Memory<Self::Entry>, record: &Candidate<'_>) -> Result<Verdict>;

    /// Returns how many records with this group and time would still pass.
    fn room(&self, memory: &Memory<Self::Entry>, record: &Candidate<'_>) -> Result<u64>;

    /// Returns the reason for rejecting a record that does not pass.
    fn reason(&self) -> String;
}

/// A record, as far as a rule needs it.
pub struct Candidate<'a> {
    pub group: &'a [u8],
    pub at: i64,
    /// It is empty if the value is null.
    pub value: &'a [u8],
}

/// Chooses between the order of records and several tasks.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub enum Order {
    /// The records of a key keep their order.
    #[default]
    Key,
    /// Only those of a group do.
    Any,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Passes,
    Fails,
    /// It fails only because a later record has come first.
    Overtaken,
}

/// Decides what happens to the records that don't pass.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub enum Failing {
    /// They are dropped and counted.
    #[default]
    Drop,
    /// The stage's `on_error` decides.
    Reject,
    /// They are written to this topic, which is one of the stage's `to`.
    To(String),
}

/// Decides what happens to a record that is so late that the records of its time are forgotten.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub enum Late {
    Keep,
    Drop,
    Reject,
}

pub struct Settings {
    pub by: Vec<String>,
    pub missing: Missing,
    /// None if records are judged as they arrive.
    pub grace_ms: Option<i64>,
    pub failing: Failing,
    pub late: Late,
}

pub struct Gate<R: Rule> {
    rule: R,
    settings: Settings,
    identity: Identity,
    /// Begins each group, so that the groups of another `by` are other ones.
    group_prefix: String,
    memory: Memory<R::Entry>,
    waiting: Waiting,
    ties: Ties,
    /// True if records with a number wait although there is no grace.
    lines_up: bool,
    timers: Timers,
    /// The number of a call, and the earliest time of the records that have begun to wait in it.
    earliest: Option<(u64, i64)>,
    has_warned: bool,
}

impl<R: Rule> Gate<R> {
    pub fn open(rule: R, settings: Settings) -> Result<Self> {
        if settings.grace_ms.is_some() && settings.failing == Failing::Reject {
            return Err(Error::stop(
                "records wait for earlier ones, and can't be rejected after that: write {to: TOPIC} in the place of \
                 reject, and add that topic to the stage's `to`; or set `grace: none`, so that the first to arrive wins",
            ));
        }
        Ok(Self {
            rule,
            identity: Identity::new(settings.by.clone(), settings.missing)?,
            group_prefix: format!("{} ", hex(&sha256([settings.by.join("\n").as_bytes()])[..4])),
            lines_up: settings.grace_ms.is_none() && std::env::var_os(REORDERED).is_some(),
            settings,
            memory: Memory::open()?,
            waiting: Waiting::open()?,
            ties: Ties::open()?,
            timers: Timers::open()?,
            earliest: None,
            has_warned: false,
        })
    }

    pub fn record(&mut self, record: &Record<'_>, out: &mut Output<'_>) -> Result<()> {
        match record.timer() {
            Some(_) if record.key() == Some(WORK.as_bytes()) => return self.work(record, out),
            Some(_) => return self.timers.set(Clock::Event, WORK, 0),
            None => {}
        }
        if self.settings.grace_ms.is_none() {
            self.prefetch(record)?;
        }
        let mut group = Vec::with_capacity(GROUP_BYTES);
        group.extend_from_slice(self.group_prefix.as_bytes());
        if !self.identity.append(record, &mut group)? {
            // A record without a group passes, but does not overtake the others.
            group.clear();
        }
        let at = record.timestamp();
        if group.is_empty() && !(0..=TIME_MAX).contains(&at) {
            out.keep(record);
            return Ok(());
        }
        if !(0..=TIME_MAX).contains(&at) {
            return Err("it has no valid timestamp: give the stage a `time`".into());
        }
        if self.settings.grace_ms.is_some() && at >= self.waits_from()? {
            return self.hold(record, &group, at, Wait::ForTime);
        }
        let order = self.lines_up.then(|| order_of(record)).flatten();
        let rejects = self.settings.failing == Failing::Reject;
        if !rejects && self.line_up(record, &group, order, Wait::InLine)? {
            return Ok(());
        }
        let (verdict, is_news) = self.judge(&group, at, record.value())?;
        let passes = verdict == Verdict::Passes;
        if let Some(order) = order.filter(|_| rejects && !passes) {
            self.ties.check_loser(record, &group, order, verdict == Verdict::Overtaken)?;
        }
        if is_news {
            self.timers.set(Clock::Event, WAKE, at)?;
        } else if self.memory.is_stale(self.remembers_from()?) {
            // After a record far ahead of the others, no slot is new for a long time.
            self.timers.set(Clock::Event, WORK, 0)?;
        }
        if rejects && passes && self.line_up(record, &group, order, Wait::AsWinner)? {
            return Ok(());
        }
        match &self.settings.failing {
            _ if passes => out.keep(record),
            Failing::Drop => metrics::counter(DROPPED_RECORDS, 1)?,
            Failing::Reject => return Err(Error::reject(self.rule.reason())),
            Failing::To(topic) => out.record(record).topic(topic.as_str()).emit()?,
        }
        Ok(())
    }

    /// Lets a record with a number wait for the earlier ones of its origin. Returns false if it does not wait.
    fn line_up(
        &mut self,
        record: &Record<'_>,
        group: &[u8],
        order: Option<&[u8]>,
        wait: Wait,
    ) -> Result<bool> {
        let Some(order) = order else { return Ok(false) };
        let waits_from = self.waits_from()?;
        let Some(until) = self.ties.line_up(group, order, record.timestamp(), waits_from)? else {
            return Ok(false);
        };
        self.hold(record, group, until, wait).map(|()| true)
    }

    /// Lets a record wait until event time has passed `at`.
    fn hold(&mut self, record: &Record<'_>, group: &[u8], at: i64, wait: Wait) -> Result<()> {
        self.waiting.add_for(record, group, at, wait)?;
        match order_of(record) {
            Some(order) if wait == Wait::AsWinner => self.ties.add_winner(record, group, order)?,
            Some(order) => self.ties.add(record, group, order)?,
            None => {}
        }
        // The release of a record sets the timer of the next one, so only the earliest of a batch needs one now.
        let call = self.waiting.call_number();
        if self.earliest.is_none_or(|(of, earliest)| of != call || at < earliest) {
            self.wake_after(at)?;
            self.earliest = Some((call, at));
        }
        Ok(())
    }

    fn prefetch(&mut self, record: &Record<'_>) -> Result<()> {
        self.memory.begin()?;
        self.memory.prefetch(record, R::SLOTS, |next, group| {
            group.extend_from_slice(self.group_prefix.as_bytes());
            (0..=TIME_MAX).contains(&next.timestamp) && self.identity.foresee(next, group)
        })
    }

    /// Returns the verdict on a record, and true if it begins a new span of time, so that older ones may expire.
    fn judge(&mut self, group: &[u8], at: i64, value: Option<&[u8]>) -> Result<(Verdict, bool)> {
        if group.is_empty() {
            return Ok((Verdict::Passes, false));
        }
        let candidate = Candidate { group, at, value: value.unwrap_or_default() };
        self.memory.begin()?;
        let verdict = match self.rule.judge(&mut self.memory, &candidate)? {
            Verdict::Passes if self.memory.has_forgotten(at) => {
                self.count_late()?;
                if self.settings.late == Late::Reject {
                    return Err(
                        "late: the records of its time are forgotten; a longer `grace` keeps them".into()
                    );
                }
                if self.settings.late == Late::Keep { Verdict::Passes } else { Verdict::Fails }
            }
            Verdict::Overtaken => self.count_late().map(|()| Verdict::Overtaken)?,
            verdict => verdict,
        };
        Ok((verdict, self.memory.end()?))
    }

    fn count_late(&mut self) -> Result<()> {
        if !std::mem::replace(&mut self.has_warned, true) {
            log::warn(
                "a record has come after later ones, so other records may pass than in the order of their times: set \
                 or raise `grace`, so that records wait for earlier ones",
            );
        }
        metrics::counter(LATE_RECORDS, 1)
    }

    /// Releases the records that are due, and then deletes what no later record needs.
    fn work(&mut self, timer: &Record<'_>, out: &mut Output<'_>) -> Result<()> {
        let waits_from = self.waits_from()?;
        let mut room = RELEASED_MAX;
        let (due, mut next) = self.waiting.before(waits_from, RELEASED_MAX, RELEASED_BYTES_MAX)?;
        for mut held in due {
            while held.copies > 0 && room > 0 && out.bytes() < RELEASED_BYTES_MAX {
                self.release(&held, timer, out)?;
                (held.copies, room) = (held.copies - 1, room - 1);
            }
            if held.copies > 0 {
                next = Some(held.at);
            }
            self.waiting.put(held)?;
        }
        match next {
            Some(at) if at < waits_from => return self.timers.set(Clock::Event, WORK, 0),
            Some(at) => {
                self.wake_after(at)?;
                // A flush goes on to the last timer.
                self.wake_after(self.waiting.latest()?.unwrap_or(at))?;
            }
            None => {}
        }
        if self.memory.forget(self.remembers_from()?)? {
            Ok(())
        } else {
            self.timers.set(Clock::Event, WORK, 0)
        }
    }

    fn release(&mut self, held: &Held, timer: &Record<'_>, out: &mut Output<'_>) -> Result<()> {
        let (group, at, order) = (held.group(), held.time, held.order());
        if held.wait != Wait::ForTime {
            self.ties.remove(group, order, held.wait == Wait::AsWinner)?;
        }
        if held.wait == Wait::AsWinner {
            return held.restore(out.record(timer)).emit();
        }
        if let Some(count) = self.ties.take(at, group, order)? {
            self.memory.begin()?;
            if (1..count).contains(&self.rule.room(&self.memory, &Candidate { group, at, value: &[] })?) {
                return Err(lost_tie(at));
            }
        }
        let passes = match self.judge(group, at, held.value()) {
            // A rejection would hit the timer and all its records. This one is counted as late.
            Err(Error::Reject(_)) => false,
            judged => judged?.0 == Verdict::Passes,
        };
        match &self.settings.failing {
            _ if passes => held.restore(out.record(timer)).emit(),
            Failing::To(topic) => held.restore(out.record(timer)).topic(topic.as_str()).emit(),
            Failing::Drop | Failing::Reject => metrics::counter(DROPPED_RECORDS, 1),
        }
    }

    /// Returns the earliest timestamp whose wait is not over.
    fn waits_from(&self) -> Result<i64> {
        let grace_ms = self.settings.grace_ms.unwrap_or(0);
        Ok(self.timers.event_time()?.map_or(0, |now| now.saturating_sub(grace_ms).max(0)))
    }

    /// Idle inputs and a flush end all waits early. A record within the grace of the latest one can still come after that.
    fn remembers_from(&self) -> Result<i64> {
        Ok((self.waits_from()? - self.settings.grace_ms.unwrap_or(0)).max(0))
    }

    /// Sets a timer for the end of the wait of a record with this time.
    fn wake_after(&mut self, at: i64) -> Result<()> {
        self.timers.set(Clock::Event, WAKE, at + self.settings.grace_ms.unwrap_or(0) + 1)
    }
}

/// Returns the beginning of a key that sorts by this time: its digits and a blank. It has room for so many more bytes.
fn key_at(time: i64, more_bytes: usize) -> Vec<u8> {
    let mut key = Vec::with_capacity(TIME_DIGITS + 1 + more_bytes);
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(time);
    key.resize(TIME_DIGITS.saturating_sub(digits.len()), b'0');
    key.extend_from_slice(digits.as_bytes());
    key.push(b' ');
    key
}

/// Describes a gate with these options.
pub fn description(name: &str, by: Vec<String>, grace: Option<&Value>, order: Order) -> Result<Description> {
    let wait_ms = grace_ms(grace)?.map(i64::unsigned_abs);
    let delay_ms = wait_ms.unwrap_or(0);
    Ok(Description {
        groups: Some(Groups::Equal(by)),
        waits: if wait_ms.is_some() { Waits::ForOrder } else { Waits::ForTime },
        delay_ms,
        wait_ms: grace.and(wait_ms),
        keeps_order: order == Order::Key,
        keeps_time: true,
        grows_with: Some(Growth::RecentRecords),
        is_slow: true,
        state: Some(name.to_owned()),
        ..Description::default()
    })
}

/// Reads the option `grace`. Returns none for the word `none`.
pub fn grace_ms(grace: Option<&Value>) -> Result<Option<i64>> {
    match grace {
        None => Ok(Some(0)),
        Some(grace) if grace.as_str() == Some("none") => Ok(None),
        Some(grace) => milliseconds("grace", grace).map(Some),
    }
}

/// Reads a time of the configuration that must not be 0, in milliseconds.
pub fn span_ms(key: &str, value: &Value) -> Result<i64> {
    match milliseconds(key, value)? {
        0 => Err(Error::stop(format!("`{key}` is 0: use 1ms or more"))),
        ms => Ok(ms),
    }
}

fn milliseconds(key: &str, value: &Value) -> Result<i64> {
    i64::try_from(configured_time(key, value).map_err(Error::stop)?.as_millis()).map_err(Error::stop)
}
