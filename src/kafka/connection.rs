//! The connection of a command to a Kafka cluster: bootstrap addresses, client settings, and the clients.
//!
//! `settings` decides which settings count. `file` reads those of `--client-config`. `java` translates them if they are
//! Java's. `first_contact` finds the reason if the client can't connect.
//!
//! Some requests do not go through librdkafka, because its binding for Rust lacks them. `requests` sends them with
//! Millstream's own client and the same settings, for which `tls` reads the certificates.
//! `worker` connects the stages of `millstream run` in the same way, and `registry` finds their schemas.
//!
//! `oauth` gets the tokens of both kinds of clients, and `librdkafka` hands them to that library.

mod file;
mod first_contact;
mod honoured;
mod java;
mod librdkafka;
mod msk;
mod oauth;
mod registry;
mod requests;
mod settings;
mod tls;
mod worker;

use std::convert::Infallible;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::{Args, ValueHint};
use millstream_client::{DEFAULT_PORT, without_protocol};
use rdkafka::ClientContext;
use rdkafka::admin::AdminClient;
use rdkafka::config::{FromClientConfigAndContext, RDKafkaLogLevel};
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use self::librdkafka::KafkaClient;
pub(crate) use self::requests::Requests;
use self::settings::{ClientSettings, DEFAULT_BOOTSTRAP, Setting};
pub(crate) use self::worker::connect_worker;
use crate::input::units::name_and_value;
use crate::terminal::failure::Failure;

/// How long a bootstrap address may take to accept a connection before the next one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the cluster may take to answer a request. Creating thousands of partitions takes seconds.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The options that all Kafka clients of the command line share.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Connection {
    /// Address of a broker of the cluster; separate several addresses with commas [default: that in the file of
    /// --client-config, or 127.0.0.1:9092]
    #[arg(long, short, value_name = "HOST:PORT", env = "MILLSTREAM_BOOTSTRAP")]
    bootstrap: Option<String>,

    /// A file that says how to connect to a secured cluster, and as whom: Java's client.properties, or settings of
    /// librdkafka, as kcat -F reads them
    #[arg(
        long,
        value_name = "FILE",
        env = "MILLSTREAM_CLIENT_CONFIG",
        hide_env_values = true,
        value_hint = ValueHint::FilePath,
        value_parser = client_config_source
    )]
    client_config: Vec<ClientConfigSource>,

    /// A setting of the Kafka client (librdkafka), such as fetch.wait.max.ms=100; may be repeated. Overrides the file
    #[arg(short = 'X', value_name = "NAME=VALUE", value_parser = client_setting)]
    client_settings: Vec<Setting>,

    /// The settings of the options above, once they are read.
    #[arg(skip)]
    settings: OnceLock<ClientSettings>,

    /// Set once `first_contact` has found no problem.
    #[arg(skip)]
    tried: OnceLock<()>,
}

/// A value of `--client-config`.
#[derive(Clone, Debug)]
enum ClientConfigSource {
    File(PathBuf),
    /// `NAME=VALUE`. Older versions of this option accepted only settings, and no files.
    Setting(Setting),
}

fn client_config_source(text: &str) -> Result<ClientConfigSource, Infallible> {
    let is_name = |name: &str| {
        name.bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'.' | b'_'))
    };
    Ok(match name_and_value(text) {
        Ok((name, value)) if is_name(&name) && !Path::new(text).exists() => {
            ClientConfigSource::Setting(Setting::new(&name, &value))
        }
        _ => ClientConfigSource::File(text.into()),
    })
}

fn client_setting(text: &str) -> Result<Setting, &'static str> {
    name_and_value(text).map(|(name, value)| Setting::new(&name, &value))
}

impl Connection {
    /// Connects to `address` without settings, whatever the environment has.
    pub(crate) fn plain(address: &str) -> Self {
        Self { bootstrap: Some(address.to_owned()), ..Self::default() }
    }

    /// Returns the addresses of brokers, as the user has written them.
    pub(crate) fn bootstrap(&self) -> &str {
        self.settings().map_or(DEFAULT_BOOTSTRAP, |settings| settings.bootstrap.as_str())
    }

