//! Tries a stage of a file on given records. The file is checked as for a plan, and the records pass the same chain of
//! plugins as in the stage. Nothing is stored.

mod records;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_api::pipelines::ApplyRequest;
use millstream_api::trial::{TrialOutcome, TrialRequest, TrialResult};
use millstream_runtime::clock::SharedClock;
use millstream_runtime::environment::Environment;
use millstream_runtime::pipeline::{Pipeline, Validated};
use millstream_runtime::stage::{REPARTITION_PREFIX, StageSpec};
use millstream_runtime::trial::{NotPassed, StageTrial, TrialBatch, TrialOutput};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::check::{Checker, FileOptions, Preview};
use crate::check_queue::CheckError;
use crate::dependencies::Dependencies;
use crate::error::PipelineError;

const RECORDS_MAX: usize = 100;
/// The limit for the outputs of all records together.
const OUTPUT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Checks of pipelines wait while a trial runs.
const TIME_MAX: Duration = Duration::from_secs(20);
const REPARTITIONED: &str =
    "the stage's records change partitions, so its plugins will see other partitions and offsets than here";

/// The stages that the records of a trial pass: one, or the two that are made of a stage with `by`.
struct Passage {
    stages: Vec<StageSpec>,
    /// The names of the plugins that were cut off, because the first of them keeps state.
    not_run: Vec<String>,
}

pub(crate) async fn try_stage(
    checker: &Arc<Checker>,
    request: TrialRequest,
) -> Result<TrialOutcome, PipelineError> {
    let Dependencies { subjects, environment, clock, .. } = &*checker.node;
    let TrialRequest { file, text, plugins, stage, skip_plugins, records } = request;
    if records.len() > RECORDS_MAX {
        return Err(PipelineError::Trial(format!("send at most {RECORDS_MAX} records")));
    }
    let preview = Some(Arc::new(Preview { components: BTreeMap::new(), earlier: Vec::new() }));
    let options = FileOptions { preview, ..FileOptions::default() };
    let checked = checker.checked_file(ApplyRequest { file, text, plugins }, options).await?;
    let Validated { pipeline, problems, .. } = checked.validated;
    let Some(pipeline) = pipeline else { return Err(PipelineError::Problems(problems)) };
    let passage = Passage::of(pipeline, &stage, skip_plugins).map_err(PipelineError::Trial)?;
    let batch = |(at, record)| {
        let batch = records::batch_of(record, &passage.stages[0], clock.wall_ms());
        batch.map_err(|why| PipelineError::Trial(format!("record {at}: {why}")))
    };
    let batches = (1_usize..).zip(records).map(batch).collect::<Result<Vec<_>, _>>()?;
    let schemas = checked.schemas.over(Arc::clone(subjects) as _);
    let (environment, clock) = (environment.clone().with_schemas(schemas), Arc::clone(clock));
    let run = move |stop: &CancellationToken| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let trial = stop.run_until_cancelled(passage.run(batches, &environment, &clock));
        runtime.map(|runtime| runtime.block_on(trial))
    };
    let outcome = checker.checks.run(run).await?.map_err(CheckError::Thread)?;
    outcome.ok_or_else(|| PipelineError::Trial("the node is stopping".to_owned()))
}

