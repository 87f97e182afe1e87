//! Chooses the leader of an unclean election: the live replica whose log reaches furthest.
//!
//! A log that ends in a later leader epoch, or later in the same one, has all acknowledged records of the others. So with
//! `min.insync.replicas=2`, the loss of the last replica in sync costs no acknowledged record, if the others are alive.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::AdminError;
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

enum Answer {
    Ends(LogEndsAnswer),
    /// It does not know the request. The controller then takes the first live replica, as that release does.
    OlderRelease,
    /// It may be the only one with some records, so nobody is elected.
    Silent,
}

impl Broker {
    pub(crate) fn own_log_ends(&self, AskLogEnds(partitions): &AskLogEnds) -> LogEndsAnswer {
        let end_of = |id| {
            let log = &self.topics.replica(id)?.log;
            let (end, epochs) = (log.log_end_offset(), log.leader_epochs());
            // Retention may have deleted the last record.
            Some((epochs.epoch_at(Offset(end.0 - 1)).or(epochs.latest()), end))
        };
        LogEndsAnswer(partitions.iter().map(end_of).collect())
    }

    /// Returns for each partition the command that elects its longest live log. `image` must be current.
    pub(super) async fn unclean_elections(
        &self,
        image: &MetadataImage,
        partitions: &[TopicIdPartition],
    ) -> BTreeMap<TopicIdPartition, Result<Command, AdminError>> {
        let state_of = |id: &TopicIdPartition| image.topic_by_id(id.topic_id)?.partition(id.partition);
        let is_leaderless =
            |id: &TopicIdPartition| state_of(id).is_some_and(|state| image.leader_of(state).is_none());
        let question = AskLogEnds(partitions.iter().copied().filter(is_leaderless).collect());
        let replicas =
            question.0.iter().filter_map(state_of).flat_map(|state| state.replicas.iter().copied());
        let brokers = BTreeSet::from_iter(replicas.filter(|broker| image.is_alive(*broker)));
        let answers = join_all(brokers.iter().map(|broker| self.ask_log_ends(*broker, &question))).await;
        let mut elections =
            BTreeMap::from_iter(partitions.iter().map(|id| (*id, Err(AdminError::NoElectionNeeded))));
        for (at, id) in question.0.iter().enumerate() {
            let state = state_of(id).expect("it has no leader");
            let answers = brokers.iter().zip(&answers).filter(|(broker, _)| state.replicas.contains(broker));
            elections.insert(*id, election(*id, state.partition_epoch, at, answers));
        }
        elections
    }

    async fn ask_log_ends(&self, broker: BrokerId, question: &AskLogEnds) -> Answer {
        if broker == self.config.id() {
            return Answer::Ends(self.own_log_ends(question));
        }
        let Some(address) = self.metadata.address_of(broker) else { return Answer::Silent };
        match self.metadata.ask_within(&address, question, ANSWER_TIME_MAX).await {
            Ok(ends) => Answer::Ends(ends),
            Err(error) if error.is_unknown_request(AskLogEnds::API_KEY) => Answer::OlderRelease,
            Err(_) => Answer::Silent,
        }
    }
}

/// `at` is the partition's place in the answers of its live replicas.
fn election<'a>(
    TopicIdPartition { topic_id, partition }: TopicIdPartition,
    expected_partition_epoch: i32,
    at: usize,
    answers: impl Iterator<Item = (&'a BrokerId, &'a Answer)>,
) -> Result<Command, AdminError> {
    let mut logs = Vec::new();
    for (&broker, answer) in answers {
        match answer {
            Answer::Ends(LogEndsAnswer(ends)) => logs.push((broker, ends.get(at).copied().flatten())),
            Answer::OlderRelease => {
                return Ok(Command::ElectLeader { topic_id, partition, election: Election::Unclean });
            }
            Answer::Silent => return Err(AdminError::SilentReplica(broker)),
        }
    }
    let leader = longest(&logs).ok_or(AdminError::EligibleNotAvailable)?;
    // If the last leader has returned meanwhile, the partition has another epoch, and the change fails.
    let (leader, isr) = (Some(Some(leader)), Some(vec![leader]));
    Ok(Command::PartitionChange(PartitionChange {
        topic_id,
        partition,
        expected_partition_epoch,
        leader,
        isr,
        replicas: None,
    }))
}

fn longest(logs: &[(BrokerId, Option<LogEnd>)]) -> Option<BrokerId> {
    let (broker, end) = logs.iter().max_by_key(|(_, end)| *end)?;
    // A log that has begun again at its leader's first offset has no epoch. All records before it are deleted or tiered.
    let is_further =
        |other: &Option<LogEnd>| matches!((other, end), (Some((None, start)), Some((_, end))) if start > end);
    let restarted = logs.iter().filter(|(_, other)| is_further(other)).max_by_key(|(_, end)| *end);
    Some(restarted.map_or(*broker, |(broker, _)| *broker))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_epoch_wins_unless_a_log_begins_behind_it() {
        let log = |epoch: Option<i32>, end| Some((epoch.map(LeaderEpoch), Offset(end)));
        let second_wins = |one, other| {
            longest(&[(BrokerId(1), one), (BrokerId(2), other), (BrokerId(3), one)]) == Some(BrokerId(2))
        };
        assert!(second_wins(log(Some(3), 500), log(Some(3), 501)));
        assert!(second_wins(log(Some(3), 500), log(Some(4), 400)));
        assert!(second_wins(log(Some(3), 500), log(None, 1000)));
        assert!(second_wins(log(None, 500), log(Some(3), 500)));
        assert!(second_wins(None, log(None, 0)));
    }
}
