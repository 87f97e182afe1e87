//! The host side of an instance: the log, and WASI without network, environment or arguments.

use std::sync::Arc;

use parking_lot::Mutex;
use wasmtime::component::{HasSelf, Linker, ResourceTable};
use wasmtime::{ResourceLimiter, Result};
use wasmtime_wasi::{WasiCtx, WasiCtxBuilder, WasiCtxView, WasiView};

use super::bindings;
use super::calls::InstanceCalls;
use super::capabilities::Capabilities;
use super::error::SharedMemory;
use super::instance::InstanceConfig;
use super::log::{GuardedLog, LogLevel};
use super::prefixes::PipelinePrefixes;
use super::references::References;
use super::schemas::{self, InstanceSchemas};
use super::state::{self, InstanceState};
use super::stdio::PluginStdio;
use super::store::StoreData;
use super::ticks::Ticks;
use super::v0_1;
use super::wasi::WallClock;
use crate::engine::{CORE_INSTANCES_MAX, DataFiles, MEMORIES_MAX, MemoryBudget, TABLES_MAX};
use crate::limits::PluginLimits;

/// Maximum number of WASI resources (streams, pollables, headers) that an instance may hold at a time.
const RESOURCES_MAX: usize = 1000;
/// Maximum number of random bytes per call.
pub(super) const RANDOM_BYTES_MAX: u64 = 64 * 1024;

/// The host state of one component instance, stored in its Store.
pub(crate) struct HostState {
    wasi: WasiCtx,
    pub(crate) table: ResourceTable,
    /// The plugin's configuration as JSON text.
    pub(crate) config: Arc<str>,
    pub(crate) capabilities: Capabilities,
    pub(crate) log: Arc<Mutex<GuardedLog>>,
    pub(super) stderr: PluginStdio,
    pub(crate) limiter: Limiter,
    pub(crate) ticks: Ticks,
    pub(super) state: InstanceState,
    pub(crate) schemas: InstanceSchemas,
    pub(crate) calls: InstanceCalls,
    pub(crate) references: References,
    pub(super) data_files: Arc<DataFiles>,
}

impl HostState {
    pub(crate) fn new(memory: &Arc<MemoryBudget>, config: InstanceConfig, ticks: Ticks) -> Self {
        let InstanceConfig { config, limits, log, clock, names, capabilities } = config;
        let calls = InstanceCalls::new(&capabilities, &names.plugin, &limits.calls);
        let outputs = capabilities.view.clone().map_or(names.to, |view| vec![view]);
        let schemas = InstanceSchemas::new(&clock, outputs);
        let limiter = Limiter::new(&limits, memory, capabilities.prefixes.clone());
        let wall_clock = WallClock(Arc::clone(&clock));
        let mut log = GuardedLog::new(log, clock, limits.log_lines_per_second_max);
        log.profile.clone_from(&capabilities.environment.profile);
        let log = Arc::new(Mutex::new(log.with_passwords_of(&config)));
        let stdout = PluginStdio::new(Arc::clone(&log), LogLevel::Info);
        let stderr = PluginStdio::new(Arc::clone(&log), LogLevel::Warn);
        let mut wasi = WasiCtxBuilder::new();
        wasi.stdout(stdout).stderr(stderr.clone()).wall_clock(wall_clock).max_random_size(RANDOM_BYTES_MAX);
        if let Some(replay) = &capabilities.environment.replay {
            replay.seed(&mut wasi);
        }
        if let Some(edition) = capabilities.edition {
            wasi.env("MILLSTREAM_EDITION", edition.to_string());
        }
        if capabilities.is_reordered {
            wasi.env("MILLSTREAM_REORDERED", "1");
        }
        if capabilities.takes_any_tie {
            wasi.env("MILLSTREAM_TIES", "any");
        }
        let wasi = wasi.build();
        let mut table = ResourceTable::new();
        table.set_max_capacity(RESOURCES_MAX);
        let state = InstanceState::default();
        Self {
            wasi,
            table,
            config: config.into(),
            capabilities,
            log,
            stderr,
            limiter,
            ticks,
            state,
            schemas,
            calls,
            references: References::default(),
            data_files: Arc::default(),
        }
    }

    pub(super) fn log_line(&self, level: LogLevel, message: &str) {
        if level == LogLevel::Trace && self.capabilities.expected.note(&self.mask(message)) {
            return;
        }
        self.log.lock().line(level, message);
    }

