//! Raft's network: sends its requests to other brokers over connections of [`peer`](crate::peer), and answers theirs.
//!
//! Each request has a task of its own, which goes on when Raft stops waiting, and leaves its connection to later
//! requests. Otherwise a handshake that takes longer than a heartbeat would be cancelled each time.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::BasicNode;
use openraft::error::{
    InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Timeout, Unreachable,
};
use openraft::network::{RPCOption, RPCTypes, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::disk_waits::DiskWaits;
use super::raft::{Raft, TypeConfig};
use crate::codec::{self, PeerApiKey, kinds};
use crate::ids::BrokerId;
use crate::peer::{Call, Connect, Connection, ConnectionPool, Hello, PeerError};

/// The time for which a response is awaited beyond Raft's limit. Its connection is then kept as long, which is until
/// the next election.
const LATE_TIME_MAX: Duration = Duration::from_secs(3);

/// The response to a snapshot chunk. It contains the error, because Raft sends the snapshot again if a chunk arrives
/// out of order.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotAnswer(Result<InstallSnapshotResponse<u64>, InstallSnapshotError>);

kinds! {
    AppendEntriesRequest<TypeConfig> => AppendEntries,
    AppendEntriesResponse<u64> => EntriesAppended,
    VoteRequest<u64> => AskVote,
    VoteResponse<u64> => VoteAnswer,
    InstallSnapshotRequest<TypeConfig> => InstallSnapshot,
    SnapshotAnswer => SnapshotAnswer,
}

impl Call for AppendEntriesRequest<TypeConfig> {
    const API_KEY: i16 = PeerApiKey::AppendEntries as i16;
    type Response = AppendEntriesResponse<u64>;
}

impl Call for VoteRequest<u64> {
    const API_KEY: i16 = PeerApiKey::AskVote as i16;
    type Response = VoteResponse<u64>;
}

impl Call for InstallSnapshotRequest<TypeConfig> {
    const API_KEY: i16 = PeerApiKey::InstallSnapshot as i16;
    type Response = SnapshotAnswer;
}

/// The addresses of brokers that this one knows.
pub(crate) trait AddressBook: Send + Sync + 'static {
    /// Returns `None` if the address in Raft's membership is the newest one.
    fn address_of(&self, broker: BrokerId) -> Option<String>;

    /// Returns true if the broker is no longer a member of the cluster, but still a node of Raft.
    fn is_removed(&self, broker: BrokerId) -> bool;
}

