//! Computes the event time of a stage from readings of its flow. Pure: time is an argument.
//!
//! Each reading yields a *cut*: the minimum of the origins' clocks at that moment. The cut then follows the records through the
//! flow. At each stage it notes the ends of the inputs, and waits until the stage has committed that far. When it has passed the
//! last stage, its time is the event time.
//!
//! A stage that sets timestamps on records of other stages knows no origins of them. Its own partitions stand in for these, and
//! the cut also waits for everything that the origins had at that moment.
//!
//! If a partition has records of producers with different clocks, its own clock is that of the fastest one. There, the cut's time
//! falls to the partition's [lows](super::lows), or to the clock of the producers [beside](super::beside) a stage.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::beside::{idle_ms, lowest_clock};
use super::flow::{Flow, Reading, Readings, Timing};
use super::missing_clocks::{Arrivals, Cause, Evidence, MissingClock, Place, missing_clocks, notes};
use super::note::Basis;
use super::{StageTime, retry_time};

/// Cuts that wait at a time. In a longer backlog, every second one is dropped.
const CUTS_MAX: usize = 512;
/// After a longer time without a reading, producers may have been kept from writing, too. So no origin counts as idle.
const GAP_MAX: Duration = Duration::from_secs(10);
/// The time after which the stage at which a cut waits counts as holding event time back.
const WAIT_SHOWN: Duration = Duration::from_secs(2);

/// The node's clocks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    pub(crate) monotonic: Duration,
    pub(crate) wall_ms: i64,
}

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Tracker {
    flow: Flow,
    roles: Vec<Role>,
    /// The end of each partition, and since when its stage has been there.
    quiet: BTreeMap<Place, (i64, Duration)>,
    /// True if all were idle at the last reading: first the origins, then the last stage's own partitions.
    were_idle: [bool; 2],
    read_at: Duration,
    /// The last readings, and since when they have been the same. None if the last attempt has failed.
    unchanged: Option<(Readings, Duration)>,
    /// The beginning of the first failed attempt since the last reading.
    missed_since: Option<Duration>,
    /// Until then, producers may still retry after the fault that made attempts fail.
    retries_until: Duration,
    /// The sum of the ends of the last stage's partitions.
    own_ends: i64,
    /// True if these have grown while all stages upstream were idle: producers write to them, too.
    has_producers: bool,
    arrivals: Arrivals,
    /// The node's time at the first reading after a start, a gap, a pause or a fault.
    watched_ms: i64,
    cuts: VecDeque<Cut>,
    /// The time of the last cut that has passed all stages.
    pub(crate) time: Option<i64>,
    /// The input that holds event time back; none if all are idle.
    pub(crate) held_by: Option<String>,
}

/// The effect of a stage on the event time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Role {
    timing: Timing,
    /// The timestamps of its outputs reach the last stage.
    counts: bool,
    /// A stage behind it sets timestamps, so cuts wait for its origins.
    is_awaited: bool,
}

struct Cut {
    /// The minimum of the clocks, and what is left of it behind stages that hold records back.
    clocks: i64,
    time: i64,
    made: Now,
    /// Each origin that was not idle had got a record since this time of the node.
    sent_since_ms: Option<i64>,
    stage: usize,
    /// The ends that the stage has to reach, by input and partition. None until the cut has arrived there.
    ends: Option<Vec<Vec<i64>>>,
}

/// The time of a set of partitions.
enum Clocks {
    /// The partition that is furthest behind, and its clock if it has one.
    Slowest(Place, Option<i64>),
    /// All are idle. The time is that of the one that is furthest ahead.
    Idle(Option<i64>),
}

impl Tracker {
    /// Notes that the flow could not be read, in an attempt that began at `began`.
    pub(crate) fn miss(&mut self, reason: String, began: Duration) {
        self.missed_since.get_or_insert(began);
        self.stand_still(reason);
    }

