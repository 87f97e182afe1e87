//! Test cases of sources and sinks. Topics, consumer group and position are in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millstream_base::gather::Gather as _;
use millstream_runtime::batch::Position;
use millstream_runtime::clock::SystemClock;
use millstream_runtime::grants::{Access, Grants, HostGrant, RunnerKind, TcpGrant};
use millstream_runtime::limits::PluginLimits;
use millstream_runtime::pipeline::parse_queue;
use millstream_runtime::plugin::Plugin;
use millstream_runtime::profile::Profile;
use millstream_runtime::trial::{
    QueueTrial, RunTrial, RunTrialEnd, RunTrialOutcome, TrialBatch, TrialRecord,
};
use serde::Deserialize;
use serde_json::Value;

use super::CaseResult;
use super::checks::{check_input, check_partitions};
use super::records::{compare_outputs, expected, inputs, output_line};
use super::transforms::{ExpectedRejection, compare_rejections, input_topic, output_topics};
use crate::cli::cases::grants::{Contents, GrantsDir};
use crate::cli::cases::records::{Actual, Record};
use crate::cli::cases::schemas::{CaseSchema, registry_of};
use crate::cli::cases::times::{NOW_MS, Time, Wait, check_after};
use crate::cli::cases::values::{bytes, is_same, present, text};

/// Largest `wait` of a case.
const WAIT_MS_MAX: u64 = 60_000;

/// A test case of a source, or of a sink if it has an `input`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RunCase {
    pub(super) name: String,
    /// Records that replace `input`. Any outputs are then correct.
    #[serde(skip)]
    sample: Option<Vec<TrialRecord>>,
    #[serde(skip)]
    pub(super) profile: Option<Arc<Profile>>,
    #[serde(default)]
    config: Value,
    #[serde(default)]
    limits: PluginLimits,
    /// For a sink: the records that it polls, from `partition` of `topic`.
    input: Option<Vec<Record>>,
    #[serde(default = "input_topic")]
    topic: String,
    #[serde(default)]
    partition: i32,
    /// The offset of the first record.
    #[serde(default)]
    offset: i64,
    /// For a source: the stored position that it finds.
    #[serde(default)]
    found_position: Value,
    /// The topics that the plugin may write to. The first one is the default. Each has `partitions` partitions.
    #[serde(default = "output_topics")]
    to: Vec<String>,
    #[serde(default = "one")]
    partitions: usize,
    /// The contents of granted secrets, by name.
    #[serde(default)]
    secrets: BTreeMap<String, String>,
    /// The versions of subjects that the plugin finds in the schema registry.
    #[serde(default)]
    schemas: Vec<CaseSchema>,
    /// Hosts that the plugin may send HTTP requests to. The requests are really sent.
    #[serde(default)]
    http: BTreeSet<HostGrant>,
    /// The answers to its calls, which are then not sent.
    calls: Option<Vec<millstream_runtime::http::GivenAnswer>>,
    /// Hosts and ports that it may connect to. The connections are real, too.
    #[serde(default)]
    tcp: BTreeSet<TcpGrant>,
    #[serde(default)]
    files: BTreeMap<String, String>,
    /// Directories that the plugin may read, by name, with their files.
    #[serde(default)]
    read: Contents,
    /// Directories that it may write, with the files that they have at first.
    #[serde(default)]
    write: Contents,
    /// All files that these directories must have in the end, except hidden ones.
    #[serde(default)]
    written: Contents,
    output: Vec<Record>,
    #[serde(default)]
    any_order: bool,
    /// For a source: the position that it stores.
    #[serde(default, deserialize_with = "present")]
    position: Option<Value>,
    /// For a sink: the number of committed input records. By default all, unless `end` is set.
    committed: Option<usize>,
    /// For a sink: the settings of its queue, as in a pipeline.
    #[serde(default, deserialize_with = "present")]
    queue: Option<Value>,
    /// With a queue: the wall clock at first, and the time that passes while records wait.
    now: Option<Time>,
    after: Option<Wait>,
    /// With a queue: the inputs that are rejected or given up, and the number of those that wait in the end.
    #[serde(default)]
    rejected: Vec<ExpectedRejection>,
    waiting: Option<u64>,
    /// How the plugin ends by itself. Without this, it is told to stop after the expected output.
    end: Option<End>,
    /// Longest time that the case may take.
    #[serde(default = "five_seconds", alias = "wait_ms")]
    wait: Wait,
}

