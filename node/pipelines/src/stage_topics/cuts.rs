//! Stores the ends of a topic before it gets more partitions, and again when all producers know of them. Readers of rows
//! [keep their order](millstream_runtime::growth) with these cuts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_client::{high_watermarks, retry};
use millstream_runtime::growth::Cut;
use millstream_runtime::pipeline::{StageDefinition, ordered_rows};
use uuid::Uuid;

use crate::backend::Snapshot;
use crate::dependencies::Dependencies;
use crate::offsets::{partitions_of, source_of};
use crate::stored::applied_specs;
use crate::stored::cuts::{CUTS, CutsDocument, cuts_of};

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
    let snapshot = node.snapshot();
    let Some(before) = snapshot.partition_count(topic) else { return Ok(()) };
    if node.peers.cluster_level().current < LEVEL {
        return Ok(());
    }
    let specs = applied_specs(&snapshot);
    let all = specs.iter().flat_map(|spec| spec.stages.iter().map(move |stage| (spec, stage)));
    let ordered: Vec<_> =
        all.filter(|(spec, stage)| ordered_rows(spec, stage).is_some()).map(|of| of.1).collect();
    let reads = |stage: &StageDefinition, topic: &str| {
        stage
            .from
            .iter()
            .any(|(from, _)| source_of(&snapshot, from).is_some_and(|(source, _)| source == topic))
    };
    // A stage keeps the partitions of records only between topics with the same number, so the keys of such outputs move, too.
    let mut moved = BTreeMap::from([(topic, partitions)]);
    let mut pending = vec![topic];
    while let Some(input) = pending.pop() {
        let readers = ordered.iter().filter(|stage| reads(stage, input) && stage.shuffle_output().is_none());
        for (output, _) in readers.flat_map(|stage| &stage.to) {
            if let Some(count) =
                snapshot.partition_count(output).filter(|count| [before, partitions].contains(count))
                && count > 1
                && !moved.contains_key(output.as_str())
            {
                moved.insert(output, count);
                pending.push(output);
            }
        }
    }
    for (name, count) in moved {
        if let Err(error) = add_cut(node, name, count, false).await {
            if ordered.iter().any(|stage| reads(stage, topic)) {
                return Err(format!(
                    "its readers need the ends of {name}, which can't be stored now: {error}"
                ));
            }
            tracing::warn!(topic = name, error, "can't store the ends of a topic that gets more partitions");
        }
    }
    Ok(())
}

/// Returns the offsets from which the topics that stages read across cuts must keep their tombstones, by the topic's id. The old
/// partition of a moved key keeps a version for ever, and only the tombstone hides that from a rebuild.
pub fn lasting_tombstones(snapshot: &Snapshot) -> BTreeMap<Uuid, Vec<i64>> {
    let mut lasting = BTreeMap::new();
    if snapshot.documents(CUTS).next().is_none() {
        return lasting;
    }
    for spec in applied_specs(snapshot) {
        let ordered = spec.stages.iter().filter(|stage| ordered_rows(&spec, stage).is_some());
        for (topic, _) in ordered.flat_map(|stage| &stage.from) {
            let first = cuts_of(snapshot, topic).and_then(|cuts| cuts.0.into_iter().next());
            lasting.extend(first.zip(source_of(snapshot, topic)).map(|(first, (_, id))| (id, first.ends)));
        }
    }
    lasting
}

async fn add_cut(node: &Dependencies, topic: &str, partitions: i32, is_settled: bool) -> Result<(), String> {
    let snapshot = node.snapshot();
    let Some(topic_id) = snapshot.topic(topic).map(|topic| topic.id.to_string()) else { return Ok(()) };
    let (cluster, all) = (node.cluster(CLIENT_ID), partitions_of(&snapshot, [topic]));
    let ends = retry(ENDS_TIME_MAX, || high_watermarks(&cluster, &all)).await;
    let ends = ends.map_err(|error| error.to_port_error().to_string())?;
    let mut cuts = cuts_of(&snapshot, topic).unwrap_or_default();
    // A new leader can show a lower end for a moment, and cuts must not cross.
    let ends = all
        .iter()
        .map(|of| ends[of].max(cuts.0.last().map_or(0, |last| last.end_of(of.partition))))
        .collect();
    cuts.0.push(Cut { ends, partitions, is_settled, at_ms: node.clock.wall_ms() });
    let bytes = serde_json::to_vec(&CutsDocument { topic_id, cuts }).expect("numbers are JSON");
    let stored = node.documents.put(CUTS, topic, bytes, Some(snapshot.version(CUTS, topic))).await;
    stored.map(drop).map_err(|error| error.to_string())
}

/// Ends the phases in which keys move, and deletes the cuts of deleted topics, until the node stops.
pub(crate) async fn settle(node: Arc<Dependencies>) {
    let follow = async {
        loop {
            tokio::time::sleep(SETTLING_INTERVAL).await;
            let topics: Vec<String> =
                node.snapshot().documents(CUTS).map(|(name, _)| name.to_owned()).collect();
            for topic in topics {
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
    match cuts
        .0
        .last()
        .is_some_and(|last| !last.is_settled && node.clock.wall_ms() - last.at_ms > SETTLING_MS)
    {
        true => add_cut(node, topic, partitions, true).await,
        false => Ok(()),
    }
}
