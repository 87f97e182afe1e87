//! `millstream up --brokers 3`: three brokers on this machine start and stop together, and continue without one of
//! them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, getpgid, kill_process};
use tempfile::TempDir;

use super::{ANY_PORT, FAILED, USAGE, assert_refused};
use crate::node::{Ended, Process, command, run_to_end, until, wait};

/// Returns a loopback address that only this process uses, because the cluster needs several consecutive ports.
fn own_host() -> String {
    let [_, a, b, c] = std::process::id().to_be_bytes();
    format!("127.{}.{b}.{c}", a + 1)
}

/// Returns the command `millstream up --brokers 3`. `port` is the first of its ports.
fn cluster_command(data_dir: &Path, host: &str, port: u16) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    command.args(["up", "--brokers", "3", "--while-stdin-is-open", "--data-dir"]).arg(data_dir);
    for (flag, port) in [("--listen", port), ("--admin", port + 10), ("--inter-broker", port + 20)] {
        command.args([flag, &format!("{host}:{port}")]);
    }
    command
}

/// A running local cluster. If this is dropped, its process is killed, and the brokers stop.
struct LocalCluster {
    up: Process,
    /// The line that it printed when all brokers were ready.
    ready: String,
    home: TempDir,
}

impl LocalCluster {
    /// Starts a cluster. `port` is the first of its ports, which no other test may use.
    fn start(home: TempDir, port: u16) -> Self {
        Self::start_with(home, port, &[])
    }

    fn start_with(home: TempDir, port: u16, arguments: &[&str]) -> Self {
        let mut up = cluster_command(&home.path().join("data"), &own_host(), port);
        let log = home.path().join("stderr");
        File::create(&log).unwrap();
        let (up, ready) = Process::start(up.args(arguments).stdin(Stdio::piped()), Some(&log));
        Self { up, ready, home }
    }

    fn stderr(&self) -> String {
        fs::read_to_string(self.home.path().join("stderr")).unwrap()
    }

    fn broker_dir(&self, id: u16) -> PathBuf {
        self.home.path().join("data").join(format!("broker-{id}"))
    }

    /// Returns the processes of the brokers.
    fn brokers(&self) -> BTreeMap<u16, Pid> {
        let processes = fs::read_dir("/proc").unwrap().filter_map(|entry| {
            let pid = entry.unwrap().file_name().to_str()?.parse().ok()?;
            // The process may have ended since the directory was read.
            let arguments = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
            let runs = |id: &u16| {
                let dir = self.broker_dir(*id);
                arguments.split('\0').any(|argument| Path::new(argument) == dir)
            };
            Some(((1..=3).find(runs)?, Pid::from_raw(pid)?))
        });
        processes.collect()
    }

    /// Runs a command with the admin addresses that the cluster has printed, and returns its output.
    fn run(&self, arguments: &[&str]) -> String {
        let ended = self.run_to_end(arguments);
        ended.stdout + &ended.stderr
    }

    fn run_to_end(&self, arguments: &[&str]) -> Ended {
        let (_, admin) = self.ready.rsplit_once("admin on ").unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
        run_to_end(command.args(arguments).args(["--admin", admin]))
    }

    #[track_caller]
    fn wait_for_output(&self, arguments: &[&str], words: &str) {
        let mut output = String::new();
        let is_printed = || {
            output = self.run(arguments);
            output.contains(words)
        };
        assert!(until(is_printed), "{words:?} is not in: {output}\nthe cluster says: {}", self.stderr());
    }

    /// Sends a signal to the cluster's process, and waits until all brokers have ended.
    fn end(mut self, signal: Signal) -> TempDir {
        self.up.signal(signal);
        let status = self.up.wait().unwrap_or_else(|| panic!("it does not end: {}", self.stderr()));
        assert_eq!(status.success(), signal == Signal::TERM, "{status}: {}", self.stderr());
        match signal {
            Signal::TERM => assert_eq!(self.brokers(), BTreeMap::new(), "it has not waited for them"),
            _ => assert!(until(|| self.brokers().is_empty()), "left behind: {:?}", self.brokers()),
        }
        self.home
    }
}

