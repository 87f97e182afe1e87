//! Assigns producer ids from blocks that the controller allocates to this broker.
//!
//! The rest of a block is lost in a crash. It is not reused.

use std::ops::Range;

use parking_lot::Mutex;

use super::command::{Command, Response};
use super::handle::{Metadata, ProposeError};
use super::image::BrokerEpoch;
use crate::ids::ProducerId;

/// The number of ids in a block, as in Kafka.
const BLOCK_IDS: i32 = 1000;
/// The number of attempts to allocate a block. Each one may fail because a controller stops.
const ATTEMPTS_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct ProducerIds {
    /// Locked while a block is allocated, so that concurrent callers share one new block.
    block: tokio::sync::Mutex<Range<i64>>,
    epoch: Mutex<Option<BrokerEpoch>>,
}

impl ProducerIds {
    /// Sets the broker epoch for further allocations.
    pub(super) fn registered(&self, epoch: BrokerEpoch) {
        *self.epoch.lock() = Some(epoch);
    }

    pub(super) async fn next(&self, metadata: &Metadata) -> Result<ProducerId, ProposeError> {
        let mut block = self.block.lock().await;
        let mut attempts = 0;
        while block.is_empty() {
            attempts += 1;
            match self.allocate(metadata).await {
                Ok(next) => *block = next,
                // The block may have been allocated. Then it is lost, as in a crash.
                Err(ProposeError::Unknown(_)) if attempts < ATTEMPTS_MAX => {}
                Err(error) => return Err(error),
            }
        }
        let id = ProducerId(block.start);
        block.start += 1;
        Ok(id)
    }

    async fn allocate(&self, metadata: &Metadata) -> Result<Range<i64>, ProposeError> {
        let epoch = *self.epoch.lock();
        let broker_epoch = epoch.ok_or(ProposeError::NotRegistered)?;
        let broker_id = metadata.node_id();
        let command = Command::AllocateProducerIds { broker_id, broker_epoch, count: BLOCK_IDS };
        let Response::ProducerIds { first, count } = metadata.propose(command).await? else {
            unreachable!("apply answers an allocation with a block");
        };
        Ok(first.0..first.0 + i64::from(count))
    }
}
