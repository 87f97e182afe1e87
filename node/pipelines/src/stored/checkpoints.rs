//! The documents that describe checkpoints. The records of each are in a topic of its own.

use std::collections::{BTreeMap, BTreeSet};

use millstream_base::ids::BrokerId;
use serde::{Deserialize, Serialize};

use crate::backend::{DocumentError, Documents, Snapshot};
use crate::stored::old_letters::Reread;
use crate::stored::parts::Part;

/// The kind of the documents. Each has the name `PIPELINE/ID`.
pub(crate) const CHECKPOINT: &str = "pipeline-checkpoint";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub(crate) pipeline: String,
    pub(crate) id: u64,
    /// The topic with its records.
    pub(crate) archive: String,
    /// The node that writes it, until it is complete.
    pub(crate) writer: Option<BrokerId>,
    pub(crate) time_ms: i64,
    pub(crate) reason: String,
    /// The size of the archive, and the number of its records.
    pub(crate) bytes: u64,
    pub(crate) records: u64,
    /// Equal for the same stages with the same plugins and configurations.
    pub(crate) work: String,
    /// The active versions of the plugins that had no canary.
    pub(crate) versions: BTreeMap<String, u32>,
    /// The plugins that have made the states, by the stored names of their stages.
    pub(crate) makers: BTreeMap<String, Maker>,
    pub(crate) parts: Vec<Part>,
    /// By the stored names of stages and pieces.
    pub(crate) offsets: BTreeMap<String, Vec<SavedOffset>>,
    /// All topics that its stages read, write or keep their state in.
    pub(crate) topics: BTreeMap<String, SavedTopic>,
    /// The progress of the replays, by dead letter topic.
    pub(crate) replays: BTreeMap<String, String>,
    /// The letters that were outdated, by the stored names of the parts that have a dead letter topic.
    #[serde(default)]
    pub(crate) old_letters: BTreeMap<String, Vec<Reread>>,
    /// The stored names of the parts that have gone back behind it since.
    pub(crate) replaced: BTreeSet<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Maker {
    pub(crate) sha256: String,
    pub(crate) config: serde_json::Value,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedOffset {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) metadata: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct SavedTopic {
    pub(crate) id: String,
    /// The end of each partition.
    pub(crate) ends: Vec<i64>,
    /// True if the archive has the last record of each key.
    pub(crate) has_rows: bool,
    /// True if retention may have deleted some of these before any checkpoint had them.
    pub(crate) lacks_rows: bool,
    /// The time from which tombstones may be gone that a lagging stage had not read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) deletes_expire_ms: Option<i64>,
}

impl Checkpoint {
    /// Returns the checkpoints of a pipeline, the oldest first, with those that are not complete.
    pub(crate) fn with_unfinished(snapshot: &Snapshot, pipeline: &str) -> Vec<Self> {
        let own = snapshot.documents(CHECKPOINT).filter(|(name, _)| pipeline_of(name) == pipeline);
        let mut all: Vec<Self> = own.filter_map(|(_, of)| serde_json::from_slice(of.bytes).ok()).collect();
        all.sort_by_key(|checkpoint| checkpoint.id);
        all
    }

    /// Returns the complete ones.
    pub(crate) fn all_of(snapshot: &Snapshot, pipeline: &str) -> Vec<Self> {
        let mut all = Self::with_unfinished(snapshot, pipeline);
        all.retain(|checkpoint| checkpoint.writer.is_none());
        all
    }

    pub(crate) fn find(snapshot: &Snapshot, pipeline: &str, id: u64) -> Option<Self> {
        Self::all_of(snapshot, pipeline).into_iter().find(|checkpoint| checkpoint.id == id)
    }

    /// Returns the offsets of all stages that run a part.
    pub(crate) fn offsets_of(&self, part: &Part) -> impl Iterator<Item = &SavedOffset> {
        let names = part.stored_names().into_iter().map(|name| name.to_string());
        let names = names.chain(part.is_repartitioned.then(|| format!("{}.by", part.stored_as)));
        Vec::from_iter(names.filter_map(|name| self.offsets.get(&name))).into_iter().flatten()
    }

    pub(crate) fn name(&self) -> String {
        format!("{}/{}", self.pipeline, self.id)
    }

    pub(crate) async fn store(&self, documents: &dyn Documents, replaces: u64) -> Result<u64, DocumentError> {
        let bytes = serde_json::to_vec(self).expect("names and numbers are JSON");
        documents.put(CHECKPOINT, &self.name(), bytes, Some(replaces)).await
    }
}

pub(crate) fn pipeline_of(document: &str) -> &str {
    document.split_once('/').map_or(document, |(pipeline, _)| pipeline)
}

/// Notes that these parts go back behind all checkpoints with a higher id than `start`, whose state is then of another
/// history.
pub(crate) async fn note_replaced(
    documents: &dyn Documents,
    pipeline: &str,
    parts: &BTreeSet<String>,
    start: Option<u64>,
) -> Result<(), DocumentError> {
    let snapshot = documents.snapshot();
    for mut checkpoint in Checkpoint::with_unfinished(&snapshot, pipeline) {
        let before = checkpoint.replaced.clone();
        // The history that is replaced may be the one that comes back.
        match Some(checkpoint.id).cmp(&start) {
            std::cmp::Ordering::Greater => checkpoint.replaced.extend(parts.iter().cloned()),
            std::cmp::Ordering::Equal => checkpoint.replaced.retain(|part| !parts.contains(part)),
            std::cmp::Ordering::Less => {}
        }
        if checkpoint.replaced != before {
            checkpoint.store(documents, snapshot.version(CHECKPOINT, &checkpoint.name())).await?;
        }
    }
    Ok(())
}
