//! Tracks the fields that a plugin expects in its records, and whether a record has had each.
//!
//! An instance reports this in log lines of the level `trace`, which every version of the contract has. The host keeps
//! these lines out of the log.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::printable::printable;

/// The beginnings of the two reports. The rest of the line names the thing, like `the field "amount"`.
const MISSING: &str = "millstream:missing ";
const FOUND: &str = "millstream:found ";

/// Most things that are kept for a plugin, and the longest name of one.
const THINGS_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 300;

/// The reports of all instances of a plugin that have the same version and configuration.
#[derive(Default)]
pub(crate) struct Expected(Mutex<BTreeMap<String, bool>>);

impl Expected {
    /// Notes a report. Returns false if the line is an ordinary log line.
    pub(crate) fn note(&self, line: &str) -> bool {
        let (name, is_found) = match (line.strip_prefix(MISSING), line.strip_prefix(FOUND)) {
            (Some(name), _) => (name, false),
            (_, Some(name)) => (name, true),
            (None, None) => return false,
        };
        let name = printable(name, NAME_BYTES_MAX);
        let mut things = self.0.lock();
        if things.len() < THINGS_MAX || things.contains_key(&name) {
            *things.entry(name).or_default() |= is_found;
        }
        true
    }

    /// Returns the name of each thing, and true if a record has had it.
    pub(crate) fn all(&self) -> BTreeMap<String, bool> {
        self.0.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thing_that_one_instance_has_found_stays_found() {
        let expected = Expected::default();
        for line in ["missing a", "missing b", "found b", "missing b"] {
            assert!(expected.note(&format!("millstream:{line}")));
        }
        assert!(!expected.note("missing c"));
        assert_eq!(expected.all(), [("a".to_owned(), false), ("b".to_owned(), true)].into());
        for number in 0..2 * THINGS_MAX {
            expected.note(&format!("{MISSING}{number}"));
        }
        expected.note("millstream:found a");
        assert_eq!((expected.all().len(), expected.all()["a"]), (THINGS_MAX, true));
    }
}
