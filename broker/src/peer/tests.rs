//! Tests of connections between brokers: with TLS, while a cluster switches to it, and of new brokers that have no
//! certificate yet.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_base::testing::patience;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWrite};
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;
use crate::clock::SystemClock;
use crate::codec::Encoded;
use crate::config::BrokerConfig;
use crate::gathered_writes::{Gathered, StallLimits};
use crate::ids::BrokerId;
use crate::log::error::with_causes;
use crate::metadata::{ControllerLimits, Endpoint, Metadata, MetadataConfig};
use crate::security::authority::BROKER_NAME;
use crate::security::{
    Authority, CertificateUsage, JoinSettings, PeerAcceptor, PeerTls, invite, join_with_names, own_authority,
    publish_authority,
};

const TLS: (&str, &str) = ("listener.security.protocol.map", "INTER_BROKER:SSL");
const MIGRATION: (&str, &str) = ("inter.broker.ssl.migration.enable", "true");

/// Requests that everything that is sent from then on be sent back.
#[derive(Debug, Serialize, Deserialize)]
struct Mirror;

impl Encoded for Mirror {
    const KIND: u8 = 252;
}

impl Call for Mirror {
    const API_KEY: i16 = 10_999;
    type Response = Accepted;
}

struct MirrorService(Metadata);

impl Service for MirrorService {
    fn greet(&self, hello: &Hello) -> Result<Welcome, String> {
        self.0.greet(hello)
    }

    async fn answer(&self, _peer: &Hello, _api_key: i16, _body: &[u8]) -> Result<Answer, String> {
        Ok(Answer::Attached(Box::new(|stream| Box::pin(mirror(stream)))))
    }

    fn lost(&self, _peer: &Hello) {}
}

async fn mirror(stream: BoxedStream) {
    let (mut reader, mut writer) = tokio::io::split(stream);
    loop {
        let mut bytes = Vec::with_capacity(64 * 1024);
        match reader.read_buf(&mut bytes).await {
            Ok(1..) => write(&mut writer, vec![bytes.into()]).await,
            _ => return,
        }
    }
}

/// Writes as replication does.
async fn write(writer: &mut (impl AsyncWrite + Unpin), chunks: Vec<Bytes>) {
    let mut gathered = Gathered::default();
    gathered.extend(chunks);
    gathered.write_to(writer, &StallLimits { idle_max: patience(), budgets: [None; 2] }).await.unwrap();
}

/// A broker that consists of its metadata and its inter-broker listener.
struct Node {
    metadata: Metadata,
    config: BrokerConfig,
    address: String,
    tasks: TaskTracker,
    stop: CancellationToken,
    _dir: TempDir,
}

impl Node {
    async fn start(config: BrokerConfig) -> Self {
        let (dir, clock) = (tempfile::tempdir().unwrap(), SystemClock::shared());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let metadata_config = MetadataConfig {
            dir: dir.path().to_owned(),
            node_id: BrokerId(1),
            address: address.clone(),
            cluster_id: None,
            join: Vec::new(),
            join_beside: Vec::new(),
            limits: ControllerLimits::default(),
        };
        let opened = Metadata::open(metadata_config, Arc::clone(&clock), Arc::new(TcpConnector)).await;
        let metadata = opened.unwrap();
        metadata.become_member().await.unwrap();
        let endpoint = Endpoint { host: "127.0.0.1".to_owned(), port: 9092, rack: None };
        metadata.register_broker(endpoint).await.unwrap();
        let acceptor: Arc<dyn Accept> = match PeerTls::open(&config).unwrap() {
            Some(tls) => Arc::new(PeerAcceptor::new(tls, config.clone(), metadata.clone(), clock)),
            None => Arc::new(TcpAcceptor),
        };
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let service = Arc::new(MirrorService(metadata.clone()));
        tasks.spawn(listen(listener, acceptor, service, stop.clone()));
        Self { metadata, config, address, tasks, stop, _dir: dir }
    }

    async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.metadata.shutdown().await;
    }

    /// Connects as another broker. An error has its causes.
    async fn greet(&self, connector: Arc<dyn Connect>) -> Result<Connection, String> {
        let hello = Hello {
            from: Member { id: BrokerId(2), incarnation: uuid::Uuid::from_u128(2) },
            ..self.metadata.hello()
        };
        let opened = Connection::open(&connector, &self.address, &hello).await;
        opened.map_err(|error| with_causes(&error))
    }

    async fn invite(&self, now_ms: i64) -> Result<String, String> {
        let token = invite(&self.config, &self.metadata, now_ms).await;
        token.map(|token| token.to_string()).map_err(|error| error.to_string())
    }
}

/// Files for the certificates of a test.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn write(&self, text: &str) -> PathBuf {
        let file = tempfile::Builder::new().suffix(".pem").tempfile_in(self.0.path()).unwrap();
        fs::write(file.path(), text).unwrap();
        file.into_temp_path().keep().unwrap()
    }

    /// Returns the configuration of a broker with a certificate of `authority`.
    fn broker(&self, authority: &Authority, more: &[(&str, &str)]) -> BrokerConfig {
        let identity = authority.issue("broker", &[], CertificateUsage::Broker).unwrap();
        configure(&self.write(&identity), &self.write(&authority.certificate_pem()), more)
    }
}

