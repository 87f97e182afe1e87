//! The process functions of WASI: arguments, environment variables, clocks, random bytes and exit.

use std::iter::Cycle;
use std::ops::Range;
use std::time::Duration;

use wasmtime::{Caller, Error, Linker, Result, bail};
use wasmtime_wasi::I32Exit;

use super::{Errno, parts};
use crate::clock::{SharedClock, nanoseconds};
use crate::engine::WASI;
use crate::environment::Environment;
use crate::plugin::host::RANDOM_BYTES_MAX;
use crate::plugin::redpanda::abi::{Buffer, GuestMemory};
use crate::plugin::redpanda::guest::State;

/// Other exit statuses mean that a process was killed or could not be started.
const VALID_STATUSES: Range<i32> = 0..126;

/// Resolution of both clocks.
const RESOLUTION_NANOSECONDS: u64 = 1;

/// See the module's documentation.
pub(in crate::plugin::redpanda) struct Process {
    arguments: CStrs,
    /// Each has the form `NAME=value`.
    variables: CStrs,
    clock: SharedClock,
    /// Start of the module's monotonic clock.
    began: Duration,
    /// The random bytes of a shadow.
    replayed: Option<Cycle<std::vec::IntoIter<u8>>>,
}

/// Texts that end with a zero byte each.
struct CStrs(Vec<Vec<u8>>);

/// The clocks that a module may read.
#[derive(Clone, Copy)]
pub(super) enum Clock {
    Wall,
    Monotonic,
}

impl Process {
    pub(in crate::plugin::redpanda) fn new(
        name: &str,
        variables: &[(String, String)],
        clock: SharedClock,
        environment: &Environment,
    ) -> Self {
        let variables = variables.iter().map(|(name, value)| format!("{name}={value}"));
        let began = clock.monotonic();
        let replayed = environment.replay.as_ref().map(|replay| replay.random.clone().into_iter().cycle());
        Self {
            arguments: CStrs::new([name.to_owned()]),
            variables: CStrs::new(variables),
            clock,
            began,
            replayed,
        }
    }

    /// Returns the time since the Unix epoch, or since the instance was created.
    pub(super) fn now(&self, clock: Clock) -> Duration {
        match clock {
            Clock::Wall => self.clock.wall(),
            Clock::Monotonic => self.clock.monotonic().saturating_sub(self.began),
        }
    }
}

impl CStrs {
    fn new(texts: impl IntoIterator<Item = String>) -> Self {
        let ended = |text: String| {
            let mut bytes = text.into_bytes();
            bytes.push(0);
            bytes
        };
        Self(texts.into_iter().map(ended).collect())
    }

    fn put_sizes(&self, memory: &mut GuestMemory<'_>, count_at: u32, bytes_at: u32) -> Result<i32> {
        let bytes: usize = self.0.iter().map(Vec::len).sum();
        memory.put(count_at, &size(self.0.len())?.to_le_bytes())?;
        memory.put(bytes_at, &size(bytes)?.to_le_bytes())?;
        Ok(Errno::Success as i32)
    }

    /// Writes the texts to `bytes_at`, and the address of each to `places_at`.
    fn put(&self, memory: &mut GuestMemory<'_>, mut places_at: u32, mut bytes_at: u32) -> Result<i32> {
        for text in &self.0 {
            memory.put(places_at, &bytes_at.to_le_bytes())?;
            memory.put(bytes_at, text)?;
            places_at = places_at.saturating_add(4);
            bytes_at = bytes_at.saturating_add(size(text.len())?);
        }
        Ok(Errno::Success as i32)
    }
}

fn size(size: usize) -> Result<u32> {
    u32::try_from(size).map_err(|_| Error::msg("a module's arguments and variables fit its memory"))
}

impl Clock {
    pub(super) fn of(id: u32) -> Option<Self> {
        match id {
            0 => Some(Self::Wall),
            1 => Some(Self::Monotonic),
            _ => None,
        }
    }
}

pub(super) fn add_to_linker(linker: &mut Linker<State>) -> Result<()> {
    linker.func_wrap(WASI, "args_sizes_get", |mut caller: Caller<'_, State>, count: u32, bytes: u32| {
        let (mut memory, state) = parts(&mut caller);
        state.process.arguments.put_sizes(&mut memory, count, bytes)
    })?;
    linker.func_wrap(WASI, "args_get", |mut caller: Caller<'_, State>, places: u32, bytes: u32| {
        let (mut memory, state) = parts(&mut caller);
        state.process.arguments.put(&mut memory, places, bytes)
    })?;
    linker.func_wrap(
        WASI,
        "environ_sizes_get",
        |mut caller: Caller<'_, State>, count: u32, bytes: u32| {
            let (mut memory, state) = parts(&mut caller);
            state.process.variables.put_sizes(&mut memory, count, bytes)
        },
    )?;
    linker.func_wrap(WASI, "environ_get", |mut caller: Caller<'_, State>, places: u32, bytes: u32| {
        let (mut memory, state) = parts(&mut caller);
        state.process.variables.put(&mut memory, places, bytes)
    })?;
    linker.func_wrap(WASI, "clock_res_get", |mut caller: Caller<'_, State>, clock: u32, at: u32| {
        put_time(&mut caller, clock, at, |_, _| RESOLUTION_NANOSECONDS)
    })?;
    linker.func_wrap(
        WASI,
        "clock_time_get",
        |mut caller: Caller<'_, State>, clock: u32, _: u64, at: u32| {
            put_time(&mut caller, clock, at, |process, clock| nanoseconds(process.now(clock)))
        },
    )?;
    linker.func_wrap(WASI, "random_get", |mut caller: Caller<'_, State>, at: u32, length: u32| {
        random_get(&mut caller, Buffer { at, length })
    })?;
    linker.func_wrap(WASI, "sched_yield", || Errno::Success as i32)?;
    linker.func_wrap(WASI, "proc_exit", |status: i32| -> Result<()> {
        if !VALID_STATUSES.contains(&status) {
            bail!("it ended with the invalid exit status {status}");
        }
        Err(I32Exit(status).into())
    })?;
    Ok(())
}

fn put_time(
    caller: &mut Caller<'_, State>,
    clock: u32,
    at: u32,
    time: fn(&Process, Clock) -> u64,
) -> Result<i32> {
    let Some(clock) = Clock::of(clock) else { return Ok(Errno::Invalid as i32) };
    let (mut memory, state) = parts(caller);
    memory.put(at, &time(&state.process, clock).to_le_bytes())?;
    Ok(Errno::Success as i32)
}

fn random_get(caller: &mut Caller<'_, State>, buffer: Buffer) -> Result<i32> {
    if u64::from(buffer.length) > RANDOM_BYTES_MAX {
        bail!("it asked for {} random bytes at a time: {RANDOM_BYTES_MAX} at most", buffer.length);
    }
    let mut bytes = vec![0; buffer.length as usize];
    getrandom::fill(&mut bytes)
        .map_err(|error| Error::msg(format!("the system has no random bytes: {error}")))?;
    if let Some(replayed) = &mut caller.data_mut().process.replayed {
        bytes = replayed.take(bytes.len()).collect();
    }
    parts(caller).0.put(buffer.at, &bytes)?;
    Ok(Errno::Success as i32)
}
