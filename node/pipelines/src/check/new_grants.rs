//! Refuses directories, TCP, TLS options, S3, calls, data files, the queue and the functions for connectors while
//! the cluster has brokers that lack them.

use millstream_runtime::grants::{Capability, Grants, TcpGrant};
use millstream_runtime::pipeline::{PipelineSpec, PluginSpec, Validated};
use millstream_runtime::stage::StagePlugin;

use super::level::QUEUE_LEVEL;
use crate::backend::{ClusterLevel, Peers};
use crate::problems::error_at;
use crate::stored::document::PipelineDocument;

const LEVEL: i32 = 3;
const LATEST_LEVEL: i32 = 4;

/// Refuses the pipeline if a plugin is granted a directory or a TCP port, or would wait for one, or imports
/// `millstream:connector`, or has a grant with TLS options, or calls, or data files, unless the level allows that.
pub(super) fn check_level(
    peers: &dyn Peers,
    spec: &PipelineSpec,
    document: &PipelineDocument,
    validated: &mut Validated,
) {
    let ClusterLevel { current, remedy } = peers.cluster_level();
    let granted = |grants: &Grants| {
        let directories = grants.directories().next().map(|_| Capability::Directories);
        directories.or(grants.tcp.first().map(|_| Capability::Tcp))
    };
    let stages = validated.pipeline.iter().flat_map(|pipeline| {
        pipeline.stages.iter().chain(pipeline.inlines.iter().map(|inline| &inline.stage))
    });
    let links =
        stages.flat_map(|part| part.plugins.iter().chain(part.canary.iter().map(|canary| &canary.plugin)));
    let used = |plugin: &PluginSpec| {
        let mut needs = validated.needs.get(&plugin.name).into_iter().flatten().copied();
        let needed = needs.find(|need| matches!(need, Capability::Directories | Capability::Tcp));
        let is_connector =
            || links.clone().any(|link| link.name == plugin.name && link.plugin.imports_connector());
        match granted(&plugin.grants).or_else(|| granted(&document.grants(&plugin.name))).or(needed) {
            Some(Capability::Tcp) => Some("TCP connections"),
            Some(_) => Some("directories"),
            None => is_connector().then_some("imports of millstream:connector"),
        }
    };
    let refused = |plugin: &PluginSpec| {
        let has_options = |grants: &Grants| grants.tcp.iter().any(TcpGrant::has_options);
        let own = links.clone().filter(|link| link.name == plugin.name);
        let calls = |link: &StagePlugin| link.plugin.makes_calls() || !link.limits.calls.is_default();
        let needed = match has_options(&plugin.grants) || has_options(&document.grants(&plugin.name)) {
            _ if own.clone().any(|link| link.plugin.uses_queue()) => {
                Some(("imports of millstream:queue", QUEUE_LEVEL))
            }
            true => Some(("TLS options", LATEST_LEVEL)),
            false if !plugin.grants.s3.is_empty() || !document.grants(&plugin.name).s3.is_empty() => {
                Some(("folders in S3", LATEST_LEVEL))
            }
            false if !plugin.limits.calls.is_default() || own.clone().any(calls) => {
                Some(("calls", LATEST_LEVEL))
            }
            false if own.clone().any(|link| link.plugin.has_data_files()) => {
                Some(("data files", LATEST_LEVEL))
            }
            false => used(plugin).map(|what| (what, LEVEL)),
        };
        needed.filter(|(_, level)| current < *level)
    };
    let Some((plugin, (what, level))) =
        spec.plugins.iter().find_map(|plugin| Some((plugin, refused(plugin)?)))
    else {
        return;
    };
    validated.pipeline = None;
    validated.needs.clear();
    let message = format!(
        "the {what} of plugin {:?} need cluster level {level}, and the cluster has level {current}",
        plugin.name
    );
    validated.problems.push(error_at(&spec.file, plugin.place, message, Some(remedy)));
}