    /// Lets the event time stand still in place of a reading. No partition has been quiet afterwards.
    pub(crate) fn hold(&mut self, reason: String, now: Duration) {
        self.end_misses(now);
        self.stand_still(reason);
    }

    fn end_misses(&mut self, now: Duration) {
        if let Some(since) = self.missed_since.take() {
            self.retries_until = self.retries_until.max(now + retry_time(now.saturating_sub(since)));
        }
    }

    fn stand_still(&mut self, reason: String) {
        self.quiet.clear();
        self.unchanged = None;
        self.held_by = Some(reason);
    }

    /// Notes that nothing has happened until `now`, so that the time without readings is no gap.
    pub(crate) fn skip_to(&mut self, now: Duration) {
        self.read_at = now;
    }

    /// True if the last reading has left nothing to wait for.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.cuts.is_empty() && self.were_idle == [true; 2]
    }

    /// Returns how long the next reading can wait: half as long as nothing has changed, and not beyond the moment at which a
    /// partition becomes idle.
    pub(crate) fn patience(&self, idle: Duration) -> Duration {
        let Some((_, since)) = &self.unchanged else { return Duration::ZERO };
        let until_idle =
            self.quiet.values().map(|(_, since)| idle.saturating_sub(self.read_at.saturating_sub(*since)));
        until_idle.filter(|left| !left.is_zero()).fold(self.read_at.saturating_sub(*since) / 2, Duration::min)
    }

    pub(crate) fn read(&mut self, flow: &Flow, readings: &Readings, settings: &StageTime, now: Now) {
        self.end_misses(now.monotonic);
        if now.monotonic < self.retries_until {
            self.stand_still(
                "a fault: inputs could not be read, and producers get time to deliver".to_owned(),
            );
            return;
        }
        let idle = settings.idle;
        if self.unchanged.as_ref().is_none_or(|(before, _)| before != readings) {
            self.unchanged = Some((readings.clone(), now.monotonic));
        }
        let roles = roles(flow, readings);
        if self.flow != *flow || self.roles != roles {
            // A stage that is paused or resumed changes nothing for the cuts.
            let layout = |flow: &Flow| {
                let stages = flow.stages.iter();
                stages.map(|stage| (stage.group.clone(), stage.inputs.clone())).collect::<Vec<_>>()
            };
            if self.roles != roles || layout(&self.flow) != layout(flow) {
                self.cuts.clear();
                self.arrivals = Arrivals::default();
            }
            self.quiet.clear();
            (self.flow, self.roles) = (flow.clone(), roles);
        }
        self.note_quiet(readings, now);
        let last = flow.stages.len().saturating_sub(1);
        let is_origin = |&(stage, input, _): &Place| {
            let Role { timing, counts, .. } = self.roles[stage];
            counts && (timing != Timing::Keeps || flow.stages[stage].inputs[input].writers.is_empty())
        };
        let origins: Vec<Place> = self.quiet.keys().copied().filter(is_origin).collect();
        let own: Vec<Place> = self.quiet.keys().copied().filter(|(stage, ..)| *stage == last).collect();
        let own_ends = own.iter().map(|place| self.quiet[place].0).fold(0, i64::wrapping_add);
        let mut upstream = self.quiet.iter().filter(|((stage, ..), _)| *stage < last);
        self.has_producers |= std::mem::replace(&mut self.own_ends, own_ends) != own_ends
            && upstream.all(|(_, (_, since))| now.monotonic.saturating_sub(*since) >= idle);
        // While the origins are idle, the stage's own partitions stand in for producers that write to these.
        let (time, slowest) = match (self.clocks(0, &origins, readings, idle, now), own != origins) {
            (Clocks::Slowest(place, time), _) => (time, Some(place)),
            (Clocks::Idle(time), differ) if !differ || (time.is_some() && !self.has_producers) => {
                self.were_idle[1] = true;
                (time, None)
            }
            (Clocks::Idle(time), _) => match self.clocks(1, &own, readings, idle, now) {
                Clocks::Slowest(place, own) => {
                    (time.max(own), (own > time || time.is_none()).then_some(place))
                }
                Clocks::Idle(own) => (time.max(own), None),
            },
        };
        let lets_pass = settings.waits_only_for_order && slowest.is_none();
        let own = readings.last().zip(flow.stages.last()).filter(|_| lets_pass);
        let time = time.max(own.and_then(|(own, stage)| end_of_waits(own, time, stage.wait_ms, idle, now)));
        let sent_since_ms = self.note_arrivals(idle, now);
        if let Some(time) = time.filter(|time| self.cuts.back().is_none_or(|cut| cut.clocks < *time)) {
            self.add(Cut { clocks: time, time, made: now, sent_since_ms, stage: 0, ends: None });
        }
        self.pass(readings, idle);
        self.held_by = self.holder(slowest, readings, now.monotonic);
    }

    fn note_quiet(&mut self, readings: &Readings, Now { monotonic: now, wall_ms }: Now) {
        let is_paused = self.flow.stages.iter().any(|stage| stage.is_paused);
        let has_gap = now.saturating_sub(std::mem::replace(&mut self.read_at, now)) > GAP_MAX;
        let before = std::mem::take(&mut self.quiet);
        if before.is_empty() || is_paused || has_gap {
            self.watched_ms = wall_ms;
        }
        for (stage, inputs) in readings.iter().enumerate() {
            for (input, partitions) in inputs.iter().enumerate() {
                for (partition, reading) in partitions.iter().enumerate() {
                    let (place, is_read) = ((stage, input, partition), reading.has_passed(reading.end));
                    let quiet = before.get(&place).filter(|(end, _)| *end == reading.end && is_read);
                    let quiet = quiet.filter(|_| !is_paused && !has_gap);
                    self.quiet.insert(place, quiet.copied().unwrap_or((reading.end, now)));
                }
            }
        }
    }

    /// Returns the time since which each partition that only producers write has got a record, unless it is idle.
    fn note_arrivals(&mut self, idle: Duration, now: Now) -> Option<i64> {
        let is_origin = |(stage, input, _): Place| self.flow.stages[stage].inputs[input].writers.is_empty();
        let origins = self.quiet.iter().filter(|(place, _)| is_origin(**place));
        let origins: Vec<_> = origins
            .map(|(place, (end, since))| (*place, *end, now.monotonic.saturating_sub(*since) >= idle))
            .collect();
        self.arrivals.read(&origins, idle, now.wall_ms)
    }

    /// Returns the time of these partitions. `set` is their index in `were_idle`.
    fn clocks(
        &mut self,
        set: usize,
        places: &[Place],
        readings: &Readings,
        idle: Duration,
        now: Now,
    ) -> Clocks {
        let is_idle = |quiet: &BTreeMap<Place, (i64, Duration)>, place: &Place| {
            now.monotonic.saturating_sub(quiet[place].1) >= idle
        };
        let are_idle = places.iter().all(|place| is_idle(&self.quiet, place));
        if std::mem::replace(&mut self.were_idle[set], are_idle) && !are_idle {
            // A producer that begins to write reaches one partition first. The others get the time to follow.
            for (_, (_, since)) in
                self.quiet.iter_mut().filter(|(place, _)| places.binary_search(place).is_ok())
            {
                *since = now.monotonic;
            }
        }
        let note = |&(stage, input, partition): &Place| {
            let note = readings[stage][input][partition].note.as_ref()?;
            let is_valid = self.roles[stage].timing == Timing::Keeps || note.basis == Basis::Set;
            (is_valid && note.clock.is_some()).then_some(note)
        };
        let active = places.iter().filter(|place| !is_idle(&self.quiet, place));
        if let Some((time, place)) =
            active.map(|place| (note(place).and_then(|note| note.clock), *place)).min()
        {
            return Clocks::Slowest(place, time);
        }
        // Records that carry the present time show how it goes on without them.
        let newest = places.iter().filter_map(note).max_by_key(|note| note.clock);
        let offset = newest
            .and_then(|newest| newest.live)
            .and(places.iter().filter_map(|place| note(place)?.live).min());
        let idle_ms = i64::try_from(idle.as_millis()).unwrap_or(i64::MAX);
        let present = offset.map(|offset| now.wall_ms.saturating_add(offset.min(0)).saturating_sub(idle_ms));
        Clocks::Idle(places.iter().filter_map(|place| note(place)?.clock).max().max(present))
    }

    fn add(&mut self, cut: Cut) {
        if self.cuts.len() >= CUTS_MAX {
            let mut stays = false;
            self.cuts.retain(|_| {
                stays = !stays;
                stays
            });
        }
        self.cuts.push_back(cut);
    }

    /// Moves each cut as far as the stages have come.
    fn pass(&mut self, readings: &Readings, idle: Duration) {
        let Self { flow, roles, cuts, time, watched_ms, .. } = self;
        let missing = match flow.awaits_producers() {
            true => missing_clocks(flow, readings, timings(roles), Evidence::Expected),
            false => Vec::new(),
        };
        let mut passed = None;
        cuts.retain_mut(|cut| {
            while let Some(stage) = flow.stages.get(cut.stage) {
                let (role, inputs) = (roles[cut.stage], &readings[cut.stage]);
                cut.ends.get_or_insert_with(|| {
                    // The clock of an origin comes from the stage's own offsets.
                    let ends = stage.inputs.iter().zip(inputs).map(|(input, partitions)| {
                        let is_awaited = role.is_awaited || !input.writers.is_empty();
                        partitions.iter().filter(|_| is_awaited).map(|reading| reading.end).collect()
                    });
                    ends.collect()
                });
                if cut.waits_for(readings).is_some() {
                    return true;
                }
                for MissingClock { input, cause, .. } in missing.iter().filter(|of| of.stage == cut.stage) {
                    cut.time = cut.time.min(cut.bound(*cause, &inputs[*input], idle, *watched_ms));
                }
                if role.counts && cut.stage + 1 < flow.stages.len() {
                    // Its timers can still write outputs.
                    let timer = notes(inputs).filter_map(|note| note.timer).min().unwrap_or(i64::MAX);
                    let delay = notes(inputs).filter_map(|note| note.delay).fold(stage.delay_ms, i64::max);
                    cut.time = cut.time.min(timer.saturating_sub(1)).saturating_sub(delay);
                }
                (cut.stage, cut.ends) = (cut.stage + 1, None);
            }
            passed = passed.max(Some(cut.time).filter(|time| *time >= 0));
            false
        });
        *time = passed.or(*time);
    }

    fn holder(&self, slowest: Option<Place>, readings: &Readings, now: Duration) -> Option<String> {
        if let Some(stage) = self.flow.stages.iter().find(|stage| stage.is_paused) {
            return Some(format!("stage {}/{}, which is paused", stage.pipeline, stage.name));
        }
        let waiting = self.cuts.front().filter(|cut| now.saturating_sub(cut.made.monotonic) >= WAIT_SHOWN);
        let (stage, input, partition) = waiting.and_then(|cut| cut.waits_for(readings)).or(slowest)?;
        let (reading, stage) = (&readings[stage][input][partition], &self.flow.stages[stage]);
        let name = format!("{}-{partition}", stage.inputs[input].topic);
        Some(match reading.has_passed(reading.end) {
            true => name,
            false => format!("{name}, in which {}/{} lags", stage.pipeline, stage.name),
        })
    }
}

