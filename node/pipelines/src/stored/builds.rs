//! Knows the query from which the offsets, states and results of a stage were made, and finds the stages that a file
//! rebuilds.
//!
//! The build of a running stage follows from its applied file. Before a stage is removed or rebuilt, its build is written
//! to a document with its stored name, which outlasts the pipeline.

use std::collections::{BTreeMap, BTreeSet};

use millstream_api::builds::BuildPhase;
use millstream_api::graph::NodeKind;
use millstream_base::gather::Gather as _;
use millstream_base::ids::BrokerId;
use millstream_runtime::pipeline::PipelineSpec;
use millstream_runtime::stage::{REPARTITION_PREFIX, StoredName};
use serde::{Deserialize, Serialize};

use crate::backend::{Documents, Snapshot};
use crate::error::PipelineError;
use crate::stored::document::{PipelineDocument, Rebuilding};
use crate::stored::history::History;
use crate::stored::parts::Part;
use crate::stored::rebuilds::Rebuild;

const BUILD: &str = "pipeline-build";

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Build {
    pub(crate) part: Part,
    /// True if it has state or a shuffle.
    pub(crate) has_state: bool,
    /// Those of its outputs that are tables.
    pub(crate) tables: Vec<String>,
    /// The ids of its inputs, tables and changelogs. It can't continue if one of them has been deleted.
    topic_ids: BTreeMap<String, String>,
    /// True if a rebuild or a reset may have deleted a part of it.
    is_void: bool,
}

impl Build {
    /// Returns those of a pipeline's stages.
    pub(crate) fn all_of(snapshot: &Snapshot, spec: &PipelineSpec) -> Vec<Self> {
        let stages = Part::all_of(spec).into_iter().filter(|part| part.kind == NodeKind::Stage);
        stages.map(|part| Self::new(snapshot, spec, part)).collect()
    }

    fn new(snapshot: &Snapshot, spec: &PipelineSpec, part: Part) -> Self {
        let has_state = spec.stages.iter().filter(|stage| stage.name == part.name).any(|stage| {
            stage.shuffle_input().is_some() || stage.descriptions().any(|plugin| plugin.has_state)
        });
        let is_table = |topic: &&String| match &part.query {
            Some(query) => query.is_table,
            None => spec.plan.as_ref().is_some_and(|plan| plan.kind_of(topic).is_some()),
        };
        let tables: Vec<String> = part.to.iter().filter(is_table).cloned().collect();
        let stores = part.stores();
        let changelogs = stores.iter().filter(|topic| !topic.starts_with(REPARTITION_PREFIX));
        let with_id = |topic: &String| Some((topic.clone(), id_of(snapshot, topic)?));
        let topic_ids = part.from.iter().chain(&tables).chain(changelogs).filter_map(with_id).gather();
        // A reset deletes the shuffles first, and creates them last.
        let is_void = spec
            .pieces_of(&part.name)
            .any(|piece| piece.shuffle_input().is_some_and(|topic| snapshot.topic(topic).is_none()));
        Self { part, has_state, tables, topic_ids, is_void }
    }

    /// Returns the build that was written for a stage.
    pub(crate) fn stored(snapshot: &Snapshot, name: &StoredName) -> Option<Self> {
        serde_json::from_slice(snapshot.document(BUILD, &name.to_string())?.bytes).ok()
    }

    /// Returns the build of a removed stage that has never been a query. Its outputs are taken to be like those of `new`.
    fn from_history(snapshot: &Snapshot, new: &Self) -> Option<Self> {
        new.part.query.as_ref()?;
        let part =
            History::of_all(snapshot).parts.into_iter().find(|of| of.stored_as == new.part.stored_as)?;
        let has_state = part.is_repartitioned || snapshot.topic(&part.stored_as.changelog()).is_some();
        Some(Self { part, has_state, tables: new.tables.clone(), topic_ids: BTreeMap::new(), is_void: false })
    }

    /// Returns the reason why `new` can't continue this build.
    fn obstacle(&self, new: &Self, snapshot: &Snapshot) -> Option<String> {
        let has_state = self.has_state || new.has_state;
        let reason = match (&self.part.query, &new.part.query) {
            _ if self.is_void => "a rebuild or a reset was interrupted",
            (None, None) => return None,
            _ if !has_state && new.tables.is_empty() => return None,
            (None, Some(_)) => "it becomes a query",
            (Some(_), None) => "it is no longer a query",
            (Some(old), Some(new)) if !new.continues(old) => "the new query needs other states",
            _ if self.part.from != new.part.from => "it reads other topics",
            _ if self.part.group != new.part.group => "it has another group",
            _ if !new.tables.is_empty() && self.part.to != new.part.to => "its table goes to another topic",
            _ => {
                let topic = self.topic_ids.keys().find(|topic| self.has_lost(topic, snapshot))?;
                return Some(format!("topic {topic} was deleted"));
            }
        };
        Some(reason.to_owned())
    }

