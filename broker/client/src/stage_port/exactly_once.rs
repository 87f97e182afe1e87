//! Commits in transactions: the outputs, the position and the offsets of a commit take effect together or not at all
//! (KIP-447). The group's coordinator refuses the offsets of a member that no longer owns its partitions, and then the
//! transaction is aborted.

use millstream_port::{Commit, CommittedOffset, PortError};
use tokio::sync::watch;

use super::ClientPort;
use crate::LOG_TARGET;
use crate::backoff::Backoff;
use crate::config::RETRY_TIMEOUT;
use crate::error::ClientError;
use crate::producer::{PendingBatch, TransactionalProducer};

impl ClientPort {
    /// Commits in one transaction. If the brokers abort it, tries again with the next one.
    pub(super) async fn write_exactly_once(
        &self,
        producer: &mut TransactionalProducer,
        commit: Commit,
    ) -> Result<(), ClientError> {
        let Commit { outputs, position, offsets } = commit;
        let batches = PendingBatch::all(outputs.into_iter().chain(position))?;
        if self.commit_upstream(&batches, &offsets).await? {
            return Ok(());
        }
        let mut backoff = Backoff::new(RETRY_TIMEOUT);
        // A source waits for each of its commits, so followers would slow it down.
        let mut is_shared = !offsets.is_empty();
        loop {
            let tried = self.try_transaction(producer, &batches, &offsets, is_shared, &mut backoff).await;
            let Err(error) = tried else {
                if let Some(following) = &self.following {
                    following.reader.lock().note_commit(&offsets);
                }
                return Ok(());
            };
            is_shared = false;
            tracing::debug!(target: LOG_TARGET, error = &error as &dyn std::error::Error, "the transaction was not committed");
            // At once, because the open transaction holds up the consumers of its partitions.
            let is_fenced = producer.abort().await.is_err();
            // Otherwise, the stage would start again and again.
            if producer.is_fenced_by_its_abort() && matches!(error.to_port_error(), PortError::Fatal(_)) {
                return Err(error);
            }
            if is_fenced || error.has_old_epoch() {
                return Err(ClientError::TransactionLost(Box::new(error)));
            }
            if !error.is_abortable() || !backoff.wait_after(&error).await {
                return Err(error);
            }
        }
    }

    async fn try_transaction(
        &self,
        producer: &mut TransactionalProducer,
        batches: &[PendingBatch],
        offsets: &[CommittedOffset],
        is_shared: bool,
        backoff: &mut Backoff,
    ) -> Result<(), ClientError> {
        let owned = self.owner_of(offsets)?;
        let group_id = owned.as_ref().map(|_| self.group.config.group_id.as_str());
        let transaction = producer.begin(batches, group_id, backoff).await?;
        let store_offsets = async {
            match &owned {
                Some(owned) => self.commit_offsets(owned, offsets, Some(&transaction)).await,
                None => Ok(false),
            }
        };
        let write = producer.write(&self.cluster, batches.to_vec(), backoff);
        let (stored, has_offsets) = tokio::try_join!(write, store_offsets)?;
        // An empty transaction never began: skip EndTxn.
        if batches.is_empty() && !has_offsets {
            return Ok(());
        }
        let is_committed = watch::Sender::new(false);
        if is_shared {
            self.add_followers(producer, &stored, &is_committed).await?;
        }
        producer.commit(backoff).await?;
        is_committed.send_replace(true);
        Ok(())
    }
}
