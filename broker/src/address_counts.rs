//! Counts the connections of each client address, so that no address takes the places of all others.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

/// The number of connections of each address.
#[derive(Default)]
pub(crate) struct AddressCounts(Mutex<HashMap<IpAddr, i32>>);

/// A connection that counts for its address. Dropping it frees its place.
pub(crate) struct Counted {
    counts: Arc<AddressCounts>,
    ip: IpAddr,
}

impl AddressCounts {
    /// Counts a connection. Returns `None` if its address has `limit` connections already.
    pub(crate) fn enter(self: &Arc<Self>, ip: IpAddr, limit: i32) -> Option<Counted> {
        let mut counts = self.0.lock();
        let count = counts.get(&ip).copied().unwrap_or_default();
        if count >= limit {
            return None;
        }
        counts.insert(ip, count + 1);
        Some(Counted { counts: Arc::clone(self), ip })
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut counts = self.counts.0.lock();
        if let Some(count) = counts.get_mut(&self.ip) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.ip);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_a_connection_limit_and_closing_frees_a_place() {
        let counts = Arc::new(AddressCounts::default());
        let (one, other) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([127, 0, 0, 2]));
        assert!(counts.enter(one, 0).is_none() && counts.0.lock().is_empty());
        let first = counts.enter(one, 2);
        let second = counts.enter(one, 2);
        assert!(first.is_some() && second.is_some() && counts.enter(one, 2).is_none());
        assert!(counts.enter(other, 2).is_some());
        drop(first);
        assert!(counts.enter(one, 2).is_some());
        drop(second);
        assert!(counts.0.lock().is_empty());
    }
}
