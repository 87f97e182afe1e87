//! `millstream up`: runs a node, or a local cluster, until it is told to stop.

mod configuration;
mod local_cluster;
mod pipelines_dir;
mod secure;
mod tolerated;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use millstream_broker::config::{BrokerConfig, HostPort};
use millstream_broker::run::StartError;
use millstream_node::{Node, NodeError};
use serde::Serialize;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

pub(super) use self::local_cluster::is_cluster_dir;
use self::pipelines_dir::PipelinesDirArgs;
pub(super) use self::secure::secret::authorities_of;
use self::secure::{FirstLogin, LoginDocument, Security};

use crate::admin::console::console_url;
use crate::terminal::failure::{Failure, chain};
use crate::terminal::output::Output;

/// Most threads for sockets. Disks, plugins and long reads have their own threads.
const WORKER_THREADS_MAX: usize = 8;
/// Most threads for disk reads and other blocking work.
const BLOCKING_THREADS_MAX: usize = 32;
/// If a node is told to stop while it starts, it may first finish starting for this long, so that it can stop cleanly.
const START_GRACE: Duration = Duration::from_secs(5);
/// The same for a broker with seeds, whose start is mostly a wait for other brokers.
const START_GRACE_WITH_SEEDS: Duration = Duration::from_millis(200);

/// `millstream up`. The flags have no defaults here, because a configuration file takes precedence over the defaults.
#[derive(Debug, Args)]
pub(crate) struct UpArgs {
    /// Directory for records and metadata [default: ./millstream-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Address for Kafka clients [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen: Option<String>,

    /// Address of the admin interface (HTTP) [default: 127.0.0.1:9644]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) admin: Option<String>,

    /// Also serve the schema registry on an address of its own, like 127.0.0.1:8081. It is always at /registry of --admin
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) registry: Option<String>,

    /// Address for other brokers [default: the host of --listen, and its port + 100]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) inter_broker: Option<String>,

    /// Number of this broker in its cluster, or a name that ends with it, such as the pod's name millstream-2
    /// [default: 1]
    #[arg(long, value_name = "N", value_parser = configuration::node_id)]
    pub(crate) node_id: Option<u32>,

    /// Run a cluster of N brokers on this machine. Broker n uses the directory broker-n, and its ports are n - 1 higher
    /// than the given ones
    #[arg(long, value_name = "N", conflicts_with_all = ["node_id", "join"], value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(crate) brokers: Option<u16>,

    /// Stop when standard input ends, too
    #[arg(long, hide = true)]
    pub(crate) while_stdin_is_open: bool,

    /// Join the cluster of the broker with this --inter-broker address; may be repeated. Its --listen address works,
    /// too, if that port is 100 lower. With --secure, this is the token that `millstream cluster invite` prints
    #[arg(long, value_name = "HOST:PORT|TOKEN")]
    pub(crate) join: Vec<String>,

    #[command(flatten)]
    pub(crate) seeds: SeedArgs,

    /// Secure the node: the first start creates certificates, a user with a password, and files for clients. Later
    /// starts need no flag
    #[arg(long)]
    pub(crate) secure: bool,

    /// Write the password of the first user to this new file, and don't show it
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,

    /// Let other machines use listeners without authentication: everyone on the network can do everything
    #[arg(long, conflicts_with = "secure")]
    pub(crate) insecure: bool,

    /// Configuration file; flags take precedence over it
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) files: PipelinesDirArgs,
}

/// The flags by which brokers with the same configuration form a cluster.
#[derive(Debug, Default, Args)]
pub(crate) struct SeedArgs {
    /// Form a cluster with the brokers at these --inter-broker addresses, in any order of starting. All brokers get
    /// the same list
    #[arg(long, value_name = "HOST:PORT,...", conflicts_with = "brokers")]
    seeds: Vec<String>,

    /// Secure the node with the secret in this file, which all brokers share. Implies --secure
    #[arg(long, value_name = "FILE", conflicts_with = "brokers")]
    secret_file: Vec<String>,

    /// Create the user admin with the password in this file, if there is no such user
    #[arg(long, value_name = "FILE", conflicts_with_all = ["brokers", "password_file"])]
    admin_password_file: Option<String>,

