//! The records of the partitions with one number, from their fetch to their commit.
//!
//! ```text
//! parked (on disk)       | window (in memory)              | unseen
//! unfinished, any age    | admitted, in the order of turns | fetched; the plugin has not asked to begin them
//!                        ^ the committed offsets
//! ```
//!
//! **Invariant:** a record leaves the window only at its front, finished or parked. So each parked record comes before those
//! of the window, and each record below a committed offset is finished or parked.

use std::collections::{BTreeSet, HashMap, VecDeque};

use bytes::Bytes;
use millstream_planner::queue::{Order, QueueSpec};
use millstream_port::StateError;

use super::job::{Attempts, Effect, Lane, Record, Turn, lane_of};
use super::parked::Parked;
use super::slots::{Phase, Slot, Slots};

/// A record that waits is parked after this time. One that succeeds earlier writes nothing.
const PARK_AFTER_MS: i64 = 1000;
/// A first attempt is parked after this time. Otherwise a slow service would make its keys' backlog be copied.
const SLOW_ATTEMPT_MS: i64 = 30_000;
/// The parked records that are in memory, beyond the last one.
const LOADED_BYTES_MAX: usize = 4 << 20;
/// About the memory of a record beside its body.
const SLOT_BYTES: usize = 256;

type Result<T = ()> = std::result::Result<T, StateError>;

/// The unfinished records of the window in one lane.
struct LaneQueue {
    turns: VecDeque<Turn>,
    has_parked: bool,
}

/// The unfinished records that may be parked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parking {
    /// Those that have waited for a while.
    Usual,
    /// All that wait, because the window is full.
    Early,
    /// Also all before a finished one, because the partition is given up.
    Last,
}

#[derive(Default)]
pub(super) struct Line {
    pub(super) unseen: VecDeque<Record>,
    pub(super) slots: Slots,
    lanes: HashMap<Lane, LaneQueue, foldhash::fast::RandomState>,
    /// Each with true if it has never failed. So the retries come first.
    pub(super) ready: BTreeSet<(bool, Turn)>,
    timed: BTreeSet<(i64, Turn)>,
    /// The unfinished records of the window that have failed.
    pub(super) failed: BTreeSet<Turn>,
    /// None without `queue:`.
    pub(super) parked: Option<Parked>,
    /// The records that have left the window or the parked ones finished, in the order of each lane.
    pub(super) finished: Vec<(Record, Effect)>,
    /// The unfinished records of the window.
    pub(super) open: usize,
    /// The memory of the window.
    pub(super) bytes: usize,
}

impl Line {
    pub(super) fn new(parked: Option<Parked>) -> Self {
        let first = parked.as_ref().map_or(0, |parked| parked.totals.next_turn);
        Self { slots: Slots::new(first), parked, ..Self::default() }
    }

    /// Moves the first unseen record into the window. It `is_done` if an earlier owner has finished it.
    pub(super) fn admit(
        &mut self,
        spec: &QueueSpec,
        target: Option<&str>,
        is_done: bool,
        now_ms: i64,
    ) -> Result {
        let record = self.unseen.pop_front().expect("the caller has offered it");
        let turn = self.slots.next_turn();
        let is_kept =
            |order: &Order| *order == spec.order || self.parked.as_ref().is_some_and(|of| of.keeps(*order));
        let mut lanes: Vec<Lane> =
            Order::ALL.into_iter().filter(is_kept).filter_map(|of| record.lane(of)).collect();
        lanes.extend(target.map(|target| lane_of("target", "", target.as_bytes())));
        lanes.sort_unstable();
        lanes.dedup();
        let mut history = Attempts { due_ms: now_ms, since_ms: now_ms, ..Attempts::default() };
        match spec.not_before.as_ref().and_then(|field| field.read_due(record.fields().fields().1)) {
            Some(Ok(due_ms)) => history.due_ms = due_ms,
            Some(Err(reason)) => (history.error, history.is_rejected) = (Some(reason), true),
            None => {}
        }
        self.bytes += SLOT_BYTES + record.body.len();
        let mut slot =
            Slot { record, history, phase: Phase::Blocked, lanes, admitted_ms: now_ms, begun_ms: 0 };
        if is_done {
            slot.phase = Phase::Finished(Effect::Done(Vec::new()));
            self.slots.push(slot);
            return Ok(());
        }
        for lane in &slot.lanes {
            if !self.lanes.contains_key(lane) {
                let has_parked = self.parked.as_mut().map_or(Ok(false), |parked| parked.has_lane(*lane))?;
                self.lanes.insert(*lane, LaneQueue { turns: VecDeque::new(), has_parked });
            }
            self.lanes.get_mut(lane).expect("it was just added").turns.push_back(turn);
        }
        // A slice would keep its whole batch in memory, which nothing counts.
        slot.record.body = Bytes::copy_from_slice(&slot.record.body);
        self.slots.push(slot);
        self.open += 1;
        self.unblock(turn, now_ms);
        Ok(())
    }

