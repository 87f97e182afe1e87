//! One broker: a process that is restarted over the same directory.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::path::PathBuf;
use std::process::{Child, Command};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use super::clock::Clock;
use super::network::Addresses;
use super::node::{until, wait};

/// Number of lines at the end of a log that are printed when a test fails.
const TAIL_LINES: usize = 40;

pub(crate) struct Broker {
    pub(crate) id: i32,
    pub(crate) addresses: Addresses,
    /// Directory for the broker's data and output.
    home: PathBuf,
    program: OsString,
    arguments: Vec<OsString>,
    clock: Clock,
    child: Option<Child>,
}

impl Broker {
    /// Creates a broker without starting it. `command` is the command that starts it.
    pub(crate) fn new(id: i32, addresses: Addresses, home: PathBuf, command: &Command) -> Self {
        fs::create_dir_all(&home).expect("the run's directory is writable");
        let clock = Clock::new(&home);
        let (program, arguments) = (OsString::new(), Vec::new());
        let mut broker = Self { id, addresses, home, program, arguments, clock, child: None };
        broker.set_command(command);
        broker
    }

    /// Replaces the command for the next start.
    pub(crate) fn set_command(&mut self, command: &Command) {
        self.program = command.get_program().to_owned();
        self.arguments = command.get_args().map(ToOwned::to_owned).collect();
    }

    /// Starts the process without waiting until it serves; see [`Self::wait_until_ready`].
    pub(crate) fn launch(&mut self) {
        assert!(self.child.is_none(), "broker {} runs", self.id);
        let stderr = OpenOptions::new().create(true).append(true).open(self.home.join("stderr"));
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).env_remove("RUST_LOG");
        // Variables that control the test must not configure the broker.
        for (variable, _) in std::env::vars_os() {
            if variable.to_string_lossy().starts_with("MILLSTREAM_") {
                command.env_remove(variable);
            }
        }
        // Otherwise each broker compiles each plugin, and meanwhile the others miss heartbeats.
        command.env("MILLSTREAM_CONFIG_PLUGIN_CACHE_DIR", concat!(env!("CARGO_TARGET_TMPDIR"), "/compiled"));
        self.clock.apply_to(&mut command);
        command.stdout(File::create(self.stdout()).expect("the run's directory is writable"));
        command.stderr(stderr.expect("the run's directory is writable"));
        self.child = Some(command.spawn().expect("the broker's binary runs"));
    }

    pub(crate) fn wait_until_ready(&mut self) {
        let mut ended = None;
        let ready = until(|| {
            ended = self.child.as_mut().expect("it was launched").try_wait().expect("a child can be asked");
            ended.is_some() || self.says_ready()
        });
        assert!(ready && ended.is_none(), "broker {} does not get ready: {ended:?}", self.id);
    }

    fn says_ready(&self) -> bool {
        let stdout = fs::read_to_string(self.stdout()).expect("it was launched");
        stdout.lines().any(|line| line.starts_with("ready"))
    }

    /// Starts a broker that can't start, and returns its messages.
    pub(crate) fn start_and_fail(&mut self) -> String {
        let before = self.stderr().len();
        self.launch();
        let status = wait(self.child.as_mut().expect("it was launched"));
        assert!(status.is_some_and(|status| !status.success()), "broker {} starts: {status:?}", self.id);
        self.child = None;
        self.stderr().split_off(before)
    }

    pub(crate) fn restart(&mut self) {
        self.launch();
        self.wait_until_ready();
    }

    /// Kills the process, as a power cut would.
    pub(crate) fn kill(&mut self) {
        let mut child = self.child.take().expect("it runs");
        child.kill().expect("it runs");
        child.wait().expect("a child can be waited for");
    }

    /// Stops the process in the orderly way (SIGTERM).
    pub(crate) fn stop(&mut self) {
        self.signal(Signal::TERM);
        // The child stays in `self` until it has ended. If it doesn't end, dropping the broker kills it.
        let status = wait(self.child.as_mut().expect("it runs"));
        let ended_well = status.is_some_and(|status| status.success());
        assert!(ended_well, "broker {} does not end well: {status:?}", self.id);
        self.child = None;
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Freezes the process until [`Self::resume`].
    pub(crate) fn pause(&self) {
        self.signal(Signal::STOP);
        // On a busy machine, its threads can still answer requests until one of them has taken the signal.
        let pid = Pid::from_child(self.child.as_ref().expect("it runs"));
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(pid), options).expect("a child can be waited for");
    }

    pub(crate) fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        // This is the broker's own process id: `ip` and `setpriv` replace themselves with the broker (exec).
        let pid = Pid::from_child(self.child.as_ref().expect("it runs"));
        kill_process(pid, signal).expect("a child can be sent signals");
    }

    pub(crate) fn is_running(&self) -> bool {
        self.child.is_some()
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.home.join("data")
    }

    fn stdout(&self) -> PathBuf {
        self.home.join("stdout")
    }

    /// Returns everything that the broker has written to stderr, over all restarts.
    pub(crate) fn stderr(&self) -> String {
        fs::read_to_string(self.home.join("stderr")).unwrap_or_default()
    }

    /// Returns the last lines of stderr.
    pub(crate) fn tail(&self) -> String {
        let stderr = self.stderr();
        let lines: Vec<_> = stderr.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // It may have ended by itself.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
