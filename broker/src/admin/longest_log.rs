//! Chooses the leader of an unclean election: the live replica whose log reaches furthest.
//!
//! A log that ends in a later leader epoch, or later in the same one, has all acknowledged records of the others. So with
//! `min.insync.replicas=2`, the loss of the last replica in sync costs no acknowledged record, if the others are alive.

use std::time::Duration;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::broker::Broker;
use crate::ids::{BrokerId, LeaderEpoch, Offset, TopicIdPartition};
use crate::metadata::{Command, Election, MetadataImage, PartitionChange};
use crate::peer::{Call as _, calls};

const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

/// The leader epoch of a log's last record, and its end offset.
type LogEnd = (Option<LeaderEpoch>, Offset);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AskLogEnds(pub(crate) Vec<TopicIdPartition>);

/// Has an item for each partition, which is `None` if the broker has no log of it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LogEndsAnswer(Vec<Option<LogEnd>>);

calls! {
    AskLogEnds -> LogEndsAnswer;
}

/// The ends of the live replicas of some partitions.
pub(super) struct LogEnds {
    /// In their order.
    partitions: Vec<TopicIdPartition>,
    /// Is `None` if a broker of an older release can't tell them.
    by_broker: Option<Vec<(BrokerId, LogEndsAnswer)>>,
}

impl Broker {
    pub(crate) fn own_log_ends(&self, AskLogEnds(partitions): &AskLogEnds) -> LogEndsAnswer {
        let end_of = |id| {
            let log = &self.topics.replica(id)?.log;
            let end = log.log_end_offset();
            Some((log.leader_epochs().epoch_at(Offset(end.0 - 1)), end))
        };
        LogEndsAnswer(partitions.iter().map(end_of).collect())
    }

    /// Fails with a live replica that does not answer, because it may be the only one with some records.
    pub(super) async fn log_ends(
        &self,
        image: &MetadataImage,
        mut partitions: Vec<TopicIdPartition>,
    ) -> Result<LogEnds, BrokerId> {
        partitions.sort_unstable();
        let question = AskLogEnds(partitions);
        let has_replica = |broker: &BrokerId| {
            let mut states =
                question.0.iter().filter_map(|id| image.topic_by_id(id.topic_id)?.partition(id.partition));
            states.any(|state| image.leader_of(state).is_none() && state.replicas.contains(broker))
        };
        let question = &question;
        let ask = |broker: BrokerId| async move {
            if broker == self.config.id() {
                return Ok(Some((broker, self.own_log_ends(question))));
            }
            let address = self.metadata.address_of(broker).ok_or(broker)?;
            match self.metadata.ask_within(&address, question, ANSWER_TIME_MAX).await {
                Ok(answer) => Ok(Some((broker, answer))),
                Err(error) if error.is_unknown_request(AskLogEnds::API_KEY) => Ok(None),
                Err(_) => Err(broker),
            }
        };
        let brokers = Vec::from_iter(image.alive_brokers().map(|broker| broker.id).filter(has_replica));
        let by_broker = try_join_all(brokers.into_iter().map(ask)).await?.into_iter().collect();
        Ok(LogEnds { partitions: question.0.clone(), by_broker })
    }
}

impl LogEnds {
    /// Returns the command that elects a leader. If this image shows no choice, the controller decides.
    pub(super) fn election(&self, image: &MetadataImage, id: TopicIdPartition) -> Command {
        let TopicIdPartition { topic_id, partition } = id;
        let longest = || {
            let state = image
                .topic_by_id(topic_id)?
                .partition(partition)
                .filter(|of| image.leader_of(of).is_none())?;
            let at = self.partitions.binary_search(&id).ok()?;
            let replicas =
                self.by_broker.iter().flatten().filter(|(broker, _)| state.replicas.contains(broker));
            let (leader, _) =
                replicas.max_by_key(|(_, LogEndsAnswer(ends))| ends.get(at).copied().flatten())?;
            Some(Command::PartitionChange(PartitionChange {
                topic_id,
                partition,
                // If the last leader has returned meanwhile, the election fails.
                expected_partition_epoch: state.partition_epoch,
                leader: Some(Some(*leader)),
                isr: Some(vec![*leader]),
                replicas: None,
            }))
        };
        longest().unwrap_or(Command::ElectLeader { topic_id, partition, election: Election::Unclean })
    }
}
