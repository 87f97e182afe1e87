//! The wasmtime engine of the process. It is created when the first plugin is loaded, so that a broker without
//! plugins does not pay for it.
//!
//! ```text
//! bytes -> artifact (what is it?) -> outline (imports, exports, sizes) -> contract -> cache or compiler -> linker
//! ```
//!
//! Everything that can be checked without compiling is checked first, because a hostile component can make compiling
//! expensive.

mod artifact;
mod cache;
pub mod compile_plugin;
mod compiler;
mod config;
mod contract;
mod cores;
mod data_files;
mod memory;
mod metrics;
mod outline;
mod redpanda;
mod ticker;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use wasmtime::Module;
use wasmtime::component::Component;

use crate::clock::SystemClock;
use crate::grants::Capability;
use crate::limits::{INSTANCES_MAX, PLUGIN_BYTES_MAX};

pub use artifact::ArtifactError;
pub use compiler::{ChildCompiler, CompileError, Compiler, InProcessCompiler, compile_in_child};
pub use contract::{Contract, ContractError, PluginForm};
pub use data_files::{DATA_FILE_SECTION, DataFilesError};
pub use metrics::register as register_metrics;
pub use outline::OutlineError;
pub use redpanda::RedpandaError;

#[cfg(test)]
pub(crate) use config::compiling_engine;

pub(crate) use config::{CORE_INSTANCES_MAX, MEMORIES_MAX, TABLES_MAX};
pub(crate) use contract::{Export, Interface, TRANSFORM_BATCH_V0_1, TRANSFORM_V0_1};
pub(crate) use cores::{Cores, HeldTime, Place};
pub(crate) use data_files::{DataEntry, DataFiles};
pub(crate) use memory::MemoryBudget;
pub(crate) use redpanda::{ABI_VERSIONS, MEMORY, SCHEMA_REGISTRY, START, TRANSFORM, WASI};

use artifact::Artifact;
use cache::{Code, CompileCache};
use data_files::Parts;
use ticker::Ticker;

/// Maximum number of compiled files in a shared cache.
const SHARED_FILES_MAX: usize = 256;

/// Interval at which the epoch advances. It is the resolution of every time limit.
pub(crate) const EPOCH_TICK: Duration = Duration::from_millis(5);

/// Configuration of the engine.
pub struct EngineConfig {
    /// Directory of the compiled code. Without it each process compiles all plugins again.
    pub cache_dir: Option<PathBuf>,
    /// True if other processes also use `cache_dir`. Then the most recently compiled files are kept, whichever
    /// process needs them.
    pub shares_cache: bool,
    /// Maximum number of live instances in all stages together.
    pub instances_max: u32,
    /// Maximum number of plugins that compute at the same time, each on one core.
    pub cores_max: u32,
    /// True if plugins whose calls end quickly may take one core more.
    pub has_spare_core: bool,
    /// Maximum linear memory of all plugins together.
    pub memory_bytes_max: u64,
    /// Compiles WebAssembly to machine code.
    pub compiler: Box<dyn Compiler>,
}

impl Default for EngineConfig {
    fn default() -> Self {
        // One instance more than stages may use, for a check, which starts one plugin at a time.
        Self {
            cache_dir: None,
            shares_cache: false,
            instances_max: INSTANCES_MAX + 1,
            cores_max: machine_cores(),
            has_spare_core: false,
            memory_bytes_max: u64::MAX,
            compiler: Box::new(InProcessCompiler),
        }
    }
}

/// Returns the number of cores that this process may use.
pub fn machine_cores() -> u32 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    u32::try_from(cores).unwrap_or(u32::MAX)
}

