//! HTTP limits of one plugin in a pipeline. All of its instances share them, also after a restart.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Maximum number of concurrent DNS lookups. A plugin whose names are never resolved cannot block more of the node's
/// lookups than these.
const LOOKUPS_MAX: usize = 2;

/// Exists as long as a request or an instance refers to it.
#[derive(Debug)]
pub(crate) struct Share {
    pub(super) request_slots: Arc<Semaphore>,
    pub(super) lookups: Arc<Semaphore>,
}

impl Share {
    /// Creates the limits of a plugin with `requests_max` concurrent requests.
    pub(super) fn new(requests_max: u32) -> Self {
        Self {
            request_slots: Arc::new(Semaphore::new(requests_max as usize)),
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
        }
    }
}

/// The limits of all plugins that are in use.
#[derive(Clone, Default)]
pub(super) struct Shares(Arc<Mutex<ByPlugin>>);

/// Keys are pipeline, plugin and the request limit of its version.
type ByPlugin = BTreeMap<(String, String, u32), Weak<Share>>;

impl Shares {
    pub(super) fn of(&self, pipeline: &str, plugin: &str, requests_max: u32) -> Arc<Share> {
        let mut shares = self.0.lock();
        shares.retain(|_, share| share.strong_count() > 0);
        let share = shares.entry((pipeline.to_owned(), plugin.to_owned(), requests_max)).or_default();
        share.upgrade().unwrap_or_else(|| {
            let made = Arc::new(Share::new(requests_max));
            *share = Arc::downgrade(&made);
            made
        })
    }
}