    /// Returns the user's settings. The first call reads the file.
    fn settings(&self) -> Result<&ClientSettings, Failure> {
        if let Some(settings) = self.settings.get() {
            return Ok(settings);
        }
        let (mut of_file, mut chosen) = (Vec::new(), Vec::new());
        let mut properties = Vec::new();
        for source in &self.client_config {
            match source {
                // An empty environment variable means that there is no file.
                ClientConfigSource::File(path) if path.as_os_str().is_empty() => {}
                ClientConfigSource::File(path) => {
                    let (settings, written) = file::read(path)?;
                    of_file.extend(settings);
                    properties.extend(written);
                }
                ClientConfigSource::Setting(setting) => chosen.push(setting.clone()),
            }
        }
        chosen.extend(self.client_settings.iter().cloned());
        let settings =
            ClientSettings::new(self.bootstrap.as_deref(), of_file, chosen)?.with_oauth(&properties)?;
        Ok(self.settings.get_or_init(|| settings))
    }

    /// Checks that at least one bootstrap address accepts a connection. Fails within seconds, with the reason.
    /// librdkafka would keep trying in the background and report only a timeout.
    fn reach(&self) -> Result<(), Failure> {
        let bootstrap = &self.settings()?.bootstrap;
        first_reachable(addresses(bootstrap), DEFAULT_PORT).map(drop).map_err(|reason| Failure::Unreachable {
            address: bootstrap.clone(),
            reason,
            option: "--bootstrap",
        })
    }

    /// Returns a client for single requests, which begins at the bootstrap addresses.
    pub(crate) fn requests(&self) -> Result<Requests<'_>, Failure> {
        self.requests_to(self.bootstrap())
    }

    /// Returns a client for single requests, which begins at this address.
    pub(crate) fn requests_to(&self, address: &str) -> Result<Requests<'_>, Failure> {
        Requests::new(self.settings()?, address)
    }

    /// Returns a client that needs the settings `of_command`. The user's -X takes precedence.
    /// Before the first client, this checks that the cluster accepts the user's settings.
    pub(crate) fn client<T: FromClientConfigAndContext<C> + KafkaClient, C: ClientContext>(
        &self,
        of_command: &[(&str, &str)],
        context: C,
    ) -> Result<Arc<T>, Failure> {
        self.reach()?;
        let settings = self.settings()?;
        let action = format!("start a client for {}", settings.bootstrap);
        let refused = |error| match error {
            // Such as a certificate that can't be read. The reason names the setting.
            KafkaError::ClientCreation(reason) => Failure::client(&action, reason),
            other => Failure::kafka(&action, &other),
        };
        if self.tried.get().is_none() {
            let problem = first_contact::find_problem(settings).map_err(refused)?;
            if let Some(problem) = problem {
                return Err(Failure::client(format!("connect to {}", settings.bootstrap), problem));
            }
            self.tried.get_or_init(|| ());
        }
        let mut config = settings.config(of_command);
        let verbose = tracing::enabled!(target: "librdkafka", tracing::Level::DEBUG);
        config.set_log_level(if verbose { RDKafkaLogLevel::Debug } else { RDKafkaLogLevel::Warning });
        librdkafka::create(&config, context, settings.oauth.as_ref()).map_err(refused)
    }

    pub(crate) fn admin(&self) -> Result<Arc<AdminClient<LogToTracing>>, Failure> {
        self.client(&[], LogToTracing(()))
    }
}

/// Returns the addresses in a list that commas separate.
fn addresses(bootstrap: &str) -> impl Iterator<Item = &str> {
    bootstrap.split(',').map(str::trim).filter(|address| !address.is_empty())
}

/// Sends librdkafka's log lines to `tracing`. By default, librdkafka writes them to stderr.
/// `T` is the state of a client that receives further events.
#[derive(Default)]
pub(crate) struct LogToTracing<T = ()>(pub(crate) T);

impl<T: Send + Sync> ClientContext for LogToTracing<T> {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, line: &str) {
        log_to_tracing(level, facility, line);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        use RDKafkaErrorCode as Code;
        match error.rdkafka_error_code() {
            // The log has the reason already.
            Some(
                Code::BrokerTransportFailure
                | Code::AllBrokersDown
                | Code::Resolve
                | Code::SSL
                | Code::Authentication,
            ) => tracing::trace!(target: "librdkafka", %error, "{reason}"),
            _ => tracing::warn!(target: "librdkafka", %error, "{reason}"),
        }
    }
}

impl ConsumerContext for LogToTracing {}

