//! The outcomes of batches, and what they mean for later batches of the same partitions.

use std::collections::HashSet;

use millstream_port::TopicPartition;
use millstream_wire::ErrorCode;

use super::pending_batch::PendingBatch;
use crate::error::ClientError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The batch waits for the next round.
    Unsent,
    Written,
    /// The batch is sent again unchanged. If it was written, the leader recognises it.
    Retry,
    /// The leader does not accept it as the next batch of this producer.
    SequenceBroken,
    /// The batch can never be written.
    Refused,
}

impl Outcome {
    pub(super) fn of(error: &ClientError) -> Self {
        match error {
            ClientError::PartitionRefused {
                code:
                    ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
                    | ErrorCode::UNKNOWN_PRODUCER_ID
                    | ErrorCode::INVALID_PRODUCER_EPOCH
                    | ErrorCode::PRODUCER_FENCED,
                ..
            } => Self::SequenceBroken,
            error if error.is_retriable() => Self::Retry,
            _ => Self::Refused,
        }
    }
}

/// The result of a round of requests.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Evaluation {
    pub(super) written: Vec<bool>,
    /// The partitions whose batches need a new producer.
    pub(super) broken: HashSet<TopicPartition>,
}

pub(super) fn evaluate(pending: &[PendingBatch], outcomes: &[Outcome]) -> Evaluation {
    evaluate_partitions(pending.iter().map(|batch| &batch.partition), outcomes)
}

fn evaluate_partitions<'a>(
    partitions: impl Iterator<Item = &'a TopicPartition>,
    outcomes: &[Outcome],
) -> Evaluation {
    let mut missing: HashSet<&TopicPartition> = HashSet::new();
    let mut broken = HashSet::new();
    for (partition, outcome) in partitions.zip(outcomes) {
        match outcome {
            // If an earlier batch seems to be missing, only its answer was lost. The retry will show that.
            Outcome::Written => {}
            // After a missing batch, a broken sequence is expected.
            Outcome::SequenceBroken => {
                if missing.insert(partition) {
                    broken.insert(partition.clone());
                }
            }
            Outcome::Unsent | Outcome::Retry | Outcome::Refused => {
                missing.insert(partition);
            }
        }
    }
    let written = outcomes.iter().map(|outcome| *outcome == Outcome::Written).collect();
    Evaluation { written, broken }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Batches are a letter for the partition and one for the outcome: written, again, broken, unsent.
    fn broken(batches: &str) -> bool {
        let batches = batches.split_whitespace().map(|batch| batch.split_at(1));
        let (partitions, outcomes): (Vec<_>, Vec<_>) = batches
            .map(|(partition, outcome)| {
                let outcome = match outcome {
                    "w" => Outcome::Written,
                    "a" => Outcome::Retry,
                    "b" => Outcome::SequenceBroken,
                    _ => Outcome::Unsent,
                };
                (TopicPartition { topic: partition.into(), partition: 0 }, outcome)
            })
            .unzip();
        !evaluate_partitions(partitions.iter(), &outcomes).broken.is_empty()
    }

    #[test]
    fn a_sequence_is_broken_only_without_a_missing_batch() {
        assert!(!broken("xw xw yw"));
        assert!(!broken("xw xa xb xb"), "those behind a missing batch are out of order");
        assert!(!broken("xa yw xu"));
        assert!(broken("xb"));
        assert!(broken("xw xb xb"));
        assert!(broken("xa yb"), "the missing batch is in another partition");
        assert!(!broken("xa xw"), "its answer was lost");
    }

    #[test]
    fn errors_have_different_outcomes() {
        let outcome = |code| {
            let partition = TopicPartition { topic: "t".into(), partition: 0 };
            let key = millstream_wire::ApiKey::Produce;
            Outcome::of(&ClientError::PartitionRefused { key, partition, code, detail: String::new() })
        };
        assert_eq!(outcome(ErrorCode::NOT_LEADER_OR_FOLLOWER), Outcome::Retry);
        assert_eq!(outcome(ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND), Outcome::Retry);
        assert_eq!(outcome(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER), Outcome::SequenceBroken);
        assert_eq!(outcome(ErrorCode::UNKNOWN_PRODUCER_ID), Outcome::SequenceBroken);
        assert_eq!(outcome(ErrorCode::MESSAGE_TOO_LARGE), Outcome::Refused);
        assert_eq!(outcome(ErrorCode::TOPIC_AUTHORIZATION_FAILED), Outcome::Refused);
    }
}
