//! Passes records to a plugin and shows its outputs, for `plugin dev` and `plugin profile`. This is a case that expects nothing.

use std::path::Path;
use std::sync::Arc;

use millstream_runtime::engine::PluginForm;
use millstream_runtime::plugin::Plugin;
use millstream_runtime::profile::Profile;
use millstream_runtime::trial::TrialRecord;
use serde_json::{Map, Value, json};

use super::runs::{self, RunCase};
use super::transforms::{self, TransformCase};
use super::{CASES_DIR, Report, case_files_in, read_cases, show, timers};
use crate::cli::plugin::{builtin, compile};
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

/// The fields of a case that depend on its records.
const OF_RECORDS: [&str; 7] = ["rejected", "waiting", "state", "then", "written", "committed", "end"];

/// Runs the project's first case, which has the secrets and schemas, with other records. `settings` replace its fields.
pub(in crate::cli::plugin) fn run(
    component: &Path,
    settings: &Value,
    records: Vec<TrialRecord>,
    output: &mut Output,
) -> Result<(), Failure> {
    let case = without_records(first_case(Path::new(""))?, settings);
    let name = format!("{} record(s)", records.len());
    let plugin = Arc::new(compile::load(component, &builtin::read(component)?.bytes)?);
    let ran = if plugin.form() == PluginForm::Run {
        let case: RunCase = serde_json::from_value(case.into()).map_err(invalid)?;
        timers()?.block_on(runs::run(&plugin, &case.with_sample(records), Path::new("")))
    } else {
        let case: TransformCase = serde_json::from_value(case.into()).map_err(invalid)?;
        timers()?.block_on(transforms::run(&plugin, &case.with_sample(records), Path::new("")))
    };
    let report = Report::new(component, name, ran, true);
    if output.json() { output.document(&[report]) } else { show(&report, output) }
}

/// Passes records to a plugin for some seconds, and returns their number. A sink starts anew for each round.
pub(in crate::cli::plugin) fn repeat(
    plugin: &Arc<Plugin>,
    case: Map<String, Value>,
    settings: &Value,
    records: Vec<TrialRecord>,
    seconds: f64,
    profile: &Arc<Profile>,
) -> Result<usize, Failure> {
    let mut case = without_records(case, settings);
    // A plugin that is slow must not be stopped for that.
    if let Value::Object(limits) = case.entry("limits").or_insert_with(|| json!({})) {
        limits
            .extend([("call_timeout_ms".into(), json!(600_000)), ("init_timeout_ms".into(), json!(30_000))]);
    }
    if plugin.form() != PluginForm::Run {
        let case: TransformCase = serde_json::from_value(case.into()).map_err(invalid)?;
        let count = timers()?.block_on(transforms::repeat(plugin, &case, &records, seconds, profile));
        return count.map_err(Failure::Incomplete);
    }
    case.remove("wait_ms");
    case.insert("wait".into(), json!("60s"));
    let mut case = serde_json::from_value::<RunCase>(case.into()).map_err(invalid)?.with_sample(records);
    case.profile = Some(Arc::clone(profile));
    let (began, mut count) = (Stopwatch::start(), 0);
    while began.seconds() < seconds {
        let ran = timers()?.block_on(runs::run(plugin, &case, Path::new("")));
        if let Some(problem) = ran.problems.into_iter().next() {
            return Err(Failure::Incomplete(problem));
        }
        count += ran.records;
    }
    Ok(count)
}

/// Returns the fields of a project's first case; none if it has no cases.
pub(in crate::cli::plugin) fn first_case(project: &Path) -> Result<Map<String, Value>, Failure> {
    let file = case_files_in(&project.join(CASES_DIR)).unwrap_or_default().into_iter().next();
    let cases =
        file.map(|file| read_cases::<Map<String, Value>>(&file, "name, input and output")).transpose()?;
    Ok(cases.into_iter().flatten().next().unwrap_or_default())
}

fn without_records(mut case: Map<String, Value>, settings: &Value) -> Map<String, Value> {
    case.retain(|field, _| !OF_RECORDS.contains(&field.as_str()));
    for fields in [settings, &json!({"name": "", "input": [], "output": []})] {
        case.extend(fields.as_object().cloned().unwrap_or_default());
    }
    case
}

#[expect(clippy::needless_pass_by_value, reason = "it is for `map_err`")]
fn invalid(error: serde_json::Error) -> Failure {
    Failure::usage(format!("the first case is invalid: {error}"))
}