    /// True if one of its topics was deleted, even if it exists again.
    pub(crate) fn has_lost(&self, topic: &str, snapshot: &Snapshot) -> bool {
        self.topic_ids.get(topic).is_some_and(|id| id_of(snapshot, topic).as_ref() != Some(id))
    }

    async fn store(&self, documents: &dyn Documents) -> Result<(), PipelineError> {
        let bytes = serde_json::to_vec(self).expect("names are JSON");
        let name = self.part.stored_as.to_string();
        documents.put(BUILD, &name, bytes, None).await.map(drop).map_err(PipelineError::Write)
    }
}

fn id_of(snapshot: &Snapshot, topic: &str) -> Option<String> {
    Some(snapshot.topic(topic)?.id.to_string())
}

/// Returns the ids of the inputs and outputs of a pipeline's queries.
pub(crate) fn query_topics(snapshot: &Snapshot, spec: &PipelineSpec) -> BTreeMap<String, String> {
    let queries = Part::all_of(spec).into_iter().filter(|part| part.query.is_some());
    let topics = queries.flat_map(|part| part.from.into_iter().chain(part.to));
    topics.filter_map(|topic| id_of(snapshot, &topic).map(|id| (topic, id))).gather()
}

/// False if one of these was deleted since the file was applied.
pub(crate) fn has_same_topics(snapshot: &Snapshot, document: &PipelineDocument) -> bool {
    document.query_topics.iter().all(|(topic, id)| id_of(snapshot, topic).as_ref() == Some(id))
}

/// Returns the builds of an applied pipeline, without the stages that wait for their rebuild.
fn running(snapshot: &Snapshot, pipeline: &str) -> Vec<Build> {
    let Ok(Some(document)) = PipelineDocument::find(snapshot, pipeline).0 else { return Vec::new() };
    let mut builds = document.spec().map(|spec| Build::all_of(snapshot, &spec)).unwrap_or_default();
    builds.retain(|build| !document.rebuilds(&build.part.name));
    let switching =
        Rebuild::running(snapshot, pipeline).filter(|of| of.status.phase == BuildPhase::Switching);
    for Build { part, tables, topic_ids, is_void, .. } in &mut builds {
        *is_void |= switching.as_ref().is_some_and(|of| of.status.stages.contains(&part.name));
        let mut applied = document.query_topics.clone();
        applied.retain(|topic, _| part.from.contains(topic) || tables.contains(topic));
        topic_ids.extend(applied);
    }
    builds
}

/// A stage of a file, and the build that has its stored name now.
pub(crate) struct Succession {
    pub(crate) old: Build,
    pub(crate) new: Build,
    /// True if the old build is that of an applied stage.
    pub(crate) is_running: bool,
}

pub(crate) fn successions(snapshot: &Snapshot, spec: &PipelineSpec) -> Vec<Succession> {
    let running = running(snapshot, &spec.name);
    let succession = |new: Build| {
        let applied = running.iter().find(|old| old.part.stored_as == new.part.stored_as);
        let old = applied.cloned().or_else(|| Build::stored(snapshot, &new.part.stored_as));
        let old = old.or_else(|| Build::from_history(snapshot, &new))?;
        Some(Succession { old, new, is_running: applied.is_some() })
    };
    Build::all_of(snapshot, spec).into_iter().filter_map(succession).collect()
}

/// Returns the rebuilds in place that a file needs beside the `built` stages, as a job for `node`.
pub(crate) fn find_rebuilds(
    snapshot: &Snapshot,
    spec: &PipelineSpec,
    built: &BTreeSet<String>,
    node: BrokerId,
) -> Option<Rebuilding> {
    let with_reason = |Succession { old, new, .. }: Succession| {
        old.obstacle(&new, snapshot)
            .filter(|_| !built.contains(&new.part.name))
            .map(|reason| (new.part.name, reason))
    };
    let stages: BTreeMap<_, _> = successions(snapshot, spec).into_iter().filter_map(with_reason).gather();
    (!stages.is_empty()).then(|| Rebuilding { node, stages, cleared: BTreeSet::new() })
}

/// Writes the builds that end when `after` is stored, or when the pipeline is deleted.
pub(crate) async fn remember_builds(
    documents: &dyn Documents,
    pipeline: &str,
    after: Option<&PipelineDocument>,
) -> Result<(), PipelineError> {
    let snapshot = documents.snapshot();
    let spec = after.and_then(|after| after.spec().ok());
    let continued = spec.map(|spec| successions(&snapshot, &spec)).unwrap_or_default();
    for old in running(&snapshot, pipeline) {
        let name = &old.part.stored_as;
        let is_removed = continued.iter().all(|of| of.new.part.stored_as != *name);
        if is_removed && (old.is_void || old.part.query.is_some() || Build::stored(&snapshot, name).is_some())
        {
            old.store(documents).await?;
        }
    }
    for Succession { old, new, .. } in continued {
        if after.is_some_and(|after| after.rebuilds(&new.part.name)) {
            Build { is_void: true, ..old }.store(documents).await?;
        }
    }
    Ok(())
}
