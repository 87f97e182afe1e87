//! Refuses schemas in a pipeline while the cluster has brokers that know none.

use millstream_runtime::pipeline::{Pipeline, PipelineSpec, Problem, Severity};

use crate::backend::{ClusterLevel, Peers};
use crate::stored::document::PipelineDocument;

const LEVEL: i32 = 3;

/// Returns an error if the file declares a schema, or a plugin reads schemas, unless the level allows that.
pub(super) fn check_level(
    peers: &dyn Peers,
    spec: &PipelineSpec,
    document: &PipelineDocument,
    pipeline: Option<&Pipeline>,
) -> Option<Problem> {
    let ClusterLevel { current, remedy } = peers.cluster_level();
    if current >= LEVEL {
        return None;
    }
    let inlines = pipeline.iter().flat_map(|pipeline| &pipeline.inlines).map(|inline| &inline.stage);
    let parts = pipeline.iter().flat_map(|pipeline| &pipeline.stages).chain(inlines);
    let links =
        parts.flat_map(|part| part.plugins.iter().chain(part.canary.iter().map(|canary| &canary.plugin)));
    let readers: Vec<&String> =
        links.filter(|link| link.plugin.reads_schemas()).map(|link| &link.name).collect();
    let plugin = spec.plugins.iter().find(|plugin| {
        readers.contains(&&plugin.name)
            || !plugin.grants.subjects.is_empty()
            || !document.grants(&plugin.name).subjects.is_empty()
    });
    let place = spec.schemas.first().map(|schema| schema.place).or(plugin.map(|plugin| plugin.place))?;
    let message = format!("schemas need cluster level {LEVEL}, and the cluster has level {current}");
    Some(Problem { severity: Severity::Error, file: spec.file.clone(), place, message, remedy: Some(remedy) })
}
