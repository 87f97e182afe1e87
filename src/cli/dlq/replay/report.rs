//! The report of a replay: the letters that were sent, and those that are left.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, remark};
use millstream_api::dead_letters::{LetterRemark, ReplayOutcome};

#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    topic: String,
    /// The consumer group whose offsets say where the next replay begins.
    pub(super) group: Option<String>,
    dry_run: bool,
    /// Number of letters that were sent to each topic, or would be in a dry run.
    to: BTreeMap<String, u64>,
    /// Number of letters that the cluster has acknowledged.
    delivered: u64,
    /// Number of letters from which the original record can't be restored.
    unreplayable: u64,
    /// Number of letters that keep waiting, because this replay may not write them.
    pub(super) withheld: u64,
    /// The first of the letters that are unreplayable or withheld.
    named: Vec<LetterRemark>,
    /// Number of records that will be late in each stage, and of those that may be.
    late: BTreeMap<String, u64>,
    maybe_late: BTreeMap<String, u64>,
    /// Number of letters that the filter excludes.
    others: u64,
    /// Number of letters that are left for the next replay.
    pub(super) left: Option<u64>,
    pub(super) interrupted: bool,
    /// The offsets that the group has committed.
    pub(super) positions: BTreeMap<i32, i64>,
    /// Lines about the first letters of a dry run, for the text output.
    #[serde(skip)]
    plan: Vec<String>,
}

impl Report {
    pub(super) fn new(topic: &str, group: Option<String>, dry_run: bool) -> Self {
        Self { topic: topic.to_owned(), group, dry_run, ..Self::default() }
    }

    /// Adds the outcome of one request.
    pub(super) fn add(&mut self, outcome: &ReplayOutcome) {
        for (sums, counts) in [
            (&mut self.to, &outcome.to),
            (&mut self.late, &outcome.late),
            (&mut self.maybe_late, &outcome.maybe_late),
        ] {
            for (name, count) in counts {
                *sums.entry(name.clone()).or_default() += count;
            }
        }
        if !self.dry_run {
            self.delivered = self.to.values().sum();
        }
        self.unreplayable += outcome.unreplayable;
        self.withheld += outcome.withheld;
        self.others += outcome.others;
        self.named.extend_from_slice(&outcome.named);
        self.named.truncate(ReplayOutcome::LISTED_MAX);
        self.plan.extend_from_slice(&outcome.plan);
        self.plan.truncate(ReplayOutcome::LISTED_MAX);
    }

    fn left_line(&self) -> Option<String> {
        let group = self.group.as_ref()?;
        Some(match self.left {
            Some(left) => format!("{left} letters are left for the next replay (group {group})"),
            None => format!("the number of remaining letters is not known (group {group})"),
        })
    }

    pub(super) fn print(&self, output: &mut Output) -> Result<(), Failure> {
        if output.json() {
            return output.document(self);
        }
        output.lines(&self.plan)?;
        let to: Vec<String> =
            self.to.iter().map(|(topic, letters)| format!("{letters} to {topic}")).collect();
        let done = match (self.dry_run, to.is_empty()) {
            (_, true) if self.withheld > 0 => "nothing was replayed".to_owned(),
            (_, true) => "nothing to replay".to_owned(),
            (true, false) => format!("would replay {}: nothing was written", to.join(", ")),
            (false, false) => format!("sent {}; {} confirmed", to.join(", "), self.delivered),
        };
        output.line(format_args!("{}: {done}", self.topic))?;
        for (stage, letters) in &self.late {
            output
                .line(format_args!("{letters} letters will be late in {stage}: their windows have closed"))?;
        }
        for (stage, letters) in &self.maybe_late {
            output.line(format_args!(
                "{letters} letters may be late in {stage}: its event time may have passed them"
            ))?;
        }
        if self.others > 0 {
            output.line(format_args!("{} letters are not among those that were asked for", self.others))?;
        }
        output.lines(self.left_line())?;
        output.flush()?;
        for LetterRemark { partition, offset, why } in &self.named {
            remark(format_args!("not replayed: partition {partition} offset {offset}: {why}"));
        }
        let unnamed = (self.unreplayable + self.withheld).saturating_sub(self.named.len() as u64);
        if unnamed > 0 {
            remark(format_args!("not replayed: {unnamed} more"));
        }
        if self.interrupted {
            remark(self.interrupted_remark());
        }
        Ok(())
    }

    fn interrupted_remark(&self) -> &'static str {
        match (&self.group, self.dry_run) {
            (Some(_), false) => "interrupted: the next replay continues after the last acknowledged letter",
            _ => "interrupted: no offset was committed, so the next replay begins where this one did",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_replay_says_where_the_next_one_begins() {
        let group = || Some("g".to_owned());
        let remark = |group, dry_run| Report::new("dead", group, dry_run).interrupted_remark();
        assert!(remark(group(), false).contains("continues after"));
        for other in [remark(None, false), remark(group(), true)] {
            assert!(other.contains("no offset was committed"), "{other}");
        }
    }

    #[test]
    fn a_report_says_if_the_number_of_letters_left_is_unknown() {
        let mut report = Report::new("dead", Some("g".to_owned()), false);
        assert_eq!(report.left_line().unwrap(), "the number of remaining letters is not known (group g)");
        report.left = Some(1);
        assert_eq!(report.left_line().unwrap(), "1 letters are left for the next replay (group g)");
        report.group = None;
        assert_eq!(report.left_line(), None, "no offset was committed");
    }
}
