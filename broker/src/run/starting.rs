//! The reason why a broker has not started yet, for requests that come before it serves.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::admin::list;
use crate::metadata::Metadata;

/// Follows one start. Clones share its state.
#[derive(Clone, Default)]
pub struct Starting(Arc<Mutex<Phase>>);

#[derive(Clone, Default)]
enum Phase {
    #[default]
    Opening,
    /// The broker looks for the cluster that it is to join. The text has the reason why it has not found it.
    Looking(String),
    Joining(Metadata),
    /// The broker is in a new cluster that lacks some of its seeds.
    Forming(Metadata, Vec<String>),
}

impl Starting {
    pub(super) fn retries_after(&self, why: &dyn std::fmt::Display) {
        *self.0.lock() = Phase::Looking(why.to_string());
    }

    pub(super) fn joins(&self, metadata: &Metadata) {
        *self.0.lock() = Phase::Joining(metadata.clone());
    }

    pub(super) fn forms(&self, metadata: &Metadata, seeds: &[String]) {
        *self.0.lock() = Phase::Forming(metadata.clone(), seeds.to_vec());
    }

    /// Returns what the broker does or waits for, in words that follow "it". Takes a second if other brokers can't be
    /// reached.
    pub fn waits_for(&self) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let phase = self.0.lock().clone();
            let metadata = match phase {
                Phase::Opening => return "opens its data directory".to_owned(),
                Phase::Looking(why) => return format!("waits for the cluster: {why}"),
                Phase::Joining(metadata) => metadata,
                Phase::Forming(metadata, seeds) => {
                    let alive: Vec<_> = metadata.image().alive_brokers().map(|broker| broker.id).collect();
                    let alive = list("broker", "brokers", &alive);
                    let seeds = seeds.join(", ");
                    return format!("waits until the seeds {seeds} have joined: the new cluster has {alive}");
                }
            };
            if metadata.awaits_metadata() {
                return metadata.awaits_metadata_reason();
            }
            let away: Vec<_> = metadata.unreachable().await.into_iter().collect();
            if away.is_empty() {
                return "waits for the cluster to admit it".to_owned();
            }
            let voters = list("broker", "brokers", &metadata.voters());
            let away = list("broker", "brokers", &away);
            format!("waits for the cluster: {away} can't be reached, and most of {voters} must run")
        })
    }
}
