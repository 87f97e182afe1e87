//! Configuration of wasmtime. Proposals that plugins do not need are disabled, because each is code that a hostile
//! guest can reach.

use wasmtime::{Config, Engine, InstanceAllocationStrategy, PoolingAllocationConfig, Strategy};

use crate::limits::{MEMORY_BYTES_CEILING, TABLE_ELEMENTS_CEILING};

/// Maximum number of core modules, tables and memories in one component. A component of Python has 39 modules: the
/// interpreter, its libraries, and the modules that link them.
pub(crate) const CORE_INSTANCES_MAX: u32 = 64;
pub(crate) const TABLES_MAX: u32 = 16;
pub(crate) const MEMORIES_MAX: u32 = 4;
/// Maximum size of an instance's metadata, which grows with its functions and globals.
const INSTANCE_METADATA_BYTES_MAX: usize = 10 * 1024 * 1024;
/// Stack of a call, for guest and host functions together. The guest may use `WASM_STACK_BYTES` of it.
const STACK_BYTES: usize = 2 * 1024 * 1024;
const WASM_STACK_BYTES: usize = 1024 * 1024;
/// Maximum number of slots that stay allocated after use. Instances live as long as their stage, so reuse is rare.
const WARM_SLOTS_MAX: u32 = 8;

/// Creates the engine. Instances are pooled if the address space allows it, which a limit such as `ulimit -v` may
/// prevent.
pub(super) fn engine(instances_max: u32) -> wasmtime::Result<Engine> {
    let mut config = base();
    config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool(instances_max)));
    // A profile needs whole stacks.
    config.wasm_backtrace_max_frames(std::num::NonZeroUsize::new(200));
    match Engine::new(&config) {
        Ok(engine) => Ok(engine),
        Err(error) => {
            tracing::info!(
                error = format!("{error:#}"),
                "too little address space for a pool of plugin instances: allocating each one separately"
            );
            Engine::new(&base())
        }
    }
}

/// Creates the engine of a process that only compiles. Its code runs in [`engine`], so all options that affect code
/// must be equal. Instances are not pooled, because the address space of the process is limited.
pub(crate) fn compiling_engine() -> wasmtime::Result<Engine> {
    Engine::new(&base())
}

fn base() -> Config {
    let mut config = Config::new();
    config
        .strategy(Strategy::Cranelift)
        .epoch_interruption(true)
        .concurrency_support(false)
        .max_wasm_stack(WASM_STACK_BYTES)
        .async_stack_size(STACK_BYTES)
        .shared_memory(false)
        .wasm_memory64(false)
        // In a component that consists of several components, data passed between them is copied from one memory to
        // another.
        .wasm_multi_memory(true)
        .wasm_gc(false)
        .wasm_function_references(false)
        .wasm_exceptions(false)
        .wasm_stack_switching(false)
        .wasm_custom_page_sizes(false)
        .wasm_wide_arithmetic(false)
        .wasm_relaxed_simd(false)
        .wasm_component_model_map(false)
        .wasm_tail_call(true);
    config
}

fn pool(instances_max: u32) -> PoolingAllocationConfig {
    // Most plugins have one memory and one or two tables. The pool must also have room for the largest plugin.
    let room = |of_each: u32, of_one: u32| instances_max.saturating_mul(of_each).max(of_one);
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(instances_max)
        .total_core_instances(room(CORE_INSTANCES_MAX, CORE_INSTANCES_MAX))
        .total_memories(room(2, MEMORIES_MAX))
        .total_tables(room(4, TABLES_MAX))
        .total_stacks(instances_max)
        .max_component_instance_size(INSTANCE_METADATA_BYTES_MAX)
        .max_core_instance_size(INSTANCE_METADATA_BYTES_MAX)
        .max_core_instances_per_component(CORE_INSTANCES_MAX)
        .max_memories_per_component(MEMORIES_MAX)
        .max_tables_per_component(TABLES_MAX)
        .max_tables_per_module(4)
        .table_elements(TABLE_ELEMENTS_CEILING as usize)
        .max_memory_size(usize::try_from(MEMORY_BYTES_CEILING).expect("the ceiling fits the address space"))
        .max_unused_warm_slots(WARM_SLOTS_MAX);
    pool
}
