//! The brokers of a cluster, for one client: the leaders of partitions, the coordinators of groups and transactions,
//! and the connections.
//!
//! Known leaders and coordinators are cached until an error or a timeout shows that they may have changed.

mod coordinators;
mod first_contact;
mod leaders;
mod upgrade;

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_port::TopicPartition;
use millstream_wire::metadata_request::{MetadataRequest, MetadataRequestTopic};
use millstream_wire::metadata_response::MetadataResponseBroker;
use millstream_wire::{Api, ApiKey, Request};
use parking_lot::Mutex;

pub use self::coordinators::Coordinated;
pub use self::first_contact::ContactError;
use super::connection::{CallError, CallLimits, Connection, REQUEST_TIMEOUT};
use super::error::ClientError;
use super::transport::{Connector, Target, TransportError};
use super::turn::Turn;

/// How long a broker may be silent before the client checks whether another broker has replaced it. A broker that is
/// down can't report it.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The purpose of a connection. A request that waits at the broker delays all later requests on the same connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Purpose {
    Fetch,
    Produce,
    Group,
    /// A coordinator may wait until the previous transaction is complete.
    Transaction,
    /// Requests that are answered at once.
    Other,
}

impl Purpose {
    fn of(key: ApiKey) -> Self {
        match key {
            ApiKey::Fetch => Self::Fetch,
            ApiKey::Produce => Self::Produce,
            ApiKey::JoinGroup
            | ApiKey::SyncGroup
            | ApiKey::Heartbeat
            | ApiKey::LeaveGroup
            | ApiKey::OffsetCommit
            | ApiKey::OffsetFetch => Self::Group,
            ApiKey::InitProducerId
            | ApiKey::AddPartitionsToTxn
            | ApiKey::AddOffsetsToTxn
            | ApiKey::TxnOffsetCommit
            | ApiKey::EndTxn => Self::Transaction,
            _ => Self::Other,
        }
    }
}

type Route = (Target, Purpose);

pub struct Cluster {
    connector: Arc<dyn Connector>,
    client_id: String,
    principal: String,
    connections: Mutex<HashMap<Route, Arc<Connection>>>,
    known: Mutex<Known>,
    /// Held during a request for leaders, because several callers may need the same ones.
    fetching_leaders: Turn,
}

/// The cached ids of leaders and coordinators.
#[derive(Default)]
struct Known {
    leaders: HashMap<TopicPartition, i32>,
    /// In an external cluster: the last known leader of each partition, and its epoch.
    leader_epochs: HashMap<TopicPartition, (i32, i32)>,
    coordinators: HashMap<Coordinated, i32>,
}

impl Cluster {
    /// `principal` is the principal of all requests.
    pub fn new(connector: Arc<dyn Connector>, client_id: &str, principal: &str) -> Self {
        Self {
            connector,
            client_id: client_id.to_owned(),
            principal: principal.to_owned(),
            connections: Mutex::default(),
            known: Mutex::default(),
            fetching_leaders: Turn::default(),
        }
    }

    /// True if this process is not a node of the cluster, which may then be Apache Kafka.
    pub(crate) fn is_external(&self) -> bool {
        self.connector.is_external()
    }

