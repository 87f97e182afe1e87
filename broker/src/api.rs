//! Maps each Kafka request to its response. `dispatch` decodes the request, and encodes the response. In between, it
//! calls `handle` in the API's file, which makes the domain calls. The files are in a folder for each subject, such
//! as `groups/join_group.rs`. Two APIs differ: `records/produce.rs` has `start` and `finish`, and a Fetch passes the
//! quotas in `throttle.rs` first.
//!
//! **Invariant**: an API that doesn't state the permissions that it needs doesn't compile. `error_code.rs` is the one
//! mapping of domain errors to Kafka's.

// The requests, by subject.
mod cluster;
mod configs;
mod groups;
mod quotas;
mod records;
mod replicas;
mod security;
mod topics;
mod transactions;

// Code that requests of several subjects share.
mod audit;
mod error_code;
mod handled;
mod permissions;
mod repeated;
mod throttle;

#[cfg(test)]
mod reference;

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_wire::{
    ApiKey, Chunk, DecodeError, EncodeError, ErrorCode, Message, Reader, Response, decode_request_header,
    encode_response_chunks,
};
use tokio::sync::oneshot;

use self::audit::AuditedChange;
use self::cluster::api_versions;
use self::groups::consumer_group_heartbeat::VisibleTopics;
use self::handled::Handled;
use self::records::fetch::ConnectionSession;
use self::records::produce;
pub(crate) use self::throttle::Mute;
use self::throttle::{Cost, answer_fetch};
use crate::broker::Broker;
use crate::config::HostPort;
use crate::ids::Principal;
use crate::memory::ResponseSlice;
use crate::metadata::{BrokerImage, MetadataImage};
use crate::security::acl::{Operation, ResourceType};
use crate::security::{ListenerSecurity, Resource, Session, Subject};
use crate::write_order::Confirm;

/// The permissions that a client needs for an API, each on the resources that the request names. Every API's file
/// states them; its handler checks them with [`RequestContext::may`]. An empty list lets everyone in.
type Needs = &'static [(Operation, ResourceType)];

type Refused = (ErrorCode, String);

/// The shortest timeout: a client that sends 0 does not want a timeout error.
const ADMIN_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Returns how long the request of an administrator waits until other brokers have done their part.
fn admin_timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).max(ADMIN_TIMEOUT_MIN)
}

/// An error without a response. The connection is closed, as in Kafka.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("request has {0} bytes, too few for a header")]
    Header(usize),
    #[error("unknown API key {0}")]
    UnknownApi(i16),
    #[error("{} v{version} is not served, only {:?}", api.name(), api.versions())]
    UnsupportedVersion { api: ApiKey, version: i16 },
    #[error("malformed {} v{version}", api.name())]
    Malformed { api: ApiKey, version: i16, source: DecodeError },
    #[error("can't encode the response to {} v{version}", api.name())]
    Answer { api: ApiKey, version: i16, source: EncodeError },
    #[error("the client could not authenticate: {0}")]
    Unauthenticated(String),
    #[error("the client's authentication has expired")]
    Expired,
    #[error("produce with acks=0 failed: closing the connection, because acks=0 has no response")]
    UnacknowledgedProduce,
}

/// The chunks of the response, length prefix included. `None` if the request gets no response (acks=0).
pub(crate) type Outcome = Result<Option<Vec<Chunk>>, RequestError>;

/// Returns the chunks of a response to a client that doesn't take parts of files.
pub(crate) fn in_memory(chunks: Vec<Chunk>) -> Vec<Bytes> {
    chunks.into_iter().map(Chunk::into_memory).collect()
}

/// A request that was read. It has started already, or starts when its turn comes.
pub(crate) struct Begun {
    pub(crate) outcome: BoxFuture<'static, Outcome>,
    pub(crate) deferred: bool,
    /// Set if the request starts while `outcome` is polled, and need not wait for its turn. Resolves when it has started.
    pub(crate) starting: Option<oneshot::Receiver<()>>,
}

impl Begun {
    /// Polls the request until it has started, unless it is deferred. Later requests may start then.
    pub(crate) async fn start(&mut self) {
        let Some(starting) = self.starting.take() else { return };
        tokio::select! {
            biased;
            outcome = &mut self.outcome => self.outcome = Box::pin(async { outcome }),
            _ = starting => {}
        }
    }
}

