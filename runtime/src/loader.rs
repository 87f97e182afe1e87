//! Creates plugins from the bytes of their files: the engine together with the host's functions for each kind of
//! plugin.

use wasmtime::Result;
use wasmtime::component::Linker;

use crate::engine::{Compiled, CompiledCode, Engine, Link};
use crate::plugin::{Plugin, RedpandaLinker, StoreData, link_transform, link_wasi};
use crate::runner::link_runner;

/// Checks, compiles and links plugins.
pub type PluginEngine = Engine<Linkers>;

/// The functions that plugins may import, by kind of plugin.
pub struct Linkers {
    transforms: Linker<StoreData>,
    runners: Linker<StoreData>,
    redpanda: RedpandaLinker,
}

impl Link for Linkers {
    type Plugin = Plugin;

    fn new(engine: &wasmtime::Engine) -> Result<Self> {
        let mut transforms = Linker::new(engine);
        link_wasi(&mut transforms)?;
        let mut runners = transforms.clone();
        link_transform(&mut transforms)?;
        link_runner(&mut runners)?;
        Ok(Self { transforms, runners, redpanda: RedpandaLinker::new(engine)? })
    }

    fn link(&self, compiled: Compiled) -> Result<Plugin> {
        let Compiled { engine, sha256, code, data_files } = compiled;
        let plugin = match code {
            CompiledCode::Transform { component, export, needs } => {
                Plugin::new(engine, sha256, export, needs, self.transforms.instantiate_pre(&component)?)
            }
            CompiledCode::Runner { component, needs } => {
                Plugin::new_runner(engine, sha256, needs, self.runners.instantiate_pre(&component)?)
            }
            CompiledCode::Redpanda(module) => {
                Ok(Plugin::redpanda(engine, sha256, self.redpanda.link(&module)?))
            }
        }?;
        Ok(plugin.with_data_files(data_files))
    }
}

#[cfg(test)]
mod tests;
