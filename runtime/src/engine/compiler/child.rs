//! The parent's side of a compilation: starts the child, sends it the component, and limits its time and its output.
//!
//! The child limits its own memory. The parent kills the child when the compilation is cancelled. The child also
//! ends when the parent exits.

use std::ffi::OsString;
use std::io::{Read, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustix::process::Signal;
use tokio_util::sync::CancellationToken;

use super::{CODE_BYTES_MAX, CompileError, Compiler, MEMORY_BYTES_MAX, WALL_TIME_PER_CPU_TIME};
use crate::clock::{SharedClock, SystemClock};

/// Interval at which the parent checks whether the child has ended or the compilation was cancelled.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum number of bytes that are read from the child's error message.
const MESSAGE_BYTES_MAX: u64 = 4096;

/// Compiles in a child process, one component at a time.
pub struct ChildCompiler {
    program: PathBuf,
    args: Vec<OsString>,
    cpu_time_max: Duration,
    wall_time_max: Duration,
    code_bytes_max: u64,
    clock: SharedClock,
    turn: Mutex<()>,
}

impl ChildCompiler {
    /// Creates a compiler that runs `program` with `args`. The program must do the same as
    /// [`super::compile_in_child`], because its output is executed unchecked.
    pub fn new(
        program: impl Into<PathBuf>,
        args: impl IntoIterator<Item = OsString>,
        cpu_time_max: Duration,
    ) -> Self {
        Self {
            program: program.into(),
            args: args.into_iter().collect(),
            cpu_time_max,
            wall_time_max: cpu_time_max.saturating_mul(WALL_TIME_PER_CPU_TIME),
            code_bytes_max: CODE_BYTES_MAX,
            clock: SystemClock::shared(),
            turn: Mutex::new(()),
        }
    }

    #[cfg(test)]
    pub(super) fn with_limits(self, wall_time_max: Duration, code_bytes_max: u64) -> Self {
        Self { wall_time_max, code_bytes_max, ..self }
    }

    /// Waits until no other compilation runs.
    fn turn(&self, stop: &CancellationToken) -> Result<MutexGuard<'_, ()>, CompileError> {
        loop {
            match self.turn.try_lock() {
                Some(turn) => return Ok(turn),
                None if stop.is_cancelled() => return Err(CompileError::GivenUp),
                None => thread::sleep(POLL_INTERVAL),
            }
        }
    }

    fn spawn(&self) -> std::io::Result<Child> {
        let mut command = Command::new(&self.program);
        command
            .args(&self.args)
            // The node's environment must not affect the code, and must not leak into a process that handles hostile
            // input.
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        // The child computes nothing before it has read the component, so the limit is set in time.
        millstream_os::child::spawn_with_cpu_limit(&mut command, self.cpu_time_max)
    }

    /// Sends the component to `child`, and reads its output and its error message until it ends.
    fn communicate(
        &self,
        child: &mut Child,
        wasm: &[u8],
        stop: &CancellationToken,
    ) -> Result<Vec<u8>, CompileError> {
        let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (ended, code, message) = thread::scope(|scope| {
            // A failed write is ignored: a child that ends before it has read everything reports the reason itself.
            scope.spawn(move || stdin.map(|mut stdin| stdin.write_all(wasm)));
            let code = scope.spawn(move || read(stdout, self.code_bytes_max + 1));
            let message = scope.spawn(move || read(stderr, MESSAGE_BYTES_MAX));
            // The pipes close when the child ends. Then the threads end, too. They cannot panic.
            let ended = self.wait_or_kill(child, stop);
            (ended, code.join().unwrap_or_default(), message.join().unwrap_or_default())
        });
        let status = ended?;
        if code.len() as u64 > self.code_bytes_max {
            return Err(CompileError::TooMuchCode { limit_bytes: self.code_bytes_max });
        }
        match status.success() {
            true => Ok(code),
            false => Err(self.failure(status, &String::from_utf8_lossy(&message))),
        }
    }

    /// Waits until the child ends. Kills it after a timeout or a cancellation.
    fn wait_or_kill(&self, child: &mut Child, stop: &CancellationToken) -> Result<ExitStatus, CompileError> {
        let deadline = self.clock.monotonic() + self.wall_time_max;
        let why = loop {
            match child.try_wait() {
                Ok(Some(status)) => return Ok(status),
                Ok(None) if stop.is_cancelled() => break CompileError::GivenUp,
                Ok(None) if self.clock.monotonic() < deadline => thread::sleep(POLL_INTERVAL),
                Ok(None) => break CompileError::Hangs { limit: self.wall_time_max },
                Err(error) => break self.failed("wait for", &error),
            }
        };
        // The child may have ended in the meantime. It must be waited for in any case, so that no zombie remains.
        let _ = child.kill();
        let _ = child.wait();
        Err(why)
    }

    fn failed(&self, what: &str, error: &std::io::Error) -> CompileError {
        CompileError::Process { message: format!("{what} {}: {error}", self.program.display()) }
    }

    /// Converts the exit status of a failed child into an error.
    fn failure(&self, status: ExitStatus, message: &str) -> CompileError {
        let is = |signal: Signal| status.signal() == Some(signal.as_raw());
        if is(Signal::XCPU) {
            return CompileError::TooMuchCpuTime { limit: self.cpu_time_max };
        }
        // Message of the standard library for a failed allocation, printed before it aborts.
        if is(Signal::ABORT) && message.contains("memory allocation of") {
            return CompileError::TooMuchMemory { limit_bytes: MEMORY_BYTES_MAX };
        }
        // The message may contain names from a hostile component.
        let message: String = message.trim().chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
        match status.code() {
            Some(1) if !message.is_empty() => CompileError::Refused { message },
            _ => CompileError::Process { message: format!("it ended with {status}; it said: {message:?}") },
        }
    }
}

impl Compiler for ChildCompiler {
    fn compile(
        &self,
        _engine: &wasmtime::Engine,
        wasm: &[u8],
        stop: &CancellationToken,
    ) -> Result<Vec<u8>, CompileError> {
        let _turn = self.turn(stop)?;
        let mut child = self.spawn().map_err(|error| self.failed("start", &error))?;
        self.communicate(&mut child, wasm, stop)
    }
}

/// Reads a pipe to its end, up to `bytes_max` bytes. Treats a read error as the end.
fn read(pipe: Option<impl Read>, bytes_max: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        let _ = pipe.take(bytes_max).read_to_end(&mut bytes);
    }
    bytes
}