impl Cut {
    /// Returns the time that the senders of an input with missing clocks had reached when the cut was made.
    fn bound(&self, cause: Cause, partitions: &[Reading], idle: Duration, watched_ms: i64) -> i64 {
        let recent_ms = self.made.wall_ms.saturating_sub(idle_ms(idle));
        let since_ms = match (cause, self.sent_since_ms) {
            (Cause::Shared, _) => return lowest_clock(partitions, idle, watched_ms, self.made.wall_ms),
            (_, Some(i64::MIN)) => return i64::MIN,
            (Cause::Mixed, None) => return i64::MAX,
            (Cause::Mixed, Some(since_ms)) => since_ms,
            (Cause::Hidden, Some(_)) if recent_ms < watched_ms => return i64::MIN,
            (Cause::Hidden, since_ms) => since_ms.map_or(recent_ms, |since_ms| since_ms.min(recent_ms)),
        };
        let lows = partitions.iter().filter_map(|reading| reading.note.as_ref()?.lows.since(since_ms));
        lows.min().unwrap_or(i64::MAX)
    }

    /// Returns a partition that the cut's stage has not read far enough.
    fn waits_for(&self, readings: &Readings) -> Option<Place> {
        let mut inputs = self.ends.iter().flatten().zip(&readings[self.stage]).enumerate();
        inputs.find_map(|(input, (ends, partitions))| {
            let partition =
                ends.iter().zip(partitions).position(|(end, reading)| !reading.has_passed(*end))?;
            Some((self.stage, input, partition))
        })
    }
}

