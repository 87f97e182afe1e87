//! Finishes the parts of a run, each after those that write its input: a source ends by itself, a stage closes its
//! windows, and a sink is stopped. A stage whose tables the run writes begins only when these are complete, so that its
//! results don't depend on which input is faster.

use std::collections::BTreeSet;

use millstream_api::route;
use millstream_api::stage::{Stage, StageState};
use millstream_api::status::Status;

use super::offsets::{Kafka, Offsets};
use super::parts::{Kind, Part, Parts};
use crate::admin::client::{AdminClient, report_warnings};
use crate::terminal::failure::Failure;

#[derive(Debug, Clone, PartialEq)]
enum Phase {
    /// A stage that is paused until its tables are complete.
    Held,
    /// Its input may still grow.
    Open,
    /// Its input has these ends.
    Draining(Offsets),
    Done,
    /// A part that continues until Ctrl-C.
    Endless,
}

/// The state of a run at one moment, and the means to change it.
pub(super) struct Look<'a> {
    pub(super) parts: &'a Parts,
    pub(super) status: &'a Status,
    pub(super) has_stdin_ended: bool,
    pub(super) client: &'a AdminClient,
    pub(super) kafka: &'a Kafka,
}

#[derive(Default)]
pub(super) struct Ending {
    /// By the index of the part.
    phases: Vec<Phase>,
    /// The parts that are finished. The others only wait for their tables.
    to_finish: BTreeSet<usize>,
    /// After a failure, the records that were written still reach the sinks, but no window is closed: its result would
    /// lack records.
    pub(super) has_failed: bool,
    /// The sinks that were stopped, each with a pause.
    pub(super) stopped_sinks: Vec<Part>,
    /// The failures of sinks while they were stopped.
    pub(super) failures: Vec<String>,
}

impl Ending {
    /// Without `until_end`, it finishes only the parts that load a table from sources that are known to end.
    pub(super) fn new(parts: &Parts, until_end: bool) -> Self {
        Self::holding(parts, until_end, |_| true)
    }

    /// Does the same, but a stage waits for its tables only if `may_hold` returns true for its index.
    pub(super) fn holding(parts: &Parts, until_end: bool, may_hold: impl Fn(usize) -> bool) -> Self {
        let all = 0..parts.0.len();
        let ends = |at: &usize| match &parts.0[*at] {
            Part { kind: Kind::Stage, from, .. } => {
                from.iter().all(|topic| parts.0.iter().any(|part| part.writes(topic)))
            }
            other => other.is_finite,
        };
        let loaders = |at: usize| parts.with_upstream(parts.table_writers(at));
        let is_held = |at: &usize| {
            may_hold(*at) && !loaders(*at).is_empty() && (until_end || loaders(*at).iter().all(ends))
        };
        let to_finish: BTreeSet<usize> = match until_end {
            true => all.clone().collect(),
            false => all.clone().filter(is_held).flat_map(loaders).collect(),
        };
        let phase = |at: usize| match (is_held(&at), to_finish.contains(&at)) {
            (true, _) => Phase::Held,
            (false, true) => Phase::Open,
            (false, false) => Phase::Endless,
        };
        let phases: Vec<Phase> = all.map(phase).collect();
        Self { phases, to_finish, ..Self::default() }
    }

    pub(super) fn is_held(&self, at: usize) -> bool {
        self.phases.get(at) == Some(&Phase::Held)
    }

