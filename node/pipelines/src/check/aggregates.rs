//! Says what a new configuration of `builtin:aggregate` does to the state that a stage has.
//!
//! The plugin keeps its settings in its state, and never writes a wrong result after a change. It can't speak before it
//! runs, so this check compares the new configuration with the applied one.

use std::collections::BTreeSet;

use millstream_runtime::pipeline::{PipelineSpec, Problem, Severity, StageDefinition};
use millstream_runtime::runtime::Runtime;
use millstream_runtime::state::UsedFormats;
use serde_json::Value;

use crate::backend::Snapshot;
use crate::stored::document::{PipelineDocument, problem_of};
use crate::stored::has_changelog;
use crate::stored::renames::name_before;
use crate::versions::Versions;

const AGGREGATE: &str = "builtin:aggregate";

/// The keys that the plugin must find in its state to carry out their change.
const SETTINGS: [&str; 5] = ["window", "zone", "grace", "by", "emit"];

/// Returns the problems of stages with state whose aggregate gets another configuration.
pub(crate) fn check_changed_aggregates(
    snapshot: &Snapshot,
    runtime: &Runtime,
    spec: &PipelineSpec,
    document: &PipelineDocument,
) -> Vec<Problem> {
    let (Ok(Some(applied)), _) = PipelineDocument::find(snapshot, &spec.name) else {
        return Vec::new();
    };
    let Ok(before_spec) = applied.spec() else { return Vec::new() };
    let mut problems = Vec::new();
    for stage in &spec.stages {
        let name = name_before(&before_spec, spec, &stage.name);
        let Some(name) = name.filter(|name| has_changelog(snapshot, &spec.name, name)) else { continue };
        let before = before_spec.stages.iter().find(|before| before.name == name);
        let before = before.and_then(|before| Aggregate::of(before, &before_spec, &applied));
        let (Some(before), Some(after)) = (before, Aggregate::of(stage, spec, document)) else {
            continue;
        };
        let change =
            Change { pipeline: &spec.name, stage: &stage.name, before: before.config, after: after.config };
        // An automatic rollback has happened before it is recorded, so it can't be refused.
        let is_rollback = after.version < before.version;
        let formats = runtime.state_formats(&spec.name, name);
        match change.without_settings(&formats, before.sha256 != after.sha256).filter(|_| !is_rollback) {
            Some(problem) => problems.push(problem),
            None if stage.reading.is_regrouped => {
                problems.extend(change.groups().or_else(|| change.values_of_table()))
            }
            None => {
                problems.extend([change.groups(), change.windows(), change.values()].into_iter().flatten())
            }
        }
    }
    problems
}

/// The aggregate of a stage. If a canary runs, this is that version.
struct Aggregate<'a> {
    version: u32,
    sha256: &'a str,
    config: &'a Value,
}

impl<'a> Aggregate<'a> {
    fn of(stage: &'a StageDefinition, spec: &PipelineSpec, document: &'a PipelineDocument) -> Option<Self> {
        let is_aggregate =
            |name: &str| spec.plugins.iter().any(|plugin| plugin.name == name && plugin.file == AGGREGATE);
        let used = stage.plugins.iter().find(|used| is_aggregate(&used.name))?;
        let versions: &Versions = document.versions.get(&used.name)?;
        let version =
            versions.version(versions.canary.as_ref().map_or(versions.active, |canary| canary.version))?;
        let config = used.config.as_ref().unwrap_or(&version.config);
        Some(Self { version: version.number, sha256: &version.sha256, config })
    }
}

/// Two configurations of a stage's aggregate.
struct Change<'a> {
    pipeline: &'a str,
    stage: &'a str,
    before: &'a Value,
    after: &'a Value,
}