    /// Sends a request that any broker can answer.
    pub(crate) async fn call_any<'r, R: Request<'r>, O>(
        &self,
        request: &R,
        read: impl FnOnce(<R::Api as Api>::Response<'_>, &Bytes) -> O,
    ) -> Result<O, CallError> {
        self.call(Target::Any, REQUEST_TIMEOUT, request, read).await
    }

    /// Sends a request about a broker itself.
    pub(crate) async fn call_broker<'r, R: Request<'r>, O>(
        &self,
        broker: i32,
        request: &R,
        read: impl FnOnce(<R::Api as Api>::Response<'_>, &Bytes) -> O,
    ) -> Result<O, CallError> {
        self.call(Target::Broker(broker), REQUEST_TIMEOUT, request, read).await
    }

    /// Sends a request in a version that the caller has chosen. A broker that lacks the version closes the connection.
    pub async fn call_in_version<'r, R: Request<'r>, O>(
        &self,
        to: Target,
        version: i16,
        request: &R,
        read: impl FnOnce(<R::Api as Api>::Response<'_>, &Bytes) -> O,
    ) -> Result<O, CallError> {
        let call = self.begin_call(to, R::API_KEY);
        let answer = call.connection.call_at(version, REQUEST_TIMEOUT, request, read).await;
        call.end(answer)
    }

    /// Returns the ids of all brokers.
    pub fn brokers(&self) -> BoxFuture<'_, Result<Vec<i32>, CallError>> {
        Box::pin(async move {
            let request = metadata_request([]);
            let ids = self.call_any(&request, |response, _| {
                self.advertise(&response.brokers);
                response.brokers.iter().map(|broker| broker.node_id).collect()
            });
            ids.await
        })
    }

    pub(crate) fn advertise(&self, brokers: &[MetadataResponseBroker<'_>]) {
        for broker in brokers {
            self.connector.advertise(broker.node_id, &broker.host, broker.port);
        }
    }

    async fn call<'r, R: Request<'r>, O>(
        &self,
        to: Target,
        limits: impl Into<CallLimits>,
        request: &R,
        read: impl FnOnce(<R::Api as Api>::Response<'_>, &Bytes) -> O,
    ) -> Result<O, CallError> {
        let call = self.begin_call(to, R::API_KEY);
        let answer = call.connection.call_within(limits.into(), request, read).await;
        call.end(answer)
    }

    fn begin_call(&self, to: Target, key: ApiKey) -> Call<'_> {
        let route = (to, Purpose::of(key));
        Call { cluster: self, route, connection: self.connection(route), is_answered: false }
    }

    fn connection(&self, route: Route) -> Arc<Connection> {
        let connect = || {
            let transport = self.connector.connect(route.0, &self.client_id, &self.principal);
            Arc::new(Connection::new(transport, &self.client_id))
        };
        Arc::clone(self.connections.lock().entry(route).or_insert_with(connect))
    }
}

/// A call in progress. If it ends without an answer, its connection is not used for later calls, because the broker
/// may still be waiting.
struct Call<'a> {
    cluster: &'a Cluster,
    route: Route,
    connection: Arc<Connection>,
    is_answered: bool,
}

impl Call<'_> {
    /// Removes the broker from the cached leaders and coordinators if it has not answered.
    fn end<O>(mut self, answer: Result<O, CallError>) -> Result<O, CallError> {
        self.is_answered = answer.is_ok();
        let is_broken = matches!(
            answer,
            Err(CallError::Transport(TransportError::Unreachable(_)) | CallError::Timeout { .. })
        );
        if let (Target::Broker(id), true) = (self.route.0, is_broken) {
            let mut known = self.cluster.known.lock();
            known.leaders.retain(|_, leader| *leader != id);
            known.coordinators.retain(|_, coordinator| *coordinator != id);
        }
        answer
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        if self.is_answered {
            return;
        }
        let mut connections = self.cluster.connections.lock();
        if connections.get(&self.route).is_some_and(|current| Arc::ptr_eq(current, &self.connection)) {
            connections.remove(&self.route);
        }
    }
}

/// Returns the answer, or an error if the broker is replaced before it answers.
async fn unless_replaced<O>(
    answer: impl Future<Output = Result<O, CallError>>,
    replaced: impl Future<Output = ()>,
) -> Result<O, ClientError> {
    tokio::select! {
        biased;
        answer = answer => Ok(answer?),
        () = replaced => {
            let reason = "another broker has taken its place";
            Err(CallError::from(TransportError::Unreachable(reason.into())).into())
        }
    }
}

/// Returns a request for these topics, which creates none of them.
pub(crate) fn metadata_request<'a>(topics: impl IntoIterator<Item = &'a str>) -> MetadataRequest<'a> {
    let named = |topic: &'a str| MetadataRequestTopic { name: Some(topic.into()), ..Default::default() };
    let topics = Some(topics.into_iter().map(named).collect());
    MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() }
}
