//! Stores the ends of a topic before it gets more partitions, and again when all producers know of them. Readers of rows
//! [keep their order](millstream_runtime::growth) with these cuts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_client::{high_watermarks, retry};
use millstream_runtime::growth::{Cut, Cuts};
use millstream_runtime::pipeline::ordered_rows;
use millstream_runtime::stage::TopicPartition;
use uuid::Uuid;

use crate::backend::Snapshot;
use crate::dependencies::Dependencies;
use crate::offsets::{group_client, partitions_of, source_of};
use crate::stored::applied_specs;
use crate::stored::cuts::{CUTS, CutsDocument, FIRST_PARTITIONS, cuts_of, uncut_growth};

const CLIENT_ID: &str = "millstream-cuts";
/// Below this level, no stage follows cuts.
const LEVEL: i32 = 5;
/// A client waits for this, so it must be shorter than its timeout.
const ENDS_TIME_MAX: Duration = Duration::from_secs(5);
/// Java and librdkafka read the number of partitions every 5 minutes, and Sarama every 10.
const SETTLING_MS: i64 = 15 * 60_000;
const SETTLING_INTERVAL: Duration = Duration::from_secs(10);

/// Stores the cuts for a topic that is about to get this many partitions. Fails only if an applied stage needs them.
pub(crate) async fn before_growth(node: &Dependencies, topic: &str, partitions: i32) -> Result<(), String> {
    add_late_cut(node, topic).await?;
    let snapshot = node.snapshot();
    if snapshot.topic(topic).is_none() || node.peers.cluster_level().current < LEVEL {
        return Ok(());
    }
    let stored =
        async { add_cut(node, &snapshot, topic, (ends_of(node, topic).await?, partitions), false).await };
    let Err(error) = stored.await else { return Ok(()) };
    if !ordered_groups(&snapshot, topic).is_empty() {
        return Err(format!("its readers need the ends of {topic}, which can't be stored now: {error}"));
    }
    tracing::warn!(topic, error, "can't store the ends of a topic that gets more partitions");
    Ok(())
}

/// Returns the groups of the parts that read a topic, or a view of it, in the order of its rows.
fn ordered_groups(snapshot: &Snapshot, topic: &str) -> Vec<String> {
    let specs = applied_specs(snapshot);
    let is_topic = |from: &str| source_of(snapshot, from).is_some_and(|(source, _)| source == topic);
    let all = specs.iter().flat_map(|spec| spec.stages.iter().map(move |stage| (spec, stage)));
    all.filter(|(spec, stage)| {
        stage.from.iter().any(|(from, _)| is_topic(from)) && ordered_rows(&specs, spec, stage).is_some()
    })
    .map(|(_, stage)| stage.group.clone())
    .collect()
}

/// Returns the offsets from which the topics with cuts must keep their tombstones, by the topic's id. The old partition of a
/// moved key keeps a version for ever, and only the tombstone hides that from a rebuild or a new reader.
pub fn lasting_tombstones(snapshot: &Snapshot) -> BTreeMap<Uuid, Vec<i64>> {
    let lasting = |(topic, _)| {
        let first = cuts_of(snapshot, topic).filter(Cuts::may_split_keys)?.0.into_iter().next()?;
        Some((snapshot.topic(topic)?.id, first.ends))
    };
    snapshot.documents(CUTS).filter_map(lasting).collect()
}

async fn ends_of(node: &Dependencies, topic: &str) -> Result<Vec<i64>, String> {
    let (cluster, all) = (node.cluster(CLIENT_ID), partitions_of(&node.snapshot(), [topic]));
    let ends = retry(ENDS_TIME_MAX, || high_watermarks(&cluster, &all)).await;
    let ends = ends.map_err(|error| error.to_port_error().to_string())?;
    Ok(all.iter().map(|of| ends[of]).collect())
}

