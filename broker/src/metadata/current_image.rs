//! The image with every change that the cluster has committed.
//!
//! A broker's image is usually a moment behind. After the broker was suspended, it may be far behind, and no clock tells
//! that reliably. So the controller asks a majority whether it still leads, and names the last entry that is committed.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::handle::Metadata;
use super::image::MetadataImage;
use crate::peer::calls;

/// The time limit for the controller's answer, and for the entries up to its index.
const CURRENT_IMAGE_TIME_MAX: Duration = Duration::from_secs(2);

/// A request for the index of the last committed entry.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct AskCommitted;

/// The index; `None` if the receiver is not the controller, or no majority confirms that it is.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CommittedAnswer(pub(super) Option<u64>);

calls! {
    AskCommitted -> CommittedAnswer;
}

impl Metadata {
    /// Returns an image with all changes that were committed before this call. Returns `None` if no controller confirms
    /// one in time.
    pub(crate) async fn current_image(&self) -> Option<Arc<MetadataImage>> {
        let current = async {
            let committed = self.ask_committed().await?;
            let mut published = self.published();
            let current = published.wait_for(|now| now.applied_index >= Some(committed)).await.ok()?;
            Some(Arc::clone(&current.image))
        };
        tokio::time::timeout(CURRENT_IMAGE_TIME_MAX, current).await.ok()?
    }

    async fn ask_committed(&self) -> Option<u64> {
        let controller = self.controller()?;
        if controller == self.node_id() {
            return self.committed_here().await;
        }
        let address = self.address_of(controller)?;
        self.ask_controller(controller, &address, &AskCommitted).await.ok()?.0
    }

    /// Returns the index of the last committed entry, if a majority confirms that this broker is the controller.
    pub(super) async fn committed_here(&self) -> Option<u64> {
        let confirmed = tokio::time::timeout(CURRENT_IMAGE_TIME_MAX, self.raft().get_read_log_id()).await;
        let (committed, _) = confirmed.ok()?.ok()?;
        Some(committed?.index)
    }
}
