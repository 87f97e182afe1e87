//! The client of a node's admin listener (HTTP).

use std::cell::Cell;
use std::io::{self, Read};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::Args;
use millstream_api::error::{ErrorBody, FileProblem, Severity};
use millstream_api::plugins::SIGNATURE_HEADER;
use millstream_api::request::{Empty, Lines, Request};
use millstream_api::route::{self, Endpoint as _, Method};
use millstream_api::users::{LoginRequest, NewLogin};
use millstream_auth::trust::Reason;
use millstream_http::{REDIRECTS_MAX, agent, tls_error};
use serde::de::DeserializeOwned;
use tokio_rustls::rustls::{self, AlertDescription, CertificateError};
use ureq::http::StatusCode;
use ureq::http::header::AUTHORIZATION;
use zeroize::Zeroizing;

use crate::admin::credentials::{NodeAccess, authority_of_environment, header, url_of};
use crate::input::component::Component;
use crate::kafka::connection::first_reachable;
use crate::terminal::failure::Failure;
use crate::terminal::output;
use crate::terminal::progress;

/// How long a node may take to answer: some answers need many look-ups.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How long a node may take to apply a change. Compiling large plugins takes minutes on a busy machine, and `plugin
/// deploy --wait` adds up to five. A node answers before this time is over.
const COMPILING_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How long a broker may take to say that it is ready. One that serves answers at once; one that hangs is skipped.
const READY_TIME_MAX: Duration = Duration::from_secs(2);
/// Largest answer that is read. The status of ten thousand stages is smaller.
const ANSWER_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// The errors of a connection that the other side has closed.
const CLOSED: [io::ErrorKind; 3] =
    [io::ErrorKind::ConnectionReset, io::ErrorKind::BrokenPipe, io::ErrorKind::UnexpectedEof];

pub(crate) const DEFAULT_ADMIN: &str = "127.0.0.1:9644";

type Response = ureq::http::Response<ureq::Body>;

/// The running node that a command sends its requests to.
#[derive(Debug, Clone, Args)]
pub(crate) struct AdminConnection {
    /// Address of the node's admin interface, with https:// before it if the node is secured. Separate the addresses of
    /// several brokers of a cluster with commas: the first broker that is ready is used
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_ADMIN, env = "MILLSTREAM_ADMIN")]
    pub(crate) admin: String,
}

pub(crate) struct AdminClient {
    pub(super) agent: ureq::Agent,
    /// Addresses of brokers of one cluster, those of TLS listeners with `https://`. Each broker answers for the whole
    /// cluster.
    addresses: Vec<String>,
    /// The reason why no request can be sent: a token or a certificate can't be read.
    broken: Option<String>,
    /// Index of the address that requests go to. It changes when that broker is not ready any more.
    current: Cell<usize>,
}

impl AdminClient {
    pub(crate) fn new(connection: &AdminConnection) -> Self {
        Self::with_timeout(connection, TIMEOUT)
    }

    /// Creates a client for requests that a node answers quickly.
    pub(crate) fn with_timeout(connection: &AdminConnection, timeout: Duration) -> Self {
        let read = |addresses: &[String]| NodeAccess::read(addresses, authority_of_environment()?.as_deref());
        Self::with_access(connection, timeout, read)
    }

    /// Creates a client for a login. `authority` is that of the nodes' certificates, in PEM.
    pub(crate) fn with_authority(connection: &AdminConnection, authority: Option<&str>) -> Self {
        Self::with_access(connection, TIMEOUT, |addresses| NodeAccess::read(addresses, authority))
    }

    /// Creates the client of a node that this process has started.
    pub(crate) fn with_token(address: &str, token: &str) -> Self {
        let connection = AdminConnection { admin: address.to_owned() };
        Self::with_access(&connection, TIMEOUT, |_| NodeAccess::with_token(address, token))
    }

    fn with_access(
        connection: &AdminConnection,
        timeout: Duration,
        read: impl FnOnce(&[String]) -> Result<NodeAccess, Failure>,
    ) -> Self {
        // `millstream up` prints the address with `http://`, and people paste it.
        let bare =
            |address: &str| address.trim().trim_start_matches("http://").trim_end_matches('/').to_owned();
        let addresses: Vec<String> = connection.admin.split(',').map(bare).collect();
        let (access, broken) = match read(&addresses) {
            Ok(access) => (access, None),
            Err(failure) => (NodeAccess::none(), Some(failure.to_string())),
        };
        // Requests go directly to the given address, even if the environment names a proxy.
        let config = millstream_http::config(timeout).proxy(None);
        let config = config.max_redirects(REDIRECTS_MAX).middleware(access.tokens);
        Self { agent: agent(config, access.tls), addresses, broken, current: Cell::new(0) }
    }

