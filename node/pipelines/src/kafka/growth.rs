//! Guards the readers of rows against partitions that other clients add.
//!
//! | the topic is | the reader |
//! | --- | --- |
//! | its input | waits until a [cut](millstream_runtime::growth) is stored |
//! | the input of an earlier stage, whose workers don't know that its records are rows | stops |

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use millstream_runtime::pipeline::{PipelineSpec, ordered_rows, unordered_inputs_before};
use millstream_runtime::stage::{PortError, PortRequest};
use uuid::Uuid;

use super::{KafkaBackend, to_json};
use crate::backend::{DocumentError, Documents as _, Topics as _};
use crate::stored::cuts::{FIRST_PARTITIONS, FirstPartitions, uncut_growth};
use crate::stored::find_spec;

/// The topics whose rows a task needs in their order.
#[derive(Default)]
pub struct OrderedTopics {
    pub inputs: Vec<String>,
    /// Those that other workers read for it.
    upstream: Vec<String>,
}

impl KafkaBackend {
    /// Finds these topics, and notes their partitions.
    pub fn ordered_topics<'a>(
        &'a self,
        task: &'a PortRequest,
    ) -> BoxFuture<'a, Result<OrderedTopics, PortError>> {
        Box::pin(async move {
            let snapshot = self.snapshot();
            let Some(spec) = find_spec(&snapshot, &task.pipeline) else {
                return Ok(OrderedTopics::default());
            };
            let stage =
                spec.stages.iter().find(|of| of.name == task.stage && ordered_rows(&[], &spec, of).is_some());
            let inputs = Vec::from_iter(stage.iter().flat_map(|of| &of.from).map(|(topic, _)| topic.clone()));
            for name in &inputs {
                let Some(topic) = snapshot.topic(name) else { continue };
                self.first_partitions(topic.name, topic.id, topic.partitions).await?;
            }
            let topics = OrderedTopics { upstream: self.unordered_upstream(&inputs).await, inputs };
            self.require_order(&topics, true).await.map(|()| topics)
        })
    }

    /// Fails if records that were fetched by now may be out of order. The partitions of the inputs must be up to date.
    pub fn require_order<'a>(
        &'a self,
        topics: &'a OrderedTopics,
        has_records: bool,
    ) -> BoxFuture<'a, Result<(), PortError>> {
        Box::pin(async move {
            if let Some(topic) =
                topics.inputs.iter().find(|topic| uncut_growth(&self.snapshot(), topic).is_some())
            {
                return Err(PortError::Unavailable(format!(
                    "{topic} has got more partitions, and their order is being stored"
                )));
            }
            if !has_records || topics.upstream.is_empty() {
                return Ok(());
            }
            let described = self.admin.describe(Some(&topics.upstream)).await;
            for (name, topic) in described.map_err(|error| PortError::Unavailable(error.to_string()))?.topics
            {
                if self.first_partitions(&name, topic.id, topic.partitions).await? < topic.partitions {
                    return Err(PortError::Fatal(format!(
                        "an older row could overwrite a newer one: {name} has got more partitions, and the pipeline that reads it \
                         does not know it as a table; write \"kind: table\" for it there, and fill an empty copy from a new \
                         output; or write \"read: events\" here if the order does not matter"
                    )));
                }
            }
            Ok(())
        })
    }

    async fn unordered_upstream(&self, inputs: &[String]) -> Vec<String> {
        // The writer of a compacted topic keeps the order by itself.
        let is_compacted =
            |topic: &str| self.config(topic, "cleanup.policy").is_some_and(|of| of.contains("compact"));
        let inputs = Vec::from_iter(inputs.iter().filter(|topic| !is_compacted(topic)));
        if inputs.is_empty() {
            return Vec::new();
        }
        self.update_upstream().await;
        let others: &[PipelineSpec] = &self.upstream();
        let found: BTreeSet<&str> =
            inputs.into_iter().flat_map(|topic| unordered_inputs_before(others, &[], topic)).collect();
        found.into_iter().map(str::to_owned).collect()
    }

    /// Returns the number of partitions that was noted for a topic. The first call notes the present one.
    async fn first_partitions(&self, topic: &str, id: Uuid, partitions: i32) -> Result<i32, PortError> {
        let (version, topic_id) = (self.snapshot().version(FIRST_PARTITIONS, topic), id.to_string());
        let noted: Option<FirstPartitions> = self.state().parse(FIRST_PARTITIONS, topic);
        if let Some(noted) = noted.filter(|noted| noted.topic_id == topic_id) {
            return Ok(noted.partitions);
        }
        match self
            .put(FIRST_PARTITIONS, topic, to_json(&FirstPartitions { topic_id, partitions }), Some(version))
            .await
        {
            // Another task has noted it at the same time.
            Ok(_) | Err(DocumentError::Conflict(_)) => Ok(partitions),
            Err(error) => Err(PortError::Unavailable(error.to_string())),
        }
    }
}
