//! Modules built with Redpanda's SDK for data transforms: core modules of WASI preview 1, whose `main` never returns.
//! `main` requests one batch after the other, and waits inside that call until there is a batch:
//!
//! ```text
//! Guest::call ── Job ──> BatchHandoff ──> read_batch_header ─> read_next_record ─> write_record ─> ...
//!             <── Job ──              <── read_batch_header, the next time     (the guest runs on a fiber)
//! ```
//!
//! So an instance is a future that runs `main`, and is polled only while there is a batch for it. Only that time
//! counts. Keys, values and headers are passed in the encoding of a Kafka record, so nothing is converted.

mod abi;
mod environment;
mod guest;
mod handoff;
mod job;
mod schema_registry;
mod wasi;

use wasmtime::error::Context as _;
use wasmtime::{ExternType, InstancePre, Linker, Module, Result};

use crate::engine::{MEMORY, START};

pub(super) use guest::Guest;

/// The functions that modules may import.
pub(crate) struct RedpandaLinker(Linker<guest::State>);

/// A module whose imports and exports have the required types.
#[derive(Clone)]
pub(crate) struct RedpandaPre(InstancePre<guest::State>);

impl RedpandaLinker {
    pub(crate) fn new(engine: &wasmtime::Engine) -> Result<Self> {
        let mut linker = Linker::new(engine);
        wasi::add_to_linker(&mut linker)?;
        abi::add_to_linker(&mut linker)?;
        schema_registry::add_to_linker(&mut linker)?;
        Ok(Self(linker))
    }

    pub(crate) fn link(&self, module: &Module) -> Result<RedpandaPre> {
        let export = |name: &str| module.get_export(name).with_context(|| format!("no export {name:?}"));
        let ExternType::Func(start) = export(START)? else {
            wasmtime::bail!("its export {START:?} is not a function");
        };
        if start.params().len() + start.results().len() > 0 {
            wasmtime::bail!("its function {START:?} takes or returns something");
        }
        let ExternType::Memory(_) = export(MEMORY)? else {
            wasmtime::bail!("its export {MEMORY:?} is not a memory");
        };
        Ok(RedpandaPre(self.0.instantiate_pre(module)?))
    }
}

#[cfg(test)]
mod tests;