fn configure(keystore: &Path, truststore: &Path, more: &[(&str, &str)]) -> BrokerConfig {
    let (keystore, truststore) = (keystore.display().to_string(), truststore.display().to_string());
    let files = [("ssl.keystore.location", &*keystore), ("ssl.truststore.location", &*truststore)];
    BrokerConfig::from_flags(&[&files[..], more].concat()).unwrap()
}

fn connector(config: &BrokerConfig) -> Arc<dyn Connect> {
    match PeerTls::open(config).unwrap() {
        Some(tls) => tls,
        None => Arc::new(TcpConnector),
    }
}

/// A client with any certificate, or none.
struct AnyClient(TlsConnector);

impl AnyClient {
    fn connector(authority: &Authority, identity: Option<&str>) -> Arc<dyn Connect> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(authority.certificate_pem().as_bytes()).unwrap()).unwrap();
        let builder = ClientConfig::builder_with_provider(Arc::new(millstream_auth::crypto_provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let config = match identity.map(parse) {
            Some((certificate, key)) => builder.with_client_auth_cert(vec![certificate], key).unwrap(),
            None => builder.with_no_client_auth(),
        };
        Arc::new(Self(Arc::new(config).into()))
    }
}

impl Connect for AnyClient {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(async move {
            let name = ServerName::try_from(BROKER_NAME).unwrap();
            Ok(Box::new(self.0.connect(name, connect_tcp(address).await?).await?) as BoxedStream)
        })
    }
}

fn parse(identity: &str) -> (CertificateDer<'static>, PrivateKeyDer<'static>) {
    let text = identity.as_bytes();
    (CertificateDer::from_pem_slice(text).unwrap(), PrivateKeyDer::from_pem_slice(text).unwrap())
}

#[tokio::test]
async fn records_pass_a_connection_with_tls_in_both_directions() {
    let (files, authority) = (Files::new(), Authority::create("ours"));
    let node = Node::start(files.broker(&authority, &[TLS])).await;
    let connection = node.greet(connector(&files.broker(&authority, &[TLS]))).await.unwrap();
    let (mut reader, mut writer) = tokio::io::split(connection.attach(&Mirror).await.unwrap());
    // More than the buffers of both sockets hold, in chunks of all sizes.
    let chunks: Vec<Bytes> = (0..2000usize).map(|n| vec![n as u8; (n * 7) % 9000].into()).collect();
    let expected = chunks.concat();
    let mut received = vec![0; expected.len()];
    let exchange = async { tokio::join!(write(&mut writer, chunks), reader.read_exact(&mut received)) };
    let ((), read) = timeout(patience(), exchange).await.expect("no byte is held back");
    read.unwrap();
    assert!(received == expected);
    drop((reader, writer));
    node.stop().await;
}

#[tokio::test]
async fn only_brokers_of_the_same_authority_open_the_listener() {
    let (files, authority, other) = (Files::new(), Authority::create("ours"), Authority::create("ours"));
    let node = Node::start(files.broker(&authority, &[TLS])).await;
    let identity = |authority: &Authority, usage| authority.issue("alice", &[], usage).unwrap();
    let broker = identity(&authority, CertificateUsage::Broker);
    node.greet(AnyClient::connector(&authority, Some(&broker))).await.unwrap();
    let client = identity(&authority, CertificateUsage::Client);
    let foreign = identity(&other, CertificateUsage::Broker);
    for refused in [None, Some(client.as_str()), Some(foreign.as_str())] {
        assert!(node.greet(AnyClient::connector(&authority, refused)).await.is_err());
    }
    let refused = node.greet(connector(&files.broker(&other, &[TLS]))).await.map(drop).unwrap_err();
    assert!(refused.contains("not that of a broker that ssl.truststore.location trusts"), "{refused}");
    node.stop().await;
}