    /// Returns the URLs of all given nodes.
    pub(crate) fn urls(&self) -> impl Iterator<Item = String> {
        self.addresses.iter().map(|address| url_of(address))
    }

    /// Checks that a node answers at the address, before a password is asked for and sent. A listener with TLS refuses
    /// an address without `https://` here, so that the password does not travel as plain text.
    pub(crate) fn greet(&self) -> Result<(), Failure> {
        self.accepted(self.agent.get(self.url(route::Healthz::PATH)?).call()).map(drop)
    }

    /// Revokes a token. Succeeds if the cluster does not take the token any more.
    pub(crate) fn revoke(&self, token: &str) -> Result<(), Failure> {
        let request =
            self.agent.delete(self.url(route::LogOut::PATH)?).header(AUTHORIZATION, header("Bearer", token)?);
        match request.call() {
            Ok(response) if response.status() == StatusCode::UNAUTHORIZED => Ok(()),
            sent => self.accepted(sent).map(drop),
        }
    }

    /// Gets a token for a user and a password.
    pub(crate) fn log_in(
        &self,
        user: &str,
        password: &str,
        body: &LoginRequest,
    ) -> Result<NewLogin, Failure> {
        let login = Zeroizing::new(format!("{user}:{password}"));
        let login = Zeroizing::new(BASE64_STANDARD.encode(login.as_bytes()));
        let request =
            self.agent.post(self.url(route::LogIn::PATH)?).header(AUTHORIZATION, header("Basic", &login)?);
        self.answer(request.send_json(body))
    }

    /// Sends a request that has no body.
    pub(crate) fn call<Q, R: DeserializeOwned>(&self, request: &Request<Q, Empty, R>) -> Result<R, Failure> {
        self.send(request, &Empty {})
    }

    pub(crate) fn send<Q, B: serde::Serialize, R: DeserializeOwned>(
        &self,
        request: &Request<Q, B, R>,
        body: &B,
    ) -> Result<R, Failure> {
        let url = self.url(&request.path)?;
        self.answer(match request.method {
            Method::Get => match self.agent.get(&url).call() {
                // The node has closed a connection that was kept, for example while this process was suspended.
                Err(ureq::Error::Io(error)) if CLOSED.contains(&error.kind()) => self.agent.get(url).call(),
                sent => sent,
            },
            Method::Post => {
                let request = self.agent.post(url).config().timeout_global(Some(COMPILING_TIMEOUT)).build();
                progress::waiting(format!("waiting for {}", self.address()), || request.send_json(body))
            }
            Method::Put => self.agent.put(url).send_json(body),
            Method::Delete => self.agent.delete(url).call(),
        })
    }

    /// Returns the body of a response that does not end before the client stops reading.
    pub(crate) fn stream<T>(
        &self,
        request: &Request<Empty, Empty, Lines<T>>,
    ) -> Result<impl Read + use<T>, Failure> {
        let config = self.agent.get(self.url(&request.path)?).config();
        let sent = config.timeout_global(None).timeout_recv_response(Some(TIMEOUT)).build().call();
        Ok(self.accepted(sent)?.into_body().into_with_config().limit(u64::MAX).reader())
    }

    /// Uploads a plugin under the hash of its bytes, with its signature.
    pub(crate) fn put_plugin(&self, component: &Component) -> Result<(), Failure> {
        let Component { path, sha256, bytes, .. } = component;
        let mut request = self.agent.put(self.url(&route::Upload::request(sha256).path)?);
        if let Some(signature) = component.signature()? {
            request = request.header(SIGNATURE_HEADER, BASE64_STANDARD.encode(signature));
        }
        let bar = progress::bytes(format!("uploading {}", path.display()), bytes.len() as u64);
        let mut body = bar.wrap_read(bytes.as_slice());
        // The bar hides the length from the HTTP client. With a length, a node refuses a plugin that is too large
        // before it is sent.
        request = request.header("content-length", bytes.len());
        // A node that refuses the login or the size says so before the plugin is sent.
        request = request.header("expect", "100-continue");
        let sent = request.send(ureq::SendBody::from_reader(&mut body));
        bar.finish_and_clear();
        let mut response = sent.map_err(|error| self.unreachable(&error))?;
        match response.status() {
            StatusCode::NO_CONTENT => Ok(()),
            _ => Err(self.refused(&mut response)),
        }
    }

