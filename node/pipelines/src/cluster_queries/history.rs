//! The history of the whole cluster. Each broker reports its own part.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::{BrokerQuery, ClusterQueries};
use crate::history::{ClusterHistory, HistoryQuery, Sample};

impl ClusterQueries {
    /// Adds a sample to the history of this node.
    pub fn record_history(&self, slot: u32, sample: Sample) {
        self.history.lock().record(slot, sample);
    }

    /// Returns the parts of all brokers that answer soon. Brokers of older releases have no history, and count as silent.
    pub fn history_everywhere(self: &Arc<Self>, query: HistoryQuery) -> BoxFuture<'_, ClusterHistory> {
        Box::pin(async move {
            let slots = query.slots.clone();
            let (parts, silent) = self.query_all_blocking(&BrokerQuery::History(query)).await;
            ClusterHistory {
                slots,
                parts: parts.into_iter().map(|(broker, lines)| (broker.0, lines)).collect(),
                silent: silent.into_iter().map(|broker| broker.0).collect(),
            }
        })
    }
}
