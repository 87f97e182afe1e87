//! The document with the [cuts](millstream_runtime::growth) of a topic. It has the topic's name.

use millstream_runtime::growth::Cuts;
use millstream_runtime::stage::REPARTITION_PREFIX;
use serde::{Deserialize, Serialize};

use crate::backend::Snapshot;

pub(crate) const CUTS: &str = "topic-cuts";

#[derive(Serialize, Deserialize)]
pub(crate) struct CutsDocument {
    /// The cuts are void for a topic that was created again.
    pub(crate) topic_id: String,
    pub(crate) cuts: Cuts,
}

/// Returns the cuts of a topic, or of the source of a view. None if it has never got more partitions.
pub(crate) fn cuts_of(snapshot: &Snapshot, name: &str) -> Option<Cuts> {
    // Stages ask for each batch, and most clusters have no cuts.
    if name.starts_with(REPARTITION_PREFIX) || snapshot.documents(CUTS).next().is_none() {
        return None;
    }
    let topic = snapshot.topic(name).or_else(|| {
        let id = snapshot.views().into_iter().find(|view| view.name == name)?.source_id;
        snapshot
            .documents(CUTS)
            .filter_map(|(source, _)| snapshot.topic(source))
            .find(|source| source.id == id)
    })?;
    let stored: CutsDocument = serde_json::from_slice(snapshot.document(CUTS, topic.name)?.bytes).ok()?;
    (stored.topic_id == topic.id.to_string()).then_some(stored.cuts)
}