    /// If all other voters have lost their data, continue the cluster with that of this broker: THE NEWEST RECORDS MAY
    /// BE LOST
    #[arg(long, conflicts_with = "brokers")]
    recover: bool,

    /// Let seeds without data found a new cluster, although they have heard of the cluster with this id
    #[arg(long, value_name = "ID", allow_hyphen_values = true, conflicts_with = "brokers")]
    forget_cluster: Option<String>,
}

/// The line of JSON that says that a node serves.
#[derive(Serialize)]
struct ReadyDocument<'a> {
    ready: bool,
    kafka: String,
    admin: String,
    /// The address of `registry.listener`.
    #[serde(skip_serializing_if = "Option::is_none")]
    registry: Option<String>,
    console: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    security: Option<LoginDocument<'a>>,
}

pub(crate) fn run(args: &UpArgs, output: &mut Output) -> Result<(), Failure> {
    args.files.check()?;
    let runtime = runtime()?;
    let (config, security, mut tolerated) = runtime.block_on(configuration::read(args, output))?;
    args.files
        .check_write_dirs(&config.value::<Option<Vec<PathBuf>>>("plugin.write.dirs").unwrap_or_default())?;
    let grace = if config.cluster_seeds.is_some() { START_GRACE_WITH_SEEDS } else { START_GRACE };
    let mut is_abandoned = false;
    let ended = runtime.block_on(async {
        // The signal handlers are set before the node reports that it is ready: the reader of that line may stop it at
        // once.
        let mut signals = StopSignals::new(args.while_stdin_is_open).map_err(Failure::Signals)?;
        if let Some(count) = args.brokers {
            let security = security.as_ref();
            return local_cluster::run(args, &config, security, count, output, &mut signals).await;
        }
        if local_cluster::is_cluster_dir(&config.data_dir) {
            let dir = config.data_dir.display();
            let why =
                format!("{dir} belongs to a cluster: start it with --brokers, or name another --data-dir");
            return Err(Failure::Usage(why));
        }
        tolerated.before_start();
        let started =
            signals.unless_stopped(Node::start_with_file(config.clone(), args.config.clone()), grace).await;
        is_abandoned = started.is_none();
        let Some(started) = started else { return Ok(()) };
        let node = started.map_err(|error| start_failure(&error, &config))?;
        tolerated.after_start(node.parts.broker.problems());
        let stopped = match report(&node, &config, security.as_ref(), args, output).await {
            Ok(()) => tokio::select! {
                stopped = signals.wait(&node) => stopped,
                never = pipelines_dir::follow(&node.parts, &args.files) => match never {},
                never = secure::renew_certificate(security.as_ref(), &config) => match never {},
            },
            Err(failure) => Err(failure),
        };
        node.stop().await;
        stopped
    });
    if is_abandoned {
        // A thread may still wait for a DNS server, and that can't be cancelled.
        runtime.shutdown_timeout(grace);
    }
    ended
}

/// Returns the failure of a start. Its exit code tells systemd whether another start may succeed.
fn start_failure(error: &NodeError, config: &BrokerConfig) -> Failure {
    let needs_other_configuration = match error {
        NodeError::OpenListener(_) | NodeError::Broker(StartError::Advertised) => true,
        NodeError::Broker(StartError::Security(error)) => error.needs_other_configuration(),
        _ => false,
    };
    let why = config.without_provided_values(chain(error));
    if needs_other_configuration { Failure::Usage(why) } else { Failure::Node(why) }
}

