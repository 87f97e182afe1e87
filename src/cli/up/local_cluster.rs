//! `millstream up --brokers N`: runs a cluster on this machine, with a process for each broker.
//!
//! Broker n has the directory `broker-n`, and its ports are n - 1 higher than those of the first broker. Its standard
//! input is a pipe from this process. When the pipe closes, the broker stops, however this process ends.

mod processes;

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use millstream_base::gather::Gather as _;
use millstream_broker::config::{BrokerConfig, ENVIRONMENT_PREFIX, HostPort, Listener};
use millstream_broker::metadata::is_member_dir;
use millstream_node::NodeError;
use zeroize::Zeroizing;

use self::processes::{Event, Processes};
use super::secure::{FirstLogin, Security};
use super::{ReadyDocument, START_GRACE, StopSignals, UpArgs};
use crate::admin::console::console_url;
use crate::terminal::failure::{Failure, chain};
use crate::terminal::output::{Output, remark};

/// Settings that need a different value for each broker, and a text that says what the brokers use instead.
const SETTINGS_OF_ONE: [(&str, &str); 7] = [
    ("log.dir", "each broker has log dirs of its own below --data-dir"),
    ("log.dirs", "each broker has log dirs of its own below --data-dir"),
    ("broker.id", "the brokers are numbered from 1"),
    ("cluster.join", "the brokers join each other"),
    ("cluster.seeds", "the brokers join each other"),
    ("cluster.secret.file", "--secure gives the brokers an authority"),
    ("admin.password.file", "--secure makes the password"),
];
const WHILE_STDIN_IS_OPEN: &str = "--while-stdin-is-open";
const JSON: &str = "--json";
/// The broker that sets the password of the first user.
const FIRST: u16 = 1;

/// Returns true if the directory contains a cluster that `--brokers` has created.
pub(crate) fn is_cluster_dir(data_dir: &Path) -> bool {
    is_member_dir(&first_broker_dir(data_dir))
}

pub(super) fn first_broker_dir(data_dir: &Path) -> PathBuf {
    broker_dir(data_dir, FIRST)
}

fn broker_dir(data_dir: &Path, id: u16) -> PathBuf {
    data_dir.join(format!("broker-{id}"))
}

/// The directory and the addresses of one broker.
struct Broker {
    id: u16,
    data_dir: PathBuf,
    kafka: Listener,
    admin: HostPort,
    registry: Option<HostPort>,
    inter_broker: HostPort,
    /// The address that the broker advertises to clients, if it is configured.
    advertised: Option<Listener>,
}

impl Broker {
    fn new(config: &BrokerConfig, id: u16) -> Result<Self, Failure> {
        // An empty host stands for all interfaces. Brokers need an address that they can connect to.
        let host = |host: &str| if host.is_empty() { "0.0.0.0".to_owned() } else { host.to_owned() };
        let above = |base: &HostPort| match base.port.checked_add(id - 1) {
            Some(port) if base.port != 0 => Ok(HostPort { host: host(&base.host), port }),
            _ => Err(Failure::Usage(format!(
                "broker {id} of --brokers can't have a port {} above {base}",
                id - 1
            ))),
        };
        let listener = |base: &Listener| {
            Ok::<_, Failure>(Listener { name: base.name.clone(), address: above(&base.address)? })
        };
        Ok(Self {
            id,
            data_dir: broker_dir(&config.data_dir, id),
            kafka: listener(&config.listeners[0])?,
            admin: above(&config.admin_listener)?,
            registry: config.registry_listener.as_ref().map(above).transpose()?,
            inter_broker: above(&config.inter_broker())?,
            advertised: match &config.advertised_listeners {
                Some(advertised) if advertised[0].address.port != 0 => Some(listener(&advertised[0])?),
                // The broker advertises the port on which it listens.
                _ => None,
            },
        })
    }

    /// Returns true if the broker has joined the cluster before and still has its directory.
    fn is_member(&self) -> bool {
        is_member_dir(&self.data_dir)
    }

    fn command(&self, args: &UpArgs, join: Option<&HostPort>) -> Result<Command, Failure> {
        let program = std::env::current_exe()
            .map_err(|error| Failure::Node(format!("can't find this program: {error}")))?;
        let mut command = Command::new(program);
        command.args(["up", JSON, WHILE_STDIN_IS_OPEN]);
        command.arg("--node-id").arg(self.id.to_string()).arg("--data-dir").arg(&self.data_dir);
        let listen = match self.kafka.name.as_str() {
            Listener::PLAINTEXT => self.kafka.address.to_string(),
            _ => self.kafka.to_string(),
        };
        command.arg("--listen").arg(listen).arg("--admin").arg(self.admin.to_string());
        command.arg("--inter-broker").arg(self.inter_broker.to_string());
        if let Some(address) = &self.registry {
            command.arg("--registry").arg(address.to_string());
        }
        if let Some(member) = join {
            command.arg("--join").arg(member.to_string());
        }
        command.args(args.insecure.then_some("--insecure"));
        if let Some(file) = &args.config {
            command.arg("--config").arg(file);
        }
        if self.id == FIRST {
            args.files.pass_to(&mut command, args.brokers.map_or(1, usize::from));
        }
        if let Some(address) = &self.advertised {
            let variable = format!("{ENVIRONMENT_PREFIX}ADVERTISED_LISTENERS");
            command.env(variable, address.to_string());
        }
        Ok(command)
    }
}