/// How a plugin ends by itself.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "lowercase")]
enum End {
    Finished,
    /// The plugin asks to be run again later, or crashes. The reason contains this text.
    Again(String),
    /// The plugin fails, and only a person can help. The reason contains this text.
    Failed(String),
}

fn one() -> usize {
    1
}

fn five_seconds() -> Wait {
    Wait(5000)
}

impl RunCase {
    pub(super) fn with_sample(self, records: Vec<TrialRecord>) -> Self {
        Self { sample: Some(records), input: Some(Vec::new()), ..self }
    }

    fn queue(&self) -> Result<Option<QueueTrial>, String> {
        let parsed = self.queue.as_ref().map(|queue| parse_queue(&queue.to_string())).transpose();
        let Some(spec) = parsed.map_err(|problems| problems[0].message.clone())?.flatten() else {
            let needs_queue = self.now.is_some() || self.after.is_some() || self.waiting.is_some();
            return match needs_queue || !self.rejected.is_empty() {
                true => Err("`now`, `after`, `rejected` and `waiting` need a `queue`".to_owned()),
                false => Ok(None),
            };
        };
        if self.input.as_ref().is_none_or(Vec::is_empty) && self.sample.is_none() {
            return Err("a case with a `queue` needs `input`".to_owned());
        }
        check_after(self.after)?;
        self.now.map(Time::check_range).transpose()?;
        let now_ms = self.now.map_or(NOW_MS, |now| now.ms);
        Ok(Some(QueueTrial { spec, now_ms, after_ms: self.after.map_or(0, |after| after.0) }))
    }

    /// Returns the case with each expected record listed, and its inputs.
    fn with_files_read(&self, cases_dir: &Path) -> Result<(Self, Vec<TrialRecord>), String> {
        let written = self.input.as_deref().unwrap_or_default();
        let input = self.sample.clone().map_or_else(|| inputs(written, cases_dir), Ok)?;
        Ok((Self { output: expected(&self.output, cases_dir)?, ..self.clone() }, input))
    }
}

/// Runs a case. The files that it names are in `cases_dir`.
pub(super) async fn run(plugin: &Arc<Plugin>, case: &RunCase, cases_dir: &Path) -> CaseResult {
    let (case, input) = match case.with_files_read(cases_dir) {
        Ok(read) => read,
        Err(problem) => return CaseResult { problems: vec![problem], ..CaseResult::default() },
    };
    let records = if case.input.is_some() { input.len() } else { case.output.len() };
    let ran = |problems, cost, log| CaseResult { outputs: Vec::new(), problems, records, cost, log };
    match outcome(plugin, &case, input).await {
        Ok((outcome, dir)) => {
            let mut problems = compare(&case, records, &outcome);
            problems.extend(dir.compare(&case.written));
            // The time is left out, because most of it is waiting.
            let memory = Some(outcome.memory_bytes).filter(|bytes| *bytes > 0);
            let outputs = outcome.messages.iter().map(|of| output_line(&of.topic, &of.record)).collect();
            CaseResult { outputs, ..ran(problems, memory.map(|bytes| (None, bytes)), outcome.log) }
        }
        Err(problem) => ran(vec![problem], None, Vec::new()),
    }
}

