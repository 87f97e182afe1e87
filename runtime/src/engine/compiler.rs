//! Compilation of WebAssembly to machine code. `Compiler` is a trait because a node compiles in a child process with
//! limits: wasmtime does not treat slow or memory-hungry compilation as a security bug, and a component of a few
//! megabytes can take gigabytes of memory and minutes.
//!
//! ```text
//! ChildCompiler --component on stdin--> the same binary, limited: compile_in_child
//!               <--code on stdout------
//! ```

mod child;
mod in_child;

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::artifact::{self, Artifact};

pub use child::ChildCompiler;
pub use in_child::compile_in_child;

/// Maximum address space of a compilation, including the binary itself. Measured: a plugin built with the SDK takes
/// tens of megabytes, and a plugin of 30 MB with thousands of functions takes a few hundred.
const MEMORY_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// Maximum ratio of wall time to CPU time on a busy machine. A child that exceeds it hangs.
const WALL_TIME_PER_CPU_TIME: u32 = 10;
/// Machine code is a few times the size of its component.
const CODE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// The reason why a plugin could not be compiled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    #[error("can't compile the plugin: {message}")]
    Refused { message: String },
    #[error("compiling the plugin took more than {limit:?} of CPU time (a node's plugin.compile.cpu.ms.max)")]
    TooMuchCpuTime { limit: Duration },
    #[error("the process that compiles the plugin was still running after {limit:?}")]
    Hangs { limit: Duration },
    #[error("compiling the plugin took more than {} MiB of memory", .limit_bytes >> 20)]
    TooMuchMemory { limit_bytes: u64 },
    #[error("the plugin's machine code has more than {} MiB", .limit_bytes >> 20)]
    TooMuchCode { limit_bytes: u64 },
    #[error("compiling the plugin was cancelled")]
    GivenUp,
    #[error("the process that compiles the plugin failed: {message}")]
    Process { message: String },
}

impl CompileError {
    pub(crate) fn refused(error: &wasmtime::Error) -> Self {
        Self::Refused { message: format!("{error:#}") }
    }
}

/// Compiles WebAssembly to machine code for `engine`. Implementations are trusted, because the code is executed
/// unchecked.
pub trait Compiler: Send + Sync {
    /// Blocks until the code is compiled. May end early with [`CompileError::GivenUp`] after `stop` fires.
    fn compile(
        &self,
        engine: &wasmtime::Engine,
        wasm: &[u8],
        stop: &CancellationToken,
    ) -> Result<Vec<u8>, CompileError>;
}

/// Compiles on the calling thread without any limit. For trusted components, as in tests and benchmarks.
pub struct InProcessCompiler;

impl Compiler for InProcessCompiler {
    fn compile(
        &self,
        engine: &wasmtime::Engine,
        wasm: &[u8],
        _stop: &CancellationToken,
    ) -> Result<Vec<u8>, CompileError> {
        precompile(engine, wasm).map_err(|error| CompileError::refused(&error))
    }
}

fn precompile(engine: &wasmtime::Engine, wasm: &[u8]) -> wasmtime::Result<Vec<u8>> {
    match artifact::check(wasm) {
        Ok(Artifact::CoreModule) => engine.precompile_module(wasm),
        // For any other file, the component compiler returns an error that describes the mistake.
        Ok(Artifact::Component) | Err(_) => engine.precompile_component(wasm),
    }
}

#[cfg(test)]
mod tests;