fn check_settings(config: &BrokerConfig) -> Result<(), Failure> {
    for (key, instead) in SETTINGS_OF_ONE {
        if let Some(value) = config.explicit_value(key) {
            let why = format!("{key}={value} can't be set for all of --brokers: take it out, {instead}");
            return Err(Failure::Usage(why));
        }
    }
    Ok(())
}

/// Checks that all ports are free. If another node had the port of a broker, the other brokers would join that node's
/// cluster and vote in it. When they stop, that cluster would have no majority.
async fn check_ports(brokers: &[Broker]) -> Result<(), Failure> {
    let mut bound = Vec::new();
    for broker in brokers {
        let addresses = [
            (&broker.kafka.address, "--listen"),
            (&broker.admin, "--admin"),
            (&broker.inter_broker, "--inter-broker"),
        ];
        for (address, flag) in
            addresses.into_iter().chain(broker.registry.iter().map(|of| (of, "--registry")))
        {
            let failed = |error: NodeError| Failure::Node(format!("broker {}: {}", broker.id, chain(&error)));
            bound.push(millstream_node::bind(&address.to_string(), flag).await.map_err(failed)?);
        }
    }
    Ok(())
}

pub(super) async fn run(
    args: &UpArgs,
    config: &BrokerConfig,
    security: Option<&Security>,
    count: u16,
    output: &mut Output,
    signals: &mut StopSignals,
) -> Result<(), Failure> {
    check_settings(config)?;
    if is_member_dir(&config.data_dir) {
        let dir = config.data_dir.display();
        let why = format!(
            "{dir} belongs to a single broker: start it without --brokers, or name another --data-dir"
        );
        return Err(Failure::Usage(why));
    }
    let brokers: Result<Vec<_>, _> = (1..=count).map(|id| Broker::new(config, id)).collect();
    let admin_scheme = if config.admin_protocol().has_tls() { "https://" } else { "" };
    let cluster = LocalCluster { args, brokers: brokers?, security, admin_scheme };
    check_ports(&cluster.brokers).await?;
    // All brokers get the cluster's authority.
    if let Some(security) = security {
        for Broker { id, data_dir, kafka, .. } in &cluster.brokers {
            security.share_with(data_dir, kafka, *id == FIRST && security.wants_password())?;
        }
    }
    let mut processes = Processes::new();
    let served = cluster.serve(&mut processes, output, signals).await;
    processes.stop().await;
    served
}

struct LocalCluster<'a> {
    args: &'a UpArgs,
    brokers: Vec<Broker>,
    security: Option<&'a Security>,
    /// Precedes the addresses of admin listeners that have TLS.
    admin_scheme: &'static str,
}

/// The brokers that serve.
#[derive(Default)]
struct Started {
    serving: BTreeSet<u16>,
    /// The new password of the user admin, if a broker has set one.
    password: Option<Zeroizing<String>>,
}

