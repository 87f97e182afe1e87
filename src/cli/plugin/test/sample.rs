//! Passes records to a plugin and shows its outputs, for `plugin dev`. This is a case that expects nothing.

use std::path::Path;
use std::sync::Arc;

use millstream_runtime::engine::PluginForm;
use millstream_runtime::trial::TrialRecord;
use serde_json::{Map, Value, json};

use super::runs::{self, RunCase};
use super::transforms::{self, TransformCase};
use super::{Report, case_files, read_cases, show, timers};
use crate::cli::plugin::{builtin, compile};
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

/// The fields of a case that depend on its records.
const OF_RECORDS: [&str; 6] = ["rejected", "state", "then", "written", "committed", "end"];

/// Runs the project's first case, which has the secrets and schemas, with other records. `settings` replace its fields.
pub(in crate::cli::plugin) fn run(
    component: &Path,
    settings: &Value,
    records: Vec<TrialRecord>,
    output: &mut Output,
) -> Result<(), Failure> {
    let file = case_files(&[]).unwrap_or_default().into_iter().next();
    let cases =
        file.map(|file| read_cases::<Map<String, Value>>(&file, "name, input and output")).transpose()?;
    let mut case = cases.into_iter().flatten().next().unwrap_or_default();
    case.retain(|field, _| !OF_RECORDS.contains(&field.as_str()));
    for fields in [settings, &json!({"name": "", "input": [], "output": []})] {
        case.extend(fields.as_object().cloned().unwrap_or_default());
    }
    let invalid = |error| Failure::usage(format!("the first case is invalid: {error}"));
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
