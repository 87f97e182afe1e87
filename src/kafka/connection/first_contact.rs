//! Connects to the cluster once before the command does, to find out what is wrong with the protocol, the certificates
//! or the login.
//!
//! librdkafka retries in the background until a request times out, and then reports only the timeout. The reason is in
//! its log, which this module reads while a consumer without a group connects.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use millstream_auth::ScramServerError;
use millstream_auth::SecurityProtocol;
use millstream_client::TokenError;
use rdkafka::ClientContext;
use rdkafka::client::Client;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult};

use super::settings::ClientSettings;
use super::{librdkafka, log_to_tracing};
use crate::terminal::clock::Stopwatch;

/// How long the cluster may take. After that the command goes on, with the longer time limits of its own requests.
const ANSWER_SECONDS_MAX: f64 = 5.0;
/// After a connection has failed, how long to wait for one that works. The broker may be restarting, or another broker
/// may answer.
const OTHERS_SECONDS_MAX: f64 = 1.0;
const LOOK: Duration = Duration::from_millis(20);
/// The number of log lines that are read between two checks for an answer.
const LINES_PER_LOOK: usize = 64;

/// The first two bytes of a TLS alert. A client without TLS reads them as the high half of a response's length.
const TLS_ALERT: i32 = 0x1503;

/// The errors of OpenSSL if the peer does not answer in TLS.
const NOT_TLS: [&str; 4] =
    ["Disconnected", "unexpected eof", "wrong version number", "packet length too long"];

/// The reason why this client can't connect to a broker. The message follows "can't connect to ADDRESS: ".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Problem {
    #[error("it speaks TLS, and security.protocol is {0}: set SSL, or SASL_SSL with a login")]
    HasTls(SecurityProtocol),

    #[error(
        "it closed the connection without an answer: if it speaks TLS, set security.protocol to SSL, or to SASL_SSL \
         with a login; or else it may have too many connections, and its log says so"
    )]
    Closed,

    #[error(
        "it does not speak TLS, and security.protocol is {0}: name the port of a listener with TLS, or set {plain} in \
         a network that you trust",
        plain = without_tls(*.0)
    )]
    HasNoTls(SecurityProtocol),

    #[error("it does not speak Kafka's protocol: name the port of a listener for Kafka clients")]
    IsNotKafka,

    #[error(
        "its certificate can't be verified: name the authority that signed it with ssl.ca.location (Java: \
         ssl.truststore.location), or else look at its dates and host names"
    )]
    Certificate,

    #[error(
        "its certificate can't be verified ({0}): check ssl.ca.location, and the certificate's dates and host names"
    )]
    InvalidCertificate(String),

    #[error(
        "it refused the TLS handshake ({0}): if it asks for a certificate, name a valid one that it trusts with \
         ssl.certificate.location and ssl.key.location (Java: ssl.keystore.location)"
    )]
    Handshake(String),

    #[error(
        "it closed the connection, as brokers do that ask for a login: set security.protocol={login}, sasl.mechanism, \
         sasl.username and sasl.password; or else it is stopping or can't reach its controller, and its log says so",
        login = with_login(*.0)
    )]
    AsksForLogin(SecurityProtocol),

    #[error("this listener has no login, but security.protocol is {0}: set {none}", none = without_login(*.0))]
    TakesNoLogin(SecurityProtocol),

    #[error("it does not take this sasl.mechanism: set one of {0}")]
    Mechanism(String),

    #[error("the login failed ({0}): check sasl.username and sasl.password")]
    Login(String),

    #[error("the login failed: {0}")]
    Scram(ScramServerError),

    #[error(
        "it refused the token ({0}): check the token's issuer, audience and scope; the broker's log has the reason"
    )]
    Token(String),

    #[error(transparent)]
    NoToken(TokenError),

    #[error("{0}")]
    Address(String),
}

