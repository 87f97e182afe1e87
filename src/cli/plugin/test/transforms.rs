//! Test cases of transforms. The input is one batch, or several for a transform with state.

use std::collections::BTreeMap;
use std::iter;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millstream_runtime::batch::Position;
use millstream_runtime::clock::SystemClock;
use millstream_runtime::environment::Environment;
use millstream_runtime::grants::Grants;
use millstream_runtime::http::GivenAnswer;
use millstream_runtime::limits::PluginLimits;
use millstream_runtime::outputs::RejectedRecord;
use millstream_runtime::plugin::{Capabilities, InstanceConfig, LogLevel, Plugin, PluginLog, StageNames};
use millstream_runtime::profile::Profile;
use millstream_runtime::trial::{Trial, TrialBatch, TrialError, TrialOutcome, TrialRecord};
use serde::Deserialize;
use serde_json::Value;

use super::CaseResult;
use super::checks::check_input;
use super::records::{compare_outputs, expected, inputs, output_line};
use crate::cli::cases::grants::GrantsDir;
use crate::cli::cases::records::{Actual, Record};
use crate::cli::cases::schemas::{CaseSchema, registry_of};
use crate::cli::cases::state::{Stores, compare_stores};
use crate::cli::cases::step_prefix;
use crate::cli::cases::times::{Wait, check_after};
use crate::terminal::clock::Stopwatch;
use crate::terminal::output::{remark, safe};

const PROFILED_BATCH_RECORDS: usize = 100;

/// A test case of a transform.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TransformCase {
    pub(super) name: String,
    /// Records that replace `input`. Any outputs are then correct.
    #[serde(skip)]
    sample: Option<Vec<TrialRecord>>,
    #[serde(default)]
    config: Value,
    #[serde(default)]
    limits: PluginLimits,
    /// The topic that the records come from.
    #[serde(default = "input_topic")]
    topic: String,
    #[serde(default)]
    partition: i32,
    /// The offset of the first record.
    #[serde(default)]
    offset: i64,
    #[serde(default)]
    position: PositionName,
    /// The topics that outputs may go to. The first one is the default.
    #[serde(default = "output_topics")]
    to: Vec<String>,
    /// The contents of granted secrets, by name.
    #[serde(default)]
    secrets: BTreeMap<String, String>,
    /// The versions of subjects that the plugin finds in the schema registry.
    #[serde(default)]
    schemas: Vec<CaseSchema>,
    /// The answers to the calls of the plugin.
    #[serde(default)]
    calls: Vec<GivenAnswer>,
    #[serde(alias = "after_ms")]
    after: Option<Wait>,
    input: Vec<Record>,
    output: Vec<Record>,
    any_order: Option<bool>,
    #[serde(default)]
    rejected: Vec<ExpectedRejection>,
    #[serde(default)]
    state: Stores,
    /// Later batches, which find the state that the earlier ones have left.
    #[serde(default)]
    then: Vec<Step>,
}

/// A batch of a case, and the expected result.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Step {
    #[serde(default)]
    name: String,
    /// The time that passes before the batch. Without it, only the timers of the records' time are due.
    #[serde(alias = "after_ms")]
    after: Option<Wait>,
    #[serde(default)]
    input: Vec<Record>,
    output: Vec<Record>,
    any_order: Option<bool>,
    #[serde(default)]
    rejected: Vec<ExpectedRejection>,
    #[serde(default)]
    state: Stores,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum PositionName {
    #[default]
    Stream,
    Ingest,
    View,
}

pub(super) fn input_topic() -> String {
    "input".to_owned()
}

