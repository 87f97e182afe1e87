//! A node as users run it: the real binary in a process of its own, with a temporary directory.
#![allow(dead_code, reason = "each test crate takes what it needs")]

use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::{Arc, mpsc};
use std::thread;

pub(crate) use millstream_base::testing::{patience, until, until_at_least, until_equal, until_observed};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::net::TcpSocket;

const ANY_PORT: &str = "127.0.0.1:0";
const DATA: &str = "data";
const STDERR: &str = "stderr.log";
const CONFIG: &str = "server.properties";
const PLUGIN_CACHE: &str = "MILLSTREAM_CONFIG_PLUGIN_CACHE_DIR";
/// All tests share this cache, because hundreds of them run the same few plugins.
pub(crate) const COMPILED: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/compiled");

/// Settings of a node, except its addresses and its directory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    /// Environment variables, by name.
    variables: Vec<(String, String)>,
    /// The text of a configuration file.
    file: Option<String>,
    /// True if the node keeps compiled plugins in its data directory. Otherwise all tests share a cache.
    has_own_plugin_cache: bool,
    /// More arguments of `up`.
    flags: Vec<String>,
}

impl Settings {
    pub(crate) fn with_own_plugin_cache(self) -> Self {
        Self { has_own_plugin_cache: true, ..self }
    }

    /// Sets a broker configuration by its key, such as `num.partitions`.
    pub(crate) fn with(mut self, key: &str, value: &str) -> Self {
        let variable = format!("MILLSTREAM_CONFIG_{}", key.to_ascii_uppercase().replace('.', "_"));
        self.variables.push((variable, value.to_owned()));
        self
    }

    pub(crate) fn with_flags(self, flags: &[&str]) -> Self {
        Self { flags: flags.iter().map(|flag| (*flag).to_owned()).collect(), ..self }
    }

    pub(crate) fn with_file(self, text: &str) -> Self {
        Self { file: Some(text.to_owned()), ..self }
    }
}

/// A free port on loopback. While this exists, the system assigns the port to nobody else, and refuses connections
/// unless a server listens there. A server can do that, because both sockets have `SO_REUSEADDR`.
pub(crate) struct Port(TcpSocket);

impl Port {
    pub(crate) fn reserve() -> Self {
        let socket = TcpSocket::new_v4().expect("a socket can be opened");
        socket.set_reuseaddr(true).expect("the socket is open");
        socket.bind(ANY_PORT.parse().expect("it is an address")).expect("there is a free port");
        Self(socket)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.0.local_addr().expect("it is bound")
    }
}

/// The directory and the ports of a node, which it keeps over restarts.
struct Home {
    dir: TempDir,
    kafka: Port,
    admin: Port,
}

impl Home {
    fn new() -> Arc<Self> {
        let dir = TempDir::new().expect("a temporary directory");
        Arc::new(Self { dir, kafka: Port::reserve(), admin: Port::reserve() })
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }
}