impl LocalCluster<'_> {
    async fn serve(
        &self,
        processes: &mut Processes,
        output: &mut Output,
        signals: &mut StopSignals,
    ) -> Result<(), Failure> {
        let started = signals.unless_stopped(self.start(processes), START_GRACE).await;
        let started = match started {
            Some(Ok(started)) => started,
            failed => {
                // The brokers may be waiting for each other, so they are stopped together. They lead no partitions yet.
                processes.release();
                return failed.map_or(Ok(()), |failed| failed.map(drop));
            }
        };
        self.report(started, output)?;
        while !processes.are_gone() {
            tokio::select! {
                biased;
                () = signals.signalled() => return Ok(()),
                event = processes.next() => if let Event::Ended(id, status) = event {
                    // The other brokers continue. Local clusters are made to try out such failures.
                    self.report_end(id, status)?;
                }
            }
        }
        Err(Failure::Node("all brokers have stopped: their messages above say why".to_owned()))
    }

    /// Starts the brokers, and returns those that serve. An existing cluster continues without brokers that can't
    /// start, as it does without a broker that stops later. Otherwise nobody could remove such a broker from the
    /// cluster.
    async fn start(&self, processes: &mut Processes) -> Result<Started, Failure> {
        let (old, new): (Vec<_>, Vec<_>) = self.brokers.iter().partition(|broker| broker.is_member());
        // The brokers of an existing cluster start together, because they need each other to become ready. New brokers
        // start after them and join them. In a new cluster, the first broker starts alone, and the others join it.
        let (first, later) = if old.is_empty() { new.split_at(1) } else { (&old[..], &new[..]) };
        let mut started = Started::default();
        for some in [first, later] {
            for broker in some {
                let spawned = processes.start(broker.id, self.command(broker)?);
                let failed = |error| Failure::Node(format!("can't start broker {}: {error}", broker.id));
                spawned.map_err(failed)?;
            }
            let mut waiting: BTreeSet<u16> = some.iter().map(|broker| broker.id).gather();
            while !waiting.is_empty() {
                match processes.next().await {
                    Event::Serves(id, password) => {
                        waiting.remove(&id);
                        started.serving.insert(id);
                        started.password = password.or(started.password.take());
                    }
                    Event::Ended(id, _) if old.is_empty() => {
                        let dir = self.broker(id).data_dir.display();
                        let why = format!("broker {id} in {dir} did not start: see its messages above");
                        return Err(Failure::Node(why));
                    }
                    Event::Ended(id, status) => {
                        waiting.remove(&id);
                        started.serving.remove(&id);
                        self.report_end(id, status)?;
                    }
                }
            }
        }
        match started.serving.is_empty() {
            true => Err(Failure::Node("no broker has started: their messages above say why".to_owned())),
            false => Ok(started),
        }
    }

    fn broker(&self, id: u16) -> &Broker {
        &self.brokers[usize::from(id) - 1]
    }

    /// Returns the command that starts a broker. The broker joins an existing member, so that it never begins a new
    /// cluster if its directory was deleted.
    fn command(&self, broker: &Broker) -> Result<Command, Failure> {
        let member = self.brokers.iter().find(|other| other.id != broker.id && other.is_member());
        broker.command(self.args, member.map(|member| &member.inter_broker))
    }

    fn report_end(&self, id: u16, status: io::Result<ExitStatus>) -> Result<(), Failure> {
        let how = status.map_or_else(|error| error.to_string(), |status| status.to_string());
        let again = shown(&self.command(self.broker(id))?);
        remark(format_args!("broker {id} has ended ({how}); to start it again: {again}"));
        Ok(())
    }

    fn report(&self, started: Started, output: &mut Output) -> Result<(), Failure> {
        let join = |address: &dyn Fn(&Broker) -> String| {
            self.brokers.iter().map(address).collect::<Vec<_>>().join(",")
        };
        let kafka = join(&|broker| broker.kafka.address.to_string());
        let admin = join(&|broker| format!("{}{}", self.admin_scheme, broker.admin));
        let console = console_url(admin.split(',').next().unwrap_or_default());
        let login = match (self.security, started.password) {
            (Some(security), Some(password)) => {
                let listener =
                    |broker: &Broker| broker.advertised.as_ref().unwrap_or(&broker.kafka).address.to_string();
                let file = self.args.password_file.as_deref();
                Some(FirstLogin::new(security, password, file, join(&listener), admin.clone())?)
            }
            _ => None,
        };
        let brokers = match (self.brokers.len(), started.serving.len()) {
            (all, serving) if all == serving => format!("{all} brokers"),
            (all, serving) => format!("{serving} of {all} brokers"),
        };
        if output.json() {
            let security = login.as_ref().map(FirstLogin::document);

            let registry = self.brokers[0]
                .registry
                .is_some()
                .then(|| join(&|of| of.registry.iter().map(ToString::to_string).collect()));
            output.document(&ReadyDocument { ready: true, kafka, admin, registry, console, security })?;
        } else {
            output.line(format_args!("ready: {brokers}, Kafka clients on {kafka}, admin on {admin}"))?;
            output.line(format_args!("console: {console}"))?;
            login.as_ref().map_or(Ok(()), |login| login.show(output))?;
        }
        output.flush()?;
        login.map_or(Ok(()), |login| login.was_shown())
    }
}

/// Formats the command so that a user can run it in another terminal.
fn shown(command: &Command) -> String {
    let set = command.get_envs().filter_map(|(variable, value)| Some((variable, value?)));
    let set = set.map(|(variable, value)| format!("{}={}", variable.display(), value.display()));
    let is_ours = |argument: &OsStr| argument == JSON || argument == WHILE_STDIN_IS_OPEN;
    let arguments = command.get_args().filter(|argument| !is_ours(argument));
    let arguments = arguments.map(|argument| argument.display().to_string());
    set.chain(["millstream".to_owned()]).chain(arguments).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_broker_advertises_its_own_port() {
        let config = BrokerConfig::from_flags(&[("advertised.listeners", "example.org:19092")]).unwrap();
        let broker = Broker::new(&config, 3).unwrap();
        let args = UpArgs {
            data_dir: None,
            listen: None,
            admin: None,
            registry: None,
            inter_broker: None,
            node_id: None,
            brokers: Some(3),
            while_stdin_is_open: false,
            join: Vec::new(),
            seeds: Default::default(),
            secure: false,
            password_file: None,
            insecure: false,
            config: None,
            files: Default::default(),
        };
        let command = shown(&broker.command(&args, None).unwrap());
        let begins =
            "MILLSTREAM_CONFIG_ADVERTISED_LISTENERS=PLAINTEXT://example.org:19094 millstream up --node-id 3";
        assert!(command.starts_with(begins), "{command}");
    }
}
