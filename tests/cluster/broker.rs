//! One broker: a process that is restarted over the same directory.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::path::PathBuf;
use std::process::Command;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};

use super::clock::Clock;
use super::network::Addresses;
use super::node::{Process, set_environment, until};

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
    child: Option<Process>,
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
        // Without the shared cache each broker compiles each plugin, and meanwhile the others miss heartbeats.
        set_environment(command.args(&self.arguments));
        self.clock.apply_to(&mut command);
        command.stdout(File::create(self.stdout()).expect("the run's directory is writable"));
        command.stderr(stderr.expect("the run's directory is writable"));
        self.child = Some(Process::spawn(&mut command));
    }

    pub(crate) fn wait_until_ready(&mut self) {
        let mut ended = None;
        let ready = until(|| {
            ended = self.child.as_mut().expect("it was launched").0.try_wait().expect("a child can be asked");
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
        let status = self.child.as_mut().expect("it was launched").wait();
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
        drop(self.child.take().expect("it runs"));
    }

    /// Stops the process in the orderly way (SIGTERM).
    pub(crate) fn stop(&mut self) {
        self.signal(Signal::TERM);
        // The child stays in `self` until it has ended. If it doesn't end, dropping the broker kills it.
        let status = self.child.as_mut().expect("it runs").wait();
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
        let pid = Pid::from_child(&self.child.as_ref().expect("it runs").0);
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(pid), options).expect("a child can be waited for");
    }

    pub(crate) fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        // This is the broker's own process id: `ip` and `setpriv` replace themselves with the broker (exec).
        self.child.as_ref().expect("it runs").signal(signal);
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
