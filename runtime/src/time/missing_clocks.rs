//! Finds the inputs of a flow in which the clocks of producers are unknown, and the time that stands in for them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::IDLE;
use super::flow::{Flow, FlowInput, Reading, Readings, Timing};
use super::note::TimeNote;

/// An input whose records can be late although their producers send them in order.
#[derive(Debug, Clone, Copy)]
pub(super) struct MissingClock {
    pub(super) stage: usize,
    pub(super) input: usize,
    pub(super) cause: Cause,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Cause {
    /// The time is read after stages have mixed the producers' partitions.
    Mixed,
    /// Both a stage and producers write the topic.
    Shared,
}

/// The reason to take the clocks of an input as missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The records so far show it.
    Seen,
    /// The first record of a partition that has been empty would show it, too.
    Expected,
}

impl Cause {
    /// Returns the cause and the remedy.
    pub(super) fn explain(self, topic: &str) -> String {
        match self {
            Self::Mixed => format!(
                "its time is read from {topic}, in which stages have mixed the producers' partitions: move \"time\" to the \
                 first stage"
            ),
            Self::Shared => format!(
                "both a stage and producers write {topic}: give the producers a topic of their own, add it to \"from\""
            ),
        }
    }
}

pub(super) fn notes(inputs: &[Vec<Reading>]) -> impl Iterator<Item = &TimeNote> {
    inputs.iter().flatten().filter_map(|reading| reading.note.as_ref())
}

/// `timings` has an entry for each stage: none if its timestamps don't reach the last one.
pub(super) fn missing_clocks(
    flow: &Flow,
    readings: &Readings,
    timings: impl Iterator<Item = Option<Timing>>,
    evidence: Evidence,
) -> Vec<MissingClock> {
    let expects = evidence == Evidence::Expected;
    let mut found = Vec::new();
    // For each stage, true if a partition of its outputs can have records of several origins.
    let mut mixes: Vec<bool> = Vec::new();
    for (at, ((stage, inputs), timing)) in flow.stages.iter().zip(readings).zip(timings).enumerate() {
        let mut has_mixed_input = false;
        for (input, (FlowInput { writers, has_source, .. }, partitions)) in
            stage.inputs.iter().zip(inputs).enumerate()
        {
            let narrows = |writer: usize| readings[writer].iter().any(|of| of.len() > partitions.len());
            let is_mixed =
                writers.len() > 1 || writers.iter().any(|of| mixes[*of] || (expects && narrows(*of)));
            has_mixed_input |= is_mixed;
            if timing == Some(Timing::Sets) && is_mixed {
                found.push(MissingClock { stage: at, input, cause: Cause::Mixed });
            }
            let are_transactional = writers.iter().all(|of| flow.stages[*of].is_transactional);
            let has_producers = notes(std::slice::from_ref(partitions))
                .any(|note| (note.plain && are_transactional) || (note.anonymous && flow.awaits_producers()));
            if timing.is_some() && !writers.is_empty() && (*has_source || has_producers) {
                found.push(MissingClock { stage: at, input, cause: Cause::Shared });
            }
        }
        let origins = if expects { inputs.iter().flatten().count() } else { notes(inputs).count() };
        let merges = origins > 1 && (inputs.len() > 1 || notes(inputs).any(|note| note.moves));
        mixes.push(merges || has_mixed_input);
    }
    found
}

/// Returns the time since which each producer beside a stage has sent a record, unless it is idle. Such a producer is never
/// known to have ended, so `idle: never` would stop event time for good.
pub(super) fn shared_since(now_ms: i64, idle: Duration) -> i64 {
    now_ms - i64::try_from(idle.min(IDLE).as_millis()).expect("the default is short")
}

/// The indexes of a stage, of its input, and the partition.
pub(super) type Place = (usize, usize, usize);

/// Follows when the partitions that only producers write have last got a record.
#[derive(Default)]
pub(super) struct Arrivals {
    /// The end of each partition, and a time of the node before its last record arrived.
    ends: BTreeMap<Place, (i64, i64)>,
    read_ms: i64,
    were_idle: bool,
    /// Until then, idle partitions get the time to follow the first one that has woken up.
    waking_until_ms: i64,
}

impl Arrivals {
    /// Takes each partition with its end, and with true if it is idle. Returns the time since which each of the others has got
    /// a record; none if all are idle.
    pub(super) fn read(
        &mut self,
        origins: &[(Place, i64, bool)],
        idle: Duration,
        now_ms: i64,
    ) -> Option<i64> {
        let read_before_ms = std::mem::replace(&mut self.read_ms, now_ms);
        let are_idle = origins.iter().all(|(.., is_idle)| *is_idle);
        if std::mem::replace(&mut self.were_idle, are_idle) && !are_idle {
            self.waking_until_ms = now_ms.saturating_add(i64::try_from(idle.as_millis()).unwrap_or(i64::MAX));
        }
        let is_waking = now_ms < self.waking_until_ms;
        let since = |&(place, end, is_idle): &(Place, i64, bool)| {
            let known = self.ends.entry(place).or_insert((end, i64::MIN));
            if known.0 != end {
                *known = (end, read_before_ms);
            }
            (!is_idle || is_waking).then_some(known.1)
        };
        origins.iter().filter_map(since).min()
    }
}
