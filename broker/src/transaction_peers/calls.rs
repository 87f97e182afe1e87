//! Calls to other brokers, of which there is a limited number at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::ids::BrokerId;
use crate::metadata::Metadata;
use crate::peer::{Call, PeerError};

/// Most calls to one broker at a time. Each has a connection of its own while it runs.
const CALLS_MAX: usize = 256;
/// Longest time of a call. The other broker gives up before: it waits for its followers, and for the end of the
/// producer's previous transaction.
const CALL_TIME_MAX: Duration = Duration::from_secs(15);

/// The reason why a call has no response.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoAnswer {
    #[error("the broker is away")]
    Away,
    #[error(transparent)]
    Peer(#[from] PeerError),
}

#[derive(Clone)]
pub(super) struct Calls {
    metadata: Metadata,
    places: Places,
}

/// The places of calls, by broker: one that does not answer must not take those of the others.
#[derive(Clone, Default)]
struct Places(Arc<Mutex<BTreeMap<BrokerId, Arc<Semaphore>>>>);

impl Places {
    fn of(&self, broker: BrokerId) -> Arc<Semaphore> {
        let mut all = self.0.lock();
        Arc::clone(all.entry(broker).or_insert_with(|| Arc::new(Semaphore::new(CALLS_MAX))))
    }
}

impl Calls {
    pub(super) fn new(metadata: Metadata) -> Self {
        Self { metadata, places: Places::default() }
    }

    /// Sends a request to another broker. Returns `None` if there is no response. Then the other broker may or may not
    /// have done what the request says.
    pub(super) async fn ask<C: Call>(&self, broker: BrokerId, call: &C) -> Option<C::Response> {
        let answered = self.try_ask(broker, call).await;
        answered.inspect_err(|error| tracing::debug!(%broker, %error, "no answer about a transaction")).ok()
    }

    /// Does the same as [`Self::ask`], and returns the reason if there is no response.
    pub(super) async fn try_ask<C: Call>(&self, broker: BrokerId, call: &C) -> Result<C::Response, NoAnswer> {
        let address = self.metadata.address_of(broker).ok_or(NoAnswer::Away)?;
        let places = self.places.of(broker);
        let asked = async {
            let _place = places.acquire().await.expect("the semaphore is never closed");
            self.metadata.ask(&address, call).await
        };
        tokio::select! {
            biased;
            answered = timeout(CALL_TIME_MAX, asked) => Ok(answered.map_err(|_| NoAnswer::Away)??),
            () = self.metadata.until_gone(broker) => Err(NoAnswer::Away),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Symptom: no transaction ended while one broker of several was cut off. Cause: the calls to it took all places.
    #[test]
    fn a_broker_that_does_not_answer_leaves_the_places_of_others() {
        let places = Places::default();
        let [cut_off, other] = [1, 2].map(|id| places.of(BrokerId(id)));
        let _waiting = cut_off.try_acquire_many(CALLS_MAX as u32).unwrap();
        assert!(places.of(BrokerId(1)).try_acquire().is_err());
        assert!(other.try_acquire().is_ok());
    }
}