/// A client of the admin listener, for which its node sends Kafka requests. Its permissions and its quotas are those
/// of the same user on a Kafka listener.
#[derive(Debug, Clone)]
pub struct HttpCaller {
    pub principal: Principal,
    pub host: IpAddr,
    /// True if the admin listener has no logins. The client may then do all that no access control entry denies.
    pub is_trusted: bool,
}

/// The client of a connection.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    pub(crate) principal: Principal,
    /// The connection's slice of the response budget, for fetches while no other memory is free.
    pub(crate) slice: ResponseSlice,
    pub(crate) session: Arc<Session>,
    /// The listener that the client uses. `None` for the clients of pipelines and of the admin listener.
    pub(crate) listener: Option<Arc<ListenerSecurity>>,
    /// True if the client may do all that no access control entry denies.
    pub(crate) is_trusted: bool,
    pub(crate) has_quotas: bool,
    /// Set while the client is over a quota.
    pub(crate) mute: Arc<Mute>,
    pub(crate) fetch_session: ConnectionSession,
    pub(crate) visible_topics: VisibleTopics,
    /// True if a response may have parts of segment files.
    pub(crate) takes_files: bool,
    /// Set once the client has named its software (KIP-511).
    pub(crate) names_software: Arc<AtomicBool>,
    /// The moment at which records and offsets in a transaction are confirmed.
    pub(crate) in_transactions: Confirm,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr, session: Session, listener: Arc<ListenerSecurity>) -> Self {
        let principal = session.principal().unwrap_or_else(Principal::anonymous);
        Self::with(address, principal, session, Some(listener))
    }

    /// The client of a pipeline, on this broker or another one of the cluster.
    pub(crate) fn of_pipeline(principal: Principal) -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        Self::with(address, principal.clone(), Session::of(principal), None)
    }

    /// A client of the admin listener of this broker or of another one of the cluster.
    pub(crate) fn of_http_caller(client: HttpCaller) -> Self {
        let HttpCaller { principal, host, is_trusted } = client;
        let address = SocketAddr::new(host, 0);
        Self { address, is_trusted, has_quotas: true, ..Self::of_pipeline(principal) }
    }

    pub(crate) fn is_http_caller(&self) -> bool {
        self.listener.is_none() && self.has_quotas
    }

    fn with(
        address: SocketAddr,
        principal: Principal,
        session: Session,
        listener: Option<Arc<ListenerSecurity>>,
    ) -> Self {
        Self {
            address,
            principal,
            slice: ResponseSlice::default(),
            session: Arc::new(session),
            is_trusted: listener.is_none(),
            has_quotas: listener.is_some(),
            listener,
            mute: Arc::default(),
            fetch_session: ConnectionSession::default(),
            visible_topics: VisibleTopics::default(),
            takes_files: false,
            names_software: Arc::default(),
            in_transactions: Confirm::Committed,
        }
    }
}

/// The header of a request, its client, and the broker that answers it.
pub(crate) struct RequestContext {
    broker: Arc<Broker>,
    pub(crate) api: ApiKey,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    pub(crate) client_id: Arc<str>,
    pub(crate) peer: Peer,
    /// Time of arrival on the broker's monotonic clock.
    pub(crate) received: Duration,
    /// `None` if no quota counts for the request.
    cost: Option<Arc<Cost>>,
}

/// Returns true if the request must pass [`Broker::writes`] before it begins.
pub(crate) fn is_write(frame: &[u8]) -> bool {
    let writes = [ApiKey::Produce, ApiKey::OffsetCommit, ApiKey::OffsetDelete, ApiKey::DeleteGroups];
    writes.into_iter().any(|api| frame.starts_with(&(api as i16).to_be_bytes()))
}

