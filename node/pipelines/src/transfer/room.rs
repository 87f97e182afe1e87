//! Ends a checkpoint or a build before it fills a disk of this node, so that the running stages keep their room.

use std::sync::Arc;
use std::time::Duration;

use millstream_base::blocking::joined;
use tokio::time::sleep;

use crate::dependencies::Dependencies;
use crate::error::TransferError;

/// This much stays free, or a quarter of a smaller disk. A broker refuses records at a quarter of that, or at half.
const FREE_BYTES_MIN: u64 = 1 << 30;
const INTERVAL: Duration = Duration::from_millis(50);

/// Returns as soon as a disk is nearly full.
pub(crate) async fn until_short_of_room(node: &Dependencies) -> TransferError {
    loop {
        let (topics, stores) = (Arc::clone(&node.topics), Arc::clone(&node.state_stores));
        let looking = tokio::task::spawn_blocking(move || {
            let mut disks = topics.disk_spaces().into_iter().chain(stores.disk_space());
            disks.find(|(bytes, free_bytes)| *free_bytes < FREE_BYTES_MIN.min(bytes / 4))
        });
        if let Some((_, free_bytes)) = joined(looking.await) {
            return TransferError::Failed(format!(
                "a disk of node {} is nearly full, with {} MiB free: free space on it, or enlarge it",
                node.peers.own_id(),
                free_bytes >> 20
            ));
        }
        sleep(INTERVAL).await;
    }
}
