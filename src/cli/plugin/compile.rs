//! Compiles plugins for the command line, as a node would. Compiled plugins are cached for the user: a plugin in Python
//! takes 13 seconds to compile, and each `plugin test` after `plugin build` would compile it again.

use std::env;
use std::path::{Path, PathBuf};
use std::time::Duration;

use millstream_runtime::engine::{Compiler, EngineConfig, InProcessCompiler};
use millstream_runtime::limits::INSTANCES_MAX;
use millstream_runtime::loader::PluginEngine;
use millstream_runtime::plugin::Plugin;

use crate::terminal::failure::{Failure, chain};

/// Most CPU time for compiling a plugin. It is far more than a node allows by default, because a slow laptop is
/// no reason to refuse a plugin here.
const CPU_TIME_MAX: Duration = Duration::from_secs(10 * 60);
/// Most compiled plugins in the cache: all built-in ones fit. Each has between a few megabytes and 100 MB.
const KEPT_MAX: usize = 32;

/// Compiles the component `bytes`. `file` is its path, for error messages. The error says why a node would refuse the
/// plugin.
pub(super) fn load(file: &Path, bytes: &[u8]) -> Result<Plugin, Failure> {
    let engine = engine();
    let plugin = engine.load(bytes);
    trim_cache(&engine);
    plugin.map_err(|error| Failure::plugin(file, chain(&error)))
}

/// Returns an engine that uses the user's cache.
pub(in crate::cli) fn engine() -> PluginEngine {
    let compiler: Box<dyn Compiler> = match cfg!(test) {
        // The test binary has no subcommand that compiles.
        true => Box::new(InProcessCompiler),
        false => Box::new(millstream_runtime::engine::compile_plugin::compiler(CPU_TIME_MAX)),
    };
    let cache_dir = compiled_plugins_dir();
    PluginEngine::new(EngineConfig {
        compiler,
        cache_dir,
        instances_max: INSTANCES_MAX,
        ..EngineConfig::default()
    })
}

/// Deletes the oldest plugins from the user's cache.
pub(in crate::cli) fn trim_cache(engine: &PluginEngine) {
    engine.forget_oldest(KEPT_MAX);
}

/// Returns the user's cache of compiled plugins; none for a user without a home directory.
pub(in crate::cli) fn compiled_plugins_dir() -> Option<PathBuf> {
    let absolute = |name: &str| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = absolute("XDG_CACHE_HOME").or_else(|| Some(absolute("HOME")?.join(".cache")))?;
    Some(cache.join("millstream/compiled"))
}
