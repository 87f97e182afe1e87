//! A cluster of brokers in a temporary directory, which is kept if the test fails.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::error::RDKafkaErrorCode;
use tempfile::TempDir;

use super::broker::Broker;
use super::image::{self, Image};
use super::network::{Addresses, Network};
use super::node::until;

/// Settings of clusters with several brokers. The time limit for replicas that lag is shorter than a fault, so that
/// they leave the ISR.
const REPLICATED: &str = "\
default.replication.factor=3
min.insync.replicas=2
offsets.topic.replication.factor=3
replica.lag.time.max.ms=1500
";
/// Settings of all clusters. There are few partitions of committed offsets, so that each is used.
const COMMON: &str = "offsets.topic.num.partitions=3\ntransaction.state.log.num.partitions=3\n";
const PLUGIN_FILES: &str = "lent";
const BINARY: &str = "millstream";
const CONFIG: &str = "broker.properties";

pub(crate) struct Cluster<'a> {
    pub(crate) network: &'a Network,
    pub(crate) brokers: Vec<Broker>,
    home: TempDir,
}

impl<'a> Cluster<'a> {
    /// Starts brokers 1 to `brokers`, and waits until all serve.
    pub(crate) fn start(network: &'a Network, brokers: i32) -> Self {
        let home = TempDir::new().expect("a temporary directory");
        // A link of the test's own: a build during a long run replaces the original file.
        let binary = home.path().join(BINARY);
        let built = env!("CARGO_BIN_EXE_millstream");
        fs::hard_link(built, &binary).or_else(|_| fs::copy(built, &binary).map(drop)).expect("a binary");
        let config = home.path().join(CONFIG);
        let plugin_files = home.path().join(PLUGIN_FILES);
        fs::create_dir(&plugin_files).expect("the directory is writable");
        let replicated = if brokers > 1 { REPLICATED } else { "" };
        let settings = format!("{COMMON}plugin.files.dirs={}\n{replicated}", plugin_files.display());
        fs::write(&config, settings).expect("the directory is writable");
        let addresses = network.addresses(brokers);
        let make = |(id, at): (i32, &Addresses)| {
            let home = home.path().join(format!("broker-{id}"));
            let mut command = network.command(id, &binary);
            up(&mut command, at, &home.join("data"), &config);
            command.args(["--node-id", &id.to_string(), "--inter-broker", &at.inter_broker.to_string()]);
            if id > 1 {
                command.args(["--join", &addresses[0].inter_broker.to_string()]);
            }
            Broker::new(id, *at, home, &command)
        };
        let brokers = (1..).zip(&addresses).map(make).collect();
        let mut cluster = Self { network, brokers, home };
        // The first broker creates the cluster, and the others join it.
        cluster.brokers[0].restart();
        cluster.brokers[1..].iter_mut().for_each(Broker::launch);
        cluster.brokers[1..].iter_mut().for_each(Broker::wait_until_ready);
        cluster.wait_until_healthy();
        cluster
    }

    pub(crate) fn broker(&mut self, id: i32) -> &mut Broker {
        self.brokers.iter_mut().find(|broker| broker.id == id).expect("brokers are numbered from 1")
    }

    /// Returns the directory whose files may be granted to plugins, on every broker.
    pub(crate) fn plugin_files(&self) -> PathBuf {
        self.home.path().join(PLUGIN_FILES)
    }

    /// Returns the directory of this run.
    pub(crate) fn home(&self) -> &Path {
        self.home.path()
    }

    /// Returns the text of the configuration file that all brokers read at first.
    pub(crate) fn config(&self) -> String {
        fs::read_to_string(self.home.path().join(CONFIG)).expect("it was written at the start")
    }

    /// Returns the bootstrap addresses for clients.
    pub(crate) fn bootstrap(&self) -> String {
        let addresses = self.brokers.iter().map(|broker| broker.addresses.kafka.to_string());
        addresses.collect::<Vec<_>>().join(",")
    }

    fn running(&self) -> impl Iterator<Item = SocketAddr> {
        self.brokers.iter().filter(|broker| broker.is_running()).map(|broker| broker.addresses.kafka)
    }

    /// Returns the metadata of the first broker that knows a controller and all leaders. On a busy machine, an
    /// election can begin at any time.
    pub(crate) fn image(&self) -> Image {
        let mut image = None;
        until(|| {
            image = self.running().find_map(|address| image::fetch(address).ok().filter(Image::has_leaders));
            image.is_some()
        });
        image.expect("a broker knows all leaders")
    }

    /// Waits until a group has a coordinator, and returns its broker.
    pub(crate) fn coordinator(&self, group: &str) -> i32 {
        let mut coordinator = None;
        until(|| {
            coordinator = self.running().find_map(|address| image::fetch_coordinator(address, group).ok());
            coordinator.is_some()
        });
        coordinator.expect("the group has a coordinator")
    }