/// Fails if the topic's cuts have changed since the snapshot.
async fn add_cut(
    node: &Dependencies,
    snapshot: &Snapshot,
    topic: &str,
    (ends, partitions): (Vec<i64>, i32),
    is_settled: bool,
) -> Result<(), String> {
    let Some(topic_id) = snapshot.topic(topic).map(|topic| topic.id.to_string()) else { return Ok(()) };
    let mut cuts = cuts_of(snapshot, topic).unwrap_or_default();
    // A new leader can show a lower end for a moment, and cuts must not cross.
    let least = |partition| cuts.0.last().map_or(0, |last| last.end_of(partition));
    let ends = (0..).zip(ends).map(|(partition, end)| end.max(least(partition))).collect();
    cuts.0.push(Cut { ends, partitions, is_settled, at_ms: node.clock.wall_ms() });
    let bytes = serde_json::to_vec(&CutsDocument { topic_id, cuts }).expect("numbers are JSON");
    let stored = node.documents.put(CUTS, topic, bytes, Some(snapshot.version(CUTS, topic))).await;
    stored.map(drop).map_err(|error| error.to_string())
}

/// Stores a cut for the partitions that another client has added. The readers wait since then, so all that they have
/// committed is older.
async fn add_late_cut(node: &Dependencies, topic: &str) -> Result<(), String> {
    let snapshot = node.snapshot();
    let Some((before, partitions)) = uncut_growth(&snapshot, topic) else { return Ok(()) };
    let mut old = partitions_of(&snapshot, [topic]);
    old.retain(|of| of.partition < before);
    let mut commits = Vec::new();
    for group in ordered_groups(&snapshot, topic) {
        let group = group_client(&node.cluster(CLIENT_ID), &group);
        let committed = retry(ENDS_TIME_MAX, || group.last_committed(&old)).await;
        commits.push(committed.map_err(|error| error.to_port_error().to_string())?);
    }
    let end = |of: &TopicPartition| {
        commits.iter().map(|all| all.get(of).map_or(0, |(offset, _)| *offset)).min().unwrap_or(0)
    };
    add_cut(node, &snapshot, topic, (old.iter().map(end).collect(), partitions), false).await
}

/// Adds late cuts, ends the phases in which keys move, and deletes the cuts of deleted topics, until the node stops.
pub(crate) async fn settle(node: Arc<Dependencies>) {
    let follow = async {
        loop {
            tokio::time::sleep(SETTLING_INTERVAL).await;
            let names =
                |kind| Vec::from_iter(node.snapshot().documents(kind).map(|(name, _)| name.to_owned()));
            for topic in names(FIRST_PARTITIONS) {
                if let Err(error) = add_late_cut(&node, &topic).await {
                    tracing::debug!(topic, error, "can't store a cut for added partitions now");
                }
            }
            for topic in names(CUTS) {
                if let Err(error) = settle_topic(&node, &topic).await {
                    // All nodes try it, and another one may have been faster.
                    tracing::debug!(topic, error, "can't update the cuts of a topic now");
                }
            }
        }
    };
    node.stop.run_until_cancelled(follow).await;
}

async fn settle_topic(node: &Dependencies, topic: &str) -> Result<(), String> {
    let snapshot = node.snapshot();
    let Some((cuts, partitions)) = cuts_of(&snapshot, topic).zip(snapshot.partition_count(topic)) else {
        // A broker that has just started may leave a topic out of its answer to a worker.
        if node.connector.is_external() {
            return Ok(());
        }
        let deleted = node.documents.delete(CUTS, topic, Some(snapshot.version(CUTS, topic))).await;
        return deleted.map_err(|error| error.to_string());
    };
    // Partitions that have no cut yet move keys again.
    if uncut_growth(&snapshot, topic).is_some() {
        return Ok(());
    }
    match cuts
        .0
        .last()
        .is_some_and(|last| !last.is_settled && node.clock.wall_ms() - last.at_ms > SETTLING_MS)
    {
        true => add_cut(node, &snapshot, topic, (ends_of(node, topic).await?, partitions), true).await,
        false => Ok(()),
    }
}