impl Passage {
    fn of(pipeline: Pipeline, name: &str, skip_plugins: usize) -> Result<Self, String> {
        let inlines = pipeline.inlines.into_iter().map(|inline| inline.stage);
        let mut stages: Vec<StageSpec> = pipeline.stages.into_iter().chain(inlines).collect();
        let mut inputs = stages.iter().filter(|stage| stage.name == name).flat_map(|stage| &stage.from);
        let between = inputs.find(|topic| topic.starts_with(REPARTITION_PREFIX)).cloned();
        if between.is_some() && stages.iter().any(|stage| stage.name == name && stage.keys.piece.is_some()) {
            return Err(format!(
                "query {name:?} combines records: try it with `millstream sql` or `millstream test`"
            ));
        }
        let is_writer = |stage: &StageSpec| between.as_ref().is_some_and(|topic| stage.to.contains(topic));
        stages.retain(|stage| stage.runner.is_none() && (stage.name == name || is_writer(stage)));
        // The last plugin of a repartition topic's writer is not in the file.
        let mut skipped = skip_plugins;
        if stages.len() > 1 && skipped >= stages[0].plugins.len() {
            skipped -= stages.remove(0).plugins.len().saturating_sub(1);
        }
        let first =
            stages.first_mut().ok_or_else(|| format!("the file has no stage, ingest or view {name:?}"))?;
        if skipped > first.plugins.len() {
            return Err(format!("stage {name:?} has fewer than {skip_plugins} plugins"));
        }
        first.plugins.drain(..skipped);
        first.keys.deletes.rotate_left(skipped);
        let has_state = |stage: &StageSpec| stage.plugins.iter().position(|link| link.plugin.has_state());
        let mut not_run = Vec::new();
        if let Some((at, index)) =
            stages.iter().enumerate().find_map(|(at, stage)| Some((at, has_state(stage)?)))
        {
            let later: Vec<_> = stages.drain(at + 1..).flat_map(|stage| stage.plugins).collect();
            let mut own = stages[at].plugins.split_off(index);
            own.truncate(own.len() - usize::from(!later.is_empty()));
            not_run = own.into_iter().chain(later).map(|link| link.name).collect();
        }
        for stage in &mut stages {
            stage.canary = None;
            // Records that skip plugins have their time already.
            stage.time.field.take_if(|_| skip_plugins > 0);
        }
        Ok(Self { stages, not_run })
    }

    async fn run(
        self,
        batches: Vec<TrialBatch>,
        environment: &Environment,
        clock: &SharedClock,
    ) -> TrialOutcome {
        let Self { stages, not_run } = self;
        let is_repartitioned = stages.get(1).is_some_and(|reader| !reader.plugins.is_empty());
        let start = |stage| StageTrial::new(stage, environment.clone(), clock);
        let mut trials: Vec<StageTrial> = stages.into_iter().map(start).collect();
        let deadline = Instant::now() + TIME_MAX;
        let mut bytes = 0;
        let mut results = Vec::new();
        for batch in batches {
            let mut passed = Err(NotPassed::Failed(format!("a trial ends after {} s", TIME_MAX.as_secs())));
            if Instant::now() < deadline {
                passed = timeout_at(deadline, pass(&mut trials, batch)).await.unwrap_or(passed);
            }
            let size: usize = passed.iter().flatten().map(records::size_of_output).sum();
            if bytes + size > OUTPUT_BYTES_MAX {
                let why = format!(
                    "a trial returns {OUTPUT_BYTES_MAX} bytes at most, and these outputs have {size}"
                );
                passed = Err(NotPassed::Failed(why));
            } else {
                bytes += size;
            }
            let mut result = TrialResult::default();
            match passed {
                Ok(outputs) => {
                    let to_json = |output| records::to_json(output, not_run.is_empty());
                    result.outputs = outputs.into_iter().map(to_json).collect();
                }
                Err(NotPassed::Rejected(why)) => result.rejected = Some(why),
                Err(NotPassed::Failed(why)) => result.failed = Some(why),
            }
            results.push(result);
        }
        let warnings = Vec::from_iter(is_repartitioned.then(|| REPARTITIONED.to_owned()));
        TrialOutcome { results, not_run, warnings }
    }
}

/// Passes a batch through the first stage, and its outputs through the second one.
async fn pass(trials: &mut [StageTrial], batch: TrialBatch) -> Result<Vec<TrialOutput>, NotPassed> {
    let outputs = trials[0].run(&batch).await?;
    let (Some(reader), Some(first)) = (trials.get_mut(1), outputs.first()) else { return Ok(outputs) };
    let topic = first.topic.clone();
    let records = outputs.into_iter().map(|output| output.record).collect();
    reader.run(&TrialBatch { topic, records, ..batch }).await
}
