//! Raises the limits of repartition topics when those of their inputs are raised, for a topic or for the whole cluster.
//! Otherwise such a topic would refuse or delete records that its input has. Limits are never lowered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_runtime::pipeline::Repartition;

use crate::backend::{Snapshot, TopicError};
use crate::dependencies::Dependencies;
use crate::stage_topics::repartition::{definition, rank};
use crate::stored::applied_specs;

/// The shortest time between two comparisons.
const INTERVAL: Duration = Duration::from_millis(500);

/// The limits that follow from the inputs, by repartition topic and key.
type Limits = BTreeMap<(String, String), i64>;

/// Follows the metadata until the node stops.
pub(crate) async fn follow(node: Arc<Dependencies>) {
    if node.topics.trims_topics() {
        return;
    }
    let mut watch = node.documents.watch();
    let mut before = limits(&node, &watch.snapshot());
    let follow = async {
        while watch.changed().await.is_some() {
            loop {
                tokio::time::sleep(INTERVAL).await;
                let now = limits(&node, &watch.snapshot());
                match raise(&node, &before, &now).await {
                    Ok(()) => {
                        before = now;
                        break;
                    }
                    Err(error) => {
                        tracing::debug!(%error, "can't raise a limit of a repartition topic now")
                    }
                }
            }
        }
    };
    node.stop.run_until_cancelled(follow).await;
}

fn limits(node: &Dependencies, snapshot: &Snapshot) -> Limits {
    let mut limits = Limits::new();
    let stages = applied_specs(snapshot).into_iter().flat_map(|spec| spec.stages);
    for writer in stages.filter(|stage| stage.repartition == Some(Repartition::Writer)) {
        let Some(topic) = writer.repartition_topic().filter(|topic| snapshot.topic(topic).is_some()) else {
            continue;
        };
        let inputs: Vec<&str> = writer.from.iter().map(|(input, _)| input.as_str()).collect();
        let config = definition(&node.snapshot(), &*node.topics, topic, &inputs, &[]).config.into_iter();
        limits.extend(config.filter_map(|(key, value)| Some(((topic.to_owned(), key), value.parse().ok()?))));
    }
    limits
}

/// Looks only at limits that have changed, so that a lower one which an administrator has set stays until then.
async fn raise(node: &Dependencies, before: &Limits, now: &Limits) -> Result<(), TopicError> {
    for ((topic, key), wanted) in now.iter().filter(|(of, limit)| before.get(*of) != Some(*limit)) {
        let has = node.topics.config(topic, key).and_then(|has| has.trim().parse().ok());
        if has.is_some_and(|has| rank(&has) < rank(wanted)) {
            node.topics.set_config(topic, [(key.clone(), wanted.to_string())].into(), false).await?;
        }
    }
    Ok(())
}