    /// Restarts the guest's time budget when a call begins or a host call ends. A memory request that was refused
    /// earlier must not explain a later failure.
    pub(crate) fn begin_time(&mut self) {
        self.ticks.restart();
        self.limiter.take_denied();
    }

    /// Masks secrets in a text of the guest that people will read.
    pub(crate) fn mask(&self, text: &str) -> String {
        self.log.lock().mask(text).into_owned()
    }
}

impl WasiView for HostState {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView { ctx: &mut self.wasi, table: &mut self.table }
    }
}

impl bindings::log::Host for HostState {
    fn log(&mut self, level: bindings::log::Level, message: String) {
        let level = match level {
            bindings::log::Level::Trace => LogLevel::Trace,
            bindings::log::Level::Debug => LogLevel::Debug,
            bindings::log::Level::Info => LogLevel::Info,
            bindings::log::Level::Warn => LogLevel::Warn,
            bindings::log::Level::Error => LogLevel::Error,
        };
        self.log_line(level, &message);
    }
}

impl bindings::types::Host for HostState {}

/// Links the interfaces that transforms may import besides WASI.
pub(crate) fn link_transform(linker: &mut Linker<StoreData>) -> Result<()> {
    bindings::log::add_to_linker::<_, HasSelf<HostState>>(linker, StoreData::host_mut)?;
    bindings::imports::config::add_to_linker::<_, HasSelf<HostState>>(linker, StoreData::host_mut)?;
    bindings::imports::metrics::add_to_linker::<_, HasSelf<HostState>>(linker, StoreData::host_mut)?;
    bindings::imports::secrets::add_to_linker::<_, HasSelf<HostState>>(linker, StoreData::host_mut)?;
    bindings::calls::add_to_linker::<_, HasSelf<HostState>>(linker, StoreData::host_mut)?;
    state::add_to_linker(linker)?;
    schemas::add_to_linker(linker)?;
    v0_1::add_to_linker(linker)
}

/// Counts the memory that an instance allocates. The limit applies to the sum of its memories.
pub(crate) struct Limiter {
    memory_bytes_max: u64,
    memory_bytes: u64,
    table_elements_max: usize,
    node: Arc<MemoryBudget>,
    prefixes: PipelinePrefixes,
    is_starting: bool,
    denied: Option<Denied>,
}

/// The limit that refused an instance's memory request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Denied {
    ByPlugin { limit_bytes: u64 },
    Shared(SharedMemory),
}

impl Limiter {
    pub(super) fn new(limits: &PluginLimits, node: &Arc<MemoryBudget>, prefixes: PipelinePrefixes) -> Self {
        // Waiting cannot help if a plugin needs more than the node's whole budget, so the plugin's own limit is
        // lowered to it.
        let memory_bytes_max = limits.memory_bytes_max.min(node.bytes_max());
        Self {
            memory_bytes_max,
            memory_bytes: 0,
            table_elements_max: limits.table_elements_max as usize,
            node: Arc::clone(node),
            prefixes,
            is_starting: true,
            denied: None,
        }
    }

    /// Ends the start phase: from then on the instance cannot use the memory that is reserved for starting instances.
    pub(crate) fn started(&mut self) {
        self.is_starting = false;
    }

    /// True until the instance has accepted its configuration.
    pub(super) fn is_starting(&self) -> bool {
        self.is_starting
    }

    /// The host holds as many bytes for an instance as the instance may have itself. More count as a lack of memory.
    pub(super) fn allows_in_host(&mut self, bytes: usize) -> bool {
        let is_allowed = bytes as u64 <= self.memory_bytes_max;
        if !is_allowed {
            self.denied = Some(Denied::ByPlugin { limit_bytes: self.memory_bytes_max });
        }
        is_allowed
    }

    pub(crate) fn memory_bytes_max(&self) -> u64 {
        self.memory_bytes_max
    }

    /// Returns the memory of the instance, which is also its peak because memory never shrinks.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// Returns the limit that refused memory since the previous call, if any.
    pub(crate) fn take_denied(&mut self) -> Option<Denied> {
        self.denied.take()
    }
}

impl Drop for Limiter {
    fn drop(&mut self) {
        self.node.give_back(self.memory_bytes);
        self.prefixes.give_back_memory(self.memory_bytes);
    }
}

