//! Raises the limits of repartition topics when those of their inputs are raised, for a topic or for the whole cluster.
//! Otherwise such a topic would refuse or delete records that its input has. Limits are never lowered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_runtime::pipeline::Repartition;
use tokio_util::sync::CancellationToken;

use crate::backend::{Documents, Snapshot, TopicError, Topics};
use crate::dependencies::Dependencies;
use crate::stage_topics::repartition::{RepartitionTopics, rank};
use crate::stored::applied_specs;

/// The shortest time between two comparisons.
const INTERVAL: Duration = Duration::from_millis(500);

/// The limits that follow from the inputs, by repartition topic and key.
type Limits = BTreeMap<(String, String), i64>;

pub(crate) struct InputLimits {
    documents: Arc<dyn Documents>,
    topics: Arc<dyn Topics>,
    repartition: RepartitionTopics,
}

impl InputLimits {
    pub(crate) fn new(dependencies: &Dependencies) -> Self {
        Self {
            documents: Arc::clone(&dependencies.documents),
            topics: Arc::clone(&dependencies.topics),
            repartition: RepartitionTopics::new(dependencies),
        }
    }

    /// Follows the metadata until the node stops.
    pub(crate) async fn follow(self, stop: CancellationToken) {
        if self.topics.trims_topics() {
            return;
        }
        let mut watch = self.documents.watch();
        let mut before = self.limits(&watch.snapshot());
        let follow = async {
            while watch.changed().await.is_some() {
                loop {
                    tokio::time::sleep(INTERVAL).await;
                    let now = self.limits(&watch.snapshot());
                    match self.raise(&before, &now).await {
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
        stop.run_until_cancelled(follow).await;
    }

    fn limits(&self, snapshot: &Snapshot) -> Limits {
        let mut limits = Limits::new();
        let stages = applied_specs(snapshot).into_iter().flat_map(|spec| spec.stages);
        for writer in stages.filter(|stage| stage.repartition == Some(Repartition::Writer)) {
            let Some(topic) = writer.repartition_topic().filter(|topic| snapshot.topic(topic).is_some())
            else {
                continue;
            };
            let inputs: Vec<&str> = writer.from.iter().map(|(input, _)| input.as_str()).collect();
            let config = self.repartition.definition(topic, &inputs, &[]).config.into_iter();
            limits.extend(
                config.filter_map(|(key, value)| Some(((topic.to_owned(), key), value.parse().ok()?))),
            );
        }
        limits
    }

    /// Looks only at limits that have changed, so that a lower one which an administrator has set stays until then.
    async fn raise(&self, before: &Limits, now: &Limits) -> Result<(), TopicError> {
        for ((topic, key), wanted) in now.iter().filter(|(of, limit)| before.get(*of) != Some(*limit)) {
            let has = self.topics.config(topic, key).and_then(|has| has.trim().parse().ok());
            if has.is_some_and(|has| rank(&has) < rank(wanted)) {
                self.topics.set_config(topic, [(key.clone(), wanted.to_string())].into(), false).await?;
            }
        }
        Ok(())
    }
}
