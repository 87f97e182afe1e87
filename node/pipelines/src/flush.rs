//! `pipeline flush`: waits until the stages have processed their input, and lets those with state close their windows, from the
//! first stage to the last.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_api::pipelines::FlushOutcome;
use millstream_api::stage::StageState;
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{PipelineSpec, Problem};
use millstream_runtime::time::{Flow, FlowInput, FlowStage, Flows as _, Reading, Readings, TimeNote};
use tokio::time::Instant;

use crate::attempts::run_to_completion;
use crate::check::level::BelowLevel2;
use crate::error::{FlushError, PipelineError};
use crate::flows::FlushDocument;
use crate::pipelines::Pipelines;
use crate::problems::warning_of;
use crate::stored::document::FLUSH;
use crate::stored::{applied_spec, has_changelog, rebuilding_of};

/// The longest time of a flush. The admin listener ends a connection after ten minutes.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(8 * 60);
/// The wait between two readings doubles from the first of these to the second.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(2);
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(50);
/// How often it is checked whether a stage has failed.
const STATUS_INTERVAL: Duration = Duration::from_secs(2);
/// The time without new records after which producers count as done, and the same for sources.
const QUIET: Duration = Duration::from_millis(300);
const SOURCES_QUIET: Duration = Duration::from_secs(3);
/// How long a flush waits for producers to be done, once the stages have caught up with them.
const PRODUCERS_TIME_MAX: Duration = Duration::from_secs(5);
/// A record that is further ahead of the node's clock has a wrong time.
const AHEAD_MS: i64 = 60_000;