impl ResourceLimiter for Limiter {
    fn memory_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> Result<bool> {
        // wasmtime would refuse this request later, when it has already been counted.
        if maximum.is_some_and(|maximum| desired > maximum) {
            return Ok(false);
        }
        let grown = desired.saturating_sub(current) as u64;
        let total = self.memory_bytes.saturating_add(grown);
        if total > self.memory_bytes_max {
            self.denied = Some(Denied::ByPlugin { limit_bytes: self.memory_bytes_max });
            return Ok(false);
        }
        if let Err(limit) = self.prefixes.take_memory(grown) {
            // The call ends here, so that the plugin can't answer the refusal by dropping a record.
            let error = wasmtime::Error::msg(limit.to_string());
            self.denied = Some(Denied::Shared(limit));
            return Err(error);
        }
        if !self.node.take(grown, self.is_starting) {
            self.prefixes.give_back_memory(grown);
            self.denied = Some(Denied::Shared(SharedMemory::Node { bytes_max: self.node.bytes_max() }));
            return Ok(false);
        }
        self.memory_bytes = total;
        Ok(true)
    }

    fn table_growing(&mut self, _current: usize, desired: usize, _maximum: Option<usize>) -> Result<bool> {
        Ok(desired <= self.table_elements_max)
    }

    fn instances(&self) -> usize {
        CORE_INSTANCES_MAX as usize
    }

    fn tables(&self) -> usize {
        TABLES_MAX as usize
    }

    fn memories(&self) -> usize {
        MEMORIES_MAX as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limiter(memory_bytes_max: u64, node: &Arc<MemoryBudget>) -> Limiter {
        Limiter::new(
            &PluginLimits { memory_bytes_max, ..PluginLimits::default() },
            node,
            PipelinePrefixes::default(),
        )
    }

    #[test]
    fn memory_counts_over_all_memories() {
        let mut limiter = limiter(100, &MemoryBudget::new(1000));
        assert!(limiter.memory_growing(0, 60, None).unwrap());
        assert!(!limiter.memory_growing(0, 60, None).unwrap());
        assert_eq!(limiter.take_denied(), Some(Denied::ByPlugin { limit_bytes: 100 }));
        assert!(limiter.memory_growing(60, 100, None).unwrap());
        assert_eq!(limiter.take_denied(), None);
    }

    #[test]
    fn memory_counts_over_all_instances_while_they_live() {
        let node = MemoryBudget::new(150);
        let [mut first, mut second] = [0, 1].map(|_| limiter(100, &node));
        first.started();
        second.started();
        assert!(first.memory_growing(0, 100, None).unwrap());
        assert!(!second.memory_growing(0, 60, None).unwrap());
        assert_eq!(second.take_denied(), Some(Denied::Shared(SharedMemory::Node { bytes_max: 150 })));
        assert!(second.memory_growing(0, 50, None).unwrap());
        drop(first);
        assert_eq!(node.bytes(), 50);
        assert!(second.memory_growing(50, 100, None).unwrap());
        drop(second);
        assert_eq!(node.bytes(), 0);
    }

    /// Otherwise nobody could replace a version that has taken all memory.
    #[test]
    fn a_starting_instance_can_use_the_memory_reserve() {
        let node = MemoryBudget::new(160);
        let [mut greedy, mut starting] = [0, 1].map(|_| limiter(1000, &node));
        greedy.started();
        assert!(greedy.memory_growing(0, 160, None).unwrap());
        assert!(!greedy.memory_growing(160, 161, None).unwrap());
        assert_eq!(greedy.take_denied(), Some(Denied::ByPlugin { limit_bytes: 160 }), "no node has so much");
        assert!(starting.memory_growing(0, 20, None).unwrap());
        assert!(!starting.memory_growing(20, 21, None).unwrap());
        starting.started();
        assert!(!starting.memory_growing(20, 21, None).unwrap());
        assert_eq!(starting.take_denied(), Some(Denied::Shared(SharedMemory::Node { bytes_max: 160 })));
    }

    #[test]
    fn a_request_beyond_the_maximum_of_a_memory_is_not_counted() {
        let node = MemoryBudget::new(1000);
        let mut limiter = limiter(1000, &node);
        assert!(!limiter.memory_growing(0, 200, Some(100)).unwrap());
        assert_eq!((limiter.take_denied(), node.bytes()), (None, 0));
    }
}
