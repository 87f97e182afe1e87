//! Finds the offsets from which new and changed stages and sinks would read.

use millstream_api::plan::{InputPlan, PartPlan, PartitionPlan, PlanAction};
use millstream_api::position::Position;
use millstream_client::{ClientError, Offsets, high_watermarks, retry};
use millstream_runtime::stage::TopicPartition;

use super::comparison::Comparison;
use crate::client_ids::RESET_CLIENT_ID;
use crate::dependencies::Dependencies;
use crate::offsets::{RETRY_TIME_MAX, group_client, partitions_of, reset_targets, start_of_new};
use crate::stored::document::PIPELINE;

const OFFSETS_TOPIC: &str = "__consumer_offsets";

impl Comparison<'_> {
    pub(super) async fn add_inputs(
        &self,
        node: &Dependencies,
        parts: &mut [PartPlan],
    ) -> Result<(), ClientError> {
        let cluster = node.cluster(RESET_CLIENT_ID);
        // The first question about a group would make a new cluster create the topic for offsets.
        let has_groups =
            self.snapshot.topic(OFFSETS_TOPIC).is_some() || self.snapshot.newest_document(PIPELINE) > 0;
        let before = self.before.as_ref().map(|(_, spec)| spec);
        for (part, stage) in parts.iter_mut().zip(&self.spec.stages) {
            let stays =
                matches!(part.action, PlanAction::Unchanged | PlanAction::Paused) && part.changes.is_empty();
            let is_rebuilt = self.document.rebuilds(stage.name_in_file());
            let is_inner = stage.shuffle_input().is_some() && (is_rebuilt || stage.piece.is_some());
            if stays || is_inner || stage.group.is_empty() {
                continue;
            }
            let group = group_client(&cluster, &stage.group);
            for (topic, _) in &stage.from {
                let partitions = partitions_of(&self.snapshot, [topic]);
                let mut input = InputPlan { topic: topic.clone(), ..InputPlan::default() };
                if !partitions.is_empty() {
                    let committed = match has_groups && !is_rebuilt {
                        true => retry(RETRY_TIME_MAX, || group.committed(&partitions)).await?,
                        false => Offsets::new(),
                    };
                    input.start = start_of_new(stage, before).filter(|_| committed.is_empty());
                    let starts =
                        reset_targets(&cluster, &partitions, input.start.unwrap_or(Position::Beginning))
                            .await?;
                    let ends = retry(RETRY_TIME_MAX, || high_watermarks(&cluster, &partitions)).await?;
                    let at =
                        |offsets: &Offsets, of: &TopicPartition| offsets.get(of).copied().unwrap_or_default();
                    input.partitions.extend(partitions.iter().zip(starts).map(|(of, start)| PartitionPlan {
                        partition: of.partition,
                        offset: at(&committed, of).max(start),
                        end: at(&ends, of),
                        is_committed: committed.contains_key(of),
                    }));
                }
                part.inputs.push(input);
            }
        }
        Ok(())
    }
}