    /// Returns the address that requests go to.
    pub(crate) fn address(&self) -> &str {
        &self.addresses[self.current.get()]
    }

    /// Returns the URL of `path` on the first broker that is ready, beginning with the one that was used last. If none
    /// is ready, it takes the first one that can be reached, which then answers why. The broker is chosen before the
    /// request is sent: a request that has failed may have arrived, and must not be sent twice.
    pub(super) fn url(&self, path: &str) -> Result<String, Failure> {
        if let Some(why) = &self.broken {
            return Err(Failure::Usage(why.clone()));
        }
        if self.addresses.len() > 1 {
            let (before, from) = self.addresses.split_at(self.current.get());
            let in_order = || from.iter().chain(before).map(String::as_str);
            let found = match in_order().position(|address| self.is_ready(address)) {
                Some(found) => found,
                None => first_reachable(in_order(), default_port(self.address()))
                    .map_err(|reason| unreachable(self.addresses.join(","), reason))?,
            };
            self.current.set((self.current.get() + found) % self.addresses.len());
        }
        Ok(url_of(self.address()) + path)
    }

    fn is_ready(&self, address: &str) -> bool {
        let request = self.agent.get(url_of(address) + route::Readyz::PATH).config();
        let answer = request.timeout_global(Some(READY_TIME_MAX)).build().call();
        answer.is_ok_and(|answer| answer.status().is_success())
    }

    fn answer<T: DeserializeOwned>(&self, sent: Result<Response, ureq::Error>) -> Result<T, Failure> {
        serde_json::from_slice(&self.body(sent)?).map_err(|error| self.unreadable(&error.into()))
    }

    /// Reads the whole body first: serde_json compiles each type's parser again for each kind of input.
    fn body(&self, sent: Result<Response, ureq::Error>) -> Result<Vec<u8>, Failure> {
        let mut response = self.accepted(sent)?;
        if response.status() == StatusCode::NO_CONTENT {
            return Ok(b"{}".to_vec());
        }
        let body = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_vec();
        body.map_err(|error| self.unreadable(&error))
    }

    fn unreadable(&self, error: &ureq::Error) -> Failure {
        Failure::Admin {
            address: self.address().to_owned(),
            reason: format!("the answer can't be read ({error}); is this a Millstream admin listener?"),
        }
    }

    fn accepted(&self, sent: Result<Response, ureq::Error>) -> Result<Response, Failure> {
        let mut response = sent.map_err(|error| self.unreachable(&error))?;
        if response.status().is_success() { Ok(response) } else { Err(self.refused(&mut response)) }
    }

    fn refused(&self, response: &mut Response) -> Failure {
        let status = response.status();
        let ErrorBody { error, problems, .. } = response.body_mut().read_json().unwrap_or_default();
        if let Err(failure) = report_problems(&problems) {
            return failure;
        }
        let reason = if error.is_empty() { status.to_string() } else { error };
        let address = self.address().to_owned();
        match status {
            StatusCode::SERVICE_UNAVAILABLE => Failure::Busy { address, reason },
            _ => Failure::Admin { address, reason },
        }
    }

    pub(super) fn unreachable(&self, error: &ureq::Error) -> Failure {
        let of_tls = match error {
            ureq::Error::Rustls(error) => Some(error.to_string()),
            ureq::Error::Tls(error) => Some((*error).to_owned()),
            ureq::Error::Io(error) if error.kind() == io::ErrorKind::InvalidData => Some(error.to_string()),
            _ => None,
        };
        match of_tls.filter(|_| self.address().starts_with("https://")) {
            Some(reason) => Failure::client(
                format!("speak TLS with {}", self.address()),
                format!("{reason}: {}", tls_remedy(tls_error(error))),
            ),
            None => unreachable(self.address().to_owned(), error.to_string()),
        }
    }
}

/// Returns the port of an address that names none, as in any URL.
fn default_port(address: &str) -> u16 {
    if address.starts_with("https://") { 443 } else { 80 }
}

