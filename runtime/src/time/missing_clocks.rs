//! Finds the inputs of a flow in which the clocks of producers are unknown, and the time that stands in for them.

use std::collections::BTreeMap;
use std::time::Duration;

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
    /// Likewise, and the arrivals at the origins don't show who sends: stages drop records, or producers add some.
    Hidden,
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
            Self::Mixed | Self::Hidden => format!(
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
    // For each stage, true if a partition of its outputs can have records of several origins, and true if it hides senders.
    let (mut mixes, mut hides): (Vec<bool>, Vec<bool>) = Default::default();
    for (at, ((stage, inputs), timing)) in flow.stages.iter().zip(readings).zip(timings).enumerate() {
        let (mut has_mixed_input, mut has_hidden_input) = (false, false);
        for (input, (FlowInput { writers, has_source, .. }, partitions)) in
            stage.inputs.iter().zip(inputs).enumerate()
        {
            let own_notes = || notes(std::slice::from_ref(partitions));
            let are_transactional = writers.iter().all(|of| flow.stages[*of].is_transactional);
            let has_producers = own_notes().any(|note| match stage.awaits_producers {
                true => note.beside.is_some(),
                false => note.plain && are_transactional,
            });
            let is_shared = !writers.is_empty() && (*has_source || has_producers);
            let narrows = |writer: usize| readings[writer].iter().any(|of| of.len() > partitions.len());
            let is_mixed = writers.len() > 1
                || writers.iter().any(|of| mixes[*of] || (expects && narrows(*of)))
                || (is_shared && flow.awaits_producers());
            let is_hidden = is_shared || writers.iter().any(|of| hides[*of]);
            has_mixed_input |= is_mixed;
            has_hidden_input |= is_hidden;
            if timing == Some(Timing::Sets) && is_mixed {
                let is_hidden = is_hidden || own_notes().any(|note| note.misses_times);
                let cause = if is_hidden { Cause::Hidden } else { Cause::Mixed };
                found.push(MissingClock { stage: at, input, cause });
            }
            // Where the stage sets the times, its lows include those of the producers.
            if is_shared && timing.is_some_and(|timing| !expects || timing == Timing::Keeps) {
                found.push(MissingClock { stage: at, input, cause: Cause::Shared });
            }
        }
        let origins = if expects { inputs.iter().flatten().count() } else { notes(inputs).count() };
        let merges = origins > 1 && (inputs.len() > 1 || notes(inputs).any(|note| note.moves));
        mixes.push(merges || has_mixed_input);
        // A legacy stage does not note its drops, and a plugin with timers writes its records later.
        let drops = !stage.awaits_producers || notes(inputs).any(|note| note.drops || note.latest.is_some());
        hides.push(drops || has_hidden_input);
    }
    found
}

/// The indexes of a stage, of its input, and the partition.
pub(super) type Place = (usize, usize, usize);

/// Follows when the partitions that only producers write have last got a record.
#[derive(Default)]
pub(super) struct Arrivals {
    /// The end of each partition, and a time of the node before its last record arrived: `i64::MIN` if it is empty.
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
            let known = self.ends.entry(place).or_insert((end, if end == 0 { i64::MIN } else { 0 }));
            if known.0 != end {
                *known = (end, read_before_ms);
            }
            (!is_idle || is_waking).then_some(known.1)
        };
        origins.iter().filter_map(since).min()
    }
}