/// Logs a line as [`LogToTracing`] does.
fn log_to_tracing(level: RDKafkaLogLevel, facility: &str, line: &str) {
    match level {
        RDKafkaLogLevel::Emerg
        | RDKafkaLogLevel::Alert
        | RDKafkaLogLevel::Critical
        | RDKafkaLogLevel::Error => tracing::error!(target: "librdkafka", "{facility}: {line}"),
        RDKafkaLogLevel::Warning => tracing::warn!(target: "librdkafka", "{facility}: {line}"),
        RDKafkaLogLevel::Notice | RDKafkaLogLevel::Info => {
            tracing::info!(target: "librdkafka", "{facility}: {line}");
        }
        RDKafkaLogLevel::Debug => tracing::debug!(target: "librdkafka", "{facility}: {line}"),
    }
}

/// Returns the index of the first address that accepts a connection, or the reason why the last one does not.
pub(crate) fn first_reachable<'a>(
    addresses: impl Iterator<Item = &'a str>,
    default_port: u16,
) -> Result<usize, String> {
    let mut reason = "no address given".to_owned();
    for (index, address) in addresses.enumerate() {
        match connect(address, default_port) {
            Ok(()) => return Ok(index),
            Err(error) => reason = error,
        }
    }
    Err(reason)
}

fn connect(address: &str, default_port: u16) -> Result<(), String> {
    let address = without_protocol(address);
    let resolved = address.to_socket_addrs().or_else(|_| (address, default_port).to_socket_addrs());
    let mut reason = "the host name can't be resolved".to_owned();
    for address in resolved.into_iter().flatten() {
        let Err(error) = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) else { return Ok(()) };
        reason = match error.kind() {
            std::io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
            std::io::ErrorKind::TimedOut => "no answer in time".to_owned(),
            _ => error.to_string(),
        };
    }
    Err(reason)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Command {
        #[command(flatten)]
        connection: Connection,
    }

    fn connection(arguments: &[&str]) -> Connection {
        Command::try_parse_from([&["test"][..], arguments].concat()).unwrap().connection
    }

    #[test]
    fn one_reachable_address_is_enough() {
        let gone = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let here = listener.local_addr().unwrap();
        connection(&["-b", &format!("{gone}, PLAINTEXT://{here}")]).reach().unwrap();

        let Err(Failure::Unreachable { reason, .. }) = connection(&["-b", &gone.to_string()]).reach() else {
            panic!("nobody listens on {gone}")
        };
        assert_eq!(reason, "connection refused");
    }

    #[test]
    fn an_invalid_address_cannot_be_resolved() {
        let Err(Failure::Unreachable { reason, .. }) = connection(&["-b", "not a host"]).reach() else {
            panic!("a name with blanks is no host")
        };
        assert_eq!(reason, "the host name can't be resolved");
    }

    #[test]
    fn client_config_takes_files_and_settings() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a=b.properties");
        std::fs::write(&file, "bootstrap.servers=file:1\nfetch.min.bytes=1\nfetch.wait.max.ms=1\n").unwrap();
        let file = file.to_str().unwrap();
        let mut connection =
            connection(&["--client-config", file, "--client-config", "fetch.min.bytes=2", "-X", "debug="]);
        // The environment of the test may set MILLSTREAM_BOOTSTRAP.
        connection.bootstrap = None;
        assert_eq!(connection.bootstrap(), "file:1");
        let config = connection.settings().unwrap().config(&[]);
        let value = |name| config.get(name);
        assert_eq!((value("fetch.min.bytes"), value("fetch.wait.max.ms")), (Some("2"), Some("1")));
        assert_eq!(value("debug"), Some(""));
    }

    #[test]
    fn a_client_starts_only_with_a_token() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("SASL_PLAINTEXT://{}", listener.local_addr().unwrap());
        let endpoint = format!("-Xsasl.oauthbearer.token.endpoint.url=file:{}", path.display());
        let arguments = [
            "-b",
            address.as_str(),
            "-Xsasl.mechanism=OAUTHBEARER",
            endpoint.as_str(),
            "-Xsasl.oauthbearer.extensions=cluster=a,pool=b",
        ];
        let without = connection(&arguments);
        for started in [without.admin().map(drop), without.requests().map(drop)] {
            let reason = started.unwrap_err().to_string();
            assert!(reason.contains("there is no token for the login: can't read"), "{reason}");
        }
        std::fs::write(&path, "a.b.c\n").unwrap();
        let with = connection(&arguments);
        // The listener does not answer, so the first contact would only wait.
        with.tried.set(()).unwrap();
        with.admin().unwrap();
    }

    #[test]
    fn a_file_that_is_missing_is_named() {
        let failure = connection(&["--client-config", "/no/such/file"]).settings().unwrap_err();
        assert!(failure.to_string().starts_with("can't read /no/such/file: "), "{failure}");
    }
}
