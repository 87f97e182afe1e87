//! Says why a stage that reads its input again would not get what it got the first time. Builds and rebuilds in place have
//! the same losses here.

use millstream_runtime::pipeline::Problem;

use crate::dependencies::Dependencies;
use crate::problems::warning_at;
use crate::stored::history::History;
use crate::stored::parts::Part;

/// A topic, and the way in which a stage reads it again.
pub(crate) struct Reread<'a> {
    pub(crate) topic: &'a str,
    /// True if the stage starts from the beginning, and a partition's oldest record is not its first.
    pub(crate) starts_late: bool,
    /// True if the stage starts from the beginning, and has results from an earlier topic of this name.
    pub(crate) was_deleted: bool,
    /// True if each record counts, and not only the last one of its key.
    pub(crate) has_events: bool,
}

impl Reread<'_> {
    pub(crate) fn find_flaw(&self, node: &Dependencies, history: &History) -> Option<String> {
        let topic = self.topic;
        let policy = node.topics.config(topic, "cleanup.policy").unwrap_or_default();
        let is_rewritten =
            || node.snapshot().topic(topic).is_some_and(|of| history.rewritten.contains(&of.id.to_string()));
        let flaw = if self.starts_late && policy != "compact" {
            "has lost its beginning, so the results will lack those records"
        } else if self.was_deleted {
            "was deleted, so the results will lack its old records"
        } else if self.has_events && policy.contains("compact") {
            "is compacted, so the results may lack earlier events"
        } else if self.has_events && is_rewritten() {
            "has records that were written twice, and both will count"
        } else {
            return None;
        };
        Some(format!("topic {topic} {flaw}"))
    }
}

/// Returns the warning that names a flaw.
pub(crate) fn loss_of(file: &str, part: &Part, flaw: &str, remedy: &str) -> Problem {
    let message = format!("stage {:?} must read its input again, but {flaw}", part.name);
    warning_at(file, part.place, message, Some(remedy.to_owned()))
}

/// Returns the warning for a stage that writes all its rows again, to a reader that counts them.
pub(crate) fn repeated_rows(file: &str, part: &Part, topic: &str) -> Problem {
    let flaw = format!("a stage reads topic {topic} as events, and gets its rows a second time");
    loss_of(file, part, &flaw, "let it write to an empty topic")
}