/// Symptom: if another node was running, the second and third broker joined its cluster, and took away its majority
/// when they stopped. Cause: the first broker could not listen, and the others connected to the node that had its port.
/// Fix: if a port is taken, no broker starts.
#[test]
fn no_broker_starts_unless_all_can_listen() {
    let (home, host) = (tempfile::tempdir().unwrap(), own_host());
    let taken = TcpListener::bind((&*host, 9522)).unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let data = home.path().join("data");
    let mut up = cluster_command(&data, &host, 9500);
    assert_refused(&mut up, FAILED, &["broker 3", &address, "--inter-broker"]);
    assert!(!data.exists(), "a broker has started");
}

#[test]
fn settings_that_only_one_broker_can_have_are_usage_errors() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    for (key, value) in [("log.dirs", "/logs"), ("broker.id", "1"), ("cluster.join", "127.0.0.1:9192")] {
        let variable = format!("MILLSTREAM_CONFIG_{}", key.to_ascii_uppercase().replace('.', "_"));
        let mut up = cluster_command(&data, &own_host(), 9540);
        assert_refused(up.env(variable, value), USAGE, &[key, value, "--brokers"]);
    }
    assert!(!data.exists(), "a broker has started");
}

/// Otherwise the new cluster would have none of the existing topics, and they would seem to be lost.
#[test]
fn the_directory_of_one_broker_is_not_taken_for_that_of_several() {
    let home = tempfile::tempdir().unwrap();
    let (one, several) = (home.path().join("one"), home.path().join("several"));
    for broker in [one.clone(), several.join("broker-1")] {
        fs::create_dir_all(&broker).unwrap();
        fs::write(broker.join("meta.redb"), "").unwrap();
    }
    assert_refused(&mut cluster_command(&one, &own_host(), 9560), USAGE, &["single broker", "--brokers"]);
    assert_refused(&mut command(&several, ANY_PORT, ANY_PORT), USAGE, &["a cluster", "--brokers"]);
}

#[test]
fn the_brokers_start_and_stop_together_and_continue_without_one() {
    let cluster = LocalCluster::start(tempfile::tempdir().unwrap(), 9600);
    assert!(cluster.ready.starts_with("ready: 3 brokers"), "{}", cluster.ready);
    cluster.wait_for_output(&["cluster", "controllers"], "1, 2, 3 vote");
    let brokers = cluster.brokers();
    assert_eq!(brokers.keys().collect::<Vec<_>>(), [&1, &2, &3]);
    // Ctrl-C goes to a whole process group. The brokers must not get it, because the parent stops them one after
    // another.
    for pid in brokers.values() {
        assert_eq!(getpgid(Some(*pid)).unwrap(), *pid);
    }
    kill_process(brokers[&1], Signal::KILL).unwrap();
    assert!(until(|| cluster.stderr().contains("\nbroker 1 has ended (signal: 9")), "{}", cluster.stderr());
    cluster.wait_for_output(&["cluster", "status"], "broker 1 is away");
    let is_signed =
        |line: &str| ["broker 1", "broker 2", "broker 3"].iter().any(|name| line.starts_with(name));
    assert!(cluster.stderr().lines().all(is_signed), "{}", cluster.stderr());

    let cluster = LocalCluster::start(cluster.end(Signal::TERM), 9600);
    assert!(cluster.ready.starts_with("ready: 3 brokers"), "{}", cluster.ready);
    cluster.wait_for_output(&["cluster", "status"], "all is well");
    cluster.end(Signal::KILL);
}

