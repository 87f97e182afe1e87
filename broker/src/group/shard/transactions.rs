//! Ends the transactions in which producers have committed offsets.
//!
//! If a partition has several commits, the latest one counts. So the result of a transaction depends on all commits
//! before it ends. Its records are computed while no append is in flight, when the groups have the state of the log,
//! and are written before anything that is queued.
//!
//! If they take several appends, a crash in between does no harm. An offset whose transaction has not ended in the log
//! is still pending, and repeating the request ends the rest.

use std::collections::HashSet;

use super::super::writes::{Completion, Write, Writes};
use super::super::{GroupError, GroupId, GroupRecord, GroupState, OffsetKey, Reply};
use super::Shard;
use crate::coordinator::Token;
use crate::ids::TransactionEnd;

impl Shard {
    /// Ends the transaction after all earlier writes, which may contain its offsets.
    pub(super) fn end_transaction(&mut self, token: Token, end: TransactionEnd) {
        match self.producers.admit_end(&end, self.now.monotonic) {
            Ok(()) => self.writes.push(check_end(token, end)),
            Err(error) => self.reply(token, Reply::EndTransaction(Err(error))),
        }
    }

    /// Writes the offsets of the transactions that are ready to end, and answers the requests that have no offsets
    /// left. No append may be in flight.
    pub(super) fn write_ended_transactions(&mut self) {
        let mut writes = Vec::new();
        let mut ended = HashSet::new();
        for (token, end) in std::mem::take(&mut self.ready_to_end) {
            let offsets = match self.ended_offsets(end) {
                Ok(offsets) if !offsets.is_empty() => offsets,
                result => {
                    let reply = Reply::EndTransaction(result.map(|_| ()));
                    self.reply(token, reply);
                    continue;
                }
            };
            for (key, mut rest) in offsets {
                // If two transactions have an offset of the same partition, the result of the second depends on that of
                // the first. It is computed after this append.
                if ended.insert(key.clone()) {
                    while !rest.is_empty() {
                        let records = Writes::split_off_append(&mut rest);
                        let group_id = key.group_id.clone();
                        writes.push(Write { group_id, records, completion: Completion::Ended });
                    }
                }
            }
            writes.push(check_end(token, end));
        }
        if writes.is_empty() {
            return;
        }
        // Offsets that did not fit into the last append are computed again, because they may depend on the new ones.
        let queued = self.writes.drain().into_iter();
        let queued = queued.filter(|write| !matches!(write.completion, Completion::Ended));
        writes.into_iter().chain(queued).for_each(|write| self.writes.push(write));
    }

    /// Returns the records that end the transaction, for each of its offsets.
    fn ended_offsets(&self, end: TransactionEnd) -> Result<Vec<(OffsetKey, Vec<GroupRecord>)>, GroupError> {
        let mut ended = Vec::new();
        for key in self.producers.pending(end.producer.id) {
            let group = self.groups.get(&key.group_id).expect("a group with pending offsets exists");
            if group.state() == GroupState::Dead {
                // The offsets are deleted with the group, unless that fails. The caller tries again.
                return Err(GroupError::CoordinatorNotAvailable);
            }
            let records = group.offsets.pending.end(key, end);
            if !records.is_empty() {
                ended.push((key.clone(), records));
            }
        }
        Ok(ended)
    }
}

/// Returns a write that checks, after all earlier ones, whether the transaction has offsets left.
fn check_end(token: Token, end: TransactionEnd) -> Write {
    // The transaction may concern any number of groups. No group with members or transactions has the empty id.
    let group_id = GroupId::new("");
    Write { group_id, records: Vec::new(), completion: Completion::EndTransaction(token, end) }
}