/// Reads the header of a request. Starts a Produce if `may_begin`, and defers other requests. `may_begin` is true if
/// all requests before this one on its connection have started.
pub(crate) fn begin(
    broker: &Arc<Broker>,
    peer: &Peer,
    frame: Bytes,
    may_begin: bool,
) -> Result<Begun, RequestError> {
    let [k0, k1, v0, v1, c0, c1, c2, c3, ..] = frame[..] else {
        return Err(RequestError::Header(frame.len()));
    };
    let version = i16::from_be_bytes([v0, v1]);
    let key = i16::from_be_bytes([k0, k1]);
    let api = ApiKey::try_from(key).map_err(|_| RequestError::UnknownApi(key))?;
    let mut context = RequestContext {
        broker: Arc::clone(broker),
        api,
        version,
        correlation_id: i32::from_be_bytes([c0, c1, c2, c3]),
        client_id: Arc::from(""),
        peer: peer.clone(),
        received: broker.clock.monotonic(),
        cost: None,
    };
    if !api.versions().contains(&version) {
        if api != ApiKey::ApiVersions {
            return Err(RequestError::UnsupportedVersion { api, version });
        }
        // A client can't know which versions of ApiVersions are served, so it gets the list in version 0 (KIP-511).
        context.version = 0;
        let outcome = context.answer(&api_versions::unsupported());
        return Ok(Begun { outcome: Box::pin(async { outcome }), deferred: false, starting: None });
    }
    let malformed = |source| RequestError::Malformed { api, version, source };
    let mut reader = Reader::new(&frame);
    let (_, header) = decode_request_header(&mut reader).map_err(malformed)?;
    context.client_id = header.client_id.as_deref().unwrap_or_default().into();
    let body = frame.slice_ref(reader.rest());
    let Some(cost) = Cost::of(&context) else {
        return start(context, body, may_begin);
    };
    context.cost = Some(Arc::clone(&cost));
    let begun = start(context, body, may_begin)?;
    Ok(begun.measured(cost, Arc::clone(broker)))
}

fn start(context: RequestContext, body: Bytes, may_begin: bool) -> Result<Begun, RequestError> {
    if context.api != ApiKey::Produce || !may_begin {
        return Ok(Begun { outcome: dispatch(context, body), deferred: true, starting: None });
    }
    // The leader has to ask the coordinator of the transaction first.
    if produce::begins_transaction(&context, &body) {
        let (started, starting) = oneshot::channel();
        let outcome = answer_produce(context, body, Some(started));
        return Ok(Begun { outcome, deferred: false, starting: Some(starting) });
    }
    let pending = start_produce(&context, &body, produce::Refusals::new())?;
    let outcome = Box::pin(async move { produce::finish(&context, pending).await });
    Ok(Begun { outcome, deferred: false, starting: None })
}

/// Starts a Produce, and charges its bytes to the client's quota.
fn start_produce(
    context: &RequestContext,
    body: &Bytes,
    refusals: produce::Refusals,
) -> Result<produce::Pending, RequestError> {
    context.charge_produce(body.len());
    produce::start(context, body, refusals)
}

/// Answers a Produce that has not started when it was read. Drops `started` when it has started.
fn answer_produce(
    context: RequestContext,
    body: Bytes,
    started: Option<oneshot::Sender<()>>,
) -> BoxFuture<'static, Outcome> {
    Box::pin(async move {
        const _: Needs = produce::NEEDS;
        let refusals = produce::join_transaction(&context, &body).await?;
        let pending = start_produce(&context, &body, refusals)?;
        drop(started);
        produce::finish(&context, pending).await
    })
}