    /// Schedules a record of the window if it is the first of all its lanes.
    fn unblock(&mut self, turn: Turn, now_ms: i64) {
        let slot = &self.slots[turn];
        let is_first = |lane: &Lane| !self.lanes[lane].has_parked && self.lanes[lane].turns[0] == turn;
        if slot.phase == Phase::Blocked && slot.lanes.iter().all(is_first) {
            self.schedule(turn, now_ms);
        }
    }

    fn schedule(&mut self, turn: Turn, now_ms: i64) {
        let is_parked = turn < self.slots.window_start();
        let slot = self.slots.get_mut(turn).expect("the caller has found it");
        if slot.history.due_ms <= now_ms {
            slot.phase = Phase::Ready;
            self.ready.insert((slot.history.failures == 0, turn));
        } else if is_parked {
            // Its timer loads it again.
            self.slots.loaded.remove(&turn);
        } else {
            slot.phase = Phase::Timed;
            self.timed.insert((slot.history.due_ms, turn));
        }
    }

    fn unschedule(&mut self, turn: Turn) {
        let history = &self.slots[turn].history;
        self.ready.remove(&(history.failures == 0, turn));
        self.timed.remove(&(history.due_ms, turn));
    }

    /// Makes due records ready. At most `loaded_max` parked ones are in memory.
    pub(super) fn wake(&mut self, now_ms: i64, loaded_max: usize) -> Result {
        while let Some(&(_, turn)) = self.timed.first().filter(|(due_ms, _)| *due_ms <= now_ms) {
            self.timed.pop_first();
            self.schedule(turn, now_ms);
        }
        let Some(parked) = self.parked.as_mut().filter(|parked| parked.totals.records > 0) else {
            return Ok(());
        };
        let has_loaded =
            self.ready.first().is_some_and(|(is_new, turn)| !is_new && *turn < self.slots.window_start());
        if has_loaded {
            return Ok(());
        }
        let due = parked.shelf.due(now_ms, loaded_max)?;
        let mut bytes: usize = self.slots.loaded.values().map(|slot| slot.record.body.len()).sum();
        for turn in due {
            if bytes < LOADED_BYTES_MAX && !self.slots.loaded.contains_key(&turn) {
                let (record, entry) = self.parked.as_ref().expect("it has timers").load(turn)?;
                bytes += record.body.len();
                let (history, lanes) = (entry.history, entry.lanes);
                self.slots.loaded.insert(
                    turn,
                    Slot { record, history, phase: Phase::Ready, lanes, admitted_ms: now_ms, begun_ms: 0 },
                );
                self.schedule(turn, now_ms);
            }
        }
        Ok(())
    }

    /// Returns the times before which no parked record becomes due, and none of the window. They may have passed.
    pub(super) fn next_times(&mut self) -> impl Iterator<Item = i64> {
        let parked = self.parked.as_mut().filter(|parked| parked.totals.records > 0);
        let of_parked = parked.map(|parked| parked.shelf.quiet_until());
        of_parked.into_iter().chain(self.timed.first().map(|(due_ms, _)| *due_ms))
    }

    pub(super) fn run(&mut self, turn: Turn, now_ms: i64) {
        self.unschedule(turn);
        let slot = self.slots.get_mut(turn).expect("it is ready");
        assert_eq!(std::mem::replace(&mut slot.phase, Phase::Running), Phase::Ready);
        slot.begun_ms = now_ms;
        if slot.history.failures == 0 {
            slot.history.since_ms = now_ms;
        }
    }

    /// Changes the history of an unfinished record, wherever it is. A running one stays so unless it `has_ended`.
    pub(super) fn change(
        &mut self,
        turn: Turn,
        has_ended: bool,
        now_ms: i64,
        change: impl Fn(&mut Attempts),
    ) -> Result {
        if let Some(parked) = self.parked.as_mut().filter(|_| turn < self.slots.window_start()) {
            parked.change(turn, &change)?;
        }
        if self.slots.get(turn).is_none_or(|slot| matches!(slot.phase, Phase::Finished(_))) {
            return Ok(());
        }
        self.unschedule(turn);
        let slot = self.slots.get_mut(turn).expect("it was just found");
        change(&mut slot.history);
        let is_scheduled = matches!(slot.phase, Phase::Ready | Phase::Timed);
        if slot.history.failures > 0 && turn >= self.slots.window_start() {
            self.failed.insert(turn);
        }
        if has_ended || is_scheduled {
            self.schedule(turn, now_ms);
        }
        Ok(())
    }

