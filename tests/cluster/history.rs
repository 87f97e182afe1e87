//! The history of the clients during faults, the log at the end, and the invariants between them. Each invariant has a
//! file.

mod commits;
mod doubled;
mod lost;
mod order;
mod phantoms;
mod rewritten;
mod skipped;

use std::collections::BTreeMap;
use std::fmt;

/// Most violations of an invariant that are printed. The others are only counted.
const SHOWN_MAX: usize = 10;

/// Identifies a record: its producer, and its number among that producer's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RecordId {
    pub(crate) producer: u32,
    pub(crate) number: u64,
}

/// A partition of the topic, and an offset in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Place {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Acknowledged {
    pub(crate) record: RecordId,
    /// None if the broker recognised a duplicate, but does not know its offset any more.
    pub(crate) place: Option<Place>,
}

/// A record that a consumer has received, and its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) consumer: &'static str,
    pub(crate) place: Place,
    pub(crate) record: RecordId,
}

/// Events of the clients. Each list is in the order in which they happened.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) acknowledged: Vec<Acknowledged>,
    pub(crate) seen: Vec<Seen>,
    /// Committed offsets of the group: those whose commit was confirmed, and those that the coordinator returned.
    pub(crate) committed: Vec<Place>,
    /// Errors that a client could not recover from by itself, and reported to its application.
    pub(crate) errors: Vec<String>,
    /// The records of the leaders' logs at the end.
    pub(crate) log: BTreeMap<Place, RecordId>,
}

type Invariant = fn(&History) -> Vec<String>;

const INVARIANTS: [(&str, Invariant); 8] = [
    ("acknowledged and lost", lost::violations),
    ("stored more than once", doubled::violations),
    ("two values at one offset", rewritten::violations),
    ("out of a producer's order", order::violations),
    ("committed offsets that went back", commits::violations),
    ("seen, but not there at the end", phantoms::violations),
    ("offsets left out", skipped::violations),
    ("errors told to applications", |history| history.errors.clone()),
];

impl History {
    /// Returns a line for each violated invariant, followed by examples.
    pub(crate) fn violations(&self) -> String {
        let mut text = String::new();
        for (name, invariant) in INVARIANTS {
            let found = invariant(self);
            if !found.is_empty() {
                text += &format!("{name}: {}\n", found.len());
                found.iter().take(SHOWN_MAX).for_each(|violation| text += &format!("  {violation}\n"));
            }
        }
        text
    }
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "record {} of producer {}", self.number, self.producer)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "offset {} of partition {}", self.offset, self.partition)
    }
}

/// Shorthand for the histories in tests.
fn at(partition: i32, offset: i64) -> Place {
    Place { partition, offset }
}

fn record(producer: u32, number: u64) -> RecordId {
    RecordId { producer, number }
}

/// Returns a history without violations: three records in two partitions, read and committed.
fn valid_history() -> History {
    let log = [(at(0, 0), record(1, 0)), (at(0, 1), record(1, 2)), (at(1, 0), record(1, 1))];
    History {
        acknowledged: log.map(|(place, record)| Acknowledged { record, place: Some(place) }).into(),
        seen: log.map(|(place, record)| Seen { consumer: "reader", place, record }).into(),
        committed: vec![at(0, 1), at(1, 1), at(0, 2)],
        errors: Vec::new(),
        log: log.into(),
    }
}

#[test]
fn a_valid_history_has_no_violations() {
    assert_eq!(valid_history().violations(), "");
    assert_eq!(History::default().violations(), "");
}

#[test]
fn violated_invariants_are_named_and_counted() {
    let mut history = valid_history();
    history.log.remove(&at(0, 1));
    history.errors = (0..12).map(|number| format!("error {number}")).collect();
    let violations = history.violations();
    let lines: Vec<_> = violations.lines().filter(|line| !line.starts_with(' ')).collect();
    let expected =
        ["acknowledged and lost: 1", "seen, but not there at the end: 1", "errors told to applications: 12"];
    assert_eq!(lines, expected);
    assert_eq!(violations.lines().count(), 3 + 1 + 1 + SHOWN_MAX);
}