#[test]
fn the_loss_of_the_controller_is_logged_and_fails_the_check() {
    let port = 9720;
    let cluster = LocalCluster::start(tempfile::tempdir().unwrap(), port);
    cluster.wait_for_output(&["cluster", "controllers"], "1, 2, 3 vote");
    let mut create = Command::new(env!("CARGO_BIN_EXE_millstream"));
    create.args(["topic", "create", "orders", "--partitions", "3", "--replication-factor", "3"]);
    let created = run_to_end(create.args(["--bootstrap", &format!("{}:{port}", own_host())]));
    assert!(created.status.success(), "{}", created.stderr);
    assert!(until(|| cluster.run_to_end(&["cluster", "status", "--check"]).status.success()));
    let health: serde_json::Value =
        serde_json::from_str(&cluster.run_to_end(&["cluster", "status", "--json"]).stdout).unwrap();
    let old = u16::try_from(health["controller"].as_u64().unwrap()).unwrap();

    kill_process(cluster.brokers()[&old], Signal::KILL).unwrap();
    let names_successor =
        |line: &str| line.contains("is the new controller") && line.contains(&format!("previous={old}"));
    assert!(until(|| cluster.stderr().lines().any(names_successor)), "{}", cluster.stderr());
    let shrunk = format!("shrinking ISRs: broker {old} is no longer in sync");
    assert!(until(|| cluster.stderr().contains(&shrunk)), "{}", cluster.stderr());
    cluster.wait_for_output(&["status"], &format!("broker {old} is silent"));
    for (flags, code) in [(&[][..], 0), (&["--check"], 1), (&["--check", "--json"], 1)] {
        let ended = cluster.run_to_end(&[&["cluster", "status"], flags].concat());
        assert_eq!(ended.status.code(), Some(code), "{flags:?}: {}", ended.stderr);
        assert!(ended.stdout.contains(&format!("broker {old} is away")), "{}", ended.stdout);
    }
    cluster.end(Signal::TERM);
}

#[test]
fn a_secured_cluster_has_one_authority_and_one_administrator() {
    let home = tempfile::tempdir().unwrap();
    let password = home.path().join("password");
    let arguments = ["--secure", "--password-file", password.to_str().unwrap()];
    let cluster = LocalCluster::start_with(home, 9680, &arguments);
    assert!(cluster.ready.starts_with("ready: 3 brokers"), "{}", cluster.ready);
    assert!(cluster.ready.contains("admin on https://"), "{}", cluster.ready);
    let settings = cluster.home.path().join("data/security/client.properties");
    let text = fs::read_to_string(&settings).unwrap();
    let password = fs::read_to_string(&password).unwrap();
    fs::write(&settings, text.replace("\"PASSWORD\"", &format!("\"{}\"", password.trim()))).unwrap();
    let mut create = Command::new(env!("CARGO_BIN_EXE_millstream"));
    create.args(["topic", "create", "orders", "--replication-factor", "3", "--client-config"]).arg(settings);
    let created = run_to_end(&mut create);
    assert!(created.status.success(), "{}", created.stderr);
    cluster.end(Signal::TERM);
}

/// Symptom: if a broker had lost its directory, the others did not start, so nobody could remove it. And the first
/// broker then created an empty cluster beside the existing one. Fix: the others continue, and each broker joins
/// another one.
#[test]
fn a_broker_that_lost_its_directory_is_replaced_while_the_others_run() {
    let cluster = LocalCluster::start(tempfile::tempdir().unwrap(), 9640);
    cluster.wait_for_output(&["cluster", "controllers"], "1, 2, 3 vote");
    let home = cluster.end(Signal::TERM);
    fs::remove_dir_all(home.path().join("data/broker-1")).unwrap();
    let cluster = LocalCluster::start(home, 9640);
    assert!(cluster.ready.starts_with("ready: 2 of 3 brokers"), "{}", cluster.ready);
    let stderr = cluster.stderr();
    assert!(stderr.contains("`millstream cluster remove 1 --replaced`"), "{stderr}");
    let again = stderr.lines().find_map(|line| line.split_once("to start it again: millstream "));
    let (_, again) = again.unwrap_or_else(|| panic!("it is not said how to start it again: {stderr}"));
    cluster.wait_for_output(&["cluster", "remove", "1", "--replaced"], "not part of the cluster any more");
    let mut new = Command::new(env!("CARGO_BIN_EXE_millstream"));
    new.args(again.split(' ')).arg("--while-stdin-is-open").stdin(Stdio::piped());
    let mut new = new.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    cluster.wait_for_output(&["cluster", "controllers"], "1, 2, 3 vote");
    cluster.wait_for_output(&["cluster", "status"], "all is well");
    drop(new.stdin.take());
    assert!(wait(&mut new).is_some_and(|status| status.success()));
    cluster.end(Signal::TERM);
}
