//! A broker with seeds in a process of its own. It keeps its directory and its ports over restarts.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::http_client;
use crate::node::{Ended, Port, Process, patience, run_to_end, until};

/// A busy machine must not fence a broker that runs.
const SESSION_MS: &str = "30000";

pub(super) struct Broker {
    pub(super) id: usize,
    /// The flags that all brokers of a cluster share.
    pub(super) flags: Vec<String>,
    pub(super) session_ms: &'static str,
    /// It is dropped before its directory.
    child: Option<Process>,
    home: TempDir,
    kafka: Port,
    admin: Port,
    inter_broker: Port,
}

/// Returns brokers with the ids from 0 on, of which the first three are the seeds. None of them runs.
pub(super) fn brokers<const N: usize>() -> [Broker; N] {
    let mut brokers: [Broker; N] = std::array::from_fn(|id| Broker {
        id,
        flags: Vec::new(),
        session_ms: SESSION_MS,
        home: TempDir::new().unwrap(),
        kafka: Port::reserve(),
        admin: Port::reserve(),
        inter_broker: Port::reserve(),
        child: None,
    });
    let seeds = seeds_flag(brokers.iter().take(3));
    brokers.iter_mut().for_each(|broker| broker.flags.push(seeds.clone()));
    brokers
}

pub(super) fn seeds_flag<'a>(seeds: impl IntoIterator<Item = &'a Broker>) -> String {
    format!("--seeds={}", seeds.into_iter().map(Broker::address).collect::<Vec<_>>().join(","))
}

impl Broker {
    /// Returns the address for other brokers.
    pub(super) fn address(&self) -> String {
        self.inter_broker.address().to_string()
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub(super) fn has_metadata(&self) -> bool {
        self.path("data/meta.redb").exists()
    }

    fn program(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
        command.env_clear().env("XDG_CONFIG_HOME", self.home.path()).current_dir(self.home.path());
        command
    }

    pub(super) fn up(&self) -> Command {
        let mut command = self.program();
        command.args(["up", "--data-dir=data", &format!("--node-id=pod-{}", self.id)]).args(&self.flags);
        command.arg(format!("--listen={}", self.kafka.address()));
        command.arg(format!("--admin={}", self.admin.address()));
        command.arg(format!("--inter-broker={}", self.address()));
        command.env("MILLSTREAM_CONFIG_BROKER_SESSION_TIMEOUT_MS", self.session_ms);
        command
    }

    /// Starts the process with an empty log, and does not wait for it.
    pub(super) fn start(&mut self) {
        let log = File::create(self.path("log")).unwrap();
        let child =
            Process::spawn(self.up().stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log));
        assert!(self.child.replace(child).is_none(), "it runs already");
    }

    pub(super) fn kill(&mut self) {
        self.child = None;
    }

    /// Sends SIGTERM, and waits for the end.
    pub(super) fn terminate(&mut self) -> ExitStatus {
        self.child.as_ref().unwrap().signal(Signal::TERM);
        self.ended()
    }

    pub(super) fn ended(&mut self) -> ExitStatus {
        let status = self.child.as_mut().unwrap().wait();
        self.kill();
        status.unwrap_or_else(|| panic!("it did not end:\n{}", self.log()))
    }

    pub(super) fn lose_disk(&mut self) {
        self.kill();
        fs::remove_dir_all(self.path("data")).unwrap();
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap()
    }

    #[track_caller]
    pub(super) fn wait_for_log(&self, text: &str) {
        assert!(until(|| self.log().contains(text)), "{text:?} is not in:\n{}", self.log());
    }

    fn admin_url(&self) -> String {
        let scheme = if self.path("data/security").exists() { "https" } else { "http" };
        format!("{scheme}://{}", self.admin.address())
    }

    /// Sends a probe as Kubernetes does: without a login, and without checking the certificate.
    pub(super) fn probe(&self, path: &str) -> Option<u16> {
        Some(http_client::agent(Some(patience())).get(self.admin_url() + path).call().ok()?.status().as_u16())
    }

    #[track_caller]
    pub(super) fn wait_until_in_sync(&self) {
        assert!(until(|| self.probe("/readyz?in_sync=true") == Some(200)), "{}", self.log());
    }

    /// Runs a command against this broker, in its directory.
    pub(super) fn run(&self, arguments: &str) -> Ended {
        let mut command = self.program();
        command.env("MILLSTREAM_ADMIN", self.admin_url());
        command.env("MILLSTREAM_BOOTSTRAP", self.kafka.address().to_string());
        run_to_end(command.args(arguments.split(' ')))
    }

    /// Repeats a command until it succeeds, and returns its output.
    #[track_caller]
    pub(super) fn succeeds(&self, arguments: &str) -> String {
        let mut ended = None;
        let succeeded = until(|| ended.insert(self.run(arguments)).status.success());
        let ended = ended.unwrap();
        assert!(succeeded, "{arguments}: {}\n{}", ended.stderr, self.log());
        ended.stdout
    }

    pub(super) fn health(&self) -> Value {
        serde_json::from_str(&self.succeeds("cluster status --json")).unwrap()
    }

    /// Returns the ids of the brokers whose `field` in `cluster status` has this value.
    pub(super) fn brokers_with(&self, field: &str, value: impl Into<Value>) -> Vec<u64> {
        let health = self.health();
        let value = value.into();
        let found = health["brokers"].as_array().unwrap().iter().filter(|broker| broker[field] == value);
        found.map(|broker| broker["id"].as_u64().unwrap()).collect()
    }
}