/// Returns what to do about an error of rustls.
fn tls_remedy(error: Option<&rustls::Error>) -> &'static str {
    match error {
        Some(rustls::Error::InvalidCertificate(refusal)) => certificate_remedy(refusal),
        Some(rustls::Error::AlertReceived(AlertDescription::CertificateRequired)) => {
            "set MILLSTREAM_ADMIN_CERT to a file with your certificate and its key"
        }
        // With these alerts, the node refuses the client's certificate.
        Some(rustls::Error::AlertReceived(
            AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::BadCertificate
            | AlertDescription::UnknownCA,
        )) => "set MILLSTREAM_ADMIN_CERT to a valid certificate that the node trusts, and its key",
        _ => "if the node has no TLS, write its address without https://",
    }
}

/// Returns what to do if this client refuses the node's certificate.
fn certificate_remedy(refusal: &CertificateError) -> &'static str {
    let new_certificate = "the node needs a new certificate";
    let other_address = "use an address that the node's certificate has";
    match refusal {
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::InvalidPurpose => new_certificate,
        CertificateError::NotValidYet => "check the clocks of this machine and of the node",
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => other_address,
        other => match Reason::of(other) {
            Some(Reason::SelfSigned) => {
                "to trust it, name the node's certificate itself with `millstream login --ca FILE` or as MILLSTREAM_ADMIN_CA"
            }
            Some(Reason::WeakKey | Reason::WeakChain) => new_certificate,
            Some(Reason::NotValidForHost(_)) => other_address,
            _ => {
                "name a file with the authority that signed it, with `millstream login --ca FILE` or as MILLSTREAM_ADMIN_CA"
            }
        },
    }
}

fn unreachable(address: String, reason: String) -> Failure {
    Failure::Unreachable { address, reason, option: "--admin" }
}

/// Prints the warnings among the problems of a pipeline file, and fails with the errors.
pub(crate) fn report_problems(problems: &[FileProblem]) -> Result<(), Failure> {
    let warnings = problems.iter().filter(|problem| problem.severity == Severity::Warning);
    warnings.for_each(output::remark);
    refuse_errors(problems)
}

/// Fails with the errors among the problems of a pipeline file.
pub(crate) fn refuse_errors<'a>(problems: impl IntoIterator<Item = &'a FileProblem>) -> Result<(), Failure> {
    let errors = problems.into_iter().filter(|problem| problem.severity == Severity::Error);
    let errors: Vec<FileProblem> = errors.cloned().collect();
    if errors.is_empty() { Ok(()) } else { Err(Failure::FileProblems(errors)) }
}

