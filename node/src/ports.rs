//! Connects stages to the brokers, with a Kafka client that needs no socket for the broker of this node.

mod failover;
mod placement;

use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use millstream_api::plugins::plugin_hash;
use millstream_broker::ids::{BrokerId, Principal};
use millstream_broker::run::{HttpCaller, LocalConnection, RunningBroker};
use millstream_client::{
    Chains, ClientPort, ClusterChangelogs, Connector, NODE_MARK, PortConfig, StreamTransport, Target,
    Transport, TransportError,
};
use millstream_pipelines::{TRANSACTIONAL_ID_PREFIX, check_shuffle_offsets, client_id_of};
use millstream_runtime::stage::{AnyPort, Delivery, PortError, PortFactory, PortRequest};
use millstream_runtime::state::StateBackend;
use millstream_stores::StateStores;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::failover::evict_fenced;
use self::placement::ReplicaPlacement;
use crate::broker_backend::snapshot_of;

/// The size of the length field in front of each response.
const LENGTH_BYTES: usize = 4;

pub(crate) struct LocalPorts(pub(crate) Arc<NodeConnector>);

impl PortFactory for LocalPorts {
    fn shares_commits(&self) -> bool {
        true
    }

    fn open(&self, request: PortRequest) -> BoxFuture<'_, Result<AnyPort, PortError>> {
        Box::pin(async move {
            let snapshot = snapshot_of(self.0.broker.metadata().image());
            check_shuffle_offsets(snapshot, self.0.clone(), &request).await?;
            let client_id = client_id_of(&request.pipeline, &request.stage);
            let config = PortConfig {
                reads_as: request.reads_as.clone(),
                writes_as: request.writes_as.clone(),
                group_instance_id: Some(instance_id(
                    &client_id,
                    request.chain.map(|chain| chain.id),
                    request.task,
                    self.0.node_id,
                )),
                changelog: request.changelog.clone(),
                shares_state: request.changelog.is_some(),
                producer_epoch: millstream_runtime::time::producer_epoch_of(&request),
                skips: request.skips.clone(),
                is_strict: request.is_strict,
                fetch_bytes_max: request.fetch_bytes_max,
                ..PortConfig::new(&client_id, &request.group, request.from.clone())
            };
            let (connector, tasks) = (&self.0, &self.0.tasks);
            match request.delivery {
                Delivery::ExactlyOnce => {
                    let transactional_id = transactional_id(&request, self.0.node_id);
                    let mut port =
                        ClientPort::open_transactional(connector.clone(), config, &transactional_id, tasks)
                            .await?;
                    if let Some(chain) = request.chain {
                        port = port.in_chains(&connector.chains, &request.pipeline, chain.follows);
                    }
                    port.spawn_evictions(connector.clone(), tasks, |eviction| {
                        evict_fenced(Arc::clone(connector), request, eviction)
                    });
                    Ok(Box::new(port) as AnyPort)
                }
                Delivery::AtLeastOnce => {
                    Ok(Box::new(ClientPort::open(connector.clone(), config, tasks)) as AnyPort)
                }
            }
        })
    }
}

/// Returns the id of a static group member. After a crash, the member takes its own place again, and the group does
/// not wait for the old session to end.
///
/// The group's leader assigns partitions in the order of these ids. They begin with the task, so that the nodes take
/// turns. Then comes a hash that orders the nodes differently for each stage, so that a single partition is not
/// always assigned to the same node. The stages of a `chain` have one order, because they share commits only within a node.
pub(crate) fn instance_id(client_id: &str, chain: Option<u32>, task: u32, node_id: BrokerId) -> String {
    let seed = chain.map_or_else(|| client_id.to_owned(), |id| id.to_string());
    let order = plugin_hash(format!("{seed} {node_id}").as_bytes());
    format!("{client_id}-task-{task}-{}{NODE_MARK}{node_id}", &order[..4])
}

