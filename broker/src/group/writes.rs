//! The groups' writes to `__consumer_offsets`, and their completions.

use std::collections::HashMap;

use super::static_member::ReplacedMember;
use super::{FetchOffsets, GenerationId, GroupError, GroupId, GroupRecord, MemberId, Reply};
use crate::coordinator::{self, AppendError, Token};
use crate::ids::TransactionEnd;

/// Records to append together, with their completion. A write without records completes after all earlier writes.
#[derive(Debug)]
pub(super) struct Write {
    pub(super) group_id: GroupId,
    pub(super) records: Vec<GroupRecord>,
    pub(super) completion: Completion,
}

/// The action after a write has succeeded or failed.
#[derive(Debug)]
pub(super) enum Completion {
    Nothing,
    /// Send this reply, or the matching error if the write has failed.
    Reply(Token, Reply),
    /// Send the generation's assignment to its members.
    Assignment {
        generation_id: GenerationId,
        assignment: HashMap<MemberId, bytes::Bytes>,
    },
    /// Answer a static member that has returned.
    StaticMember(Box<ReplacedMember>),
    /// Tell the consumer group, which has the requests that wait for its records.
    ConsumerGroup,
    /// Answer an offset fetch. The results of all earlier commits are known.
    Fetch(Token, FetchOffsets),
    /// End the transaction, or answer the request if no offsets are left to end. The results of all earlier commits are
    /// known.
    EndTransaction(Token, TransactionEnd),
    /// No action. The records end transactions, and an `EndTransaction` behind them checks the result.
    Ended,
    /// Write the dead group's next tombstones. The results of all earlier writes are known.
    Delete(Option<Token>),
    /// Remove the dead group. All of its tombstones are written.
    Deleted(Option<Token>),
}

/// The queued writes of one partition.
pub(super) type Writes = coordinator::Writes<Write>;

impl coordinator::Write for Write {
    type Key = GroupId;
    type Record = GroupRecord;

    fn key(&self) -> &GroupId {
        &self.group_id
    }

    fn records(&self) -> &[GroupRecord] {
        &self.records
    }

    fn size_bound(record: &GroupRecord) -> usize {
        record.size_bound()
    }

    fn is_awaited(&self) -> bool {
        !matches!(self.completion, Completion::Nothing | Completion::ConsumerGroup)
    }

    fn split_off_waiting(&mut self) -> Self {
        let (group_id, completion) = (self.group_id.clone(), self.completion.split_off_waiting());
        Self { group_id, records: Vec::new(), completion }
    }
}

impl Completion {
    /// Splits off the part that can be answered with a timeout before the append's result is known.
    fn split_off_waiting(&mut self) -> Self {
        match self {
            // The group stays dead until the result is known.
            Self::Delete(token) | Self::Deleted(token) => match token.take() {
                Some(token) => Self::Reply(token, Reply::DeleteGroup(Ok(()))),
                None => Self::Nothing,
            },
            Self::ConsumerGroup => Self::Nothing,
            _ => std::mem::replace(self, Self::Nothing),
        }
    }

    /// Returns the request that waits for this write, with its answer if the write has failed.
    pub(super) fn into_refusal(self, error: AppendError) -> Option<(Token, Reply)> {
        match self {
            Self::Reply(token, reply) => Some((token, reply.not_durable(error))),
            Self::Fetch(token, _) => {
                let error = match error.for_group() {
                    GroupError::CoordinatorNotAvailable => GroupError::UnstableOffsets,
                    error => error,
                };
                Some((token, Reply::FetchOffsets(Err(error))))
            }
            Self::EndTransaction(token, _) => Some((token, Reply::EndTransaction(Err(error.for_offsets())))),
            Self::Delete(token) | Self::Deleted(token) => {
                token.map(|token| (token, Reply::DeleteGroup(Err(error.for_group()))))
            }
            // These requests are parked in their group, which answers them.
            Self::Nothing
            | Self::Ended
            | Self::Assignment { .. }
            | Self::StaticMember(_)
            | Self::ConsumerGroup => None,
        }
    }
}