    /// Waits until every broker knows all brokers, and all replicas are in sync. Then waits until all brokers vote,
    /// because before that the cluster can't do without the first one.
    pub(crate) fn wait_until_healthy(&self) {
        let mut images = Vec::new();
        let whole = until(|| {
            images = self.brokers.iter().map(|broker| image::fetch(broker.addresses.kafka)).collect();
            let first = images.first().and_then(|image| image.as_ref().ok());
            first.is_some_and(|first| {
                let same = |image: &std::io::Result<Image>| image.as_ref().ok() == Some(first);
                first.is_healthy(self.brokers.len()) && images.iter().all(same)
            })
        });
        assert!(whole, "the cluster does not get whole: {images:#?}");
        let all_vote = || {
            let mut voters = self.running().filter_map(|address| image::fetch_voters(address).ok());
            voters.any(|voters| voters == self.brokers.len())
        };
        assert!(until(all_vote), "not all brokers get to vote");
    }

    pub(crate) fn create_topic(&self, name: &str, partitions: i32, replicas: i32) {
        let mut config = ClientConfig::new();
        let admin: AdminClient<DefaultClientContext> =
            config.set("bootstrap.servers", self.bootstrap()).create().expect("valid settings");
        let topics = [NewTopic::new(name, partitions, TopicReplication::Fixed(replicas))];
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let mut created = Ok(Vec::new());
        // An election can interrupt the request, before or after it has taken effect.
        let exists = until(|| {
            created = runtime.block_on(admin.create_topics(&topics, &AdminOptions::new()));
            matches!(created.as_deref(), Ok([Ok(_) | Err((_, RDKafkaErrorCode::TopicAlreadyExists))]))
        });
        assert!(exists, "{created:?}");
        self.wait_until_healthy();
    }

    /// Returns `millstream` without arguments, in the network of this broker.
    pub(crate) fn program(&self, broker: i32) -> Command {
        self.network.command(broker, &self.home.path().join(BINARY))
    }

    /// Stops a broker, and starts it with these lines in its configuration file and these arguments.
    pub(crate) fn restart_with(&mut self, id: i32, settings: &str, arguments: &[&str]) {
        let (file, common) = (self.home().join(format!("broker-{id}.properties")), self.config());
        let mut command = self.program(id);
        command.args(["up", "--config"]).arg(&file).args(arguments);
        let broker = self.broker(id);
        let own = format!(
            "node.id={id}\ndata.dir={}\nadmin.listener={}\n",
            broker.data_dir().display(),
            broker.addresses.admin
        );
        fs::write(file, common + &own + settings).expect("the directory is writable");
        broker.stop();
        broker.set_command(&command);
        broker.restart();
    }

    /// Returns a `millstream` command that uses the admin interface of this broker.
    pub(crate) fn command(&self, broker: i32, arguments: &[&str]) -> Command {
        let mut command = self.program(broker);
        let receiver =
            self.brokers.iter().find(|other| other.id == broker).expect("brokers are numbered from 1");
        command.args(arguments).args(["--admin", &receiver.addresses.admin.to_string()]);
        command
    }

    /// Runs a [`Self::command`]. Returns true if it succeeded, and its output.
    pub(crate) fn run(&self, broker: i32, arguments: &[&str]) -> (bool, String) {
        let ended = self.command(broker, arguments).output().expect("the binary runs");
        let output = [ended.stdout, ended.stderr].concat();
        (ended.status.success(), String::from_utf8(output).expect("it says text"))
    }

    pub(crate) fn elect_preferred_leaders(&self) {
        let elect = || self.run(1, &["cluster", "elect"]);
        assert!(until(|| elect().0), "{}", elect().1);
    }

    /// Stops all brokers one after another. Each must end without an error or a panic, even the last ones, which have
    /// no majority any more.
    pub(crate) fn stop(&mut self) {
        for broker in &mut self.brokers {
            broker.stop();
            // A plugin's output is part of a log line.
            let stderr = broker.stderr();
            let lines =
                stderr.lines().skip_while(|line| !(line.starts_with("thread ") && line.contains("panicked")));
            let panic: Vec<_> = lines.take(40).collect();
            assert!(panic.is_empty(), "broker {} has panicked:\n{}", broker.id, panic.join("\n"));
        }
    }
}

/// Adds the arguments that all brokers have in common. In namespaces, brokers listen on other addresses than loopback.
fn up(command: &mut Command, at: &Addresses, data_dir: &Path, config: &Path) {
    command.args(["up", "--insecure", "--listen", &at.kafka.to_string(), "--admin", &at.admin.to_string()]);
    command.arg("--data-dir").arg(data_dir).arg("--config").arg(config);
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        if let Some(links) = self.network.links() {
            links.heal();
        }
        if std::thread::panicking() {
            for broker in &self.brokers {
                println!("--- broker {} said at last:\n{}", broker.id, broker.tail());
            }
            self.home.disable_cleanup(true);
            println!("--- everything is in {}", self.home.path().display());
        }
    }
}