pub(super) fn output_topics() -> Vec<String> {
    vec!["output".to_owned()]
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ExpectedRejection {
    /// Index of the record in the input, from 0.
    index: u32,
    /// Text that the reason contains.
    #[serde(default)]
    reason: String,
}

/// The lines that the plugin logs during a case.
#[derive(Debug, Default)]
struct Lines(Mutex<Vec<String>>);

impl PluginLog for Lines {
    fn line(&self, level: LogLevel, line: &str) {
        let level = format!("{level:?}").to_lowercase();
        self.0.lock().expect("no code panics while it holds this lock").push(format!("{level}: {line}"));
    }
}

impl TransformCase {
    pub(super) fn with_sample(self, records: Vec<TrialRecord>) -> Self {
        Self { sample: Some(records), ..self }
    }
}

/// Runs a case. The files that it names are in `cases_dir`.
pub(super) async fn run(plugin: &Plugin, case: &TransformCase, cases_dir: &Path) -> CaseResult {
    let log = Arc::new(Lines::default());
    let mut result = CaseResult::default();
    match run_steps(plugin, case, cases_dir, Arc::clone(&log), &mut result).await {
        Ok((time, memory_bytes)) => result.cost = Some((Some(time), memory_bytes)),
        Err(problem) => result.problems.push(problem),
    }
    let log = log.0.lock().expect("no code panics while it holds this lock").clone();
    CaseResult { log, ..result }
}

/// Runs all batches of a case in a new instance, so that the order of cases does not matter. Returns the time that the
/// plugin has taken, and its memory.
async fn run_steps(
    plugin: &Plugin,
    case: &TransformCase,
    cases_dir: &Path,
    log: Arc<Lines>,
    result: &mut CaseResult,
) -> Result<(Duration, u64), String> {
    let TransformCase { name, after, input, output, any_order, rejected, state, .. } = case.clone();
    let first = Step { name, after, input, output, any_order, rejected, state };
    let mut steps = Vec::new();
    for step in iter::once(&first).chain(&case.then) {
        check_after(step.after)?;
        let records = case.sample.clone().map_or_else(|| inputs(&step.input, cases_dir), Ok)?;
        result.records += records.len();
        let output = expected(&step.output, cases_dir)?;
        steps.push((Step { output, any_order: step.any_order.or(any_order), ..step.clone() }, records));
    }
    let (mut trial, _dir) = start(plugin, case, log, None).await?;
    let (mut time, mut memory_bytes, mut offset) = (Duration::ZERO, 0, case.offset);
    let CaseResult { outputs, problems, .. } = result;
    for (at, (step, records)) in steps.into_iter().enumerate() {
        let placed = |problem: String| format!("{}{problem}", step_prefix(at, &step.name));
        let count = records.len() as i64;
        let outcome = run_step(&mut trial, case, step.after, records, offset).await;
        let outcome = outcome.map_err(|error| placed(error.to_string()))?;
        outputs.extend(outcome.outputs.iter().map(|of| output_line(&of.topic, &of.record)));
        outputs
            .extend(outcome.rejected.iter().map(|of| format!("rejected input {}: {}", of.index, of.reason)));
        if case.sample.is_none() {
            problems.extend(compare(&step, &outcome, &trial).into_iter().map(placed));
        }
        offset = offset.saturating_add(count);
        time += outcome.time;
        memory_bytes = outcome.memory_bytes;
    }
    Ok((time, memory_bytes))
}

async fn start(
    plugin: &Plugin,
    case: &TransformCase,
    log: Arc<Lines>,
    profile: Option<Arc<Profile>>,
) -> Result<(Trial, GrantsDir), String> {
    check_input(&case.limits, case.partition, case.offset)?;
    if case.to.is_empty() {
        return Err("`to` names no topic: add one, or leave `to` out".to_owned());
    }
    let dir = GrantsDir::new(&case.secrets, &BTreeMap::new())?;
    let environment = dir.environment().with_schemas(Arc::new(registry_of(&case.schemas)?.0));
    let config = instance_config(case, log, environment.with_profile(profile));
    Ok((Trial::start(plugin, config).await.map_err(|error| error.to_string())?, dir))
}

/// Passes the records to one instance again and again. Returns the number of those that the profile has seen.
pub(super) async fn repeat(
    plugin: &Plugin,
    case: &TransformCase,
    records: &[TrialRecord],
    seconds: f64,
    profile: &Arc<Profile>,
) -> Result<usize, String> {
    let (mut trial, _dir) = start(plugin, case, Arc::default(), Some(Arc::clone(profile))).await?;
    let (mut began, mut offset, mut count, mut first_rejection) = (None, case.offset, 0, None);
    let mut rejected = 0;
    for batch in records.chunks(PROFILED_BATCH_RECORDS).cycle() {
        let outcome = run_step(&mut trial, case, None, batch.to_vec(), offset).await;
        let outcome = outcome.map_err(|error| error.to_string())?;
        offset = offset.saturating_add(batch.len() as i64);
        let Some(began): Option<&Stopwatch> = began.as_ref() else {
            // The start of an instance would hide what each record costs.
            profile.take();
            began = Some(Stopwatch::start());
            continue;
        };
        (count, rejected) = (count + batch.len(), rejected + outcome.rejected.len());
        first_rejection = first_rejection.or(outcome.rejected.into_iter().next());
        if began.seconds() >= seconds {
            break;
        }
    }
    if let Some(RejectedRecord { reason, .. }) = first_rejection {
        remark(format_args!(
            "warning: the plugin has rejected {rejected} of {count} records: {}",
            safe(reason)
        ));
    }
    Ok(count)
}

fn instance_config(case: &TransformCase, log: Arc<Lines>, environment: Environment) -> InstanceConfig {
    let names = StageNames {
        plugin: "plugin".to_owned(),
        from: vec![case.topic.as_str().into()],
        to: case.to.iter().map(|topic| topic.as_str().into()).collect(),
    };
    let grants = Grants { secrets: case.secrets.keys().cloned().collect(), ..Grants::default() };
    InstanceConfig {
        config: case.config.to_string(),
        limits: case.limits.clone(),
        log,
        clock: SystemClock::shared(),
        names,
        capabilities: Capabilities::for_trial(grants, environment.with_answers(&case.calls)),
    }
}

/// Lets the time of a step pass, and runs its batch.
async fn run_step(
    trial: &mut Trial,
    case: &TransformCase,
    after: Option<Wait>,
    records: Vec<TrialRecord>,
    base_offset: i64,
) -> Result<TrialOutcome, TrialError> {
    let timers = match after {
        Some(Wait(ms)) => trial.advance(ms).await?,
        None => TrialOutcome::default(),
    };
    let batch = TrialBatch {
        position: match case.position {
            PositionName::Stream => Position::Stream,
            PositionName::Ingest => Position::Ingest,
            PositionName::View => Position::View,
        },
        topic: case.topic.clone(),
        partition: case.partition,
        base_offset,
        records,
    };
    let ran = trial.run(&batch).await?;
    let outputs = [timers.outputs, ran.outputs].concat();
    Ok(TrialOutcome { outputs, time: timers.time + ran.time, ..ran })
}

pub(super) fn compare_rejections(expected: &[ExpectedRejection], rejected: &[RejectedRecord]) -> Vec<String> {
    let mut problems = Vec::new();
    for RejectedRecord { index, reason } in rejected {
        if !expected.iter().any(|expected| expected.index == *index) {
            problems.push(format!("input {index} is rejected: {reason}"));
        }
    }
    for ExpectedRejection { index, reason } in expected {
        match rejected.iter().find(|rejected| rejected.index == *index) {
            None => problems.push(format!("input {index} is not rejected")),
            Some(rejected) if !rejected.reason.contains(reason.as_str()) => {
                problems.push(format!("input {index} is rejected for {:?}, not {reason:?}", rejected.reason));
            }
            Some(_) => {}
        }
    }
    problems
}

/// Returns the differences between the outcome and what the step expects.
fn compare(step: &Step, outcome: &TrialOutcome, trial: &Trial) -> Vec<String> {
    let mut problems = Vec::new();
    let TrialOutcome { outputs, rejected, .. } = outcome;
    let actual: Vec<Actual> =
        outputs.iter().map(|of| Actual::returned(&of.topic, of.partition, &of.record)).collect();
    problems.extend(compare_outputs(&step.output, &actual, step.any_order == Some(true)));
    problems.extend(compare_rejections(&step.rejected, rejected));
    compare_stores(&step.state, |store| trial.entries(store), &mut problems);
    problems
}
