//! Problems that only this broker knows of: with its configuration, its keys, its certificates or its files. `status`
//! and `cluster status` ask every broker for them.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// A problem that an operator has to solve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub what: String,
    pub remedy: String,
}

/// The current problems of this broker. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct OwnProblems(Arc<Mutex<BTreeMap<String, Problem>>>);

impl OwnProblems {
    /// Replaces the problem of a subject, such as `certificate of ADMIN`. `None` says that it has none. The subject is
    /// not shown, and the text need not name the broker.
    pub fn set(&self, subject: &str, problem: Option<Problem>) {
        match problem {
            Some(problem) => self.0.lock().insert(subject.to_owned(), problem),
            None => self.0.lock().remove(subject),
        };
    }

    /// Returns the problems, sorted by their subjects.
    pub fn list(&self) -> Vec<Problem> {
        self.0.lock().values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_has_its_newest_problem_until_that_is_solved() {
        let problem = |what: &str| Problem { what: what.to_owned(), remedy: String::new() };
        let problems = OwnProblems::default();
        problems.set("keys", Some(problem("old")));
        problems.set("keys", Some(problem("new")));
        problems.set("disk", Some(problem("full")));
        assert_eq!(problems.list(), [problem("full"), problem("new")]);
        problems.set("disk", None);
        assert_eq!(problems.list(), [problem("new")]);
    }
}
