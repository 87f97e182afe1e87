//! The nodes. Each is the product's `Node`, started as `millstream up` does it, on a machine of its own.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use millstream_broker::config::BrokerConfig;
use millstream_client::with_causes;
use millstream_node::Node;
use parking_lot::Mutex;
use simulated_machines::{Content, Machine, count};

use crate::pipeline::{self, COMPILED_DIR};
use crate::services::Services;
use crate::settings::Settings;

const KAFKA_PORT: u16 = 9092;
const BROKERS_PORT: u16 = 9192;
const ADMIN_PORT: u16 = 9644;
const CREDENTIALS: &[u8] = b"[default]\naws_access_key_id = simulated\naws_secret_access_key = simulated\n";
/// How often a node looks whether it must stop. A channel would make the story wait for the locks of a paused node.
const STOP_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Cluster {
    pub(crate) brokers: Vec<Broker>,
}

pub(crate) struct Broker {
    pub(crate) id: i32,
    pub(crate) machine: Machine,
    flags: Vec<(&'static str, String)>,
    process: Mutex<Option<Arc<Process>>>,
    starts: AtomicU64,
}

#[derive(Default)]
struct Process {
    is_ready: AtomicBool,
    must_stop: AtomicBool,
    /// Has the reason, unless the node was told to stop.
    exit: OnceLock<Result<(), String>>,
}

impl Cluster {
    pub(crate) fn start(nodes: usize, settings: &Settings, services: &Services) -> Self {
        let machines = Vec::from_iter((0..nodes).map(|_| Machine::new(settings.cores)));
        let seeds =
            Vec::from_iter(machines.iter().map(|of| format!("{}:{BROKERS_PORT}", of.address()))).join(",");
        let mut common =
            Vec::from_iter(settings.config.iter().map(|(key, value)| (*key, (*value).to_owned())));
        common.extend([("cluster.seeds", seeds), ("s3.endpoint", services.url())]);
        let fixed = [
            ("data.dir", "/data/node"),
            ("insecure.listeners", "true"),
            ("auto.create.topics.enable", "false"),
            ("plugin.cache.dir", COMPILED_DIR),
            ("plugin.http.private.networks", "true"),
            ("aws.credentials", "file"),
            ("aws.credentials.file", "/etc/aws"),
        ];
        let tiering = settings.has_tiering.then_some(("remote.log.storage.url", "s3://bucket/tiered"));
        common.extend(fixed.into_iter().chain(tiering).map(|(key, value)| (key, value.to_owned())));
        let broker = |(id, machine): (i32, Machine)| {
            machine.add_file("/etc/aws", Content::new(CREDENTIALS));
            machine.add_file("/proc/meminfo", Content::new(b"MemTotal: 4194304 kB\n"));
            if !settings.stages.is_empty() {
                pipeline::install_plugins(machine);
            }
            let address = machine.address();
            let own = [
                ("node.id", id.to_string()),
                ("listeners", format!("PLAINTEXT://{address}:{KAFKA_PORT}")),
                ("admin.listener", format!("{address}:{ADMIN_PORT}")),
            ];
            Broker {
                id,
                machine,
                flags: common.iter().cloned().chain(own).collect(),
                process: Mutex::default(),
                starts: AtomicU64::new(0),
            }
        };
        let cluster = Self { brokers: (1..).zip(machines).map(broker).collect() };
        cluster.brokers.iter().for_each(Broker::start);
        cluster
    }

    pub(crate) fn broker(&self, id: i32) -> Option<&Broker> {
        self.brokers.iter().find(|broker| broker.id == id)
    }
}

impl Broker {
    pub(crate) fn kafka_address(&self) -> SocketAddr {
        (self.machine.address(), KAFKA_PORT).into()
    }

    pub(crate) fn admin_url(&self) -> String {
        format!("http://{}:{ADMIN_PORT}", self.machine.address())
    }

    fn process(&self) -> Option<Arc<Process>> {
        self.process.lock().clone()
    }

    /// Does nothing while it has a process.
    pub(crate) fn start(&self) {
        if self.process().is_some() {
            return;
        }
        self.starts.fetch_add(1, Ordering::Relaxed);
        let process = Arc::new(Process::default());
        *self.process.lock() = Some(Arc::clone(&process));
        let flags = Vec::from_iter(self.flags.iter().map(|(key, value)| (*key, &**value)));
        let config = BrokerConfig::from_flags(&flags).expect("the settings are valid");
        self.machine.spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("threads start");
            let exit = runtime.block_on(serve(config, &process));
            drop(runtime);
            process.exit.set(exit)
        });
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.process()
            .is_some_and(|of| of.is_ready.load(Ordering::Relaxed) && !of.must_stop.load(Ordering::Relaxed))
    }

    /// Returns a number that changes with each start, while the node runs and need not stop.
    pub(crate) fn running_process(&self) -> Option<u64> {
        let is_running = self.process().is_some_and(|of| !of.must_stop.load(Ordering::Relaxed));
        is_running.then(|| self.starts.load(Ordering::Relaxed))
    }

    /// The same, once it is ready.
    pub(crate) fn ready_process(&self) -> Option<u64> {
        self.running_process().filter(|_| self.is_ready())
    }

    pub(crate) fn has_process(&self) -> bool {
        self.process().is_some()
    }

    pub(crate) fn kill(&self) {
        self.machine.kill();
        *self.process.lock() = None;
    }

    pub(crate) fn cut_power(&self) {
        self.machine.cut_power();
        *self.process.lock() = None;
    }

    /// Like SIGTERM.
    pub(crate) fn ask_to_stop(&self) {
        self.process().iter().for_each(|process| process.must_stop.store(true, Ordering::Relaxed));
    }

    /// Returns how the process has ended, if it has done that by itself since the last call.
    pub(crate) fn reap(&self) -> Option<Result<(), String>> {
        let exit = self.process()?.exit.get()?.clone();
        tracing::info!(broker = self.id, ?exit, "the process has ended");
        count(if exit.is_ok() { "node: stopped" } else { "node: exited with an error" });
        self.kill();
        Some(exit)
    }
}

async fn serve(config: BrokerConfig, process: &Process) -> Result<(), String> {
    let told_to_stop = || async {
        while !process.must_stop.load(Ordering::Relaxed) {
            tokio::time::sleep(STOP_INTERVAL).await;
        }
    };
    let node = tokio::select! {
        started = Node::start(config) => started.map_err(|error| with_causes(&error))?,
        () = told_to_stop() => return Ok(()),
    };
    process.is_ready.store(true, Ordering::Relaxed);
    let exit = tokio::select! {
        reason = node.parts.broker.failed() => Err(reason),
        () = told_to_stop() => Ok(()),
    };
    process.must_stop.store(true, Ordering::Relaxed);
    node.stop().await;
    exit
}
