//! Refuses directories while the cluster has brokers that can't read their grants.

use millstream_runtime::grants::{Capability, Grants};
use millstream_runtime::pipeline::{PipelineSpec, PluginSpec, Problem, Severity, Validated};

use crate::backend::{ClusterLevel, Peers};
use crate::stored::document::PipelineDocument;

const LEVEL: i32 = 3;

/// Refuses the pipeline if a plugin is granted a directory, or would wait for one, unless the level allows that.
pub(super) fn check_level(
    peers: &dyn Peers,
    spec: &PipelineSpec,
    document: &PipelineDocument,
    validated: &mut Validated,
) {
    let ClusterLevel { current, remedy } = peers.cluster_level();
    let has_directory = |grants: &Grants| grants.directories().next().is_some();
    let uses_directory = |plugin: &&PluginSpec| {
        has_directory(&plugin.grants)
            || has_directory(&document.grants(&plugin.name))
            || validated.needs.get(&plugin.name).is_some_and(|needs| needs.contains(&Capability::Directories))
    };
    let Some(plugin) = spec.plugins.iter().filter(|_| current < LEVEL).find(uses_directory) else {
        return;
    };
    validated.pipeline = None;
    validated.needs.clear();
    validated.problems.push(Problem {
        severity: Severity::Error,
        file: spec.file.clone(),
        place: plugin.place,
        message: format!(
            "the directories of plugin {:?} need cluster level {LEVEL}, and the cluster has level {current}",
            plugin.name
        ),
        remedy: Some(remedy),
    });
}
