//! The part of WASI 0.2 that plugins can use: streams, polling, clocks, random bytes and the three standard streams.
//! Files are only the plugin's own data files. There are no sockets and no arguments. Environment variables tell only
//! `edition` and `ties` of the pipeline's file, and whether records arrive out of order.

mod denied;
mod files;
mod io;

use std::time::Duration;

use wasmtime::Result;
use wasmtime::component::Linker;
use wasmtime_wasi::cli::{WasiCli, WasiCliView as _};
use wasmtime_wasi::clocks::{HostWallClock, WasiClocks, WasiClocksView as _};
use wasmtime_wasi::p2::bindings::{cli, clocks, random};
use wasmtime_wasi::random::{WasiRandom, WasiRandomView as _};

use super::store::StoreData;
use crate::clock::SharedClock;

/// The clock of the node, as plugins see it. Their timers wait for the same one.
pub(super) struct WallClock(pub(super) SharedClock);

impl HostWallClock for WallClock {
    fn resolution(&self) -> Duration {
        Duration::from_nanos(1)
    }

    fn now(&self) -> Duration {
        self.0.wall()
    }
}

/// Links the WASI interfaces that every plugin may import.
pub(crate) fn link(linker: &mut Linker<StoreData>) -> Result<()> {
    io::link(linker)?;
    clocks::wall_clock::add_to_linker::<_, WasiClocks>(linker, StoreData::clocks)?;
    clocks::monotonic_clock::add_to_linker::<_, WasiClocks>(linker, StoreData::clocks)?;
    random::random::add_to_linker::<_, WasiRandom>(linker, StoreData::random)?;
    random::insecure::add_to_linker::<_, WasiRandom>(linker, StoreData::random)?;
    random::insecure_seed::add_to_linker::<_, WasiRandom>(linker, StoreData::random)?;
    cli::exit::add_to_linker::<_, WasiCli>(linker, StoreData::cli)?;
    cli::environment::add_to_linker::<_, WasiCli>(linker, StoreData::cli)?;
    cli::stdin::add_to_linker::<_, WasiCli>(linker, StoreData::cli)?;
    cli::stdout::add_to_linker::<_, WasiCli>(linker, StoreData::cli)?;
    cli::stderr::add_to_linker::<_, WasiCli>(linker, StoreData::cli)?;
    cli::terminal_input::add_to_linker::<_, WasiCli>(linker, StoreData::cli)?;
    cli::terminal_output::add_to_linker::<_, WasiCli>(linker, StoreData::cli)?;
    cli::terminal_stdin::add_to_linker::<_, WasiCli>(linker, StoreData::cli)?;
    cli::terminal_stdout::add_to_linker::<_, WasiCli>(linker, StoreData::cli)?;
    cli::terminal_stderr::add_to_linker::<_, WasiCli>(linker, StoreData::cli)?;
    files::link(linker)?;
    denied::link(linker)
}

#[cfg(test)]
mod tests;
