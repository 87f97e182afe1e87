//! Starts a producer: gives it an epoch that fences all earlier ones, and aborts their transaction.

use super::super::config::IDS_MAX;
use super::super::reply::Answer;
use super::super::transaction_metadata::{CLIENT_EPOCH_MAX, TransactionMetadata};
use super::super::{InitProducer, TransactionError, TransactionState};
use super::{Outcome, Shard};
use crate::ids::{Producer, ProducerEpoch, ProducerId};

impl Shard {
    pub(super) fn init_producer(&mut self, request: &InitProducer, new_id: Option<ProducerId>) -> Outcome {
        if !(1..=self.config.max_timeout_ms).contains(&request.timeout_ms) {
            return Err(TransactionError::InvalidTimeout);
        }
        let (id, now_ms) = (&request.transactional_id, self.now.wall_ms);
        let mut current = None;
        if let Some(latest) = self.latest(id) {
            let is_retry = request.current.is_some() && request.current == latest.previous_producer();
            if !is_retry && request.current.is_some_and(|current| current != latest.client_producer()) {
                return Err(TransactionError::ProducerFenced);
            }
            if latest.state == TransactionState::Ongoing {
                let aborted = match request.current {
                    // The client itself gives up its transaction. It continues with the raised epoch.
                    Some(_) => latest.given_up(now_ms),
                    None => latest.fenced(now_ms),
                };
                self.write(id, Some(aborted));
                return self.init_producer(request, new_id);
            }
            if latest.state.is_decided() {
                return Ok(None);
            }
            current = Some((latest.producer, is_retry));
        } else if !self.transactions.contains_key(id) && self.transactions.len() >= IDS_MAX {
            tracing::warn!(%id, "refusing a transactional id: this partition has {IDS_MAX} of them");
            return Err(TransactionError::CoordinatorNotAvailable);
        }
        let producer = match (current, new_id) {
            // The answer to the first request was lost, or the transaction has timed out.
            (Some((producer, true)), _) if producer.epoch <= CLIENT_EPOCH_MAX => producer,
            (Some((Producer { id, epoch }, false)), _) if epoch < CLIENT_EPOCH_MAX => {
                Producer { id, epoch: ProducerEpoch(epoch.0 + 1) }
            }
            (_, Some(id)) => Producer { id, epoch: ProducerEpoch(0) },
            (_, None) => return Ok(Some(Answer::NeedsProducerId)),
        };
        let initialized = TransactionMetadata {
            previous_producer_id: request.current.map(|current| current.id),
            ..TransactionMetadata::new(producer, request.timeout_ms, now_ms)
        };
        self.write(id, Some(initialized));
        Ok(Some(Answer::Producer(producer)))
    }
}