impl RequestContext {
    /// Returns true if the client may do this.
    fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let broker = &self.broker;
        // Without an authorizer, a check costs nothing.
        !broker.access.is_enabled
            || broker.access.allows(&broker.metadata.image(), self.subject(), operation, resource)
    }

    /// Returns true if there is a resource of this type, existing or not, on which the client may do this.
    fn may_any(&self, operation: Operation, resource_type: ResourceType) -> bool {
        self.broker.access.allows_any(&self.broker.metadata.image(), self.subject(), operation, resource_type)
    }

    fn check_session(&self) -> Result<(), RequestError> {
        let session = &self.peer.session;
        if let Some(failure) = session.failure() {
            return Err(RequestError::Unauthenticated(failure));
        }
        let authenticates =
            matches!(self.api, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate);
        // As in Kafka, a request is answered if it arrived in time, even if the authentication expired while it waited.
        match !authenticates && session.has_expired(self.received) {
            true => Err(RequestError::Expired),
            false => Ok(()),
        }
    }

    fn subject(&self) -> Subject<'_> {
        let Peer { address, principal, is_trusted, .. } = &self.peer;
        Subject { principal, host: address.ip(), is_internal: *is_trusted }
    }

    /// The answer to a client that may not do what it asks for.
    fn denied(&self, code: ErrorCode) -> Refused {
        (code, format!("{} is not authorized", self.peer.principal))
    }

    /// Returns the operations that the client may do, as the bits of a response; see KIP-430.
    fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        let allowed = Operation::of(resource.resource_type())
            .iter()
            .filter(|operation| self.may(**operation, resource));
        allowed.fold(0, |bits, operation| bits | 1 << operation.code())
    }

    /// Returns where this client reaches a broker; none if that broker doesn't serve the client's listener.
    fn address_of(&self, image: &Arc<MetadataImage>, of: &BrokerImage) -> Option<HostPort> {
        self.broker.endpoints.address(image, of, self.peer.listener.as_deref())
    }

    /// Decodes the body of a request, when its turn comes. First checks the client's authentication, which may have
    /// failed or expired since the request was read: a client may send requests right behind those that authenticate
    /// it.
    fn decode<'a, M: Message<'a>>(&self, body: &'a [u8]) -> Result<M, RequestError> {
        self.check_session()?;
        let malformed = |source| RequestError::Malformed { api: self.api, version: self.version, source };
        M::decode(&mut Reader::new(body), self.version).map_err(malformed)
    }

    /// Encodes a response and counts the request as answered.
    fn answer<'a, M: Response<'a>>(&self, response: &M) -> Outcome {
        let mut chunks = self.encode(response)?;
        let bytes = chunks.iter().map(Chunk::len).sum();
        if let Some(throttle_time_ms) = self.charge_answer(bytes) {
            let mut throttled = response.clone();
            throttled.set_throttle_time_ms(throttle_time_ms);
            chunks = self.encode(&throttled)?;
        }
        self.broker.metrics.bytes_out.inc_by(bytes as u64);
        self.answered();
        Ok(Some(chunks))
    }

    fn encode<'a, M: Response<'a>>(&self, response: &M) -> Result<Vec<Chunk>, RequestError> {
        let unanswerable = |source| RequestError::Answer { api: self.api, version: self.version, source };
        encode_response_chunks(response, self.version, self.correlation_id).map_err(unanswerable)
    }

    /// Counts the code in the metrics if it is an error, and returns it.
    fn count_error(&self, code: ErrorCode) -> ErrorCode {
        if code.is_error() {
            self.broker.metrics.error(self.api, code);
        }
        code
    }

    /// Returns the error code and the message for a part of a request, and counts an error.
    fn error_fields(&self, result: Result<(), Refused>) -> (ErrorCode, Option<Cow<'static, str>>) {
        match result {
            Ok(()) => (ErrorCode::NONE, None),
            Err((code, message)) => (self.count_error(code), Some(message.into())),
        }
    }

    fn answered(&self) {
        let broker = &self.broker;
        broker.metrics.request(self.api, broker.clock.monotonic().saturating_sub(self.received));
        if self.cost.as_ref().is_some_and(|cost| cost.is_throttled()) {
            broker.metrics.throttled(self.api);
        }
    }
}

