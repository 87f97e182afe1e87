//! Answers the requests of other brokers. Those about metadata are answered from the beginning, all others when this
//! broker runs.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock, Weak};

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use zeroize::Zeroizing;

use super::RunningBroker;
use super::disks::{AskUnwritable, UnwritableAnswer};
use super::files::{AskFile, KeepFile};
use super::listeners::CERTIFICATES_INTERVAL;
use super::queries::{BrokersWithoutQueries, Query};
use super::seeds::{self, AskSeed, Seeds};
use crate::admin::{AskLogEnds, OwnProblems};
use crate::api::{HttpCaller, Peer};
use crate::backup::{self, BackupStep};
use crate::blocking::blocking;
use crate::broker::Broker;
use crate::clock::SharedClock;
use crate::codec::{PeerApiKey, kinds, read, written};
use crate::config::BrokerConfig;
use crate::connection;
use crate::ids::{BrokerId, Principal};
use crate::metadata::Metadata;
use crate::peer::{
    Accept, Accepted, Answer, Attached, BoxedStream, Call, Connection, Hello, Service, TcpAcceptor, Welcome,
    listen, unknown_request,
};
use crate::replication::Replicate;
use crate::security::{InviteError, PeerAcceptor, PeerTls, WatchedCertificate, invite};
use crate::server::frame_limits;
use crate::transaction_peers::is_transaction_request;

/// Requests that the connection be used for a Kafka client. The requesting broker has verified the client's identity.
#[derive(Debug, Serialize, Deserialize)]
struct ServeClient {
    principal: String,
}

impl Call for ServeClient {
    const API_KEY: i16 = PeerApiKey::ServeClient as i16;
    type Response = Accepted;
}

/// The same for an [`HttpCaller`].
#[derive(Debug, Serialize, Deserialize)]
struct ServeHttpCaller {
    principal: String,
    host: IpAddr,
    is_trusted: bool,
}

kinds! {
    ServeClient => ServeClient,
    ServeHttpCaller => ServeHttpCaller,
}

impl Call for ServeHttpCaller {
    const API_KEY: i16 = PeerApiKey::ServeHttpCaller as i16;
    type Response = Accepted;
}

/// The inter-broker listener, and the service that answers its requests.
pub(super) struct Peers {
    service: Arc<PeerService>,
    tasks: TaskTracker,
    stop: CancellationToken,
    pub(super) without_queries: BrokersWithoutQueries,
    /// `None` if brokers connect without TLS.
    pub(super) certificate: Option<WatchedCertificate>,
    /// The problems of this broker. Those with its seeds are found before it serves.
    pub(super) problems: OwnProblems,
}

impl Peers {
    pub(super) fn listen(
        metadata: Metadata,
        listener: TcpListener,
        tls: Option<Arc<PeerTls>>,
        seeds: Seeds,
        config: &BrokerConfig,
        clock: &SharedClock,
    ) -> Self {
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let certificate = tls.as_ref().map(|tls| tls.certificate());
        let acceptor: Arc<dyn Accept> = match tls {
            Some(tls) => {
                tasks.spawn(refresh_certificates(Arc::clone(&tls), stop.clone()));
                Arc::new(PeerAcceptor::new(tls, config.clone(), metadata.clone(), Arc::clone(clock)))
            }
            None => Arc::new(TcpAcceptor),
        };
        let problems = OwnProblems::default();
        if !seeds.addresses.is_empty() {
            let watch = seeds::watch(
                metadata.clone(),
                seeds.clone(),
                problems.clone(),
                config.cluster_recover_enable,
            );
            tasks.spawn(stop.clone().run_until_cancelled_owned(Box::pin(watch)));
        }
        let service = Arc::new(PeerService { metadata, seeds, broker: OnceLock::new() });
        tasks.spawn(listen(listener, acceptor, Arc::clone(&service), stop.clone()));
        Self {
            service,
            tasks,
            stop,
            without_queries: BrokersWithoutQueries::default(),
            certificate,
            problems,
        }
    }

    /// Called when the broker runs. From then on, others can replicate from it, and send it the requests of clients.
    pub(super) fn serve(&self, broker: &Arc<Broker>) {
        let is_first = self.service.broker.set(Arc::downgrade(broker)).is_ok();
        assert!(is_first, "a broker starts once");
    }

    /// Closes the listener and its connections.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Reads changed certificates again until `stop` fires.
async fn refresh_certificates(tls: Arc<PeerTls>, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(CERTIFICATES_INTERVAL)).await.is_some() {
        let tls = Arc::clone(&tls);
        blocking(move || tls.refresh()).await;
    }
}

pub(super) struct PeerService {
    metadata: Metadata,
    seeds: Seeds,
    broker: OnceLock<Weak<Broker>>,
}

impl PeerService {
    pub(super) fn broker(&self) -> Result<Arc<Broker>, String> {
        let broker = self.broker.get().and_then(Weak::upgrade);
        broker.ok_or_else(|| "this broker is starting, or about to stop".to_owned())
    }

    fn serve_client(&self, peer: Peer) -> Result<Attached, String> {
        let broker = self.broker()?;
        Ok(Box::new(move |stream| {
            Box::pin(async move {
                let (reader, writer) = tokio::io::split(stream);
                let (limits, stopping) = (frame_limits(&broker.config), broker.stopping.clone());
                if let Err(error) = connection::serve(reader, writer, peer, broker, limits, stopping).await {
                    tracing::debug!(%error, "a client of another broker is gone");
                }
            })
        }))
    }
}

