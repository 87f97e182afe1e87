//! Sends the requests that librdkafka's binding for Rust lacks, or whose responses it shortens. They go through
//! Millstream's own client, with the user's settings.

use std::sync::Arc;
use std::time::Duration;

use millstream_auth::ScramMechanism;
use millstream_broker::hooks::QUERY_TOPIC;
use millstream_client::{
    CallError, Cluster, Connector, Login, RefusedConnection, Security, SecurityError, SocketConnector, Target,
};
use millstream_codecs::query::Query;
use millstream_wire::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use millstream_wire::{Api, Request};
use serde::de::DeserializeOwned;
use tokio::runtime::{Builder, Runtime};
use tokio_util::task::TaskTracker;
use zeroize::Zeroizing;

use super::first_contact::Problem;
use super::settings::{CLIENT_ID, ClientSettings, MECHANISM};
use super::{addresses, tls};
use crate::terminal::failure::Failure;

/// How long a broker may take to answer, in addition to the time for opening the connection.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Kafka's `ConfigResource.Type` of topics.
const TOPIC_RESOURCE: i8 = 2;
/// A version of DescribeConfigs that every Kafka since 1.1 has.
const QUERY_VERSION: i16 = 1;
const QUERY_ATTEMPTS: usize = 3;

type QueryAnswer<T> = Option<Result<Option<T>, String>>;

/// A client whose calls block. It connects with its first request, and keeps its connections.
pub(crate) struct Requests<'a> {
    pub(crate) cluster: Cluster,
    connector: SocketConnector,
    settings: &'a ClientSettings,
    runtime: Runtime,
}

impl<'a> Requests<'a> {
    pub(super) fn new(settings: &'a ClientSettings, bootstrap: &str) -> Result<Self, Failure> {
        let tls = settings.protocol.has_tls().then(|| tls::client_config(settings)).transpose()?;
        let login = match &settings.oauth {
            Some(oauth) => {
                // Otherwise a slow token endpoint would look like a broker that does not answer.
                oauth.token().map_err(|error| Failure::client(format!("connect to {bootstrap}"), error))?;
                Some(oauth.login())
            }
            None => settings.protocol.has_sasl().then(|| login(settings)),
        };
        let security = Security { tls: tls.map(Arc::new), login };
        let failed = |error| Failure::client(format!("start a client for {bootstrap}"), error);
        let runtime = Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let bootstrap = addresses(bootstrap).map(str::to_owned).collect();
        let connector = SocketConnector::new(bootstrap, security, TaskTracker::new());
        // The brokers learn the principal from the login or the certificate.
        let cluster = Cluster::new(Arc::new(connector.clone()), CLIENT_ID, "");
        Ok(Self { cluster, connector, settings, runtime })
    }