    /// Finishes a record that is ready or running.
    pub(super) fn finish(&mut self, turn: Turn, effect: Effect, now_ms: i64) -> Result {
        self.unschedule(turn);
        let lanes = if turn < self.slots.window_start() {
            let slot = self.slots.loaded.remove(&turn).expect("it is loaded");
            let parked = self.parked.as_mut().expect("only parked records lie before the window");
            parked.remove(turn)?;
            for lane in &slot.lanes {
                if let Some(queue) = self.lanes.get_mut(lane) {
                    queue.has_parked = parked.has_lane(*lane)?;
                }
            }
            self.finished.push((slot.record, effect));
            slot.lanes
        } else {
            let slot = self.slots.get_mut(turn).expect("it is in the window");
            self.bytes += bytes_of(&effect);
            slot.phase = Phase::Finished(effect);
            let lanes = std::mem::take(&mut slot.lanes);
            self.leave(turn, &lanes, false);
            lanes
        };
        for lane in &lanes {
            if let Some(next) = self.lanes.get(lane).map(|queue| queue.turns[0]) {
                self.unblock(next, now_ms);
            }
        }
        Ok(())
    }

    /// Takes a record of the window out of its lanes.
    fn leave(&mut self, turn: Turn, lanes: &[Lane], is_parked: bool) {
        self.open -= 1;
        self.failed.remove(&turn);
        for lane in lanes {
            let queue = self.lanes.get_mut(lane).expect("an unfinished record is in its lanes");
            assert_eq!(queue.turns.pop_front(), Some(turn), "no record overtakes in its lane");
            queue.has_parked |= is_parked;
            if queue.turns.is_empty() {
                self.lanes.remove(lane);
            }
        }
    }

    /// Moves the start of the window past the records that are finished or can be parked.
    pub(super) fn advance(&mut self, spec: &QueueSpec, parking: Parking, now_ms: i64) -> Result {
        let is_finished = |(_, slot): &(Turn, &Slot)| matches!(slot.phase, Phase::Finished(_));
        let last = (parking == Parking::Last).then(|| self.slots.window().rfind(is_finished)).flatten();
        let park_before = last.map_or(0, |(turn, _)| turn);
        while let Some(slot) = self.slots.get(self.slots.window_start()) {
            let turn = self.slots.window_start();
            let bytes = SLOT_BYTES + slot.record.body.len();
            if matches!(slot.phase, Phase::Finished(_)) {
                let Slot { record, phase: Phase::Finished(effect), .. } = self.slots.pop() else {
                    unreachable!("it is finished")
                };
                self.bytes -= bytes_of(&effect);
                self.finished.push((record, effect));
            } else if self.parked.is_some() && (turn < park_before || self.may_park(slot, parking, now_ms)) {
                self.park(turn, spec.order)?;
            } else {
                break;
            }
            self.bytes -= bytes;
        }
        Ok(())
    }

    fn may_park(&self, slot: &Slot, parking: Parking, now_ms: i64) -> bool {
        let waits = slot.history.failures > 0
            || slot.phase == Phase::Timed
            || slot.lanes.iter().any(|lane| self.lanes[lane].has_parked);
        let is_long = parking != Parking::Usual
            || slot.history.due_ms.max(now_ms).saturating_sub(slot.admitted_ms) > PARK_AFTER_MS;
        (waits && is_long)
            || (slot.phase == Phase::Running && now_ms - slot.history.since_ms > SLOW_ATTEMPT_MS)
    }

    fn park(&mut self, turn: Turn, order: Order) -> Result {
        let slot = &self.slots[turn];
        let (lanes, stays) = (slot.lanes.clone(), matches!(slot.phase, Phase::Ready | Phase::Running));
        self.parked.as_mut().expect("the caller has checked").add(
            turn,
            &slot.record,
            &lanes,
            &slot.history,
            order,
        )?;
        self.leave(turn, &lanes, true);
        if !stays {
            self.unschedule(turn);
        }
        let slot = self.slots.pop();
        self.slots.loaded.extend(stays.then_some((turn, slot)));
        Ok(())
    }

    /// Returns the first offset of a topic that can't be committed; none if all fetched records can.
    pub(super) fn first_open(&self, topic: &str) -> Option<i64> {
        let mut records = self.slots.window().map(|(_, slot)| &slot.record).chain(&self.unseen);
        records.find(|record| *record.topic == *topic).map(|record| record.offset)
    }
}

fn bytes_of(effect: &Effect) -> usize {
    match effect {
        Effect::Done(outputs) => outputs.len(),
        Effect::Rejected(reason) => reason.len(),
    }
}