impl Pipelines {
    /// Returns when the results of all records that were written before are in their topics. With `only`, it flushes
    /// that stage alone, and does not wait for producers: the caller knows that the stage's input has ended.
    pub fn flush<'a>(
        self: &'a Arc<Self>,
        pipeline: &'a str,
        only: Option<&'a str>,
    ) -> BoxFuture<'a, Result<FlushOutcome, PipelineError>> {
        Box::pin(async move {
            if let Some(below) = BelowLevel2::of(&*self.node.peers) {
                return Err(FlushError::Level(below.reason("a flush")).into());
            }
            let (spec, until) =
                (applied_spec(&self.node.snapshot(), pipeline)?, Instant::now() + FLUSH_TIME_MAX);
            if rebuilding_of(&self.node.snapshot(), pipeline).is_some() {
                return Err(FlushError::NotDone(self.runner.run_state.rebuild_remark(pipeline)).into());
            }
            let stages = match only {
                Some(name) => {
                    // A piece is flushed alone: the other inputs of its query may not have ended.
                    let mut stages = crate::pauses::stages(&spec, only)?;
                    stages.retain(|stage| stage.name == name || stage.name_in_file() == name);
                    stages
                }
                None => spec.stages.iter().filter(|stage| !stage.is_check()).collect(),
            };
            // A stage waits for its checks without failing, and a change that a filter drops must close no window.
            let checks: Vec<_> = stages.iter().flat_map(|stage| spec.checks_before(stage)).collect();
            for check in checks {
                if let Some(flow) = self.node.flows.flow(pipeline, &check.name) {
                    self.drain(&flow, until).await?;
                }
            }
            let mut flows: Vec<Flow> =
                stages.into_iter().filter_map(|stage| self.node.flows.flow(pipeline, &stage.name)).collect();
            // The flow of a stage contains those of the stages upstream.
            flows.sort_by_key(|flow| flow.stages.len());
            // The changelog stays when a stage loses its plugin with state.
            let has_state = |stage: &&FlowStage| {
                spec.stages.iter().any(|of| of.name == stage.name && of.runner.is_none())
                    && has_changelog(&self.node.snapshot(), pipeline, &stage.name)
                    && !self.node.runtime.is_stateless(pipeline, &stage.name)
            };
            if let Some(stage) = flows
                .iter()
                .filter_map(|flow| flow.stages.last())
                .filter(has_state)
                .find(|stage| stage.is_paused)
            {
                return Err(FlushError::Paused(name_of(stage)).into());
            }
            let mut warnings: Vec<Problem> = Vec::new();
            if only.is_none() {
                warnings.extend(self.until_quiet(&spec, &flows, until).await?);
            }
            let mut flushed = Vec::new();
            for flow in &flows {
                self.drain(flow, until).await?;
                let Some(stage) = flow.stages.last().filter(has_state) else { continue };
                warnings.extend(self.check_windows(flow, until).await?);
                let (state, flow) = (Arc::clone(self), flow.clone());
                run_to_completion(&self.node.tasks, async move { state.close_windows(&flow, until).await })
                    .await?;
                flushed.push(stage.name.clone());
            }
            Ok(FlushOutcome { pipeline: pipeline.to_owned(), flushed, warnings })
        })
    }

    /// Waits until no more records come. Returns a warning if producers go on writing.
    async fn until_quiet(
        &self,
        spec: &PipelineSpec,
        flows: &[Flow],
        until: Instant,
    ) -> Result<Option<Problem>, FlushError> {
        let sources = spec.stages.iter().filter(|stage| stage.runner == Some(RunnerKind::Source));
        let of_sources: Vec<&str> =
            sources.flat_map(|source| &source.to).map(|(topic, _)| topic.as_str()).collect();
        let flows = &outermost(flows);
        let mut caught_up = None;
        loop {
            let before = self.origin_ends(flows, until).await?;
            let quiet_at = Instant::now() + QUIET;
            for flow in flows {
                self.drain(flow, until).await?;
            }
            let caught_up = *caught_up.get_or_insert_with(Instant::now);
            // A source may read what a sink has just written.
            let quiet_at = if of_sources.is_empty() { quiet_at } else { Instant::now() + SOURCES_QUIET };
            tokio::time::sleep_until(quiet_at).await;
            let mut growing = self.origin_ends(flows, until).await?;
            growing.retain(|ends| !before.contains(ends));
            let of_source = growing.iter().find(|(topic, _)| of_sources.contains(&&**topic));
            match (of_source, growing.first()) {
                (_, None) => return Ok(None),
                (Some((topic, _)), _) if Instant::now() >= until => {
                    return Err(FlushError::NotDone(format!(
                        "a source that is not paused still writes to {topic}"
                    )));
                }
                (None, Some((topic, _))) if caught_up.elapsed() >= PRODUCERS_TIME_MAX => {
                    let message = format!(
                        "producers still write to {topic}: their records for closed windows are late"
                    );
                    let remedy = "stop them before a flush".to_owned();
                    return Ok(Some(warning_of(&spec.name, message, Some(remedy))));
                }
                _ => {}
            }
        }
    }

    /// Returns the topics that producers write, each with the sum of its ends.
    async fn origin_ends(&self, flows: &[Flow], until: Instant) -> Result<Vec<(Arc<str>, i64)>, FlushError> {
        let mut ends = Vec::new();
        for flow in flows {
            let readings = self.wait_for(flow, until, |_| None).await?;
            let inputs = flow.stages.iter().flat_map(|stage| &stage.inputs).zip(readings.iter().flatten());
            let end = |(input, of): (&FlowInput, &Vec<Reading>)| {
                (Arc::clone(&input.topic), of.iter().map(|of| of.end).sum())
            };
            ends.extend(inputs.filter(|(input, _)| input.writers.is_empty()).map(end));
        }
        Ok(ends)
    }

    /// Waits until the records that the flow has now have passed all of its stages.
    async fn drain(&self, flow: &Flow, until: Instant) -> Result<(), FlushError> {
        let mut readings = self.wait_for(flow, until, |_| None).await?;
        for at in 0..flow.stages.len() {
            let ends = readings[at].clone();
            let lags = |now: &Readings| {
                let mut partitions = now[at].iter().zip(&ends).flat_map(|(now, ends)| now.iter().zip(ends));
                partitions.any(|(now, before)| !now.has_passed(before.end)).then_some(at)
            };
            // The ends were read after the offsets, so they include the outputs of a stage without a lag.
            if lags(&readings).is_some() {
                readings = self.wait_for(flow, until, lags).await?;
            }
        }
        Ok(())
    }

    /// Checks what becomes late if the last stage of a flow closes its windows. Returns warnings.
    async fn check_windows(&self, flow: &Flow, until: Instant) -> Result<Vec<Problem>, FlushError> {
        let (readings, last) = (self.wait_for(flow, until, |_| None).await?, flow.stages.len() - 1);
        let notes = |at: usize| readings[at].iter().flatten().filter_map(|reading| reading.note.as_ref());
        let has_timers = |at: usize| notes(at).any(|note: &TimeNote| note.timer.is_some());
        let (own, mut warnings) = (&flow.stages[last], Vec::new());
        if !has_timers(last) {
            return Ok(warnings);
        }
        let mut warn = |message, remedy| warnings.push(warning_of(&own.pipeline, message, Some(remedy)));
        for (at, other) in flow
            .stages
            .iter()
            .enumerate()
            .filter(|(at, other)| other.pipeline != own.pipeline && has_timers(*at))
        {
            let (stage, pipeline) = (name_of(other), other.pipeline.clone());
            // Some plugins have timers after each flush.
            if notes(at).all(|note| note.flushed.is_none()) {
                return Err(FlushError::Upstream { stage, pipeline });
            }
            warn(
                format!("stage {stage} has open windows, whose results can be late"),
                format!("flush {pipeline} first"),
            );
        }
        if let Some(latest) = notes(last)
            .filter_map(|note| note.latest)
            .max()
            .filter(|latest| *latest > self.node.clock.wall_ms() + AHEAD_MS)
        {
            let time = millstream_api::timestamp::format(latest);
            let message = format!(
                "stage {:?} has had a record of {time}, so records before that time are late from now on",
                own.name
            );
            warn(message, "if more of them will come, reset the pipeline".to_owned());
        }
        Ok(warnings)
    }

    /// Asks the last stage of a flow to close its windows, and waits until it has committed that in all partitions.
    async fn close_windows(&self, flow: &Flow, until: Instant) -> Result<(), PipelineError> {
        let last = flow.stages.len() - 1;
        let name = name_of(&flow.stages[last]);
        let left_ms = i64::try_from(until.saturating_duration_since(Instant::now()).as_millis()).unwrap_or(0);
        let document = serde_json::to_vec(&FlushDocument { until_ms: self.node.clock.wall_ms() + left_ms });
        let number = self.node.documents.put(FLUSH, &name, document.expect("a number is JSON"), None).await;
        let number = number.map_err(PipelineError::Write)?;
        // Such a plugin has outputs in a partition that has never had a record.
        let starts = self.spec(&flow.stages[last].pipeline).is_some_and(|spec| {
            spec.stages
                .iter()
                .any(|of| of.name == flow.stages[last].name && of.descriptions().any(|of| of.starts))
        });
        let is_open = |of: &Reading| {
            (of.committed.is_some() || starts)
                && of.note.as_ref().and_then(|note| note.flushed).is_none_or(|flushed| flushed < number)
        };
        let closed =
            self.wait_for(flow, until, |now| now[last].iter().flatten().any(is_open).then_some(last)).await;
        // This fails if another flush has replaced the document. That one deletes it then.
        if let Err(error) = self.node.documents.delete(FLUSH, &name, Some(number)).await {
            tracing::debug!(stage = name, %error, "can't delete the flush request");
        }
        Ok(closed.map(drop)?)
    }

    /// Reads the flow until `awaited` returns no stage to wait for.
    async fn wait_for(
        &self,
        flow: &Flow,
        until: Instant,
        awaited: impl Fn(&Readings) -> Option<usize>,
    ) -> Result<Readings, FlushError> {
        let mut checked = Instant::now();
        let mut interval = CHECK_INTERVAL_MIN;
        loop {
            let reason = match self.node.flows.read(flow).await {
                Ok(readings) => {
                    let Some(stage) = awaited(&readings).map(|at| &flow.stages[at]) else {
                        return Ok(readings);
                    };
                    if checked.elapsed() >= STATUS_INTERVAL {
                        self.check_running(stage).await?;
                        checked = Instant::now();
                    }
                    format!("stage {} lags", name_of(stage))
                }
                Err(reason) => format!("its topics can't be read: {reason}"),
            };
            if Instant::now() >= until {
                return Err(FlushError::NotDone(reason));
            }
            let wait = self.node.stop.run_until_cancelled(tokio::time::sleep(interval));
            interval = CHECK_INTERVAL_MAX.min(interval * 2);
            wait.await.ok_or(FlushError::Stopping)?;
        }
    }

    async fn check_running(&self, stage: &FlowStage) -> Result<(), FlushError> {
        let stages = self.queries.stages_everywhere().await;
        let found = stages.into_iter().find(|of| of.pipeline == stage.pipeline && of.stage == stage.name);
        let Some(status) = found else { return Ok(()) };
        match status.state {
            StageState::Paused => Err(FlushError::Paused(name_of(stage))),
            StageState::Failed => {
                Err(FlushError::Failed { stage: name_of(stage), reason: status.reason.unwrap_or_default() })
            }
            _ => Ok(()),
        }
    }
}

/// Returns the flows that no other one contains.
fn outermost(flows: &[Flow]) -> Vec<Flow> {
    let is_outermost = |flow: &&Flow| {
        let mut of_larger = flows
            .iter()
            .filter(|other| other.stages.len() > flow.stages.len())
            .flat_map(|other| &other.stages);
        flow.stages
            .last()
            .is_some_and(|last| !of_larger.any(|of| of.pipeline == last.pipeline && of.name == last.name))
    };
    flows.iter().filter(is_outermost).cloned().collect()
}

fn name_of(stage: &FlowStage) -> String {
    format!("{}/{}", stage.pipeline, stage.name)
}
