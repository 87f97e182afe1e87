//! Keeps pipelines to what all brokers understand, while the cluster is below the latest level.
//!
//! Older brokers refuse new keys of a file. They would run the new built-in plugins with windows, but with the clock of
//! a single partition, and the old plugins could not read their state after a way back.

use std::collections::BTreeMap;

use millstream_builtin as builtin;
use millstream_runtime::own_plugins::SQL;
use millstream_runtime::pipeline::release_0_3::{
    NEW_STATE, OF_LEVEL_3, OF_LEVEL_4, OF_LEVEL_5, STATE_OF_LEVEL_4,
};
use millstream_runtime::pipeline::{BUILTIN, PipelineSpec, Place, Problem, needs_of_level_2, parse_level_1};

use crate::backend::{ClusterLevel, Peers};
use crate::problems::{error_at, warning_at};
use crate::stored::document::PipelineDocument;

/// Brokers below this level lack `millstream:queue`.
pub(super) const QUEUE_LEVEL: i32 = 5;
const EDITION_LEVEL: i32 = 5;
const NEEDS_LEVEL_2: &str = "needs cluster level 2, and the cluster has level 1";

/// Returns an error for each built-in plugin that older brokers can't run.
pub(crate) fn check_builtins(
    peers: &dyn Peers,
    spec: &PipelineSpec,
    document: &PipelineDocument,
) -> Vec<Problem> {
    let refusals = spec.plugins.iter().filter_map(|plugin| {
        let shipped = builtin::find(plugin.file.strip_prefix(BUILTIN)?)?;
        let needed = match shipped.name {
            name if OF_LEVEL_3.contains(&name) => 3,
            name if OF_LEVEL_4.contains(&name) && document.plugins.get(&plugin.file)? == shipped.sha256 => 4,
            _ if plugin.file == SQL => 4,
            _ => return None,
        };
        let ClusterLevel { current, remedy } = peers.cluster_level();
        (current < needed).then(|| {
            let message =
                format!("{} needs cluster level {needed}, and the cluster has level {current}", plugin.file);
            error_at(&spec.file, plugin.file_place, message, Some(remedy))
        })
    });
    refusals.collect()
}

/// Returns an error if a file has keys for SQL, which older brokers refuse.
pub(super) fn check_sql(peers: &dyn Peers, spec: &PipelineSpec) -> Result<(), Vec<Problem>> {
    let ClusterLevel { current, remedy } = peers.cluster_level();
    if current >= 4 || !spec.has_sql() {
        return Ok(());
    }
    let place =
        spec.stages.iter().find(|stage| stage.sql.is_some()).map(|stage| stage.place).unwrap_or_default();
    let message = format!(
        "\"sql\", \"columns\" and \"functions\" need cluster level 4, and the cluster has level {current}"
    );
    Err(vec![error_at(&spec.file, place, message, Some(remedy))])
}

/// Returns an error if a sink has keys that older brokers refuse.
pub(super) fn check_queues(peers: &dyn Peers, spec: &PipelineSpec) -> Result<(), Vec<Problem>> {
    let ClusterLevel { current, remedy } = peers.cluster_level();
    let sink = spec.stages.iter().find(|sink| sink.queue.is_some() || sink.start.is_some());
    let Some(sink) = sink.filter(|_| current < QUEUE_LEVEL) else { return Ok(()) };
    let message = format!(
        "\"queue\" and \"start\" need cluster level {QUEUE_LEVEL}, and the cluster has level {current}"
    );
    Err(vec![error_at(&spec.file, sink.place, message, Some(remedy))])
}

/// Returns an error if the file has a key about its meaning that older brokers lack.
pub(super) fn check_edition(peers: &dyn Peers, spec: &PipelineSpec) -> Result<(), Vec<Problem>> {
    let ClusterLevel { current, remedy } = peers.cluster_level();
    if (spec.edition == 1 && !spec.takes_any_tie) || current >= EDITION_LEVEL {
        return Ok(());
    }
    let key = if spec.edition > 1 { "edition" } else { "ties" };
    let message = format!("{key:?} needs cluster level {EDITION_LEVEL}, and the cluster has level {current}");
    Err(vec![error_at(&spec.file, Place::default(), message, Some(format!("{remedy}; or delete that line")))])
}

/// Replaces the built-in plugins in `plugins` that are too new by those that the pipeline has had `before`. Returns a
/// warning for each.
pub(crate) fn keep_builtins(
    peers: &dyn Peers,
    spec: &PipelineSpec,
    before: Option<&PipelineDocument>,
    plugins: &mut BTreeMap<String, String>,
) -> Vec<Problem> {
    let ClusterLevel { current, remedy } = peers.cluster_level();
    let warnings = spec.plugins.iter().filter_map(|plugin| {
        let name = plugin.file.strip_prefix(BUILTIN)?;
        let needed = match name {
            _ if OF_LEVEL_5.contains(&name) => QUEUE_LEVEL,
            _ if OF_LEVEL_4.contains(&name) || STATE_OF_LEVEL_4.contains(&name) => 4,
            _ => 2,
        };
        let stored = before?.plugins.get(&plugin.file).filter(|_| current < needed)?;
        (plugins.insert(plugin.file.clone(), stored.clone())? != *stored).then(|| {
            let message =
                format!("{} stays at its older release until the cluster has level {needed}", plugin.file);
            let remedy = format!("{remedy}; then apply the file again");
            warning_at(&spec.file, plugin.file_place, message, Some(remedy))
        })
    });
    warnings.collect()
}

/// A cluster that is below level 2.
pub(crate) struct BelowLevel2 {
    remedy: String,
}

impl BelowLevel2 {
    /// Returns none if the cluster has level 2.
    pub(crate) fn of(peers: &dyn Peers) -> Option<Self> {
        let ClusterLevel { current, remedy } = peers.cluster_level();
        (current < 2).then_some(Self { remedy })
    }

    /// Parses a file as the older brokers do. Returns an error for each part of it that needs level 2.
    pub(crate) fn parse(&self, file: &str, text: &str) -> Result<PipelineSpec, Vec<Problem>> {
        let needs = needs_of_level_2(text).into_iter();
        let refusals: Vec<Problem> = needs.map(|(what, place)| self.refusal(file, place, &what)).collect();
        if refusals.is_empty() { parse_level_1(file, text) } else { Err(refusals) }
    }

    /// Returns an error for each plugin that would run a component with new state, whether it was applied or deployed.
    pub(crate) fn check_components(
        &self,
        spec: &PipelineSpec,
        document: &PipelineDocument,
    ) -> Result<(), Vec<Problem>> {
        let mut refusals = Vec::new();
        for builtin in NEW_STATE.into_iter().filter_map(builtin::find) {
            let sha256 = builtin.sha256;
            for plugin in &spec.plugins {
                let versions = document.versions.get(&plugin.name);
                if versions.into_iter().flat_map(|of| of.running()).any(|version| version.sha256 == sha256) {
                    let what = format!("{} of this release", builtin.reference());
                    refusals.push(self.refusal(&spec.file, plugin.file_place, &what));
                }
            }
        }
        if refusals.is_empty() { Ok(()) } else { Err(refusals) }
    }

    /// Returns the reason why something is refused, with the remedy.
    pub(crate) fn reason(&self, what: &str) -> String {
        format!("{what} {NEEDS_LEVEL_2}; {}", self.remedy)
    }

    fn refusal(&self, file: &str, place: Place, what: &str) -> Problem {
        error_at(file, place, format!("{what} {NEEDS_LEVEL_2}"), Some(self.remedy.clone()))
    }
}