/// A client's certificate is of the same authority, but whoever has it must not pass for a broker.
#[tokio::test]
async fn a_broker_sends_nothing_to_a_server_that_is_no_broker() {
    let (files, authority) = (Files::new(), Authority::create("ours"));
    let (certificate, key) = parse(&authority.issue("alice", &[], CertificateUsage::Client).unwrap());
    let server = ServerConfig::builder_with_provider(Arc::new(millstream_auth::crypto_provider()));
    let server = server.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let server = TlsAcceptor::from(Arc::new(server.with_single_cert(vec![certificate], key).unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let connector = connector(&files.broker(&authority, &[TLS]));
    let accept = async { server.accept(listener.accept().await.unwrap().0).await };
    let (accepted, connected) = tokio::join!(accept, connector.connect(&address));
    assert!(accepted.is_err() && connected.is_err());
}

#[test]
fn a_broker_needs_a_certificate_for_brokers_and_authorities_to_trust() {
    let (files, authority) = (Files::new(), Authority::create("ours"));
    let check = |config: &BrokerConfig, expected: &str| {
        let error = with_causes(&PeerTls::open(config).map(drop).unwrap_err());
        assert!(error.contains(expected), "{error}");
    };
    let client = authority.issue("alice", &[], CertificateUsage::Client).unwrap();
    let (client, trusted) = (files.write(&client), files.write(&authority.certificate_pem()));
    check(&configure(&client, &trusted, &[TLS]), "needs the DNS name millstream-broker");
    let keystore = files.write(&authority.issue("broker", &[], CertificateUsage::Broker).unwrap());
    let keystore = ("ssl.keystore.location", keystore.to_str().unwrap());
    check(&BrokerConfig::from_flags(&[TLS, keystore]).unwrap(), "ssl.truststore.location is not set");
    check(&BrokerConfig::from_flags(&[TLS]).unwrap(), "ssl.keystore.location is not set");
    assert!(PeerTls::open(&BrokerConfig::default()).unwrap().is_none());
}

/// Each broker is restarted with the next settings while the others still have the last ones.
#[tokio::test]
async fn a_cluster_can_switch_to_tls_one_broker_after_another() {
    let (files, authority) = (Files::new(), Authority::create("ours"));
    let plain = BrokerConfig::default();
    let migrating = files.broker(&authority, &[TLS, MIGRATION]);
    let tls = files.broker(&authority, &[TLS]);
    let steps = [&plain, &migrating, &tls];
    for (at, config) in steps.into_iter().enumerate() {
        let node = Node::start(config.clone()).await;
        for (other, client) in steps.into_iter().enumerate() {
            let greeted = node.greet(connector(client)).await.map(drop);
            match (at, other) {
                (0, 2) => assert!(greeted.unwrap_err().contains("during the TLS handshake")),
                (2, 0) => assert!(greeted.unwrap_err().contains("set INTER_BROKER:SSL")),
                _ => greeted.unwrap(),
            }
        }
        node.stop().await;
    }
}

#[tokio::test]
async fn a_new_broker_gets_a_certificate_with_a_token_once() {
    let (files, authority) = (Files::new(), Authority::create("ours"));
    let key = files.write(&authority.to_pem());
    let location = ("ssl.authority.location", key.to_str().unwrap());
    let node = Node::start(files.broker(&authority, &[TLS, location])).await;
    let (now_ms, home) = (SystemClock::shared().wall_ms(), tempfile::tempdir().unwrap());
    let token = node.invite(now_ms).await.unwrap();
    let settings = join_with_names(&token, home.path(), &[]).await.unwrap();
    let JoinSettings { keystore, truststore, address } = &settings;
    assert_eq!(*address, node.address);
    for path in [keystore, truststore] {
        assert!(path.starts_with(home.path()));
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600);
    }
    node.greet(connector(&configure(keystore, truststore, &[TLS]))).await.unwrap();

    let check = async |token: &str, expected: &str| {
        let refused = join_with_names(token, home.path(), &[]).await.map(drop);
        let refused = with_causes(&refused.unwrap_err());
        assert!(refused.contains(expected), "{refused}");
    };
    check(&token, "the token was used already").await;
    let hours_ago = node.invite(now_ms - 2 * 60 * 60 * 1000).await.unwrap();
    check(&hours_ago, "older than an hour").await;
    check(&token[1..], "incomplete or mistyped").await;
    node.stop().await;
}

#[tokio::test]
async fn a_token_names_a_broker_that_can_sign() {
    let (files, authority) = (Files::new(), Authority::create("ours"));
    let (now_ms, home) = (SystemClock::shared().wall_ms(), tempfile::tempdir().unwrap());
    let node = Node::start(files.broker(&authority, &[TLS])).await;
    let nobody = node.invite(now_ms).await.unwrap_err();
    assert!(nobody.contains("set ssl.authority.location"), "{nobody}");
    let key = files.write(&authority.to_pem());
    let location = ("ssl.authority.location", key.to_str().unwrap());
    let hash = own_authority(&files.broker(&authority, &[TLS, location])).unwrap();
    publish_authority(&node.metadata, hash).await.unwrap();
    let token = node.invite(now_ms).await.unwrap();
    let refused = join_with_names(&token, home.path(), &[]).await.map(drop).unwrap_err().to_string();
    assert!(refused.contains("can't sign certificates any more"), "{refused}");
    publish_authority(&node.metadata, None).await.unwrap();
    node.invite(now_ms).await.unwrap_err();
    node.stop().await;

    // Its own certificate is of another authority than the one that the token names.
    let other = files.write(&Authority::create("ours").to_pem());
    let location = ("ssl.authority.location", other.to_str().unwrap());
    let node = Node::start(files.broker(&authority, &[TLS, location])).await;
    let token = node.invite(now_ms).await.unwrap();
    let refused = join_with_names(&token, home.path(), &[]).await.map(drop).unwrap_err().to_string();
    assert!(refused.contains("is not a broker of the cluster"), "{refused}");
    fs::set_permissions(&other, fs::Permissions::from_mode(0o644)).unwrap();
    let readable = node.invite(now_ms).await.unwrap_err();
    assert!(readable.contains("chmod 600"), "{readable}");
    node.stop().await;
}