impl Service for PeerService {
    fn greet(&self, hello: &Hello) -> Result<Welcome, String> {
        self.metadata.greet(hello)
    }

    async fn answer(&self, peer: &Hello, api_key: i16, body: &[u8]) -> Result<Answer, String> {
        if let Some(answer) = self.metadata.answer(peer, api_key, body).await {
            return answer.map(Answer::Value);
        }
        match api_key {
            AskFile::API_KEY => self.give_file(body).await.map(Answer::Value),
            KeepFile::API_KEY => self.keep_file(body).await.map(Answer::Value),
            AskUnwritable::API_KEY => {
                written(&UnwritableAnswer(self.broker()?.unwritable_log_dirs())).map(Answer::Value)
            }
            AskLogEnds::API_KEY => written(&self.broker()?.own_log_ends(&read(body)?)).map(Answer::Value),
            Replicate::API_KEY => {
                let broker = self.broker()?;
                if !broker.write_order.admit_follower().await {
                    return Err("the log dir of this broker has failed".to_owned());
                }
                let (followers, follower) = (Arc::clone(&broker.followers), peer.from.id);
                Ok(Answer::Attached(Box::new(move |stream| Box::pin(followers.serve(stream, follower)))))
            }
            ServeClient::API_KEY => {
                let ServeClient { principal } = read(body)?;
                self.serve_client(Peer::of_pipeline(principal_of(&principal)?)).map(Answer::Attached)
            }
            ServeHttpCaller::API_KEY => {
                let ServeHttpCaller { principal, host, is_trusted } = read(body)?;
                let client = HttpCaller { principal: principal_of(&principal)?, host, is_trusted };
                // The request may be about a topic or a permission that is a moment old.
                self.metadata.catch_up().await;
                self.serve_client(Peer::of_http_caller(client)).map(Answer::Attached)
            }
            BackupStep::API_KEY => backup::answer(&*self.broker()?, body).await.map(Answer::Value),
            Query::API_KEY => self.answer_query(body).await.map(Answer::Value),
            key if is_transaction_request(key) => {
                self.broker()?.transaction_peers.answer(key, body).await.map(Answer::Value)
            }
            other => Err(unknown_request(other)),
        }
    }

    async fn answer_without_hello(&self, api_key: i16, body: &[u8]) -> Option<Result<Vec<u8>, String>> {
        if api_key != AskSeed::API_KEY {
            return None;
        }
        let answered = async {
            let answer = Box::pin(seeds::answer(&self.metadata, &self.seeds, read(body)?)).await;
            written(&answer)
        };
        Some(answered.await)
    }

    fn lost(&self, peer: &Hello) {
        self.metadata.lost(peer);
    }
}

fn principal_of(text: &str) -> Result<Principal, String> {
    if text.contains(':') { Ok(Principal::new(text)) } else { Err(format!("{text:?} is not a principal")) }
}

impl RunningBroker {
    /// Returns a connection to another broker of the cluster, for a Kafka client that is known to be `principal`.
    pub fn connect_to(
        &self,
        broker: BrokerId,
        principal: Principal,
    ) -> BoxFuture<'_, io::Result<BoxedStream>> {
        Box::pin(async move {
            let client = ServeClient { principal: principal.as_str().to_owned() };
            self.open_connection(broker).await?.attach(&client).await.map_err(io::Error::other)
        })
    }

    /// Returns a connection to another broker of the cluster, for a client of the admin listener. A broker of an older
    /// release would skip the client's permissions and quotas, so it is used only if there are none.
    pub fn connect_http_caller_to(
        &self,
        broker: BrokerId,
        client: HttpCaller,
    ) -> BoxFuture<'_, io::Result<BoxedStream>> {
        Box::pin(async move {
            let HttpCaller { principal, host, is_trusted } = client;
            let request = ServeHttpCaller { principal: principal.as_str().to_owned(), host, is_trusted };
            let attached = self.open_connection(broker).await?.attach(&request).await;
            if !attached.as_ref().is_err_and(|error| error.is_unknown_request(ServeHttpCaller::API_KEY)) {
                return attached.map_err(io::Error::other);
            }
            if self.broker.quotas.has_limits() || (self.has_authorizer() && !is_trusted) {
                return Err(io::Error::other(format!(
                    "broker {broker} has an older release, which can't apply permissions and quotas to HTTP \
                     requests: upgrade it, or use a Kafka client"
                )));
            }
            self.connect_to(broker, principal).await
        })
    }

    async fn open_connection(&self, broker: BrokerId) -> io::Result<Connection> {
        let metadata = &self.broker.metadata;
        let address = metadata.address_of(broker).ok_or(io::ErrorKind::AddrNotAvailable)?;
        let hello = Hello { to: Some(broker), ..metadata.hello() };
        Connection::open(metadata.connector(), &address, &hello).await.map_err(io::Error::other)
    }

    /// Makes a token with which one new broker gets a certificate within an hour: see
    /// [`join_with_names`](crate::security::join_with_names).
    pub fn invite(&self) -> BoxFuture<'_, Result<Zeroizing<String>, InviteError>> {
        let Broker { config, metadata, clock, .. } = &*self.broker;
        Box::pin(invite(config, metadata, clock.wall_ms()))
    }
}
