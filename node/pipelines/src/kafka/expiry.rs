//! Stops a stage whose committed offsets are gone. Kafka deletes them when their group has had no member for
//! `offsets.retention.minutes`. The stage would begin again with the oldest record, and write its outputs twice.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use millstream_client::{ClientError, retry};
use millstream_runtime::stage::{PortError, PortRequest};
use uuid::Uuid;

use super::{KafkaBackend, RETRY_TIME_MAX, text_of, to_json};
use crate::backend::{Documents as _, TopicInfo};
use crate::offsets::partitions_of;
use crate::stored::applied_specs;

/// The kind of the document with the ids of the topics in which a group has committed offsets. It has the group's name.
const COMMITTED: &str = "committed-topics";

impl KafkaBackend {
    /// Notes the topics in which the groups of the pipeline have offsets.
    pub(super) async fn note_offsets(&self) -> Result<(), String> {
        let snapshot = self.snapshot();
        for stage in applied_specs(&snapshot).into_iter().flat_map(|spec| spec.stages) {
            let noted: BTreeSet<Uuid> = self.state().parse(COMMITTED, &stage.group).unwrap_or_default();
            let mut committed = BTreeSet::new();
            let inputs: Vec<TopicInfo<'_>> =
                stage.from.iter().filter_map(|(name, _)| snapshot.topic(name)).collect();
            for input in inputs {
                if noted.contains(&input.id)
                    || self.has_offsets(&stage.group, input.name).await.map_err(text_of)?
                {
                    committed.insert(input.id);
                }
            }
            if !committed.is_subset(&noted) {
                let put = self.put(COMMITTED, &stage.group, to_json(&committed), None).await;
                put.map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }

    /// Returns an error if the group of a task has had offsets in one of its topics, and has none now.
    pub fn check_offsets<'a>(&'a self, task: &'a PortRequest) -> BoxFuture<'a, Result<(), PortError>> {
        Box::pin(async move {
            let PortRequest { pipeline, stage, group, from, .. } = task;
            let noted: BTreeSet<Uuid> = self.state().parse(COMMITTED, group).unwrap_or_default();
            let is_noted =
                |topic: &str| self.state().topics.get(topic).is_some_and(|of| noted.contains(&of.id));
            for topic in from.iter().filter(|topic| is_noted(topic)) {
                let has_offsets = retry(RETRY_TIME_MAX, || self.has_offsets(group, topic)).await;
                if has_offsets.map_err(|error| error.to_port_error())? {
                    continue;
                }
                // The topic may have been created again just now.
                self.describe_followed().await.map_err(|error| PortError::Unavailable(error.to_string()))?;
                if is_noted(topic) {
                    return Err(PortError::Fatal(format!(
                        "the offsets of group {group} in topic {topic} have expired or were deleted, so {stage} would \
                         write its outputs again; say where it continues: `millstream pipeline pause {pipeline}`, \
                         `millstream pipeline reset {pipeline} --to POSITION`, `millstream pipeline resume {pipeline}`"
                    )));
                }
            }
            Ok(())
        })
    }

    async fn has_offsets(&self, group: &str, topic: &str) -> Result<bool, ClientError> {
        let partitions = partitions_of(&self.snapshot(), [topic]);
        Ok(!self.group(group).last_committed(&partitions).await?.is_empty())
    }
}
