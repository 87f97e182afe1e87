//! Limits of a child process: its CPU time, its memory, and its life.

use std::io;
use std::process::{Child, Command};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

crate::choose_native!();

/// Starts a child with limited CPU time. At the limit the kernel ends it with SIGXCPU, which identifies the cause. One
/// second later Linux sends SIGKILL, which a process cannot ignore.
///
/// The limit may be set just after the start, so the child must wait for its input before it computes.
pub fn spawn_with_cpu_limit(command: &mut Command, cpu_time_max: Duration) -> io::Result<Child> {
    native::spawn_with_cpu_limit(command, cpu_limit(cpu_time_max))
}

/// Ends this process when its parent exits.
pub fn end_with_parent() -> io::Result<()> {
    native::end_with_parent()
}

/// Limits the memory of this process. Beyond the limit, it aborts as after a failed allocation.
pub fn limit_own_memory(bytes_max: u64) -> io::Result<()> {
    native::limit_own_memory(bytes_max)
}

/// Keeps this process from writing a core file when it aborts.
pub fn forbid_core_file() -> io::Result<()> {
    set_own_limit(Resource::Core, 0)
}

fn cpu_limit(time: Duration) -> Rlimit {
    // The kernel counts whole seconds.
    let seconds = time.as_millis().div_ceil(1000).try_into().unwrap_or(u64::MAX - 1);
    Rlimit { current: allowed(Resource::Cpu, seconds), maximum: allowed(Resource::Cpu, seconds + 1) }
}

fn set_own_limit(resource: Resource, value: u64) -> io::Result<()> {
    let value = allowed(resource, value);
    Ok(setrlimit(resource, Rlimit { current: value, maximum: value })?)
}

/// Returns the value, unless the program was started with a lower limit (`ulimit`): a process can't raise that.
fn allowed(resource: Resource, value: u64) -> Option<u64> {
    Some(getrlimit(resource).maximum.map_or(value, |maximum| maximum.min(value)))
}

#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::process::{Child, Command};

    use rustix::process::{Pid, Resource, Rlimit, Signal, prlimit, set_parent_process_death_signal};

    /// Sets the limit from outside. Setting it in the child would need a `fork`, which is slow in a large process.
    pub(super) fn spawn_with_cpu_limit(command: &mut Command, limit: Rlimit) -> io::Result<Child> {
        let mut child = command.spawn()?;
        if let Err(error) = prlimit(Some(Pid::from_child(&child)), Resource::Cpu, limit) {
            let _ = child.kill();
            let _ = child.wait();
            return Err(error.into());
        }
        Ok(child)
    }

    pub(super) fn end_with_parent() -> io::Result<()> {
        Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
    }

    pub(super) fn limit_own_memory(bytes_max: u64) -> io::Result<()> {
        super::set_own_limit(Resource::As, bytes_max)
    }
}

#[cfg(any(test, not(target_os = "linux")))]
mod portable {
    use std::alloc::{Layout, handle_alloc_error};
    use std::os::unix::process::{CommandExt as _, parent_id};
    use std::process::{self, Child, Command};
    use std::time::Duration;
    use std::{io, thread};

    use rustix::process::{Resource, Rlimit, setrlimit};

    use crate::memory;

    /// A process can exceed its memory by as much as it fills in this time.
    const CHECK_INTERVAL: Duration = Duration::from_millis(10);

    #[expect(unsafe_code, reason = "only the child itself can set its limit")]
    pub(super) fn spawn_with_cpu_limit(command: &mut Command, limit: Rlimit) -> io::Result<Child> {
        // SAFETY: the closure makes one system call. It neither allocates nor locks, so it can run after a `fork`.
        unsafe { command.pre_exec(move || Ok(setrlimit(Resource::Cpu, limit)?)) }.spawn()
    }

    pub(super) fn end_with_parent() -> io::Result<()> {
        let parent = parent_id();
        // Another process adopts an orphan.
        keep_checking("parent", move || {
            if parent_id() != parent {
                process::exit(1);
            }
        })
    }

    /// macOS does not enforce `RLIMIT_AS` or `RLIMIT_DATA` at such sizes, so a thread watches the resident memory.
    pub(super) fn limit_own_memory(bytes_max: u64) -> io::Result<()> {
        keep_checking("memory", move || {
            if memory::usage().is_some_and(|usage| usage.resident_bytes > bytes_max) {
                handle_alloc_error(Layout::new::<u8>());
            }
        })
    }

    fn keep_checking(name: &str, check: impl Fn() + Send + 'static) -> io::Result<()> {
        let checks = move || {
            loop {
                check();
                thread::sleep(CHECK_INTERVAL);
            }
        };
        thread::Builder::new().name(name.to_owned()).spawn(checks).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Read as _, Write as _};
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Stdio;
    use std::{hint, thread};

    use super::*;
    use crate::in_child;

    /// A child that its limit fails to end exits by itself after this time.
    const LIFE_MAX: Duration = Duration::from_secs(120);

    crate::test_both_forms! {
        #[test]
        fn a_busy_child_ends_at_its_cpu_limit() {
            let mut busy = Command::new("/bin/sh");
            busy.args(["-c", "ulimit -c 0; while :; do :; done"]);
            let mut child = form::spawn_with_cpu_limit(&mut busy, cpu_limit(Duration::from_millis(1))).unwrap();
            assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGXCPU));
        }

        #[test]
        fn a_child_aborts_beyond_its_memory() {
            if in_child::is_child() {
                forbid_core_file().unwrap();
                form::limit_own_memory(32 << 20).unwrap();
                let _memory = hint::black_box(vec![1_u8; 128 << 20]);
                return thread::sleep(LIFE_MAX);
            }
            let output = in_child::command().output().unwrap();
            assert_eq!(output.status.signal(), Some(libc::SIGABRT));
            assert!(String::from_utf8_lossy(&output.stderr).contains("memory allocation of"));
        }

        #[test]
        fn a_child_ends_with_its_parent() {
            if in_child::is_child() {
                form::end_with_parent().unwrap();
                writeln!(io::stderr(), "ready").unwrap();
                thread::sleep(LIFE_MAX);
                return writeln!(io::stderr(), "still running").unwrap();
            }
            // The parent is a shell, which exits when its input ends.
            let child = in_child::command();
            let mut parent = Command::new("/bin/sh");
            parent.args(["-c", "\"$0\" \"$@\" & read line"]).arg(child.get_program()).args(child.get_args());
            parent.envs(child.get_envs().map(|(name, value)| (name, value.unwrap())));
            let mut parent = parent.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
            let mut messages = BufReader::new(parent.stderr.take().unwrap());
            let mut text = String::new();
            messages.read_line(&mut text).unwrap();
            parent.wait().unwrap();
            messages.read_to_string(&mut text).unwrap();
            assert_eq!(text, "ready\n");
        }
    }
}
