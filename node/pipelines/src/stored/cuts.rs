//! The documents for the [cuts](millstream_runtime::growth) of a topic. They have the topic's name.

use millstream_runtime::growth::Cuts;
use millstream_runtime::stage::REPARTITION_PREFIX;
use serde::{Deserialize, Serialize};

use crate::backend::Snapshot;

pub(crate) const CUTS: &str = "topic-cuts";
/// The kind of the document of a topic on another cluster, where other clients add partitions without a cut.
pub(crate) const FIRST_PARTITIONS: &str = "topic-partitions";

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

/// The number of partitions that a topic had when a part began to read its rows in their order.
#[derive(Serialize, Deserialize)]
pub(crate) struct FirstPartitions {
    pub(crate) topic_id: String,
    pub(crate) partitions: i32,
}

fn first_partitions(snapshot: &Snapshot, topic: &str) -> Option<i32> {
    let stored: FirstPartitions =
        serde_json::from_slice(snapshot.document(FIRST_PARTITIONS, topic)?.bytes).ok()?;
    (stored.topic_id == snapshot.topic(topic)?.id.to_string()).then_some(stored.partitions)
}

/// Returns the number of partitions that the cuts of a topic lead to, and the present one, if that is higher.
pub(crate) fn uncut_growth(snapshot: &Snapshot, topic: &str) -> Option<(i32, i32)> {
    let (first, now) = (first_partitions(snapshot, topic)?, snapshot.partition_count(topic)?);
    let reached = cuts_of(snapshot, topic).map_or(first, |cuts| cuts.reach(first));
    (reached < now).then_some((reached, now))
}
