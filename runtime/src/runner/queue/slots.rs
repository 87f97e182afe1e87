//! The records of a line that are in memory, by turn. Each step of a record looks it up, so the window needs no search.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Index;

use super::job::{Attempts, Effect, Lane, Record, Turn};

#[derive(Debug, PartialEq)]
pub(super) enum Phase {
    /// An earlier record of a lane is not finished.
    Blocked,
    /// It is not due.
    Timed,
    Ready,
    Running,
    Finished(Effect),
}

pub(super) struct Slot {
    pub(super) record: Record,
    pub(super) history: Attempts,
    pub(super) phase: Phase,
    pub(super) lanes: Vec<Lane>,
    pub(super) admitted_ms: i64,
    /// The start of its last attempt.
    pub(super) begun_ms: i64,
}

#[derive(Default)]
pub(super) struct Slots {
    /// The parked records that are ready or running. Their turns lie before the window.
    pub(super) loaded: BTreeMap<Turn, Slot>,
    window: VecDeque<Slot>,
    window_start: Turn,
}

impl Slots {
    pub(super) fn new(window_start: Turn) -> Self {
        Self { window_start, ..Self::default() }
    }

    pub(super) fn window_start(&self) -> Turn {
        self.window_start
    }

    /// Returns the turn of the next record that is admitted.
    pub(super) fn next_turn(&self) -> Turn {
        self.window_start + self.window.len() as Turn
    }

    pub(super) fn get(&self, turn: Turn) -> Option<&Slot> {
        match turn.checked_sub(self.window_start) {
            Some(at) => self.window.get(usize::try_from(at).ok()?),
            None => self.loaded.get(&turn),
        }
    }

    pub(super) fn get_mut(&mut self, turn: Turn) -> Option<&mut Slot> {
        match turn.checked_sub(self.window_start) {
            Some(at) => self.window.get_mut(usize::try_from(at).ok()?),
            None => self.loaded.get_mut(&turn),
        }
    }

    pub(super) fn push(&mut self, slot: Slot) {
        self.window.push_back(slot);
    }

    /// Takes the first record out of the window.
    pub(super) fn pop(&mut self) -> Slot {
        self.window_start += 1;
        self.window.pop_front().expect("the caller has found it")
    }

    pub(super) fn window(&self) -> impl DoubleEndedIterator<Item = (Turn, &Slot)> {
        self.window.iter().enumerate().map(|(at, slot)| (self.window_start + at as Turn, slot))
    }
}

impl Index<Turn> for Slots {
    type Output = Slot;

    fn index(&self, turn: Turn) -> &Slot {
        self.get(turn).expect("the record is in memory")
    }
}