    /// Sends a request to the first bootstrap address that answers. Returns the result of `read` for the response; none
    /// if the request fails for any reason.
    pub(crate) fn call_any<'r, R: Request<'r>, O>(
        &self,
        request: &R,
        version: i16,
        read: impl FnOnce(<R::Api as Api>::Response<'_>) -> Option<O>,
    ) -> Option<O> {
        self.call(Target::Any, request, version, read).ok()?
    }

    /// Sends a request, and returns the result of `read` for the response; none if the broker does not answer, or not in
    /// this version.
    pub(crate) fn call<'r, R: Request<'r>, O>(
        &self,
        to: Target,
        request: &R,
        version: i16,
        read: impl FnOnce(<R::Api as Api>::Response<'_>) -> Option<O>,
    ) -> Result<Option<O>, Failure> {
        let call = self.cluster.call_in_version(to, version, request, |response, _| read(response));
        Ok(self.wait(to, call)?.flatten())
    }

    /// Waits for a call of `cluster`. Returns none if there is no valid answer in time, and a failure if TLS or the login
    /// fails.
    pub(crate) fn wait<T>(
        &self,
        to: Target,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<Option<T>, Failure> {
        self.wait_at_most(self.connector.open_timeout(to) + ANSWER_TIMEOUT, call)
    }

    /// Does the same with another time limit.
    pub(crate) fn wait_at_most<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<Option<T>, Failure> {
        match self.runtime.block_on(async { tokio::time::timeout(timeout, call).await }) {
            Ok(Ok(answer)) => Ok(Some(answer)),
            Ok(Err(error)) => {
                error.refused_connection().map_or(Ok(None), |refused| Err(failure(refused, self.settings)))
            }
            Err(_) => Ok(None),
        }
    }

    /// Sends a query to a broker of Millstream. Returns none if the broker is of another kind, or of an older release.
    pub(crate) fn query<T: DeserializeOwned>(&self, query: &Query) -> QueryAnswer<T> {
        // A broker that lacks the request closes the connection, like one that stops. Then another one is tried.
        (0..QUERY_ATTEMPTS).find_map(|_| self.query_once(query).ok())?
    }

    /// Does the same without a retry.
    pub(crate) fn query_once<T: DeserializeOwned>(&self, query: &Query) -> Result<QueryAnswer<T>, CallError> {
        let resource = DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: QUERY_TOPIC.into(),
            configuration_keys: Some(vec![serde_json::to_string(query).expect("a query is JSON").into()]),
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let call = self.cluster.call_in_version(Target::Any, QUERY_VERSION, &request, |response, _| {
            let parts = response.results.iter().flat_map(|result| &result.configs);
            parts.filter_map(|part| part.value.as_deref()).collect::<String>()
        });
        Ok(serde_json::from_str(&self.runtime.block_on(call)?).ok())
    }

    /// Returns none if the user may not read the topic's settings.
    pub(crate) fn topic_setting(&self, topic: &str, name: &str) -> Option<String> {
        let resource = DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.into(),
            configuration_keys: Some(vec![name.into()]),
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        self.call_any(&request, QUERY_VERSION, |response| {
            response.results.first()?.configs.first()?.value.as_deref().map(str::to_owned)
        })
    }

    /// Runs work that opens connections of its own.
    pub(crate) fn with_connector<F: Future>(&self, work: impl FnOnce(Arc<dyn Connector>) -> F) -> F::Output {
        self.runtime.block_on(work(Arc::new(self.connector.clone())))
    }

    /// Returns the address that a broker advertises.
    pub(crate) fn address(&self, broker: i32) -> String {
        self.connector.addresses(Target::Broker(broker)).concat()
    }
}

/// Explains why TLS or the login has failed.
pub(super) fn failure(
    RefusedConnection { address, error }: &RefusedConnection,
    settings: &ClientSettings,
) -> Failure {
    let problem = match error.clone() {
        SecurityError::HostName(_) => Problem::Address(error.to_string()),
        SecurityError::Token(error) => Problem::NoToken(error),
        SecurityError::InvalidCertificate(reason) => Problem::InvalidCertificate(reason),
        SecurityError::Handshake(reason) => Problem::Handshake(reason),
        SecurityError::TakesNoLogin => Problem::TakesNoLogin(settings.protocol),
        SecurityError::Mechanism(offered) => Problem::Mechanism(offered),
        SecurityError::Login(reason) if settings.uses_tokens() => Problem::Token(reason),
        SecurityError::Login(reason) => Problem::refused_login(&reason),
        SecurityError::Scram(error) => Problem::Scram(error),
    };
    Failure::client(format!("connect to {address}"), problem)
}

/// Returns the login of a mechanism with a password.
pub(super) fn login(settings: &ClientSettings) -> Login {
    let setting = |name| settings.get(name).unwrap_or_default();
    let mechanism = setting(MECHANISM);
    let scram = ScramMechanism::ALL.into_iter().find(|scram| scram.as_str() == mechanism);
    assert!(scram.is_some() || mechanism == "PLAIN", "`ClientSettings` accepts no other mechanism");
    let password = Zeroizing::new(setting("sasl.password").to_owned());
    Login::Password { scram, user: setting("sasl.username").to_owned(), password }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::thread::{self, JoinHandle};

    use millstream_auth::{Authority, CertificateUsage, certificates, private_key};
    use millstream_wire::describe_log_dirs_request::DescribeLogDirsRequest;
    use tokio_rustls::rustls::{ServerConfig, ServerConnection};

    use super::super::settings::Setting;
    use super::*;

    fn call(settings: &ClientSettings) -> Result<Option<()>, Failure> {
        let requests = Requests::new(settings, &settings.bootstrap)?;
        requests.call(Target::Any, &DescribeLogDirsRequest::default(), 4, |_| Some(()))
    }

    /// Starts a server that makes one TLS handshake. Its certificate is for `name`. Returns its address, and a
    /// thread that tells whether the handshake has succeeded.
    fn serve(authority: &Authority, name: &str) -> (String, JoinHandle<bool>) {
        let identity = authority.issue("broker", &[name.to_owned()], CertificateUsage::Broker).unwrap();
        let (text, place) = (identity.as_bytes(), "the test");
        let config = ServerConfig::builder_with_provider(Arc::new(millstream_auth::crypto_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(certificates(text, place).unwrap(), private_key(text, None, place).unwrap())
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = thread::spawn(move || {
            let (mut client, _) = listener.accept().unwrap();
            let mut connection = ServerConnection::new(Arc::new(config)).unwrap();
            connection.complete_io(&mut client).is_ok() && !connection.is_handshaking()
        });
        (address, server)
    }

    #[test]
    fn only_a_trusted_certificate_for_this_host_is_accepted() {
        let (ours, other) = (Authority::create("ours"), Authority::create("other"));
        // Returns the message of the failure, or an empty text.
        let try_open = |name: &str, trusted: &Authority, algorithm: &str| {
            let (address, server) = serve(&ours, name);
            let chosen = vec![
                Setting::new("security.protocol", "SSL"),
                Setting::new("ssl.ca.pem", &trusted.certificate_pem()),
                Setting::new("ssl.endpoint.identification.algorithm", algorithm),
            ];
            let settings = ClientSettings::new(Some(&address), Vec::new(), chosen).unwrap();
            match call(&settings) {
                Ok(_) => {
                    assert!(server.join().unwrap(), "the handshake succeeds");
                    String::new()
                }
                Err(failure) => failure.to_string(),
            }
        };
        assert_eq!(try_open("127.0.0.1", &ours, "https"), "");
        assert_eq!(try_open("elsewhere.example", &ours, "none"), "");
        for (name, trusted, algorithm) in [
            ("127.0.0.1", &other, "https"),
            ("127.0.0.1", &other, "none"),
            ("elsewhere.example", &ours, "https"),
        ] {
            let failure = try_open(name, trusted, algorithm);
            assert!(failure.contains("its certificate can't be verified"), "{name}, {algorithm}: {failure}");
        }
    }

    #[test]
    fn nothing_is_sent_without_tls_if_the_settings_ask_for_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("SSL://{}", listener.local_addr().unwrap());
        let broker = thread::spawn(move || {
            let mut first = [0];
            listener.accept().unwrap().0.read_exact(&mut first).unwrap();
            first[0]
        });
        let chosen = vec![Setting::new("ssl.ca.pem", &Authority::create("ours").certificate_pem())];
        let settings = ClientSettings::new(Some(&address), Vec::new(), chosen).unwrap();
        assert!(call(&settings).unwrap().is_none());
        assert_eq!(broker.join().unwrap(), 0x16, "the first byte of a TLS handshake");
    }

    #[test]
    fn a_malformed_answer_is_ignored() {
        // The alert of a TLS listener, an answer that ends early, and a connection that is closed.
        for answer in [&b"\x15\x03\x03\x00\x02\x02\x46"[..], b"\0\0\0\x08\0\0", b""] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let broker = thread::spawn(move || {
                let (mut client, _) = listener.accept().unwrap();
                let mut length = [0; 4];
                client.read_exact(&mut length).unwrap();
                client.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize]).unwrap();
                client.write_all(answer).unwrap();
            });
            let settings = ClientSettings::new(Some(&address), Vec::new(), Vec::new()).unwrap();
            assert!(call(&settings).unwrap().is_none());
            broker.join().unwrap();
        }
    }
}
