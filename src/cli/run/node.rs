//! Starts the node of `millstream run`.

use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use millstream_broker::config::BrokerConfig;
use millstream_client::{Connector, Security, SocketConnector};
use millstream_node::{Node, Owner, SECURITY_DIR};
use tokio::runtime::Runtime;
use tokio_util::task::TaskTracker;

use crate::cli::up::is_cluster_dir;
use crate::terminal::failure::{Failure, chain};

/// The largest record, and so the longest line of stdin: 32 MiB.
const RECORD_BYTES_MAX: &str = "33554432";

/// Settings of a node that is thrown away. It starts sooner, and frees the disk soon after records were deleted.
const TEMPORARY: [(&str, &str); 4] = [
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("log.dir.segment.bytes", "67108864"),
    ("log.retention.check.interval.ms", "1000"),
];

pub(super) struct Settings {
    /// The data directory.
    pub(super) dir: PathBuf,
    pub(super) is_temporary: bool,
    /// The address at which the admin listener listens.
    pub(super) admin: String,
    /// Configuration keys about plugins.
    pub(super) keys: Vec<(&'static str, String)>,
    pub(super) owner: Owner,
}

/// A node that serves.
pub(super) struct Started {
    /// The address of the admin listener.
    pub(super) admin: String,
    /// The address for Kafka clients.
    pub(super) kafka: String,
    pub(super) connector: Arc<dyn Connector>,
    /// True if other processes may run the same pipelines on the same topics.
    pub(super) is_shared: bool,
    /// True if other processes run the files already.
    pub(super) is_applied: bool,
    /// Returns the reason why the node can't continue, if there is one.
    pub(super) failure: Box<dyn Fn() -> Option<String>>,
    /// Stops the node.
    pub(super) stop: Pin<Box<dyn Future<Output = ()>>>,
}

/// Starts a node with a broker that listens at `listen`.
pub(super) fn start(listen: &str, settings: &Settings, runtime: &Runtime) -> Result<Started, Failure> {
    let dir = settings.dir.display().to_string();
    if settings.dir.join(SECURITY_DIR).exists() || is_cluster_dir(&settings.dir) {
        return Err(Failure::Usage(format!(
            "{dir} belongs to a secured node or to a cluster: name another --data-dir, or use `millstream up` and \
             `millstream apply`"
        )));
    }
    let mut flags = vec![
        ("data.dir", dir.as_str()),
        ("listeners", listen),
        ("admin.listener", &settings.admin),
        ("inter.broker.listener", "127.0.0.1:0"),
        ("message.max.bytes", RECORD_BYTES_MAX),
    ];
    flags.extend(settings.keys.iter().map(|(key, value)| (*key, value.as_str())));
    if settings.is_temporary {
        flags.extend(TEMPORARY);
    }
    let config = BrokerConfig::from_flags(&flags).map_err(|error| Failure::Usage(chain(&error)))?;
    let node = runtime.block_on(Node::start_owned(config, settings.owner.clone()));
    let node = node.map_err(|error| Failure::Node(chain(&error)))?;
    let kafka = node.kafka_address().to_string();
    let connector = SocketConnector::new(vec![kafka.clone()], Security::default(), TaskTracker::new());
    Ok(Started {
        admin: node.admin_address().to_string(),
        kafka,
        connector: Arc::new(connector),
        is_shared: false,
        is_applied: false,
        failure: Box::new(|| None),
        stop: Box::pin(node.stop()),
    })
}