fn without_tls(protocol: SecurityProtocol) -> SecurityProtocol {
    if protocol.has_sasl() { SecurityProtocol::SaslPlaintext } else { SecurityProtocol::Plaintext }
}

fn with_login(protocol: SecurityProtocol) -> SecurityProtocol {
    if protocol.has_tls() { SecurityProtocol::SaslSsl } else { SecurityProtocol::SaslPlaintext }
}

fn without_login(protocol: SecurityProtocol) -> SecurityProtocol {
    if protocol.has_tls() { SecurityProtocol::Ssl } else { SecurityProtocol::Plaintext }
}

impl Problem {
    /// Finds the problem in a line that librdkafka logs when a connection fails. Returns `None` if the settings are not
    /// the reason, for example if a broker is down.
    fn of(line: &str, protocol: SecurityProtocol) -> Option<Self> {
        if let Some((_, reason)) = line.split_once("parse error: ") {
            return Some(Self::Address(reason.to_owned()));
        }
        // The line ends like "(after 5ms in state AUTH_REQ)".
        let (text, state) = line.rsplit_once(" (after ")?;
        let state = state.split_once(" in state ")?.1;
        let state = state.split([')', ',']).next()?;
        if let Some((_, reason)) = text.split_once("SASL authentication error: ") {
            return Some(Self::refused_login(reason));
        }
        if let Some((_, offered)) = text.split_once("supported mechanisms: ") {
            return Some(match offered.trim() {
                "" | "(n/a)" => Self::TakesNoLogin(protocol),
                offered => Self::Mechanism(offered.replace(',', ", ")),
            });
        }
        if text.contains("certificate verify failed") {
            return Some(Self::Certificate);
        }
        // Like "tlsv13 alert certificate required: SSL alert number 116".
        if let Some((_, alert)) = text.split_once(" alert ") {
            return Some(Self::Handshake(alert.split(':').next().unwrap_or(alert).to_owned()));
        }
        match state {
            "SSL_HANDSHAKE" if NOT_TLS.iter().any(|error| text.contains(error)) => {
                Some(Self::HasNoTls(protocol))
            }
            "SSL_HANDSHAKE" => {
                let error = text.split_once("SSL handshake failed: ").map_or(text, |(_, error)| error);
                Some(Self::Handshake(error.to_owned()))
            }
            "APIVERSION_QUERY" if protocol.has_tls() => Some(Self::Handshake("connection closed".to_owned())),
            "APIVERSION_QUERY" => Some(match response_length(text) {
                Some(length) if length >> 16 != TLS_ALERT => Self::IsNotKafka,
                Some(_) => Self::HasTls(protocol),
                None => Self::Closed,
            }),
            "AUTH_HANDSHAKE" | "AUTH_LEGACY" => Some(Self::TakesNoLogin(protocol)),
            "UP" if !protocol.has_sasl() => Some(Self::AsksForLogin(protocol)),
            _ => None,
        }
    }

    /// `reason` is the message of the broker.
    pub(super) fn refused_login(reason: &str) -> Self {
        Self::Login(reason.trim_start_matches("authentication failed: ").to_owned())
    }

    /// Returns true if librdkafka must not retry, because that would cause more failed logins.
    fn is_final(&self) -> bool {
        matches!(self, Self::Login(_) | Self::Mechanism(_))
    }
}

/// Returns the length of a response that librdkafka refused because of its length.
fn response_length(text: &str) -> Option<i32> {
    let (_, length) = text.split_once("Invalid response size ")?;
    length.split(' ').next()?.parse().ok()
}

/// Keeps the first problem. Later ones are often only consequences, because librdkafka then tries older protocols.
struct FirstProblem {
    protocol: SecurityProtocol,
    problem: OnceLock<Problem>,
}

impl ClientContext for FirstProblem {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, line: &str) {
        log_to_tracing(level, facility, line);
        if matches!(facility, "FAIL" | "BROKER")
            && let Some(problem) = Problem::of(line, self.protocol)
        {
            self.problem.get_or_init(|| problem);
        }
    }

    /// Ignores the error, because `log` has already got it.
    fn error(&self, _: KafkaError, _: &str) {}
}