impl Change<'_> {
    /// Returns a problem if the state is that of an earlier release, which has not stored its settings. `formats` is
    /// empty if the stage does not run on this broker.
    fn without_settings(&self, formats: &UsedFormats, is_new_component: bool) -> Option<Problem> {
        let key = SETTINGS.into_iter().find(|key| self.changes(key))?;
        let (severity, is) = match formats.iter().map(|(_, format)| format).max() {
            Some(0) => (Severity::Error, "is"),
            None if is_new_component => (Severity::Warning, "may be"),
            _ => return None,
        };
        let message = format!(
            "{key:?} of stage {:?} has changed, but its state {is} that of an earlier release, which has not stored \
             its settings: results would miss records",
            self.stage
        );
        let remedy = format!(
            "apply the file without this change first, and make it when each partition has had a record; or {}",
            self.reset()
        );
        Some(problem_of(self.pipeline, severity, message, Some(remedy)))
    }

    /// Returns a warning if no group can go on.
    fn groups(&self) -> Option<Problem> {
        let change = match (self.before["window"].is_null(), self.after["window"].is_null()) {
            _ if self.changes("by") => "has another \"by\"",
            (true, false) => "gets a \"window\"",
            (false, true) => "loses its \"window\"",
            _ => return None,
        };
        let message = format!(
            "the aggregate of stage {:?} {change}, so its open windows and totals are lost: if its state was made \
             with the old setting, the stage stops instead of writing results that miss records",
            self.stage
        );
        Some(self.warning(message))
    }

    /// Returns a warning that new windows don't begin at once.
    fn windows(&self) -> Option<Problem> {
        let key = ["window", "zone"].into_iter().find(|key| self.changes(key))?;
        let is_session = |config: &Value| !config["window"]["session"].is_null();
        if self.groups().is_some() || (is_session(self.before) && is_session(self.after)) {
            return None;
        }
        let message = format!(
            "{key:?} of stage {:?} has changed: its open windows are completed and written with the old setting, and \
             so are all windows before the first new one that has missed no record",
            self.stage
        );
        Some(self.warning(message))
    }

    /// Returns a warning if values need totals that were not kept.
    fn values(&self) -> Option<Problem> {
        let kept: BTreeSet<_> = self.before["values"].as_object()?.values().flat_map(totals).collect();
        let is_new = |(_, value): &(_, &Value)| totals(value).iter().any(|total| !kept.contains(total));
        let new = self.after["values"].as_object()?.iter().filter(is_new);
        let names: Vec<String> = new.map(|(name, _)| format!("{name:?}")).collect();
        if names.is_empty() || self.groups().is_some() {
            return None;
        }
        let lost = if self.after["window"].is_null() {
            "the groups that exist"
        } else {
            "the windows that are open"
        };
        let message = format!(
            "\"values\" of stage {:?} has changed: {} will be null for {lost}, because their earlier records are lost",
            self.stage,
            names.join(", ")
        );
        Some(self.warning(message))
    }

    fn values_of_table(&self) -> Option<Problem> {
        let [before, after] = [self.before, self.after].map(|config| {
            Some(config["values"].as_object()?.values().flat_map(totals).collect::<BTreeSet<_>>())
        });
        let message = format!(
            "\"values\" of stage {:?} has changed: it stops if its state was made with others",
            self.stage
        );
        (before != after).then(|| self.warning(message))
    }

    fn changes(&self, key: &str) -> bool {
        // One field is the same as a list of it.
        let list = |value: &Value| value.as_array().cloned().unwrap_or_else(|| vec![value.clone()]);
        list(&self.before[key]) != list(&self.after[key])
    }

    fn warning(&self, message: String) -> Problem {
        problem_of(self.pipeline, Severity::Warning, message, Some(self.reset()))
    }

    fn reset(&self) -> String {
        format!(
            "to compute all results again, pause the pipeline and run `millstream pipeline reset {} --to beginning`",
            self.pipeline
        )
    }
}

/// Returns the totals that the plugin keeps for one of the `values`: the kind of each, and its field.
fn totals(value: &Value) -> Vec<(&str, Option<String>)> {
    let Some(function) = value.as_object() else { return vec![("count", None)] };
    if function.contains_key("top") {
        return vec![("top", Some(format!("{} {} {}", value["top"], value["of"], value["sum"])))];
    }
    let kinds = function.iter().flat_map(|(name, field)| {
        let kinds = match name.as_str() {
            "average" => vec!["sum"],
            "of" => vec!["histogram", "min", "max"],
            "percentile" => Vec::new(),
            kind => vec![kind],
        };
        kinds.into_iter().map(|kind| (kind, field.as_str().map(str::to_owned)))
    });
    kinds.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn change<'a>(before: &'a Value, after: &'a Value) -> Change<'a> {
        Change { pipeline: "p", stage: "s", before, after }
    }

    #[test]
    fn only_values_with_new_totals_are_named() {
        let before =
            json!({"values": {"n": "count", "sum": {"sum": "x"}, "p": {"percentile": 50, "of": "y"}}});
        let same = json!({"values": {"m": "count", "a": {"average": "x"}, "q": {"percentile": 9, "of": "y"}, "l": {"min": "y"}}});
        assert!(change(&before, &same).values().is_none());
        let other = json!({"values": {"n": {"count": "x"}, "sum": {"sum": "y"}, "kept": {"sum": "x"}}});
        let message = change(&before, &other).values().unwrap().message;
        assert!(message.contains(r#": "n", "sum" will be null for the groups that exist"#), "{message}");
    }

    #[test]
    fn state_without_settings_takes_no_change_of_them() {
        let before = json!({"window": "1m", "by": "a"});
        let severity = |after: Value, formats: &[u32], is_new_component| {
            let formats = formats.iter().map(|format| ("windows".to_owned(), *format)).collect();
            change(&before, &after)
                .without_settings(&formats, is_new_component)
                .map(|problem| problem.severity)
        };
        let longer = || json!({"window": "1m", "by": "a", "grace": "1h"});
        assert_eq!(severity(json!({"window": "1m", "by": ["a"], "late": "reject"}), &[0], true), None);
        assert_eq!(severity(longer(), &[0], true), Some(Severity::Error));
        assert_eq!(severity(longer(), &[], true), Some(Severity::Warning));
        assert_eq!(severity(longer(), &[], false), None);
        assert_eq!(severity(longer(), &[0, 1], true), None);
    }
}
