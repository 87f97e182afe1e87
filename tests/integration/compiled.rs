//! Shares compiled plugins between tests: compiling them would take most of their time.

use std::fs;
use std::path::Path;

use millstream_builtin::Builtin;
use millstream_runtime::engine::EngineConfig;
use millstream_runtime::loader::PluginEngine;

use crate::node::COMPILED;

/// Returns an engine with the cache that the tests' nodes use.
pub(crate) fn engine() -> PluginEngine {
    let cache_dir = Some(COMPILED.into());
    PluginEngine::new(EngineConfig {
        cache_dir,
        shares_cache: true,
        instances_max: 8,
        ..EngineConfig::default()
    })
}

/// Puts the machine code of a plugin where a command finds it whose `XDG_CACHE_HOME` is `cache_home`.
pub(crate) fn copy_for_commands(builtin: &Builtin, cache_home: &Path) {
    engine().load(&builtin.component()).expect("it is a plugin");
    let dir = cache_home.join("millstream/compiled");
    fs::create_dir_all(&dir).expect("it is writable");
    for entry in fs::read_dir(COMPILED).expect("the engine has made it").flatten() {
        let name = entry.file_name();
        if name.to_str().is_some_and(|name| name.starts_with(builtin.sha256) && name.ends_with(".cwasm")) {
            fs::copy(entry.path(), dir.join(name)).expect("it is writable");
        }
    }
}
