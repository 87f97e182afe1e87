//! The network of a test's brokers: namespaces, whose links can be cut, or this machine's loopback.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::sync::{Condvar, Mutex, PoisonError};

use millstream_base::testing::skip;

use super::namespaces::{self, Links, Namespaces};

/// Set if the test runs in the clients' namespace. The value names the run.
const NAMESPACES: &str = "MILLSTREAM_CLUSTER_NAMESPACES";
/// If this variable is `required`, the test fails on a machine where links can't be cut. There it would prove less than
/// it seems to.
const FAULTS: &str = "MILLSTREAM_CLUSTER_FAULTS";
/// Most clusters that run at the same time. A test mostly waits for timeouts, but more clusters would slow down their
/// brokers until they miss heartbeats.
const CLUSTERS_MAX: usize = 2;
/// True for each slot that a test has.
static SLOTS: Mutex<[bool; CLUSTERS_MAX]> = Mutex::new([false; CLUSTERS_MAX]);
static SLOT_FREED: Condvar = Condvar::new();
/// Ports on loopback. They are below the range from which the system assigns ports to clients: otherwise a client could
/// take a broker's port while the broker is down.
const PORTS: std::ops::Range<u16> = 10_000..32_000;
/// Distance between the first ports of two slots. A cluster needs 12.
const PORTS_PER_SLOT: usize = 100;

pub(crate) enum Network {
    Namespaces(Links),
    /// The ports of the test's slot, on this machine's loopback.
    Loopback {
        slot: usize,
        /// Why there are no namespaces.
        why: String,
    },
}

/// The right to run a cluster. Its number keeps the namespaces and ports of two tests apart.
struct Slot(usize);

impl Slot {
    fn wait() -> Self {
        let mut slots = SLOTS.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            if let Some(free) = slots.iter().position(|is_taken| !is_taken) {
                slots[free] = true;
                return Self(free);
            }
            slots = SLOT_FREED.wait(slots).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        SLOTS.lock().unwrap_or_else(PoisonError::into_inner)[self.0] = false;
        SLOT_FREED.notify_one();
    }
}

/// The addresses on which a broker listens.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Addresses {
    pub(crate) kafka: SocketAddr,
    pub(crate) admin: SocketAddr,
    pub(crate) inter_broker: SocketAddr,
    /// For clients that log in, once the broker is secured.
    pub(crate) secured: SocketAddr,
}

/// Runs the body of a test. If this machine can create namespaces, it runs in a new process in the clients' namespace.
pub(crate) fn on_a_network<Body: FnOnce(&Network)>(body: Body) {
    if let Ok(run) = std::env::var(NAMESPACES) {
        return body(&Network::Namespaces(Links::of_run(run)));
    }
    let slot = Slot::wait();
    // Variables are dropped in reverse order, so the namespaces are removed before the slot is free.
    let created = Namespaces::create(slot.0);
    match &created {
        Ok(namespaces) => namespaces.run_test(&test_of::<Body>(), NAMESPACES),
        Err(why) => {
            let are_required = std::env::var(FAULTS).is_ok_and(|faults| faults == "required");
            assert!(!are_required, "no links can be cut, and {FAULTS} asks for it: {why}");
            body(&Network::Loopback { slot: slot.0, why: why.clone() });
        }
    }
}

/// Returns the name of the test that contains the closure `Body`. If the name were wrong, [`Namespaces::run_test`]
/// would fail.
fn test_of<Body>() -> String {
    let path = std::any::type_name::<Body>().trim_end_matches("::{{closure}}");
    path.split_once("::").map_or(path, |(_, test)| test).to_owned()
}

impl Network {
    /// Returns the links between brokers; none if they can't be cut.
    pub(crate) fn links(&self) -> Option<&Links> {
        match self {
            Self::Namespaces(links) => Some(links),
            Self::Loopback { .. } => None,
        }
    }

    /// Does the same for a test that needs the namespaces. Without them, reports the test as skipped.
    pub(crate) fn links_or_skip(&self) -> Option<&Links> {
        if let Self::Loopback { why, .. } = self {
            skip(&format!("it needs namespaces: {why}"));
        }
        self.links()
    }

    /// Returns addresses for `brokers` brokers, the first one for broker 1.
    pub(crate) fn addresses(&self, brokers: i32) -> Vec<Addresses> {
        match self {
            Self::Namespaces(_) => (1..=brokers).map(in_namespace).collect(),
            Self::Loopback { slot, .. } => {
                // Runs begin at different ports, so that two at a time do not probe the same port at the same moment.
                let offset = (std::process::id() as usize % 100 * CLUSTERS_MAX + slot) * PORTS_PER_SLOT;
                let first = PORTS.start + u16::try_from(offset).expect("it is small");
                let mut free = (first..PORTS.end)
                    .map(|port| SocketAddr::from(([127, 0, 0, 1], port)))
                    .filter(|address| TcpListener::bind(address).is_ok());
                let mut next = || free.next().expect("a port is free");
                let mut at_free_ports =
                    || Addresses { kafka: next(), admin: next(), inter_broker: next(), secured: next() };
                (1..=brokers).map(|_| at_free_ports()).collect()
            }
        }
    }

    /// Returns a command that runs `program` in the broker's network.
    pub(crate) fn command(&self, broker: i32, program: &Path) -> Command {
        match self {
            Self::Namespaces(links) => links.command(broker, program),
            Self::Loopback { .. } => Command::new(program),
        }
    }
}

fn in_namespace(broker: i32) -> Addresses {
    let at = |port: u16| format!("{}:{port}", namespaces::address(broker)).parse().expect("it is an address");
    Addresses { kafka: at(9092), admin: at(9644), inter_broker: at(9093), secured: at(9094) }
}