/// Returns the time at which no record of the past waits any more, when all inputs are idle at `time`. A live record
/// waits for `wait_ms` all the same.
fn end_of_waits(
    inputs: &[Vec<Reading>],
    time: Option<i64>,
    wait_ms: i64,
    idle: Duration,
    now: Now,
) -> Option<i64> {
    let past = |latest: i64| if latest <= now.wall_ms { Some(latest) } else { time };
    let end =
        notes(inputs).filter_map(|note| past(note.latest?)).max()?.saturating_add(wait_ms).saturating_add(1);
    let idle_since = now.wall_ms.saturating_sub(i64::try_from(idle.as_millis()).ok()?);
    Some(if wait_ms > 0 { end.min(idle_since) } else { end })
}

fn timings(roles: &[Role]) -> impl Iterator<Item = Option<Timing>> {
    roles.iter().map(|role| role.counts.then_some(role.timing))
}

/// Returns the role of each stage, going upstream from the last one.
fn roles(flow: &Flow, readings: &Readings) -> Vec<Role> {
    let role = |(at, inputs): (usize, &Vec<Vec<Reading>>)| {
        let has = |basis: Basis| notes(inputs).any(|note| note.basis == basis);
        let timing = match flow.stages[at].timing {
            Timing::Unknown if has(Basis::Set) => Timing::Sets,
            Timing::Unknown if has(Basis::Kept) => Timing::Keeps,
            Timing::Sets if notes(inputs).filter_map(|note| note.agrees).min() == Some(true) => Timing::Keeps,
            timing => timing,
        };
        Role { timing, counts: at + 1 == readings.len(), is_awaited: false }
    };
    let mut roles: Vec<Role> = readings.iter().enumerate().map(role).collect();
    for (at, stage) in flow.stages.iter().enumerate().rev() {
        let Role { timing, counts, is_awaited } = roles[at];
        for writer in stage.inputs.iter().flat_map(|input| &input.writers) {
            roles[*writer].counts |= counts && timing == Timing::Keeps;
            roles[*writer].is_awaited |= is_awaited || timing != Timing::Keeps;
        }
    }
    roles
}

/// Returns the cause and the remedy if the event time lacks the clock of some producers. Their records can then be late
/// although they are in order.
pub(crate) fn missing_clock(flow: &Flow, readings: &Readings) -> Option<String> {
    let first = *missing_clocks(flow, readings, timings(&roles(flow, readings)), Evidence::Seen).first()?;
    Some(first.cause.explain(&flow.stages[first.stage].inputs[first.input].topic))
}