/// The factory of Raft's connections.
#[derive(Clone)]
pub(crate) struct PeerNetwork {
    connector: Arc<dyn Connect>,
    addresses: Arc<dyn AddressBook>,
    /// The greeting without its receiver.
    hello: Hello,
    /// The connections to each broker, while Raft or a late request uses them.
    pools: Arc<Mutex<BTreeMap<u64, Weak<ConnectionPool>>>>,
    pub(super) disk_waits: DiskWaits,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl PeerNetwork {
    pub(crate) fn new(
        connector: Arc<dyn Connect>,
        addresses: Arc<dyn AddressBook>,
        hello: Hello,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Self {
        Self {
            connector,
            addresses,
            hello,
            pools: Arc::default(),
            disk_waits: DiskWaits::default(),
            tasks,
            stop,
        }
    }

    async fn connect(&self, target: Option<BrokerId>, address: &str) -> Result<Connection, PeerError> {
        // A broker with another disk may have taken over the address, also during the handshake. Raft would treat the
        // entries that this disk lacks as lost, and fail.
        let check_member = || match target.is_some_and(|target| self.addresses.is_removed(target)) {
            true => Err(unreachable(address, "the broker was removed from the cluster")),
            false => Ok(()),
        };
        check_member()?;
        let connection =
            Connection::open(&self.connector, address, &Hello { to: target, ..self.hello.clone() }).await?;
        check_member()?;
        Ok(connection)
    }
}

fn unreachable(address: &str, reason: &str) -> PeerError {
    PeerError::Unreachable { address: address.to_owned(), source: io::Error::other(reason) }
}

/// Raft's way to one broker. A leader keeps it, and a candidate makes one for each vote.
pub(crate) struct RaftPeer {
    network: PeerNetwork,
    target: u64,
    address: String,
    pool: Arc<ConnectionPool>,
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = RaftPeer;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> RaftPeer {
        let mut pools = self.pools.lock();
        let kept = pools.get(&target).and_then(Weak::upgrade);
        let pool = kept.unwrap_or_else(|| Arc::new(ConnectionPool::new(Arc::clone(&self.connector))));
        pools.insert(target, Arc::downgrade(&pool));
        RaftPeer { network: self.clone(), target, address: node.addr.clone(), pool }
    }
}

type Answer<T, E> = Result<T, RPCError<u64, BasicNode, E>>;

impl RaftPeer {
    #[expect(clippy::result_large_err, reason = "openraft chooses the type")]
    async fn call<C: Call + 'static, E: std::error::Error>(
        &mut self,
        call: C,
        action: RPCTypes,
        option: RPCOption,
    ) -> Answer<C::Response, E> {
        let time_max = option.hard_ttl();
        match self.network.disk_waits.timeout(time_max, self.send(call, time_max + LATE_TIME_MAX)).await {
            Ok(Ok(response)) => Ok(response),
            // A broker that refuses a request will refuse the next one too. `Unreachable` makes Raft wait before it
            // retries.
            Ok(Err(error @ (PeerError::Unreachable { .. } | PeerError::Refused { .. }))) => {
                Err(Unreachable::new(&error).into())
            }
            Ok(Err(error)) => Err(NetworkError::new(&error).into()),
            Err(_) => Err(Timeout {
                action,
                id: u64::try_from(self.network.hello.from.id.0).unwrap_or_default(),
                target: self.target,
                timeout: time_max,
            }
            .into()),
        }
    }

    async fn send<C: Call + 'static>(&self, call: C, time_max: Duration) -> Result<C::Response, PeerError> {
        let PeerNetwork { addresses, tasks, stop, .. } = &self.network;
        let target = i32::try_from(self.target).ok().map(BrokerId);
        let address = target.and_then(|target| addresses.address_of(target));
        let address = address.as_deref().unwrap_or(&self.address);
        let idle = self.pool.take(address);
        // Spare connections would die unnoticed, and each would then cost a heartbeat.
        while self.pool.take(address).is_some() {}
        let stopped = unreachable(address, "this broker is shutting down");
        let network = self.network.clone();
        let pool = Arc::clone(&self.pool);
        let address = address.to_owned();
        let (waiter, answer) = oneshot::channel();
        tasks.spawn(stop.clone().run_until_cancelled_owned(async move {
            let answered = async {
                let mut connection = match idle {
                    Some(connection) => connection,
                    None => network.connect(target, &address).await?,
                };
                // A request that Raft has given up is not sent.
                let response = match waiter.is_closed() {
                    true => None,
                    false => network.disk_waits.timeout(time_max, connection.call(&call)).await.ok(),
                };
                pool.keep(&address, connection);
                response.transpose()
            };
            if answered.await.transpose().is_none_or(|response| waiter.send(response).is_err()) {
                // This keeps the pool.
                tokio::time::sleep(LATE_TIME_MAX).await;
            }
        }));
        answer.await.unwrap_or(Err(stopped))
    }
}

impl RaftNetwork<TypeConfig> for RaftPeer {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Answer<AppendEntriesResponse<u64>, RaftError<u64>> {
        self.call(request, RPCTypes::AppendEntries, option).await
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Answer<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        let SnapshotAnswer(answer) = self.call(request, RPCTypes::InstallSnapshot, option).await?;
        answer
            .map_err(|error| RPCError::RemoteError(RemoteError::new(self.target, RaftError::APIError(error))))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        option: RPCOption,
    ) -> Answer<VoteResponse<u64>, RaftError<u64>> {
        self.call(request, RPCTypes::Vote, option).await
    }
}

type Append = AppendEntriesRequest<TypeConfig>;
type Install = InstallSnapshotRequest<TypeConfig>;

/// Returns true if the request is one of Raft's.
pub(super) fn is_raft_request(api_key: i16) -> bool {
    [Append::API_KEY, VoteRequest::<u64>::API_KEY, Install::API_KEY].contains(&api_key)
}

/// Answers a [request of Raft](is_raft_request).
pub(super) async fn answer_raft(raft: &Raft, api_key: i16, body: &[u8]) -> Result<Vec<u8>, String> {
    match api_key {
        Append::API_KEY => answered(body, |request: Append| raft.append_entries(request)).await,
        VoteRequest::<u64>::API_KEY => answered(body, |request: VoteRequest<u64>| raft.vote(request)).await,
        Install::API_KEY => {
            answered(body, async |request: Install| match raft.install_snapshot(request).await {
                Ok(response) => Ok(SnapshotAnswer(Ok(response))),
                Err(RaftError::APIError(error)) => Ok(SnapshotAnswer(Err(error))),
                Err(fatal @ RaftError::Fatal(_)) => Err(fatal),
            })
            .await
        }
        other => Err(format!("request {other} is not Raft's")),
    }
}

async fn answered<C, F, E>(body: &[u8], answer: impl FnOnce(C) -> F) -> Result<Vec<u8>, String>
where
    C: Call,
    F: Future<Output = Result<C::Response, E>>,
    E: std::fmt::Display,
{
    codec::written(&answer(codec::read(body)?).await.map_err(|error| error.to_string())?)
}