/// The reason why a file cannot be loaded as a plugin.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error(transparent)]
    Artifact(#[from] ArtifactError),
    #[error(transparent)]
    DataFiles(#[from] DataFilesError),
    #[error(transparent)]
    Outline(#[from] OutlineError),
    #[error(transparent)]
    Compile(#[from] CompileError),
    #[error(transparent)]
    Contract(#[from] ContractError),
    #[error(transparent)]
    Redpanda(#[from] RedpandaError),
    #[error("can't start the WebAssembly engine: {0}")]
    Engine(String),
}

/// Creates plugins by linking compiled code with the host's functions, which the engine does not know.
pub trait Link: Sized + Send + Sync + 'static {
    type Plugin: Send + Sync;

    /// Called once per engine.
    fn new(engine: &wasmtime::Engine) -> wasmtime::Result<Self>;

    fn link(&self, compiled: Compiled) -> wasmtime::Result<Self::Plugin>;
}

/// A compiled plugin file.
pub struct Compiled {
    pub(crate) engine: Arc<EngineState>,
    /// Hash of the file.
    pub(crate) sha256: [u8; 32],
    pub(crate) code: CompiledCode,
    pub(crate) data_files: DataFiles,
}

/// Compiled code that satisfies the contract as far as names show. `needs` are the imports that must be granted.
pub(crate) enum CompiledCode {
    Transform { component: Component, export: Export, needs: BTreeSet<Capability> },
    Runner { component: Component, needs: BTreeSet<Capability> },
    Redpanda(Module),
}

/// Checks and compiles plugins, and passes them to the linker `L`.
pub struct Engine<L: Link> {
    config: EngineConfig,
    started: Mutex<Option<Started<L>>>,
    /// The plugins that pipelines share, by the hashes of their files.
    shared: Mutex<BTreeMap<[u8; 32], Weak<L::Plugin>>>,
}

type Started<L> = (Arc<EngineState>, Arc<L>);

/// The parts that exist after the engine has started.
pub(crate) struct EngineState {
    pub(crate) engine: wasmtime::Engine,
    cache: Option<CompileCache>,
    pub(crate) cores: Arc<Cores>,
    pub(crate) memory: Arc<MemoryBudget>,
    _ticker: Ticker,
}

impl<L: Link> Engine<L> {
    pub fn new(config: EngineConfig) -> Self {
        Self { config, started: Mutex::new(None), shared: Mutex::default() }
    }

    /// True once a plugin has been loaded.
    pub fn is_started(&self) -> bool {
        self.started.lock().is_some()
    }

    /// Returns the number of live instances of all components, or 0 if instances are not pooled.
    pub fn instances(&self) -> u64 {
        let started = self.started.lock();
        let metrics = started.as_ref().and_then(|(state, _)| state.engine.pooling_allocator_metrics());
        metrics.map_or(0, |metrics| metrics.component_instances())
    }

    /// Returns the linear memory of all plugins together.
    pub fn memory_bytes(&self) -> u64 {
        self.started.lock().as_ref().map_or(0, |(state, _)| state.memory.bytes())
    }

    /// Returns the total time that plugins have waited for a core.
    pub fn waited_for_cores(&self) -> Duration {
        self.started.lock().as_ref().map_or(Duration::ZERO, |(state, _)| state.cores.waited())
    }

    /// Checks whether `wasm` can be a plugin, as far as possible without compiling it.
    pub fn check(wasm: &[u8]) -> Result<(), LoadError> {
        if wasm.len() > PLUGIN_BYTES_MAX {
            return Err(ArtifactError::TooMuchData { size: wasm.len() }.into());
        }
        let wasm = Parts::of(wasm)?.code;
        match artifact::check(wasm)? {
            Artifact::Component => Ok(contract::check_outline(&outline::read(wasm)?)?),
            Artifact::CoreModule => redpanda::check_outline(&outline::read(wasm)?),
        }
    }

    /// True if `wasm` is a core module, as Redpanda's data transforms are, and not a component.
    pub(crate) fn is_module(wasm: &[u8]) -> bool {
        artifact::check(wasm) == Ok(Artifact::CoreModule)
    }

    /// Checks, compiles and links a plugin. Takes at least tens of milliseconds, so call it on a thread that may
    /// block.
    pub fn load(&self, wasm: &[u8]) -> Result<L::Plugin, LoadError> {
        self.load_until(&CancellationToken::new(), wasm)
    }

    /// Like [`Self::load`], but cancels the compilation when `stop` fires.
    pub fn load_until(&self, stop: &CancellationToken, wasm: &[u8]) -> Result<L::Plugin, LoadError> {
        self.load_hashed(stop, wasm, cache::sha256(wasm))
    }

    fn load_hashed(
        &self,
        stop: &CancellationToken,
        wasm: &[u8],
        sha256: [u8; 32],
    ) -> Result<L::Plugin, LoadError> {
        Self::check(wasm)?;
        let (engine, linker) = self.start()?;
        let parts = Parts::of(wasm)?;
        let mut code_sha256 = sha256;
        if parts.code.len() < wasm.len() {
            code_sha256 = cache::sha256(parts.code);
            engine.cache.iter().for_each(|cache| cache.link(&sha256, &code_sha256));
        }
        let code = match self.code(&engine, &code_sha256, parts.code, stop)? {
            Code::Component(component) => checked(component)?,
            Code::Module(module) => CompiledCode::Redpanda(module),
        };
        let mismatch: fn(wasmtime::Error) -> LoadError = match &code {
            CompiledCode::Redpanda(_) => |error| RedpandaError::link(error).into(),
            CompiledCode::Transform { .. } | CompiledCode::Runner { .. } => {
                |error| ContractError::link(error).into()
            }
        };
        linker.link(Compiled { engine, sha256, code, data_files: parts.data_files() }).map_err(mismatch)
    }

    /// Like [`Self::load_until`], but returns the same plugin for the same file as long as the plugin is in use. So its
    /// machine code and its initial memory exist once, however many pipelines run it.
    pub fn load_shared(&self, stop: &CancellationToken, wasm: &[u8]) -> Result<Arc<L::Plugin>, LoadError> {
        let shared = || self.shared.lock();
        let sha256 = cache::sha256(wasm);
        if let Some(plugin) = shared().get(&sha256).and_then(Weak::upgrade) {
            return Ok(plugin);
        }
        let plugin = Arc::new(self.load_hashed(stop, wasm, sha256)?);
        let mut shared = shared();
        shared.retain(|_, plugin| plugin.strong_count() > 0);
        shared.insert(sha256, Arc::downgrade(&plugin));
        Ok(plugin)
    }

    /// True if none of the files with these hashes would have to be compiled.
    pub fn has_compiled(&self, sha256s: &BTreeSet<String>) -> bool {
        let mut known =
            self.config.cache_dir.clone().map(|dir| CompileCache::new(dir).files()).unwrap_or_default();
        known.extend(
            self.shared
                .lock()
                .iter()
                .filter(|(_, of)| of.strong_count() > 0)
                .map(|(hash, _)| hex::encode(hash)),
        );
        sha256s.is_subset(&known)
    }

    /// Removes the compiled code of all components that are not in `sha256s`. From a shared cache, removes the oldest
    /// code instead.
    pub fn forget_others(&self, sha256s: &BTreeSet<String>) {
        if self.config.shares_cache {
            self.forget_oldest(SHARED_FILES_MAX);
        } else if let Some(dir) = &self.config.cache_dir {
            CompileCache::new(dir.clone()).retain(sha256s);
        }
    }

    /// Removes all compiled code except the `files_kept` most recently compiled files.
    pub fn forget_oldest(&self, files_kept: usize) {
        if let Some(dir) = &self.config.cache_dir {
            CompileCache::new(dir.clone()).retain_newest(files_kept);
        }
    }

    fn code(
        &self,
        state: &EngineState,
        sha256: &[u8; 32],
        wasm: &[u8],
        stop: &CancellationToken,
    ) -> Result<Code, LoadError> {
        if let Some(cache) = &state.cache
            && let Some(code) = cache.get(&state.engine, sha256)
        {
            return Ok(code);
        }
        let code = self.config.compiler.compile(&state.engine, wasm, stop)?;
        // Loaded before it is cached: code that does not load once will not load later either.
        let loaded = cache::load_own_code(&state.engine, &code);
        let loaded = loaded.map_err(|error| CompileError::refused(&error))?;
        if let Some(cache) = &state.cache {
            cache.put(&state.engine, sha256, &code);
        }
        Ok(loaded)
    }

    /// Starts the engine if it has not been started.
    fn start(&self) -> Result<Started<L>, LoadError> {
        let mut started = self.started.lock();
        if let Some(started) = &*started {
            return Ok(started.clone());
        }
        let made = self.make().map_err(|error| LoadError::Engine(format!("{error:#}")))?;
        *started = Some(made.clone());
        Ok(made)
    }

    fn make(&self) -> wasmtime::Result<Started<L>> {
        let engine = config::engine(self.config.instances_max)?;
        let linker = L::new(&engine)?;
        let cache = self.config.cache_dir.clone().map(CompileCache::new);
        let cores = Cores::new(self.config.cores_max, SystemClock::shared(), EPOCH_TICK / 2);
        if self.config.has_spare_core {
            cores.add_spare();
        }
        let ticker = Ticker::start(&engine, Arc::clone(&cores), EPOCH_TICK)?;
        let memory = MemoryBudget::new(self.config.memory_bytes_max);
        Ok((Arc::new(EngineState { engine, cache, cores, memory, _ticker: ticker }), Arc::new(linker)))
    }
}

fn checked(component: Component) -> Result<CompiledCode, ContractError> {
    let needs = contract::needs(&component);
    if contract::is_runner(&component) {
        return Ok(CompiledCode::Runner { component, needs });
    }
    let export = contract::export(&component)?;
    Ok(CompiledCode::Transform { component, export, needs })
}
