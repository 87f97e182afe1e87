//! Limits the connections of the admin listener. When all slots are in use, a new connection gets the slot of the
//! connection that has been idle longest. So an operator can always query the node.
//!
//! A connection is idle while none of its requests is being answered. This includes a connection whose request still
//! arrives or waits to be answered, and one whose peer does not read the buffered end of an answer.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

pub(super) struct ConnectionSlots {
    max: usize,
    state: Mutex<State>,
    /// Notified when a connection ends or becomes idle.
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// Counts events. The count is the id of a new connection, and the time at which a connection becomes idle.
    events: u64,
    connections: HashMap<u64, Connection>,
}

struct Connection {
    /// None while a request is being answered.
    idle_since: Option<u64>,
    evicted: CancellationToken,
}

impl State {
    fn next_event(&mut self) -> u64 {
        self.events += 1;
        self.events
    }
}

impl ConnectionSlots {
    pub(super) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, state: Mutex::default(), changed: Notify::new() })
    }

    /// Returns a slot for a new connection. Waits only while each of the others has a request that is being answered.
    pub(super) async fn acquire(self: &Arc<Self>) -> ConnectionSlot {
        loop {
            match self.try_acquire() {
                Some(slot) => return slot,
                None => self.changed.notified().await,
            }
        }
    }

    fn try_acquire(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let mut state = self.state.lock();
        if state.connections.len() >= self.max {
            let idle = state.connections.iter();
            let idle = idle.filter_map(|(id, connection)| Some((connection.idle_since?, *id)));
            let (_, longest) = idle.min()?;
            let replaced = state.connections.remove(&longest).expect("it was found there");
            replaced.evicted.cancel();
        }
        let (id, evicted) = (state.next_event(), CancellationToken::new());
        state.connections.insert(id, Connection { idle_since: Some(id), evicted: evicted.clone() });
        Some(ConnectionSlot { slots: Arc::clone(self), id, evicted })
    }
}

/// The slot of one connection. It is free again when this is dropped.
pub(super) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    id: u64,
    evicted: CancellationToken,
}

impl ConnectionSlot {
    /// Waits until a new connection has got this slot. Then this connection must be closed.
    pub(super) async fn evicted(&self) {
        self.evicted.cancelled().await;
    }

    /// Marks the connection as busy until the returned value is dropped.
    pub(super) fn begin_request(&self) -> ActiveRequest {
        if let Some(connection) = self.slots.state.lock().connections.get_mut(&self.id) {
            connection.idle_since = None;
        }
        ActiveRequest { slots: Arc::clone(&self.slots), id: self.id }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.slots.state.lock().connections.remove(&self.id);
        self.slots.changed.notify_one();
    }
}

/// A request that is being answered. Its connection can't lose its slot.
pub(super) struct ActiveRequest {
    slots: Arc<ConnectionSlots>,
    id: u64,
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let mut state = self.slots.state.lock();
        let now = state.next_event();
        if let Some(connection) = state.connections.get_mut(&self.id) {
            connection.idle_since = Some(now);
        }
        drop(state);
        self.slots.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_connection_gets_the_slot_of_the_longest_idle() {
        let slots = ConnectionSlots::new(3);
        let [first, second, third] = [(); 3].map(|()| slots.try_acquire().unwrap());
        let is_closed = |slot: &ConnectionSlot| slot.evicted.is_cancelled();
        // The first has just been answered, the second is being answered.
        drop(first.begin_request());
        let answering = second.begin_request();
        let fourth = slots.try_acquire().unwrap();
        assert!(is_closed(&third) && !is_closed(&first) && !is_closed(&second));
        let fifth = slots.try_acquire().unwrap();
        assert!(is_closed(&first) && !is_closed(&fourth));
        let busy = [fourth.begin_request(), fifth.begin_request()];
        assert!(slots.try_acquire().is_none(), "nobody is idle");
        drop(answering);
        assert!(slots.try_acquire().is_some());
        assert!(is_closed(&second) && !is_closed(&fourth) && !is_closed(&fifth));
        drop(busy);
        drop((first, second, third));
        assert_eq!(slots.state.lock().connections.len(), 2, "an evicted connection frees its slot only once");
    }

    #[tokio::test]
    async fn a_waiting_connection_gets_the_next_free_slot() {
        let slots = ConnectionSlots::new(1);
        let slot = slots.try_acquire().unwrap();
        let answering = slot.begin_request();
        let (next, ()) = tokio::join!(slots.acquire(), async { drop(answering) });
        assert!(slot.evicted.is_cancelled() && !next.evicted.is_cancelled());
    }
}