impl ConsumerContext for FirstProblem {}

/// Connects and logs in. Returns the problem; none if it works, or if the cluster takes too long.
pub(super) fn find_problem(settings: &ClientSettings) -> KafkaResult<Option<Problem>> {
    let mut config = settings.config(&[]);
    // A consumer with a group would look for the group's coordinator, and wait for it when it closes.
    config.remove("group.id").set_log_level(RDKafkaLogLevel::Info);
    let context = FirstProblem { protocol: settings.protocol, problem: OnceLock::new() };
    let consumer: Arc<BaseConsumer<FirstProblem>> =
        librdkafka::create(&config, context, settings.oauth.as_ref())?;
    let watch = Stopwatch::start();
    let mut failed_at = None;
    while watch.seconds() < ANSWER_SECONDS_MAX {
        if has_answered(consumer.client()) {
            return Ok(None);
        }
        for _ in 0..LINES_PER_LOOK {
            consumer.poll(Duration::ZERO);
        }
        if let Some(problem) = consumer.context().problem.get() {
            let failed_at = *failed_at.get_or_insert_with(|| watch.seconds());
            if problem.is_final() || watch.seconds() - failed_at > OTHERS_SECONDS_MAX {
                return Ok(Some(match problem.clone() {
                    Problem::Login(reason) if settings.uses_tokens() => Problem::Token(reason),
                    other => other,
                }));
            }
        }
    }
    Ok(None)
}