/// Returns the transactional id of a task. Names of pipelines and stages contain no slash, so each task has an id of
/// its own. Two tasks with the same id would fence each other without end.
pub(crate) fn transactional_id(request: &PortRequest, node_id: BrokerId) -> String {
    let PortRequest { pipeline, stage, stored_as, task, from, .. } = request;
    // A renamed stage ends the transactions that it has left open under its old name.
    let name = stored_as.as_ref().map_or_else(|| format!("{pipeline}/{stage}"), ToString::to_string);
    let id = format!("{TRANSACTIONAL_ID_PREFIX}{name}/task-{task}");
    // A source runs on one node at a time. So if it moves, its new node fences the old one.
    if from.is_empty() { id } else { format!("{id}/node-{node_id}") }
}

/// Returns what stages with state need. The readers of changelogs end with `stop`. Call it within the node's runtime.
pub(super) fn state_backend(
    connector: &Arc<NodeConnector>,
    stores: Arc<StateStores>,
    stop: CancellationToken,
) -> StateBackend {
    let changelogs = ClusterChangelogs::new(connector.clone(), connector.tasks.clone(), stop);
    let placement = Arc::new(ReplicaPlacement(Arc::clone(&connector.broker)));
    StateBackend { changelogs: Arc::new(changelogs), stores, placement }
}

/// Connects to the broker of this node directly, and to other brokers at the addresses that it knows.
pub(crate) struct NodeConnector {
    broker: Arc<RunningBroker>,
    node_id: BrokerId,
    tasks: TaskTracker,
    chains: Arc<Chains>,
}

impl NodeConnector {
    pub(crate) fn new(broker: Arc<RunningBroker>, node_id: BrokerId, tasks: TaskTracker) -> Self {
        Self { broker, node_id, tasks, chains: Arc::default() }
    }
}

impl Connector for NodeConnector {
    fn connect(&self, to: Target, client_id: &str, principal: &str) -> Box<dyn Transport> {
        let principal = Principal::new(principal);
        let other = match to {
            Target::Broker(id) if BrokerId(id) != self.node_id => BrokerId(id),
            Target::Broker(_) | Target::Any => {
                return Box::new(LocalTransport(self.broker.connect(client_id, principal).sharing_commits()));
            }
        };
        let broker = Arc::clone(&self.broker);
        let open = move || {
            let (broker, principal) = (Arc::clone(&broker), principal.clone());
            async move { broker.connect_to(other, principal).await }.boxed()
        };
        Box::new(StreamTransport::new(open, self.tasks.clone()))
    }

    fn is_local(&self, broker: i32) -> bool {
        BrokerId(broker) == self.node_id
    }
}

/// Connects a client of the admin listener to all brokers, which apply its permissions and its quotas.
pub(crate) struct HttpCallerConnector {
    pub(crate) broker: Arc<RunningBroker>,
    pub(crate) client: HttpCaller,
}

impl Connector for HttpCallerConnector {
    fn connect(&self, to: Target, client_id: &str, _principal: &str) -> Box<dyn Transport> {
        let (broker, client) = (Arc::clone(&self.broker), self.client.clone());
        let other = match to {
            Target::Broker(id) if !self.is_local(id) => BrokerId(id),
            Target::Broker(_) | Target::Any => {
                return Box::new(LocalTransport(broker.connect_http_caller(client_id, client)));
            }
        };
        let open = move || {
            let (broker, client) = (Arc::clone(&broker), client.clone());
            async move { broker.connect_http_caller_to(other, client).await }.boxed()
        };
        // The task of the connection ends with the HTTP request.
        Box::new(StreamTransport::new(open, TaskTracker::new()))
    }

    fn is_local(&self, broker: i32) -> bool {
        BrokerId(broker) == self.broker.metadata().node_id()
    }
}

/// Reaches the broker of this node without a socket.
struct LocalTransport(LocalConnection);

impl Transport for LocalTransport {
    fn call(&self, request: Bytes) -> BoxFuture<'_, Result<Vec<Bytes>, TransportError>> {
        Box::pin(async move {
            let answered = self.0.call(request).await;
            let mut chunks =
                answered.map_err(|error| TransportError::Refused(Box::new(error)))?.unwrap_or_default();
            if let Some(first) = chunks.first_mut() {
                assert!(first.len() >= LENGTH_BYTES, "a response begins with its length, in one piece");
                first.advance(LENGTH_BYTES);
            }
            Ok(chunks)
        })
    }
}

#[cfg(test)]
mod tests;