/// A child process. Dropping it kills the process.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    pub(crate) fn spawn(command: &mut Command) -> Self {
        Self(command.spawn().expect("the binary runs"))
    }

    /// Starts a node, and returns the line in which it reports that it is ready. Appends its stderr to `log`.
    pub(crate) fn start(command: &mut Command, log: Option<&Path>) -> (Self, String) {
        if let Some(log) = log {
            command.stderr(OpenOptions::new().create(true).append(true).open(log).expect("it is writable"));
        }
        let mut process = Self::spawn(command.stdout(Stdio::piped()));
        let Some(line) = ready_line(process.0.stdout.take().expect("stdout is piped")) else {
            let _ = process.0.kill();
            let stderr = log.and_then(|log| fs::read_to_string(log).ok()).unwrap_or_default();
            panic!("the node did not become ready ({:?}); it said:\n{stderr}", process.wait());
        };
        (process, line)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).expect("the process runs");
    }

    pub(crate) fn wait(&mut self) -> Option<ExitStatus> {
        wait(&mut self.0)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A running node. Dropping it kills the process and removes the directory.
pub(crate) struct Node {
    process: Process,
    kafka: SocketAddr,
    admin: SocketAddr,
    settings: Settings,
    home: Arc<Home>,
}

/// A node that has ended, with its directory and its addresses, so that it can be restarted.
pub(crate) struct StoppedNode {
    pub(crate) status: ExitStatus,
    settings: Settings,
    home: Arc<Home>,
}

impl Node {
    /// Starts a node with an empty directory, on free ports.
    pub(crate) fn start() -> Self {
        Self::start_with(Settings::default())
    }

    pub(crate) fn start_with(settings: Settings) -> Self {
        Self::launch(Home::new(), settings)
    }

    /// Starts a node with the directory `data` of an archive.
    pub(crate) fn start_from(archive: &Path, settings: Settings) -> Self {
        let home = Home::new();
        let unpacked = run_to_end(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(home.path()));
        assert!(unpacked.status.success(), "{}", unpacked.stderr);
        Self::launch(home, settings)
    }

    fn launch(home: Arc<Home>, settings: Settings) -> Self {
        let [kafka, admin] = [&home.kafka, &home.admin].map(|port| port.address().to_string());
        let mut command = command(&home.path().join(DATA), &kafka, &admin);
        if let Some(text) = &settings.file {
            let file = home.path().join(CONFIG);
            fs::write(&file, text).expect("the directory is writable");
            command.arg("--config").arg(file);
        }
        if settings.has_own_plugin_cache {
            command.env_remove(PLUGIN_CACHE);
        }
        command.args(&settings.flags).envs(settings.variables.clone());
        let (process, line) = Process::start(&mut command, Some(&home.path().join(STDERR)));
        let (kafka, admin) = addresses(&line).unwrap_or_else(|| panic!("the node is not ready: {line}"));
        Self { process, kafka, admin, settings, home }
    }

    /// Returns the address for Kafka clients.
    pub(crate) fn kafka(&self) -> SocketAddr {
        self.kafka
    }

    /// Returns the address of the admin interface.
    pub(crate) fn admin(&self) -> SocketAddr {
        self.admin
    }

    pub(crate) fn bootstrap(&self) -> String {
        self.kafka.to_string()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.0.id()
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.home.path().join(DATA)
    }

    /// Opens a socket to the Kafka listener. Its reads time out after the [`patience`].
    pub(crate) fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.kafka).expect("the node accepts connections");
        stream.set_read_timeout(Some(patience())).expect("a timeout can be set");
        stream.set_nodelay(true).expect("the socket is open");
        stream
    }

    /// Returns everything that the node has written to stderr, over all restarts.
    pub(crate) fn stderr(&self) -> String {
        fs::read_to_string(self.home.path().join(STDERR)).expect("stderr is kept in a file")
    }

    /// Returns the resident memory, in bytes.
    pub(crate) fn rss_bytes(&self) -> u64 {
        self.memory_bytes("VmRSS:")
    }

    /// Returns the peak of the resident memory, in bytes.
    pub(crate) fn rss_bytes_peak(&self) -> u64 {
        self.memory_bytes("VmHWM:")
    }

    fn memory_bytes(&self, field: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("the node runs");
        let line = status.lines().find_map(|line| line.strip_prefix(field)).expect("Linux counts memory");
        let kib = line.trim().strip_suffix(" kB").expect("it counts in kB");
        kib.parse::<u64>().expect("it is a number") * 1024
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.process.0.try_wait().expect("a child can be asked").is_none()
    }

    /// Kills the process, as a power cut would.
    pub(crate) fn kill(mut self) -> StoppedNode {
        self.process.0.kill().expect("the node runs");
        self.ended()
    }

    /// Stops the node in the orderly way (SIGTERM), and waits until it has ended.
    pub(crate) fn stop(self) -> StoppedNode {
        self.process.signal(Signal::TERM);
        self.ended()
    }

    fn ended(mut self) -> StoppedNode {
        let ended = self.process.wait();
        let status = ended.unwrap_or_else(|| panic!("the node did not end; it said:\n{}", self.stderr()));
        StoppedNode { status, settings: self.settings.clone(), home: Arc::clone(&self.home) }
    }
}

