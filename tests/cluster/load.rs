//! Runs clients while the test causes faults, and returns their history.
//!
//! ```text
//! producers ─> topic ─> reader (assigned partitions, reads everything once)
//!                  └──> member (of a group; commits, may read records again)
//! ```

mod consumers;
mod payload;
mod producers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rdkafka::ClientConfig;

use super::cluster::Cluster;
use super::history::History;
use super::journal::{Journal, Phase};

pub(crate) const GROUP: &str = "members";
pub(crate) const TOPIC: &str = "records";
pub(crate) const PARTITIONS: i32 = 6;
/// librdkafka's default of `reconnect.backoff.max.ms`.
const RECONNECT_BACKOFF_MAX: Duration = Duration::from_secs(10);

/// The bootstrap addresses of clients, and their settings for security.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Connection {
    pub(crate) bootstrap: String,
    pub(crate) security: Vec<(&'static str, String)>,
}

/// Runs `during` under load. The topic has a replica on every broker; see [`under_load_of`].
pub(crate) fn under_load(
    cluster: &mut Cluster<'_>,
    during: impl FnOnce(&mut Cluster<'_>, &Journal),
) -> History {
    let replicas = i32::try_from(cluster.brokers.len()).expect("there are few");
    under_load_of(replicas, cluster, during)
}

/// Runs `during` under load of a topic with `replicas` replicas. Returns the history of the clients, with the leaders'
/// logs at the end.
pub(crate) fn under_load_of(
    replicas: i32,
    cluster: &mut Cluster<'_>,
    during: impl FnOnce(&mut Cluster<'_>, &Journal),
) -> History {
    cluster.create_topic(TOPIC, PARTITIONS, replicas);
    let connection = Connection { bootstrap: cluster.bootstrap(), security: Vec::new() };
    let journal = &Arc::new(Journal::new(connection));
    thread::scope(|scope| {
        let _abandon = AbandonOnPanic(journal);
        let spawn = |client: fn(&Arc<Journal>)| {
            scope.spawn(move || {
                let _abandon = AbandonOnPanic(journal);
                client(journal);
            })
        };
        let producing = spawn(producers::run);
        spawn(consumers::read);
        spawn(consumers::read_as_member);
        // A fault before the first records would prove nothing.
        journal.begin_fault();
        journal.wait_until_recovered();
        // librdkafka never fetches if its coordinator moves just before its first OffsetFetch (its issue 5586).
        let member_reads = journal.wait_until(super::node::patience(), |state| {
            state.history.seen.iter().any(|seen| seen.consumer == "member")
        });
        assert!(member_reads, "the member of the group reads nothing");
        during(cluster, journal);
        journal.change(|state| state.phase = Phase::Finishing);
        producing.join().expect("everything is answered for");
        let log = consumers::read_all(&journal.connection());
        // The offsets ascend, so the last one of each partition stays in the map.
        let ends: BTreeMap<_, _> = log.keys().map(|place| (place.partition, place.offset + 1)).collect();
        journal.change(|state| {
            state.history.log = log;
            state.phase = Phase::Draining(ends);
        });
    });
    let history = std::mem::take(&mut journal.state().history);
    println!(
        "{} acknowledged, {} stored, {} seen, {} offsets committed",
        history.acknowledged.len(),
        history.log.len(),
        history.seen.len(),
        history.committed.len()
    );
    history
}

/// Stops all clients if a client or the test itself panics.
struct AbandonOnPanic<'a>(&'a Journal);

impl Drop for AbandonOnPanic<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.change(|state| state.phase = Phase::Abandoned);
        }
    }
}

/// Returns the minimum time between two faults.
pub(crate) fn calm() -> Duration {
    Duration::from_secs(seconds_from("MILLSTREAM_CLUSTER_CALM_SECONDS", 0))
}

pub(crate) fn seconds_from(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |seconds| seconds.parse().expect("a number of seconds"))
}

/// Returns the settings of all clients. Everything else is librdkafka's default, as in most applications.
fn client(connection: &Connection) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", &connection.bootstrap);
    for (key, value) in &connection.security {
        config.set(*key, value);
    }
    // After each lost connection, librdkafka waits longer before it reconnects. It resets the wait only after a quiet
    // time of this length. If faults follow each other faster, the test would measure these waits.
    if calm() <= RECONNECT_BACKOFF_MAX {
        config.set("reconnect.backoff.max.ms", "1000");
    }
    config
}