    /// Returns the stages that wait for their tables.
    pub(super) fn held<'a>(&self, parts: &'a Parts) -> Vec<&'a Part> {
        parts.0.iter().enumerate().filter(|(at, _)| self.is_held(*at)).map(|(_, part)| part).collect()
    }

    pub(super) fn is_done(&self) -> bool {
        self.phases.iter().all(|phase| *phase == Phase::Done)
    }

    /// Returns the index of a part on which the end of the run waits.
    pub(super) fn awaited(&self) -> Option<usize> {
        let draining = self.phases.iter().position(|phase| matches!(phase, Phase::Draining(_)));
        draining.or_else(|| self.phases.iter().position(|phase| *phase == Phase::Open))
    }

    /// Advances all parts as far as they can go now. Returns true if one has advanced.
    pub(super) fn advance(&mut self, look: &Look<'_>) -> Result<bool, Failure> {
        let mut has_advanced = false;
        for at in 0..self.phases.len() {
            while let Some(next) = self.next_phase(at, look)? {
                self.phases[at] = next;
                has_advanced = true;
            }
        }
        Ok(has_advanced)
    }

    fn next_phase(&mut self, at: usize, look: &Look<'_>) -> Result<Option<Phase>, Failure> {
        let Look { parts, client, kafka, .. } = look;
        let part = &parts.0[at];
        let stage = part.status(look.status);
        let state = stage.map(|stage| &stage.state);
        let is_done = |other: usize| self.phases[other] == Phase::Done;
        let has_ended = matches!(state, Some(StageState::Failed | StageState::Finished));
        let mut checks = parts.checks_before(part).filter_map(|check| parts.0[check].status(look.status));
        let is_held_back = checks.any(|check| check.state == StageState::Failed);
        let is_checked = |check: usize| matches!(self.phases[check], Phase::Done | Phase::Endless);
        Ok(match (&self.phases[at], part.kind) {
            (Phase::Done | Phase::Endless, _) => None,
            (Phase::Held, _) | (_, Kind::Stdin | Kind::Source) if self.has_failed => Some(Phase::Done),
            (Phase::Held, _) if parts.table_writers(at).into_iter().all(is_done) => {
                client.call(&route::ResumeStage::request(&part.pipeline, &part.name))?;
                Some(if self.to_finish.contains(&at) { Phase::Open } else { Phase::Endless })
            }
            (Phase::Held, _) => None,
            (_, Kind::Stdin) => look.has_stdin_ended.then_some(Phase::Done),
            (_, Kind::Source) => (state == Some(&StageState::Finished)).then_some(Phase::Done),
            (_, Kind::Sink) if state == Some(&StageState::Finished) && !self.has_failed => {
                let is_complete = parts.writers(&part.from).all(is_done);
                let ends = kafka.ends(&part.from)?;
                if !is_complete || kafka.unread(&part.group, &ends, None)? > 0 {
                    let remedy = "a sink must poll and commit until it is told to stop";
                    self.failures
                        .push(format!("{} has returned before the end of its input: {remedy}", part.label()));
                    self.has_failed = true;
                }
                Some(Phase::Done)
            }
            (_, Kind::Sink) if has_ended => Some(Phase::Done),
            _ if (has_ended || is_held_back) && self.has_failed => Some(Phase::Done),
            (Phase::Open, _) if !parts.writers(&part.from).all(is_done) => None,
            (Phase::Open, _) if !parts.checks_before(part).all(is_checked) => None,
            (Phase::Open, Kind::Ingest | Kind::View) => Some(Phase::Done),
            (Phase::Open, _) => Some(Phase::Draining(kafka.ends(&part.from)?)),
            (Phase::Draining(ends), _) if kafka.unread(&part.group, ends, stage)? > 0 => None,
            // The status must be newer than the offsets, which pass a record when it is parked.
            (Phase::Draining(_), Kind::Sink) if status_of(part, client)?.records_waiting > 0 => None,
            (Phase::Draining(_), _) => {
                self.finish(part, client)?;
                Some(Phase::Done)
            }
        })
    }

    /// Finishes a part that has read all of its input.
    fn finish(&mut self, part: &Part, client: &AdminClient) -> Result<(), Failure> {
        match part.kind {
            Kind::Stage if !self.has_failed => {
                match client.call(&route::FlushStage::request(&part.pipeline, &part.name)) {
                    Ok(outcome) => report_warnings(&outcome.warnings),
                    // The plugin has failed while it closed its windows. The next status reports that.
                    Err(_) if status_of(part, client)?.state == StageState::Failed => self.has_failed = true,
                    Err(failure) => return Err(failure),
                }
            }
            Kind::Sink => {
                self.stopped_sinks.push(part.clone());
                if let Some(reason) = stop_sink(part, client)? {
                    self.failures.push(format!("{} has failed at its end: {reason}", part.label()));
                    self.has_failed = true;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Stops a sink, which then closes its files. Returns the reason if it has not ended cleanly.
fn stop_sink(part: &Part, client: &AdminClient) -> Result<Option<String>, Failure> {
    let before = status_of(part, client)?;
    if before.state == StageState::Failed {
        return Ok(before.reason);
    }
    report_warnings(&client.call(&route::PauseStage::request(&part.pipeline, &part.name))?.warnings);
    let after = status_of(part, client)?;
    let uncommitted = (before.records_in + before.records_uncommitted).saturating_sub(after.records_in);
    Ok(after.last_failure.or_else(|| {
        let remedy = "a sink must commit its work when it is told to stop";
        (uncommitted > 0).then(|| format!("it has not committed its last {uncommitted} record(s); {remedy}"))
    }))
}

fn status_of(part: &Part, client: &AdminClient) -> Result<Stage, Failure> {
    Ok(part.status(&client.call(&route::GetStatus::request())?).cloned().unwrap_or_default())
}