impl StoppedNode {
    /// Replaces the settings for the next start.
    pub(crate) fn with_settings(self, settings: Settings) -> Self {
        Self { settings, ..self }
    }

    /// Restarts the node with the same directory and addresses.
    pub(crate) fn start(self) -> Node {
        Node::launch(self.home, self.settings)
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.home.path().join(DATA)
    }

    pub(crate) fn stderr(&self) -> String {
        fs::read_to_string(self.home.path().join(STDERR)).expect("stderr is kept in a file")
    }
}

/// Returns the command `millstream up` for a node.
pub(crate) fn command(data_dir: &Path, kafka: &str, admin: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    command.args(["up", "--json", "--listen", kafka, "--admin", admin, "--inter-broker", ANY_PORT]);
    command.arg("--data-dir").arg(data_dir);
    set_environment(&mut command);
    command
}

/// Removes the test's own variables, which must not configure a node, and sets the cache of compiled plugins.
pub(crate) fn set_environment(command: &mut Command) {
    command.env_remove("RUST_LOG");
    for (variable, _) in std::env::vars_os() {
        if variable.to_string_lossy().starts_with("MILLSTREAM_") {
            command.env_remove(variable);
        }
    }
    command.env(PLUGIN_CACHE, COMPILED);
}

/// The exit status and the output of a process that has ended.
pub(crate) struct Ended {
    pub(crate) status: ExitStatus,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Runs a command. Fails the test if it does not end within the [`patience`].
pub(crate) fn run_to_end(command: &mut Command) -> Ended {
    let mut stdout = tempfile::tempfile().expect("a temporary file");
    let mut stderr = tempfile::tempfile().expect("a temporary file");
    command
        .stdin(Stdio::null())
        .stdout(stdout.try_clone().expect("a file has more than one handle"))
        .stderr(stderr.try_clone().expect("a file has more than one handle"));
    let status = Process::spawn(command).wait();
    let (stdout, stderr) = (whole(&mut stdout), whole(&mut stderr));
    let status = status.unwrap_or_else(|| panic!("it did not end; it said:\n{stdout}\n{stderr}"));
    Ended { status, stdout, stderr }
}

fn whole(file: &mut File) -> String {
    let mut text = String::new();
    file.seek(SeekFrom::Start(0)).expect("a file can be read again");
    file.read_to_string(&mut text).expect("the output is text");
    text
}

/// Waits until a child has ended; none if that takes longer than the [`patience`].
pub(crate) fn wait(child: &mut Child) -> Option<ExitStatus> {
    let mut status = None;
    until(|| {
        status = child.try_wait().expect("a child can be asked");
        status.is_some()
    });
    status
}

/// Returns the number of HTTP connections that have got the status 503 so far. Does not wait.
pub(crate) fn count_unavailable(streams: &[TcpStream]) -> usize {
    let is_unavailable = |stream: &&TcpStream| {
        stream.set_nonblocking(true).expect("the socket is open");
        let mut first = [0; 12];
        stream.peek(&mut first).is_ok() && first == *b"HTTP/1.1 503"
    };
    streams.iter().filter(is_unavailable).count()
}

/// Returns the first line of `stdout`. The rest is read and dropped, so that the process never blocks on its output.
pub(crate) fn ready_line(stdout: ChildStdout) -> Option<String> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(stdout).lines() {
            let Ok(line) = line else { return };
            let _ = sender.send(line);
        }
    });
    receiver.recv_timeout(patience()).ok()
}

fn addresses(line: &str) -> Option<(SocketAddr, SocketAddr)> {
    let ready: serde_json::Value = serde_json::from_str(line).ok()?;
    if ready["ready"] != true {
        return None;
    }
    Some((ready["kafka"].as_str()?.parse().ok()?, ready["admin"].as_str()?.parse().ok()?))
}