/// Prints the warnings of a change that has succeeded.
pub(crate) fn report_warnings(warnings: &[FileProblem]) {
    warnings.iter().for_each(output::remark);
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::TcpListener;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Symptom: `apply` printed `error: p.yaml: warning: …`.
    #[test]
    fn a_warning_is_no_part_of_a_failure() {
        let problem = |severity| FileProblem {
            severity,
            file: "p.yaml".into(),
            message: "m".into(),
            ..FileProblem::default()
        };
        let failure = refuse_errors(&[problem(Severity::Warning), problem(Severity::Error)]).unwrap_err();
        assert_eq!(failure.to_string(), "p.yaml: error: m");
        assert!(refuse_errors(&[problem(Severity::Warning)]).is_ok());
    }

    /// Starts a listener that answers `ready` to `/readyz` and `answer` to every other request. Returns its address and
    /// the number of those other requests.
    fn server(ready: &'static str, answer: &'static str) -> (String, Arc<AtomicUsize>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, requests) = (listener.local_addr().unwrap().to_string(), Arc::new(AtomicUsize::new(0)));
        let counted = Arc::clone(&requests);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let (mut stream, mut head) = (stream.unwrap(), [0; 4096]);
                // A client that only checks the address sends nothing.
                match stream.read(&mut head).unwrap() {
                    0 => {}
                    _ if head.starts_with(b"GET /readyz ") => stream.write_all(ready.as_bytes()).unwrap(),
                    _ => {
                        counted.fetch_add(1, Ordering::SeqCst);
                        stream.write_all(answer.as_bytes()).unwrap();
                    }
                }
            }
        });
        (address, requests)
    }

    fn client(addresses: &[&str]) -> AdminClient {
        AdminClient::new(&AdminConnection { admin: addresses.join(",") })
    }

    #[test]
    fn the_error_of_a_tls_client_says_what_to_do() {
        // A listener without TLS answers with text.
        let (here, _) = server(OK, OK);
        let failure = client(&[&format!("https://{here}")])
            .call(&route::ListLimits::request())
            .unwrap_err()
            .to_string();
        assert!(failure.contains("without https://"), "{failure}");
        let of_refusal = |refusal| tls_remedy(Some(&rustls::Error::InvalidCertificate(refusal)));
        let of_alert = |alert| tls_remedy(Some(&rustls::Error::AlertReceived(alert)));
        assert!(of_refusal(CertificateError::UnknownIssuer).contains("MILLSTREAM_ADMIN_CA"));
        assert!(of_refusal(Reason::SelfSigned.into()).contains("certificate itself"));
        assert!(of_refusal(Reason::WeakChain.into()).contains("a new certificate"));
        assert!(of_refusal(Reason::NotValidForHost("h".into()).into()).contains("use an address"));
        assert!(of_alert(AlertDescription::CertificateRequired).contains("MILLSTREAM_ADMIN_CERT"));
        for alert in [
            AlertDescription::CertificateExpired,
            AlertDescription::CertificateUnknown,
            AlertDescription::BadCertificate,
            AlertDescription::UnknownCA,
        ] {
            let remedy = of_alert(alert);
            assert!(remedy.contains("that the node trusts"), "{alert:?}: {remedy}");
        }
        // Regression: the first of these was not recognised, and the remedy was another authority.
        let time = rustls::pki_types::UnixTime::since_unix_epoch(Duration::ZERO);
        for expired in [CertificateError::Expired, CertificateError::ExpiredContext { time, not_after: time }]
        {
            assert_eq!(of_refusal(expired), "the node needs a new certificate");
        }
    }

    #[test]
    fn a_login_is_not_sent_to_a_node_that_refuses_the_address() {
        let of_tls =
            "HTTP/1.1 400 No\r\nConnection: close\r\nContent-Length: 21\r\n\r\n{\"error\":\"use https\"}";
        let (address, _) = server(of_tls, of_tls);
        let refused = client(&[&address]).greet().unwrap_err().to_string();
        assert!(refused.ends_with("refused: use https"), "{refused}");
    }

    #[test]
    fn a_token_that_has_ended_is_revoked() {
        let ended = "HTTP/1.1 401 Unauthorized\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}";
        for (answer, is_revoked) in [(OK, true), (ended, true), (NOT_YET, false)] {
            let (address, _) = server(OK, answer);
            assert_eq!(client(&[&address]).revoke("mst_x").is_ok(), is_revoked, "{answer}");
        }
    }

    const OK: &str = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}";
    const NOT_YET: &str = "HTTP/1.1 503 Later\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}";

    #[test]
    fn an_unreachable_broker_is_skipped() {
        let gone = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let (here, requests) = server(OK, OK);
        let client = client(&[&gone, &format!(" http://{here}/"), &gone]);
        for _ in 0..2 {
            assert_eq!(
                serde_json::json!(client.call(&route::ListLimits::request()).unwrap()),
                serde_json::json!({})
            );
            assert_eq!(client.address(), here);
        }
        assert_eq!(requests.load(Ordering::SeqCst), 2);
        let failure =
            self::client(&[&gone, &gone]).call(&route::ListLimits::request()).unwrap_err().to_string();
        assert!(failure.contains(&format!("{gone},{gone}: connection refused")), "{failure}");
    }

    /// Commands failed if the first broker was starting, and those that follow a stream kept asking it.
    #[test]
    fn a_starting_broker_is_skipped_unless_all_are_starting() {
        let ((starting, to_starting), (serving, to_serving)) = (server(NOT_YET, NOT_YET), server(OK, OK));
        client(&[&starting, &serving]).call(&route::ListLimits::request()).unwrap();
        let failure = client(&[&starting, &starting]).call(&route::ListLimits::request()).unwrap_err();
        assert!(matches!(failure, Failure::Busy { .. }), "{failure}");
        assert_eq!((to_starting.load(Ordering::SeqCst), to_serving.load(Ordering::SeqCst)), (1, 1));
    }

    #[test]
    fn a_request_that_may_have_arrived_is_not_sent_to_another_broker() {
        let ((silent, to_silent), (other, to_other)) = (server(OK, ""), server(OK, OK));
        let sent = client(&[&silent, &other]).call(&route::Invite::request()).map(drop);
        assert!(matches!(sent, Err(Failure::Unreachable { .. })), "{sent:?}");
        assert_eq!((to_silent.load(Ordering::SeqCst), to_other.load(Ordering::SeqCst)), (1, 0));
    }
}