/// Returns true if a broker has sent metadata. librdkafka requests it once it is connected and logged in.
fn has_answered(client: &Client<FirstProblem>) -> bool {
    let watch = Stopwatch::start();
    let id = client.fetch_cluster_id(LOOK);
    // If the cluster has no id, this returns at once as soon as there is metadata.
    id.is_some() || watch.seconds() < LOOK.as_secs_f64() / 2.0
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::thread;

    use SecurityProtocol::{Plaintext, SaslPlaintext, SaslSsl, Ssl};

    use super::*;

    #[track_caller]
    fn check(protocol: SecurityProtocol, line: &str, expect: Option<Problem>) {
        let line = format!("[thrd:127.0.0.1:9092/bootstrap]: 127.0.0.1:9092/bootstrap: {line}");
        assert_eq!(Problem::of(&line, protocol), expect);
    }

    /// The lines are those of librdkafka 2.12.1 with OpenSSL 3.
    #[test]
    fn the_log_tells_the_problem() {
        let lines = [
            (
                Plaintext,
                "Receive failed: Invalid response size 352518912 (0..100000000): increase receive.message.max.bytes \
                 (after 1ms in state APIVERSION_QUERY)",
                Problem::HasTls(Plaintext),
            ),
            (
                SaslPlaintext,
                "Disconnected: connection closed by peer (after 1ms in state APIVERSION_QUERY)",
                Problem::Closed,
            ),
            (
                Plaintext,
                "Receive failed: Invalid response size 1213486160 (0..100000000): increase receive.message.max.bytes \
                 (after 1ms in state APIVERSION_QUERY)",
                Problem::IsNotKafka,
            ),
            (
                Ssl,
                "SSL handshake failed: Disconnected: connection closed by peer: connecting to a PLAINTEXT broker \
                 listener? (after 2ms in state SSL_HANDSHAKE)",
                Problem::HasNoTls(Ssl),
            ),
            (
                SaslSsl,
                "SSL handshake failed: error:0A000126:SSL routines::unexpected eof while reading (after 2ms in state \
                 SSL_HANDSHAKE, 3 identical error(s) suppressed)",
                Problem::HasNoTls(SaslSsl),
            ),
            (
                Ssl,
                "SSL handshake failed: error:0A000086:SSL routines::certificate verify failed: broker certificate \
                 could not be verified, verify that ssl.ca.location is correctly configured or root CA certificates \
                 are installed (install ca-certificates package) (after 8ms in state SSL_HANDSHAKE)",
                Problem::Certificate,
            ),
            (
                Ssl,
                "Receive failed: error:0A00045C:SSL routines::tlsv13 alert certificate required: SSL alert number 116 \
                 (after 0ms in state APIVERSION_QUERY)",
                Problem::Handshake("certificate required".to_owned()),
            ),
            (
                Ssl,
                "SSL handshake failed: error:0A00018A:SSL routines::dh key too small (after 3ms in state SSL_HANDSHAKE)",
                Problem::Handshake("error:0A00018A:SSL routines::dh key too small".to_owned()),
            ),
        ];
        for (protocol, line, problem) in lines {
            check(protocol, line, Some(problem));
        }
    }

    #[test]
    fn the_log_tells_the_problem_of_a_login() {
        let lines = [
            (
                Ssl,
                "Disconnected: connection closed by peer: POLLHUP (after 103ms in state UP)",
                Problem::AsksForLogin(Ssl),
            ),
            (
                SaslSsl,
                "SASL SCRAM-SHA-256 mechanism handshake failed: Broker: Request not valid in current SASL state: \
                 broker's supported mechanisms:  (after 0ms in state AUTH_HANDSHAKE)",
                Problem::TakesNoLogin(SaslSsl),
            ),
            (
                SaslSsl,
                "SASL PLAIN mechanism handshake failed: Broker: Unsupported SASL mechanism: broker's supported \
                 mechanisms: SCRAM-SHA-256,SCRAM-SHA-512 (after 0ms in state AUTH_HANDSHAKE)",
                Problem::Mechanism("SCRAM-SHA-256, SCRAM-SHA-512".to_owned()),
            ),
            (
                SaslSsl,
                "SASL authentication error: authentication failed: the user is unknown, or the password is wrong (after \
                 312ms in state AUTH_REQ)",
                Problem::Login("the user is unknown, or the password is wrong".to_owned()),
            ),
        ];
        for (protocol, line, problem) in lines {
            check(protocol, line, Some(problem));
        }
    }

    #[test]
    fn a_broker_that_is_down_is_no_problem_of_the_settings() {
        let refused =
            "Connect to ipv4#127.0.0.1:9092 failed: Connection refused (after 0ms in state CONNECT)";
        check(Ssl, refused, None);
        check(SaslSsl, "Disconnected: connection closed by peer (after 9ms in state UP)", None);
        check(Plaintext, "anything else", None);
    }

    #[test]
    fn a_listener_with_tls_is_noticed_within_seconds() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        thread::spawn(move || {
            for client in listener.incoming() {
                let mut client = client.unwrap();
                let _ = client.read(&mut [0; 512]);
                // TLS 1.2, fatal alert: protocol version.
                let _ = client.write_all(b"\x15\x03\x03\0\x02\x02\x46");
            }
        });
        let settings = ClientSettings::new(Some(&address), Vec::new(), Vec::new()).unwrap();
        // The alert is shorter than the start of a response, so the client only sees that the connection ends.
        let problem = find_problem(&settings).unwrap().unwrap();
        assert_eq!(problem, Problem::Closed);
        assert!(problem.to_string().contains("set security.protocol to SSL"), "{problem}");
    }

    #[test]
    fn messages_name_the_setting_that_helps() {
        assert_eq!(
            Problem::HasNoTls(SaslSsl).to_string(),
            "it does not speak TLS, and security.protocol is SASL_SSL: name the port of a listener with TLS, or set \
             SASL_PLAINTEXT in a network that you trust"
        );
        assert_eq!(
            Problem::TakesNoLogin(SaslSsl).to_string(),
            "this listener has no login, but security.protocol is SASL_SSL: set SSL"
        );
        assert!(Problem::AsksForLogin(Plaintext).to_string().contains("security.protocol=SASL_PLAINTEXT,"));
    }
}
