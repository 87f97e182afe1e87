//! Says why a stage that reads its input again would not get what it got the first time. Builds and rebuilds in place have
//! the same losses here.

use millstream_runtime::growth::Cut;
use millstream_runtime::pipeline::Problem;

use crate::dependencies::Dependencies;
use crate::problems::warning_at;
use crate::stored::cuts::cuts_of;
use crate::stored::history::History;
use crate::stored::parts::Part;

/// The default of `delete.retention.ms`.
const USUAL_TOMBSTONE_MS: i64 = 24 * 3_600_000;

pub(crate) const LACKS_TOMBSTONES: &str =
    "has had more partitions for longer than its delete.retention.ms, so deleted rows can come back";

/// A topic, and the way in which a stage reads it again.
pub(crate) struct Reread<'a> {
    pub(crate) topic: &'a str,
    pub(crate) starts_at_beginning: bool,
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
        } else if self.starts_at_beginning && may_lack_tombstones(node, topic) {
            LACKS_TOMBSTONES
        } else {
            return None;
        };
        Some(format!("topic {topic} {flaw}"))
    }
}

/// True if Apache Kafka may have removed the tombstone of a moved key, whose old partition still has a row.
pub(crate) fn may_lack_tombstones(node: &Dependencies, topic: &str) -> bool {
    // A worker may have no right to see the configuration.
    let config = |key| node.topics.config(topic, key);
    let kept_ms = config("delete.retention.ms").and_then(|of| of.parse().ok()).unwrap_or(USUAL_TOMBSTONE_MS);
    let is_expired = |first: &Cut| node.clock.wall_ms() - first.at_ms >= kept_ms;
    node.connector.is_external()
        && config("cleanup.policy").is_none_or(|policy| policy.contains("compact"))
        && cuts_of(&node.snapshot(), topic)
            .is_some_and(|cuts| cuts.may_split_keys() && cuts.0.first().is_some_and(is_expired))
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
