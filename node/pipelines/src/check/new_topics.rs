//! Keeps code from reaching topics that its author may not use. The user who applies a file vouches for the plugins in
//! it, but somebody else may have deployed a canary or the previous version. Both can run without another request, so
//! they end when a file gives their plugin a topic that the pipeline did not use in this way.

use std::collections::BTreeSet;

use millstream_runtime::pipeline::{OnErrorSpec, PipelineSpec, Problem};

use crate::backend::Peers;
use crate::problems::warning_of;
use crate::stored::document::PipelineDocument;

/// Ends the canary and forgets the previous version of each plugin that gets a new topic. Returns a warning for each.
pub(super) fn end_other_versions(
    peers: &dyn Peers,
    before: Option<&PipelineDocument>,
    spec: &PipelineSpec,
    document: &mut PipelineDocument,
) -> Vec<Problem> {
    // Without access control entries, all authors have the same permissions.
    let Some(before) = before.filter(|_| peers.has_acls()) else { return Vec::new() };
    let before = before.spec().ok();
    let known = before.as_ref().map(|before| topics(before, None)).unwrap_or_default();
    let mut warnings = Vec::new();
    for (plugin, versions) in &mut document.versions {
        let Some((verb, topic)) = topics(spec, Some(plugin)).difference(&known).next().copied() else {
            continue;
        };
        let mut warn = |effect: String, remedy: String| {
            let message = format!("plugin {plugin:?} now {verb} topic {topic}, so {effect}");
            let remedy = format!("if you trust that version with this topic, {remedy}");
            warnings.push(warning_of(&spec.name, message, Some(remedy)));
        };
        if let Some(canary) = versions.canary.take() {
            warn(format!("its canary, version {}, ends", canary.version), "deploy it again".to_owned());
        }
        if let Some(previous) = versions.previous.take() {
            warn(
                format!("a crash does not roll it back to version {previous}"),
                format!("`millstream plugin rollback {}/{plugin} --to {previous}` runs it", spec.name),
            );
        }
    }
    warnings
}

/// Returns the topics that the stages of a plugin read and write, or those of all stages.
fn topics<'a>(spec: &'a PipelineSpec, plugin: Option<&str>) -> BTreeSet<(&'static str, &'a str)> {
    let mut found = BTreeSet::new();
    for stage in &spec.stages {
        if plugin.is_some_and(|plugin| stage.plugins.iter().all(|used| used.name != plugin)) {
            continue;
        }
        // A shuffle has the records of its stage's inputs.
        let whole = spec.stages.iter().filter(|other| other.name_in_file() == stage.name_in_file());
        let inputs = whole.filter(|other| other.shuffle_input().is_none()).flat_map(|other| &other.from);
        found.extend(inputs.map(|(topic, _)| ("reads", topic.as_str())));
        found.extend(stage.tables.iter().map(|table| ("reads", table.topic.as_str())));
        let outputs = stage.to.iter().filter(|(topic, _)| !stage.is_shuffle(topic));
        found.extend(outputs.map(|(topic, _)| ("writes", topic.as_str())));
        if let OnErrorSpec::DeadLetter { topic, .. } = &stage.on_error {
            found.insert(("writes", topic.as_str()));
        }
    }
    found
}
