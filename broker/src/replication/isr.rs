//! Proposes ISR changes for the partitions that this broker leads. The controller decides.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::metadata::{Command, Metadata, PartitionChange, Rejection, Response};
use crate::partition::{IsrOutcome, IsrProposal, LocalTopics, Partition};

/// Interval between checks for ISR changes.
const INTERVAL: Duration = Duration::from_millis(100);
/// Limit of changes in one request to the controller.
const PROPOSALS_MAX: usize = 512;
/// Timeout of a request. The controller may still apply a change after it.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);
/// A follower may lag for this many commits of its leader, but no longer than Kafka allows by default.
const LAG_COMMITS: u32 = 10;
const SLOW_LAG_TIME_MAX: Duration = Duration::from_secs(30);

/// Proposes ISR changes until the broker stops.
pub(crate) async fn keep_isr(
    topics: Arc<LocalTopics>,
    metadata: Metadata,
    lag_time_max: Duration,
    stopping: CancellationToken,
) {
    while stopping.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
        let mut proposals = Vec::new();
        for topic in topics.replicated() {
            for partition in topic.partitions() {
                // A follower needs several commits to catch up. If all disks are slow, the configured limit would leave the
                // leader alone in the ISR, and no replica could take over from it.
                let commits_time = (partition.log.last_commit_time() * LAG_COMMITS).min(SLOW_LAG_TIME_MAX);
                if let Some(proposal) = partition.propose_isr(lag_time_max.max(commits_time)) {
                    proposals.push((Arc::clone(partition), proposal));
                }
            }
        }
        for chunk in proposals.chunks(PROPOSALS_MAX) {
            if stopping.run_until_cancelled(propose(&metadata, chunk)).await.is_none() {
                return;
            }
        }
    }
}

async fn propose(metadata: &Metadata, proposals: &[(Arc<Partition>, IsrProposal)]) {
    let proposed = metadata
        .propose_all(proposals.iter().map(|(partition, proposal)| command(partition, proposal)).collect());
    let answers = tokio::time::timeout(ANSWER_TIME_MAX, proposed).await;
    for (at, (partition, proposal)) in proposals.iter().enumerate() {
        let answer =
            answers.as_ref().ok().and_then(|answers| answers.as_ref().ok()).map(|answers| &answers[at]);
        partition.isr_settled(proposal.expected_partition_epoch, outcome(partition, answer));
    }
}

pub(super) fn command(partition: &Partition, proposal: &IsrProposal) -> Command {
    let id = partition.log.topic_id_partition();
    Command::PartitionChange(PartitionChange {
        topic_id: id.topic_id,
        partition: id.partition,
        expected_partition_epoch: proposal.expected_partition_epoch,
        leader: None,
        isr: Some(proposal.isr.clone()),
        replicas: None,
    })
}

/// Converts the controller's answer; none means that it was lost.
pub(super) fn outcome(partition: &Partition, answer: Option<&Result<Response, Rejection>>) -> IsrOutcome {
    match answer {
        Some(Ok(_) | Err(Rejection::StalePartitionEpoch { .. })) => IsrOutcome::Changed,
        Some(Err(error)) => {
            tracing::debug!(partition = %partition.id, %error, "the ISR stays as it is");
            IsrOutcome::Refused
        }
        None => IsrOutcome::Unknown,
    }
}