/// Reports that the node serves. After the first start of a secured node, this also shows the password of its
/// administrator.
async fn report(
    node: &Node,
    config: &BrokerConfig,
    security: Option<&Security>,
    args: &UpArgs,
    output: &mut Output,
) -> Result<(), Failure> {
    let login = match security.filter(|security| security.wants_password()) {
        Some(security) => match config.first_user() {
            Some((_, password)) => {
                security.reset_password(node, password).await?;
                None
            }
            None => Some(FirstLogin::create(security, node, args.password_file.as_deref()).await?),
        },
        None => None,
    };
    let kafka = node.kafka_address();
    // The certificate has the configured host, which may be a name.
    let scheme = if node.admin_url().starts_with("https") { "https" } else { "http" };
    let admin = HostPort { port: node.admin_address().port(), ..config.admin_listener.clone() };
    let console = console_url(&format!("{scheme}://{admin}"));
    if output.json() {
        output.document(&ReadyDocument {
            ready: true,
            kafka: kafka.to_string(),
            admin: node.admin_address().to_string(),
            registry: node.registry_address().map(|address| address.to_string()),
            console,
            security: login.as_ref().map(FirstLogin::document),
        })?;
    } else {
        output.line(format_args!("ready: Kafka clients on {kafka}, admin on {}", node.admin_url()))?;
        output.line(format_args!("console: {console}"))?;
        if let Some(address) = node.registry_address() {
            output.line(format_args!("schema registry: {scheme}://{address}"))?;
        }
        login.as_ref().map_or(Ok(()), |login| login.show(output))?;
    }
    output.flush()?;
    login.map_or(Ok(()), |login| login.was_shown())
}

/// Creates the tokio runtime of a node.
pub(super) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(cores.min(WORKER_THREADS_MAX))
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_name("millstream")
        .enable_all()
        .build()
        .map_err(|error| Failure::Node(format!("can't start threads: {error}")))
}

/// The signals that stop a node. A signal that arrives while the node starts is remembered.
struct StopSignals {
    interrupted: Signal,
    terminated: Signal,
    /// Cancelled by the first signal, or by the end of standard input.
    stopped: CancellationToken,
}

impl StopSignals {
    /// Starts to listen for signals. If `reads_stdin` is set, the end of standard input counts as a signal, too.
    fn new(reads_stdin: bool) -> io::Result<Self> {
        let (interrupted, terminated) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let stopped = CancellationToken::new();
        if reads_stdin {
            let stopped = stopped.clone();
            // This needs a thread, because a read from standard input can't be cancelled.
            std::thread::Builder::new().name("stdin".to_owned()).spawn(move || {
                let _ = io::copy(&mut io::stdin(), &mut io::sink());
                stopped.cancel();
            })?;
        }
        Ok(Self { interrupted, terminated, stopped })
    }

    async fn signalled(&mut self) {
        tokio::select! {
            _ = self.interrupted.recv() => {}
            _ = self.terminated.recv() => {}
            () = self.stopped.cancelled() => {}
        }
        self.stopped.cancel();
    }

    /// Runs `start` to its end. If a signal arrives, it gives up after `grace`, because a broker may wait
    /// forever for the others of its cluster.
    async fn unless_stopped<T>(&mut self, start: impl Future<Output = T>, grace: Duration) -> Option<T> {
        let mut start = std::pin::pin!(start);
        tokio::select! {
            biased;
            started = &mut start => return Some(started),
            () = self.signalled() => {}
        }
        tokio::time::timeout(grace, start).await.ok()
    }

    /// Waits for a signal, which is a clean end, or until the node fails.
    async fn wait(&mut self, node: &Node) -> Result<(), Failure> {
        tokio::select! {
            biased;
            () = self.signalled() => Ok(()),
            why = node.parts.broker.failed() => Err(Failure::Node(format!("the node has failed: {why}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use millstream_broker::security::{ListenerError, TlsError};

    use super::*;

    #[test]
    fn a_start_that_needs_another_configuration_is_not_tried_again() {
        let exit_code = |source: TlsError| {
            let error = ListenerError::Tls { listener: "SSL".to_owned(), source };
            start_failure(&NodeError::Broker(StartError::Security(error)), &BrokerConfig::default())
                .exit_code()
        };
        assert_eq!(exit_code(TlsError::Unset { key: "ssl.keystore.location" }), 2);
        // The file may be there later.
        let source = io::Error::from(io::ErrorKind::NotFound);
        assert_eq!(exit_code(TlsError::Read { path: PathBuf::from("/broker.pem"), source }), 1);
        // So may the DNS server that knows this machine's name.
        assert_eq!(
            start_failure(&NodeError::Broker(StartError::HostName), &BrokerConfig::default()).exit_code(),
            1
        );
    }
}
