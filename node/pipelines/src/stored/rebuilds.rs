//! The document of the build that runs beside a pipeline, or that has run last. All steps of a build follow from it, so
//! another node can take over.

use std::collections::{BTreeMap, BTreeSet};

use millstream_api::builds::{Build, BuildPhase};
use millstream_base::ids::BrokerId;
use millstream_runtime::stage::StoredName;
use serde::{Deserialize, Serialize};

use crate::backend::{DocumentError, Documents, Snapshot};
use crate::error::PipelineError;
use crate::stored::document::{PIPELINE, PipelineDocument};

/// The kind of the document. It has the name of the pipeline.
pub(crate) const REBUILD: &str = "pipeline-rebuild";
/// The name of the output with [`Role::Resent`]. No topic can have it.
pub(crate) const RESENT: &str = "(resent)";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Rebuild {
    pub(crate) status: Build,
    /// The node that runs it.
    pub(crate) node: BrokerId,
    /// The version of the pipeline's document that it replaces.
    pub(crate) basis: u64,
    /// The document that the switch stores. None if the running one stays.
    pub(crate) next: Option<PipelineDocument>,
    /// True if `next` comes from a file, and not from a deploy.
    pub(crate) is_of_file: bool,
    pub(crate) is_held: bool,
    pub(crate) is_forced: bool,
    /// True once its topics, its groups and its stops are gone.
    pub(crate) is_tidy: bool,
    pub(crate) layout: Layout,
}

/// The names under which a build works, and those that it takes over.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Layout {
    /// Each comes after those that write its inputs.
    pub(crate) stages: Vec<NewStage>,
    /// The stages that they replace, in the same order.
    pub(crate) old_stages: Vec<OldStage>,
    /// All that its stages write, by the names that the running version has for them.
    pub(crate) topics: BTreeMap<String, Output>,
    /// The stored names of its parts, each with the dead letter topics of its two versions.
    pub(crate) parts: BTreeMap<String, BTreeSet<String>>,
    /// The changelogs and shuffles that only the old stages have.
    pub(crate) obsolete: Vec<String>,
    /// The progress of the replays that it has taken into account, by dead letter topic.
    pub(crate) replays: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct NewStage {
    pub(crate) name: String,
    pub(crate) from: Vec<String>,
    pub(crate) to: Vec<String>,
    /// Its names after the switch, and until then.
    pub(crate) stored: StoredName,
    pub(crate) group: String,
    pub(crate) hidden: StoredName,
    pub(crate) hidden_group: String,
    #[serde(default)]
    pub(crate) reads_rows: bool,
    /// The indexes of the old stages of its part.
    pub(crate) replaces: Vec<usize>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct OldStage {
    pub(crate) name: String,
    pub(crate) from: Vec<String>,
    pub(crate) to: Vec<String>,
    pub(crate) stored: StoredName,
    pub(crate) group: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Output {
    /// The topic that the build writes in its place. None for events that no stage of the build reads.
    pub(crate) hidden: Option<String>,
    pub(crate) partitions: i32,
    pub(crate) role: Role,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    State,
    Shuffle,
    Rows {
        has_other_columns: bool,
        has_other_keys: bool,
    },
    /// They can't be taken back, so those of the build are dropped, unless the user has asked for them.
    Events,
    Letters,
    /// Notes how far the switch has sent events again.
    Resent,
}

impl Layout {
    /// Returns the topic that the build uses for a topic of the running version.
    pub(crate) fn hidden<'a>(&'a self, topic: &'a str) -> &'a str {
        self.topics.get(topic).and_then(|output| output.hidden.as_deref()).unwrap_or(topic)
    }

    pub(crate) fn hidden_topics(&self) -> impl Iterator<Item = (&String, &Output)> {
        self.topics.values().filter_map(|output| Some((output.hidden.as_ref()?, output)))
    }

    /// True if the switch must come at exactly the records that the running version has processed.
    pub(crate) fn has_events(&self) -> bool {
        self.topics.values().any(|output| output.role == Role::Events)
    }
}

impl Rebuild {
    /// Returns the document and its version.
    pub(crate) fn find(snapshot: &Snapshot, pipeline: &str) -> Option<(Self, u64)> {
        let document = snapshot.document(REBUILD, pipeline)?;
        Some((serde_json::from_slice(document.bytes).ok()?, document.version))
    }

    pub(crate) fn running(snapshot: &Snapshot, pipeline: &str) -> Option<Self> {
        Some(Self::find(snapshot, pipeline)?.0).filter(|build| !build.status.phase.is_over())
    }

    pub(crate) fn all(snapshot: &Snapshot) -> impl Iterator<Item = Self> {
        snapshot.documents(REBUILD).filter_map(|(_, document)| serde_json::from_slice(document.bytes).ok())
    }

    /// Returns the status for a client, to whom a build is done only when its stages run again.
    pub(crate) fn shown(&self) -> Build {
        let is_starting = self.status.phase == BuildPhase::Done && !self.is_tidy;
        Build {
            phase: if is_starting { BuildPhase::Switching } else { self.status.phase },
            ..self.status.clone()
        }
    }

    /// True if it builds the file of this document, from the checkpoint and with the events that are `wanted`.
    pub(crate) fn brings(&self, document: &PipelineDocument, wanted: Option<&Build>) -> bool {
        let fits = |wanted: &Build| {
            wanted.checkpoint.is_none_or(|id| self.status.checkpoint == Some(id))
                && (wanted.resent_events.is_empty() || self.status.kept_events.is_empty())
        };
        let is_same =
            |next: &PipelineDocument| (&next.text, &next.plugins) == (&document.text, &document.plugins);
        self.is_of_file && wanted.is_none_or(fits) && self.next.as_ref().is_some_and(is_same)
    }

    /// True if the switch has begun to replace the running version. It stores the new one first.
    pub(crate) fn has_written(&self, snapshot: &Snapshot) -> bool {
        self.status.phase == BuildPhase::Switching
            && (self.next.is_none() || snapshot.version(PIPELINE, &self.status.pipeline) != self.basis)
    }

    pub(crate) fn end(&mut self, phase: BuildPhase, remark: Option<String>) {
        assert!(phase.is_over());
        self.status.phase = phase;
        self.status.remark = remark;
        self.status.tables.iter_mut().for_each(|table| table.examples.clear());
        self.next = None;
    }

    pub(crate) async fn store(&self, documents: &dyn Documents, replaces: u64) -> Result<(), PipelineError> {
        let (pipeline, bytes) =
            (&self.status.pipeline, serde_json::to_vec(self).expect("documents are JSON"));
        match documents.put(REBUILD, pipeline, bytes, Some(replaces)).await {
            Err(DocumentError::Conflict(_)) => Err(PipelineError::Overtaken(pipeline.clone())),
            put => put.map(drop).map_err(PipelineError::Write),
        }
    }
}

/// Aborts the build of a pipeline that is about to be changed, and returns true if there was one. The switch writes the
/// same document first, so only one of the two happens.
pub(crate) async fn make_way(documents: &dyn Documents, pipeline: &str) -> Result<bool, PipelineError> {
    let found = Rebuild::find(&documents.snapshot(), pipeline);
    let Some((mut build, version)) = found.filter(|(build, _)| !build.status.phase.is_over()) else {
        return Ok(false);
    };
    if build.status.phase == BuildPhase::Switching {
        return Err(PipelineError::Switching(pipeline.to_owned()));
    }
    build.end(BuildPhase::Aborted, Some("a later change of the pipeline has replaced it".to_owned()));
    build.store(documents, version).await.map(|()| true)
}
