//! Commits and aborts transactions.
//!
//! With transactions v2, a transaction has an epoch of its own. So a request with the current epoch ends the current
//! transaction, and one with the previous epoch repeats the end of the previous one:
//!
//! ```text
//!                                current epoch        previous epoch
//! state                          abort    commit      abort      commit
//! Ongoing                        aborts   commits     fenced     fenced
//! Empty                          aborts   invalid     fenced     fenced
//! PrepareAbort, CompleteAbort    aborts   invalid     succeeds   invalid
//! PrepareCommit, CompleteCommit  aborts   invalid     invalid    succeeds
//! ```
//! An abort without partitions raises the epoch, too: its client does not know whether the coordinator has any. Without
//! transactions v2, a repeated request looks like the first one, and succeeds if the outcome is the same.
//!
//! A timeout counts as an abort whose answer was lost. So with transactions v2, the client can abort and continue.

use super::super::reply::Answer;
use super::super::transaction_metadata::{CLIENT_EPOCH_MAX, TransactionMetadata};
use super::super::{EndTransaction, TransactionError, TransactionState};
use super::{Outcome, Shard};
use crate::ids::{Producer, ProducerEpoch, ProducerId, TransactionalId};

impl Shard {
    pub(super) fn end(&mut self, request: &EndTransaction, new_id: Option<ProducerId>) -> Outcome {
        let EndTransaction { transactional_id: id, producer, is_commit, version } = request;
        let latest = self.latest(id).ok_or(TransactionError::InvalidProducerIdMapping)?;
        let outcome = latest.state.outcome();
        let raises_epoch = version.raises_epoch();
        let is_retry = raises_epoch && outcome.is_some() && latest.previous_producer() == Some(*producer);
        if !is_retry {
            latest.check(*producer)?;
        }
        if latest.state != TransactionState::Ongoing {
            if is_retry || !raises_epoch {
                let continues = latest.client_producer();
                return match outcome == Some(*is_commit) {
                    true if is_retry && continues.epoch > CLIENT_EPOCH_MAX => self.move_to_new_id(id, new_id),
                    true => Ok(Some(Answer::Producer(continues))),
                    false => Err(TransactionError::InvalidState),
                };
            }
            if latest.state.is_decided() {
                return Ok(None);
            }
            if *is_commit {
                return Err(TransactionError::InvalidState);
            }
        }
        let needs_id = raises_epoch && latest.producer.epoch >= CLIENT_EPOCH_MAX;
        if needs_id && new_id.is_none() {
            return Ok(Some(Answer::NeedsProducerId));
        }
        let ended = latest.ended(*is_commit, *version, new_id.filter(|_| needs_id), self.now.wall_ms);
        let continues = ended.client_producer();
        self.write(id, Some(ended));
        Ok(Some(Answer::Producer(continues)))
    }

    /// Gives the client a new producer id after a timeout has used up the last epoch of the old one.
    fn move_to_new_id(&mut self, id: &TransactionalId, new_id: Option<ProducerId>) -> Outcome {
        let latest = self.latest(id).ok_or(TransactionError::InvalidProducerIdMapping)?;
        if latest.state.is_decided() {
            return Ok(None);
        }
        let Some(new_id) = new_id else { return Ok(Some(Answer::NeedsProducerId)) };
        let producer = Producer { id: new_id, epoch: ProducerEpoch(0) };
        let moved = TransactionMetadata { producer, last_update_ms: self.now.wall_ms, ..latest.clone() };
        self.write(id, Some(moved));
        Ok(Some(Answer::Producer(producer)))
    }
}
