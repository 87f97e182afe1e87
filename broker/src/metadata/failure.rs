//! Fatal failures of a broker: its storage fails, or it learns that it is not the member that it took itself for.

use parking_lot::Mutex;
use tokio::sync::watch;

use super::handle::Metadata;
use super::store::Store;
use crate::ids::{BrokerId, ClusterId};

/// The reason why this broker must stop.
pub(super) struct Failure {
    reason: watch::Sender<Option<String>>,
    /// The store, if this process has created the cluster in it. The lock is never held across an await.
    new_cluster: Mutex<Option<Store>>,
}

impl Failure {
    pub(super) fn new(new_cluster: Option<Store>) -> Self {
        Self { reason: watch::Sender::new(None), new_cluster: Mutex::new(new_cluster) }
    }

    /// Releases the store, so that its file can be closed.
    pub(super) fn release_store(&self) -> Option<Store> {
        self.new_cluster.lock().take()
    }
}

impl Metadata {
    /// Waits until this broker must stop, and returns the reason. Either Raft has stopped, because its storage failed
    /// or `shutdown` was called, or `fail` was called.
    pub(crate) async fn failed(&self) -> String {
        let mut reason = self.inner.failure.reason.subscribe();
        tokio::select! {
            biased;
            why = reason.wait_for(Option::is_some) => {
                why.ok().and_then(|why| why.clone()).unwrap_or_else(|| "the metadata is gone".to_owned())
            }
            why = self.raft_ended() => why,
        }
    }

    async fn raft_ended(&self) -> String {
        let mut metrics = self.raft().metrics();
        loop {
            let state = metrics.borrow_and_update().running_state.clone();
            match state {
                Err(error) => return error.to_string(),
                Ok(()) if metrics.changed().await.is_err() => return "raft is gone".to_owned(),
                Ok(()) => {}
            }
        }
    }

    /// Makes this broker stop, with a reason for the operator.
    pub(super) fn fail(&self, why: String) {
        self.inner.failure.reason.send_replace(Some(why));
    }

    /// Handles a peer of another cluster that expects one of its members at this address. If this broker has just
    /// created its own cluster, its disk was probably replaced, and clients of the other cluster would find an empty
    /// one. So the broker gives up the new cluster and refuses to start with this data directory again.
    pub(super) fn give_up_new_cluster(&self, other: ClusterId, by: BrokerId) {
        let me = self.node_id();
        if self.image().members().any(|member| member.id != me) {
            return;
        }
        let Some(store) = self.inner.failure.release_store() else { return };
        let why = format!(
            "this data directory was new, but broker {by} of cluster {other} expects broker {me} here. If the disk was replaced, \
             forget the old one there (`millstream cluster remove {me} --replaced`), empty this directory, and start with --join HOST:PORT of \
             broker {by}. If this is to be another cluster, use another address or --node-id"
        );
        let metadata = self.clone();
        self.spawn(Box::pin(async move {
            if let Err(error) = store.disown(why.clone()).await {
                tracing::error!(
                    %error,
                    "can't record why this broker stops: the next start may not show the reason"
                );
            }
            metadata.fail(why);
        }));
    }
}