async fn outcome(
    plugin: &Arc<Plugin>,
    case: &RunCase,
    records: Vec<TrialRecord>,
) -> Result<(RunTrialOutcome, GrantsDir), String> {
    check_input(&case.limits, case.partition, case.offset)?;
    check_partitions(case.partitions)?;
    let is_missing = usize::try_from(case.partition).is_ok_and(|partition| partition >= case.partitions);
    if case.input.is_some() && is_missing && case.to.contains(&case.topic) {
        let (topic, partition, partitions) = (&case.topic, case.partition, case.partitions);
        return Err(format!("topic {topic:?} has no partition {partition}: `partitions` is {partitions}"));
    }
    let dir = GrantsDir::new(&case.secrets, &case.files)?;
    let read = dir.add_directories(Access::Read, &case.read)?;
    let write = dir.add_directories(Access::Write, &case.write)?;
    let trial = RunTrial {
        kind: if case.input.is_some() { RunnerKind::Sink } else { RunnerKind::Source },
        config: case.config.to_string(),
        limits: case.limits.clone(),
        grants: Grants {
            secrets: case.secrets.keys().cloned().gather(),
            files: case.files.keys().map(|name| (name.clone(), name.clone())).gather(),
            subjects: BTreeSet::new(),
            read,
            write,
            http: case.http.clone(),
            tcp: case.tcp.clone(),
            s3: BTreeSet::new(),
        },
        environment: case
            .calls
            .as_ref()
            .map_or(dir.environment(), |calls| dir.environment().with_answers(calls))
            .with_schemas(Arc::new(registry_of(&case.schemas)?.0))
            .with_profile(case.profile.clone()),
        to: case.to.clone(),
        partitions: case.partitions,
        input: TrialBatch {
            position: Position::Stream,
            topic: case.topic.clone(),
            partition: case.partition,
            base_offset: case.offset,
            records,
        },
        position: bytes(&case.found_position),
        messages: case.output.len() as u64,
        is_told_to_stop: case.end.is_none(),
        time_max: Duration::from_millis(case.wait.0.min(WAIT_MS_MAX)),
        queue: case.queue()?,
    };
    let outcome = trial.run(Arc::clone(plugin), SystemClock::shared()).await;
    Ok((outcome.map_err(|error| error.to_string())?, dir))
}

/// Returns the differences between the outcome and the case. `records` is the number of a sink's inputs.
fn compare(case: &RunCase, records: usize, outcome: &RunTrialOutcome) -> Vec<String> {
    let mut problems = Vec::new();
    match (&case.end, &outcome.end) {
        (None, RunTrialEnd::Stopped | RunTrialEnd::Finished)
        | (Some(End::Finished), RunTrialEnd::Finished) => {}
        (Some(End::Again(expected)), RunTrialEnd::Again(reason))
        | (Some(End::Failed(expected)), RunTrialEnd::Failed(reason))
            if reason.contains(expected.as_str()) => {}
        (expected, end) => {
            let wanted = match expected {
                None => "with what is expected of it done".to_owned(),
                Some(End::Finished) => "because its work is done".to_owned(),
                Some(End::Again(reason)) => format!("to be run again, because of {reason:?}"),
                Some(End::Failed(reason)) => format!("for good, because of {reason:?}"),
            };
            problems.push(format!("{}; it should have ended {wanted}", ended(end, case)));
        }
    }
    if case.sample.is_none() {
        let actual =
            outcome.messages.iter().map(|of| Actual::returned(&of.topic, Some(of.partition), &of.record));
        problems.extend(compare_outputs(&case.output, &actual.collect::<Vec<_>>(), case.any_order));
    }
    if let Some(expected) = &case.position
        && !is_same(expected, outcome.position.as_deref())
    {
        let (found, expected) = (text(outcome.position.as_deref()), text(bytes(expected).as_deref()));
        problems.push(format!("the position is {found}, not {expected}"));
    }
    let has_queue = matches!(case.queue(), Ok(Some(_)));
    if has_queue && case.sample.is_none() {
        problems.extend(compare_rejections(&case.rejected, &outcome.rejected));
        let expected = case.waiting.or(case.end.is_none().then_some(0));
        if let Some(expected) = expected.filter(|expected| *expected != outcome.waiting) {
            let why = outcome.last_error.as_ref().map(|error| format!("; the last error is: {error}"));
            problems.push(format!(
                "{} records wait, not {expected}{}",
                outcome.waiting,
                why.unwrap_or_default()
            ));
        }
    }
    let all = (case.input.is_some() && case.end.is_none() && !has_queue).then_some(records);
    if let Some(expected) = case.committed.or(all) {
        let committed = outcome.committed.map_or(0, |offset| offset - case.offset);
        if i64::try_from(expected) != Ok(committed) {
            problems.push(format!("{committed} records are committed, not {expected}"));
        }
    }
    problems
}

fn ended(end: &RunTrialEnd, case: &RunCase) -> String {
    match end {
        RunTrialEnd::Finished => "it said that its work is done".to_owned(),
        RunTrialEnd::Stopped => "it was told to stop".to_owned(),
        RunTrialEnd::Late => format!("it was not done after {} ms", case.wait.0.min(WAIT_MS_MAX)),
        RunTrialEnd::Again(reason) => format!("a node would run it again: {reason}"),
        RunTrialEnd::Failed(reason) => format!("it failed: {reason}"),
    }
}
