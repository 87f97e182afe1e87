//! Network namespaces for a test run: one for the clients, one for each broker, and a hub that forwards between them.
//!
//! ```text
//!   hub    10.77.0.1      10.77.1.1      10.77.2.1   ...   forwards, except for pairs that are cut
//!              |              |              |
//!          10.77.0.2      10.77.1.2      10.77.2.2   ...
//!           clients       broker 1       broker 2
//! ```
//!
//! The machine's own network is not changed: no interface, address or route is created outside the namespaces. To cut a
//! pair in one direction, a rule of the hub drops its packets without a response, as a broken switch would. A link that
//! loses packets has a rule that drops one in ten. On a slow link, packets wait in a queue.

use std::ffi::OsString;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use millstream_base::testing::skip;

pub(crate) const CLIENTS: i32 = 0;
const BROKERS_MAX: i32 = 3;
/// Directory in which `ip` keeps the names of namespaces.
const NAMES: &str = "/run/netns";
const PREFIX: &str = "millstream-test-";
/// The hub's chain of rules for packets that it forwards.
const CHAIN: &str = "ip links forward";
/// On a link that loses packets, one in this many is dropped.
const LOST_ONE_IN: u32 = 10;
/// Parameters of a slow link: its rate, and how long packets wait before they are dropped.
const NARROW: &str = "rate 2mbit burst 16kb latency 500ms";

/// The namespaces of one test. Dropping this removes them.
pub(crate) struct Namespaces {
    run: String,
}

/// Controls the links of a run. Processes inside the namespaces can use it, too.
#[derive(Debug, Clone)]
pub(crate) struct Links {
    run: String,
}

impl Namespaces {
    /// Creates the namespaces. Fails if the user lacks the permission, or if `ip` or `nft` is missing.
    pub(crate) fn create(slot: usize) -> Result<Self, String> {
        remove_leftovers();
        let created = Self { run: format!("{PREFIX}{}-{slot}", std::process::id()) };
        let hub = created.links().hub();
        ip(&format!("netns add {hub}"))?;
        for host in CLIENTS..=BROKERS_MAX {
            let name = created.links().name(host);
            ip(&format!("netns add {name}"))?;
            ip(&format!("-n {hub} link add to-{host} type veth peer name eth0 netns {name}"))?;
            ip(&format!("-n {hub} address add 10.77.{host}.1/24 dev to-{host}"))?;
            ip(&format!("-n {hub} link set to-{host} up"))?;
            ip(&format!("-n {name} address add {}/24 dev eth0", address(host)))?;
            ip(&format!("-n {name} link set eth0 up"))?;
            ip(&format!("-n {name} link set lo up"))?;
            ip(&format!("-n {name} route add default via 10.77.{host}.1"))?;
        }
        let forward = ["netns", "exec", &hub, "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward"];
        run(Command::new("ip").args(forward))?;
        nft(&hub, "add table ip links")?;
        nft(&hub, &format!("add chain {CHAIN} {{ type filter hook forward priority 0; }}"))?;
        Ok(created)
    }

    pub(crate) fn links(&self) -> Links {
        Links { run: self.run.clone() }
    }

    /// Runs one test of this binary in the clients' namespace, and prints its output. This takes a new process: a
    /// running process can't change its namespace for all threads, and librdkafka's must be in it, too.
    pub(crate) fn run_test(&self, test: &str, variable: &str) {
        let (output, input) = std::io::pipe().expect("a pipe can be made");
        let mut command =
            self.links().command(CLIENTS, &std::env::current_exe().expect("this test has a file"));
        command
            .args([test, "--exact", "--include-ignored", "--nocapture", "--test-threads=1"])
            .env(variable, &self.run)
            .stdin(Stdio::null())
            .stdout(input.try_clone().expect("a pipe can have two writers"))
            .stderr(input);
        let mut child = command.spawn().expect("the test's binary runs");
        // The command holds the write end of the pipe, so the loop below would never end.
        drop(command);
        let mut has_run = false;
        for line in BufReader::new(output).lines() {
            let line = line.expect("a test says text");
            has_run |= line.starts_with("test result: ok. 1 passed");
            match line.split_once(&format!("skipped: {test}: ")) {
                // As a line of output, the harness would hide it.
                Some((_, reason)) => skip(reason),
                None => println!("{line}"),
            }
        }
        let status = child.wait().expect("a child can be waited for");
        assert!(status.success() && has_run, "{test} among the clients: {status}");
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        remove(&self.run);
    }
}

