//! Test cases of transforms. The input is one batch, or several for a transform with state.

use std::collections::BTreeMap;
use std::iter;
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
use millstream_runtime::trial::{Trial, TrialBatch, TrialError, TrialOutcome};
use serde::Deserialize;
use serde_json::Value;

use super::CaseResult;
use super::checks::{check_input, check_time};
use super::grants::GrantsDir;
use super::records::{Actual, Expected, Input, compare_outputs, output_line};
use super::schemas::{CaseSchema, registry_of};
use super::state::{Stores, compare_stores};

/// A test case of a transform.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TransformCase {
    pub(super) name: String,
    /// True if any outputs are correct.
    #[serde(skip)]
    is_sample: bool,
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
    input: Vec<Input>,
    output: Vec<Expected>,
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
    /// The time that passes before the batch. Without it, only the timers of the records' time are due.
    after_ms: Option<u64>,
    #[serde(default)]
    input: Vec<Input>,
    output: Vec<Expected>,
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
struct ExpectedRejection {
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
    pub(super) fn with_sample(self, input: Vec<Input>) -> Self {
        Self { is_sample: true, input, ..self }
    }
}

/// Runs a case.
pub(super) async fn run(plugin: &Plugin, case: &TransformCase) -> CaseResult {
    let log = Arc::new(Lines::default());
    let mut problems = Vec::new();
    let mut outputs = Vec::new();
    let cost = match run_steps(plugin, case, Arc::clone(&log), &mut problems, &mut outputs).await {
        Ok((time, memory_bytes)) => Some((Some(time), memory_bytes)),
        Err(problem) => {
            problems.push(problem);
            None
        }
    };
    let log = log.0.lock().expect("no code panics while it holds this lock").clone();
    let records = case.input.len() + case.then.iter().map(|step| step.input.len()).sum::<usize>();
    CaseResult { outputs, problems, records, cost, log }
}

/// Runs all batches of a case in a new instance, so that the order of cases does not matter. Returns the time that the
/// plugin has taken, and its memory.
async fn run_steps(
    plugin: &Plugin,
    case: &TransformCase,
    log: Arc<Lines>,
    problems: &mut Vec<String>,
    outputs: &mut Vec<String>,
) -> Result<(Duration, u64), String> {
    check_input(&case.limits, case.partition, case.offset)?;
    case.then.iter().filter_map(|step| step.after_ms).try_for_each(check_time)?;
    if case.to.is_empty() {
        return Err("`to` names no topic: add one, or leave `to` out".to_owned());
    }
    let dir = GrantsDir::new(&case.secrets, &BTreeMap::new())?;
    let config =
        instance_config(case, log, dir.environment().with_schemas(Arc::new(registry_of(&case.schemas)?.0)));
    let mut trial = Trial::start(plugin, config).await.map_err(|error| error.to_string())?;
    let (mut time, mut memory_bytes, mut offset) = (Duration::ZERO, 0, case.offset);
    let TransformCase { input, output, rejected, state, .. } = case.clone();
    let first = Step { after_ms: None, input, output, rejected, state };
    for (number, step) in iter::once(&first).chain(&case.then).enumerate() {
        let placed = |problem: String| match number.checked_sub(1) {
            None => problem,
            Some(later) => format!("then {later}: {problem}"),
        };
        let outcome = run_step(&mut trial, case, step, offset).await;
        let outcome = outcome.map_err(|error| placed(error.to_string()))?;
        outputs.extend(outcome.outputs.iter().map(|of| output_line(&of.topic, &of.record)));
        outputs
            .extend(outcome.rejected.iter().map(|of| format!("rejected input {}: {}", of.index, of.reason)));
        if !case.is_sample {
            problems.extend(compare(step, &outcome, &trial).into_iter().map(placed));
        }
        offset = offset.saturating_add(step.input.len() as i64);
        time += outcome.time;
        memory_bytes = outcome.memory_bytes;
    }
    Ok((time, memory_bytes))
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
    step: &Step,
    base_offset: i64,
) -> Result<TrialOutcome, TrialError> {
    let timers = match step.after_ms {
        Some(after_ms) => trial.advance(after_ms).await?,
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
        records: step.input.iter().map(Input::to_record).collect(),
    };
    let ran = trial.run(&batch).await?;
    let outputs = [timers.outputs, ran.outputs].concat();
    Ok(TrialOutcome { outputs, time: timers.time + ran.time, ..ran })
}

/// Returns the differences between the outcome and what the step expects.
fn compare(step: &Step, outcome: &TrialOutcome, trial: &Trial) -> Vec<String> {
    let mut problems = Vec::new();
    let TrialOutcome { outputs, rejected, .. } = outcome;
    let actual = outputs.iter().map(|output| Actual {
        topic: &output.topic,
        partition: output.partition,
        record: &output.record,
    });
    compare_outputs(&step.output, actual.collect(), &mut problems);
    for RejectedRecord { index, reason } in rejected {
        if !step.rejected.iter().any(|expected| expected.index == *index) {
            problems.push(format!("input {index} is rejected: {reason}"));
        }
    }
    for ExpectedRejection { index, reason } in &step.rejected {
        match rejected.iter().find(|rejected| rejected.index == *index) {
            None => problems.push(format!("input {index} is not rejected")),
            Some(rejected) if !rejected.reason.contains(reason.as_str()) => {
                problems.push(format!("input {index} is rejected for {:?}, not {reason:?}", rejected.reason));
            }
            Some(_) => {}
        }
    }
    compare_stores(&step.state, |store| trial.entries(store), &mut problems);
    problems
}