/// Defines `dispatch`. It decodes `body`, passes it to the `handle` of the API's module, and encodes the response. The
/// APIs in `changes` also write the audit log.
macro_rules! dispatch {
    (
        changes { $($change:ident: $change_folder:ident::$change_module:ident,)* }
        others { $($api:ident: $folder:ident::$module:ident,)* }
    ) => {
        fn dispatch(context: RequestContext, body: Bytes) -> BoxFuture<'static, Outcome> {
            match context.api {
                ApiKey::Produce => answer_produce(context, body, None),
                ApiKey::Fetch => answer_fetch(context, body),
                $(ApiKey::$api => Box::pin(async move {
                    // An API that doesn't state the permissions that it needs doesn't compile.
                    const _: Needs = $folder::$module::NEEDS;
                    let request: <millstream_wire::api::$api as millstream_wire::Api>::Request<'_> =
                        context.decode(&body)?;
                    let handled = $folder::$module::handle(&context, request).await;
                    context.answer(&handled.into_response(&context))
                }),)*
                $(ApiKey::$change => Box::pin(async move {
                    const _: Needs = $change_folder::$change_module::NEEDS;
                    let request: <millstream_wire::api::$change as millstream_wire::Api>::Request<'_> =
                        context.decode(&body)?;
                    let mut audited = AuditedChange::begin(&context, &request);
                    let handled = $change_folder::$change_module::handle(&context, request).await;
                    let response = handled.into_response(&context);
                    if let Some(audited) = &mut audited {
                        audited.answered(&response);
                    }
                    context.answer(&response)
                }),)*
            }
        }

        /// Returns the path of an API's file in `api/`, and the permissions that the file states.
        #[cfg(test)]
        fn file_and_needs(api: ApiKey) -> (&'static str, Needs) {
            match api {
                ApiKey::Produce => ("records/produce.rs", produce::NEEDS),
                ApiKey::Fetch => ("records/fetch.rs", records::fetch::NEEDS),
                $(ApiKey::$api => {
                    (concat!(stringify!($folder), "/", stringify!($module), ".rs"), $folder::$module::NEEDS)
                })*
                $(ApiKey::$change => (
                    concat!(stringify!($change_folder), "/", stringify!($change_module), ".rs"),
                    $change_folder::$change_module::NEEDS,
                ),)*
            }
        }
    };
}

dispatch! {
    changes {
        CreateTopics: topics::create_topics,
        DeleteTopics: topics::delete_topics,
        DeleteRecords: records::delete_records,
        WriteTxnMarkers: transactions::write_txn_markers,
        AlterConfigs: configs::alter_configs,
        CreateAcls: security::create_acls,
        DeleteAcls: security::delete_acls,
        AlterClientQuotas: quotas::alter_client_quotas,
        AlterUserScramCredentials: security::alter_user_scram_credentials,
        AlterReplicaLogDirs: replicas::alter_replica_log_dirs,
        CreatePartitions: topics::create_partitions,
        DeleteGroups: groups::delete_groups,
        ElectLeaders: replicas::elect_leaders,
        IncrementalAlterConfigs: configs::incremental_alter_configs,
        AlterPartitionReassignments: replicas::alter_partition_reassignments,
        OffsetDelete: groups::offset_delete,
        UpdateFeatures: cluster::update_features,
        UnregisterBroker: cluster::unregister_broker,
        AddRaftVoter: cluster::add_raft_voter,
        RemoveRaftVoter: cluster::remove_raft_voter,
    }
    others {
        ListOffsets: records::list_offsets,
        Metadata: topics::metadata,
        OffsetCommit: groups::offset_commit,
        OffsetFetch: groups::offset_fetch,
        FindCoordinator: groups::find_coordinator,
        JoinGroup: groups::join_group,
        Heartbeat: groups::heartbeat,
        LeaveGroup: groups::leave_group,
        SyncGroup: groups::sync_group,
        DescribeGroups: groups::describe_groups,
        ListGroups: groups::list_groups,
        ApiVersions: cluster::api_versions,
        InitProducerId: transactions::init_producer_id,
        OffsetForLeaderEpoch: records::offset_for_leader_epoch,
        AddPartitionsToTxn: transactions::add_partitions_to_txn,
        AddOffsetsToTxn: transactions::add_offsets_to_txn,
        EndTxn: transactions::end_txn,
        TxnOffsetCommit: transactions::txn_offset_commit,
        DescribeConfigs: configs::describe_configs,
        SaslHandshake: security::sasl_handshake,
        SaslAuthenticate: security::sasl_authenticate,
        DescribeAcls: security::describe_acls,
        DescribeClientQuotas: quotas::describe_client_quotas,
        DescribeUserScramCredentials: security::describe_user_scram_credentials,
        DescribeLogDirs: replicas::describe_log_dirs,
        ListPartitionReassignments: replicas::list_partition_reassignments,
        DescribeQuorum: cluster::describe_quorum,
        DescribeCluster: cluster::describe_cluster,
        DescribeProducers: transactions::describe_producers,
        DescribeTransactions: transactions::describe_transactions,
        ListTransactions: transactions::list_transactions,
        ConsumerGroupHeartbeat: groups::consumer_group_heartbeat,
        ConsumerGroupDescribe: groups::consumer_group_describe,
        ListConfigResources: configs::list_config_resources,
        DescribeTopicPartitions: topics::describe_topic_partitions,
    }
}