impl Links {
    pub(crate) fn of_run(run: String) -> Self {
        Self { run }
    }

    /// Returns a command that runs `program` in the namespace of `host`. The process ends with the thread that starts
    /// it, so that a killed test leaves none behind.
    pub(crate) fn command(&self, host: i32, program: &Path) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.name(host), "setpriv", "--pdeathsig", "KILL"]).arg(program);
        command
    }

    /// Drops all packets from `from` to `to`.
    pub(crate) fn cut(&self, from: i32, to: i32) {
        self.drop_packets(&format!("ip saddr {} ip daddr {}", address(from), address(to)));
    }

    /// Drops some packets from and to `host`.
    pub(crate) fn lose_some(&self, host: i32) {
        for direction in ["saddr", "daddr"] {
            self.drop_packets(&format!("ip {direction} {} numgen random mod {LOST_ONE_IN} 0", address(host)));
        }
    }

    /// Delays packets from and to `host`, by up to half a second.
    pub(crate) fn slow_down(&self, host: i32) {
        for (namespace, device) in self.ends(host) {
            let narrow = format!("qdisc replace dev {device} root tbf {NARROW}");
            tc(&namespace, &narrow).expect("the kernel shapes traffic");
        }
    }

    /// Returns both ends of the link between `host` and the hub, as namespaces and devices.
    fn ends(&self, host: i32) -> [(String, String); 2] {
        [(self.name(host), "eth0".to_owned()), (self.hub(), format!("to-{host}"))]
    }

    fn drop_packets(&self, which: &str) {
        nft(&self.hub(), &format!("add rule {CHAIN} {which} drop")).expect("the hub takes rules");
    }

    /// Removes all faults from the links.
    pub(crate) fn heal(&self) {
        nft(&self.hub(), &format!("flush chain {CHAIN}")).expect("the hub takes rules");
        for (namespace, device) in (CLIENTS..=BROKERS_MAX).flat_map(|host| self.ends(host)) {
            // This fails for links that were not slow.
            let _ = tc(&namespace, &format!("qdisc delete dev {device} root"));
        }
    }

    /// Returns the number of packets that `host` has received.
    pub(crate) fn received(&self, host: i32) -> u64 {
        let counter = OsString::from("/sys/class/net/eth0/statistics/rx_packets");
        let count = run(self.command(host, Path::new("cat")).arg(counter)).expect("Linux counts packets");
        count.trim().parse().expect("it is a number")
    }

    fn hub(&self) -> String {
        format!("{}-hub", self.run)
    }

    fn name(&self, host: i32) -> String {
        format!("{}-{host}", self.run)
    }
}

pub(crate) fn address(host: i32) -> String {
    format!("10.77.{host}.2")
}

/// Removes the namespaces of runs that were killed. Their processes have ended with them.
fn remove_leftovers() {
    let names = fs::read_dir(NAMES).into_iter().flatten().filter_map(Result::ok);
    for name in names.filter_map(|entry| entry.file_name().into_string().ok()) {
        let pid = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
        if let Some(pid) = pid
            && !Path::new("/proc").join(pid).exists()
        {
            let _ = ip(&format!("netns del {name}"));
        }
    }
}

fn remove(run: &str) {
    let links = Links::of_run(run.to_owned());
    for name in (CLIENTS..=BROKERS_MAX).map(|host| links.name(host)).chain([links.hub()]) {
        // Some are missing if the run failed while it created them.
        let _ = ip(&format!("netns del {name}"));
    }
}

fn ip(arguments: &str) -> Result<String, String> {
    run(Command::new("ip").args(arguments.split_whitespace()))
}

fn nft(namespace: &str, command: &str) -> Result<String, String> {
    run(Command::new("ip").args(["netns", "exec", namespace, "nft", command]))
}

fn tc(namespace: &str, arguments: &str) -> Result<String, String> {
    ip(&format!("netns exec {namespace} tc {arguments}"))
}

/// Runs a command, and returns its output. It is an error if the command fails.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}
