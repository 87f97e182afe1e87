//! Describes a component: its form, its contract, and the interfaces that it needs.

use millstream_api::name_of;
use millstream_api::plugins::{InspectedPlugin, plugin_hash};
use millstream_runtime::plugin::Plugin;

use crate::config_schema;

/// `plugin` was loaded from `bytes`.
pub fn describe_plugin(plugin: &Plugin, bytes: &[u8]) -> InspectedPlugin {
    InspectedPlugin {
        bytes: bytes.len() as u64,
        sha256: plugin_hash(bytes),
        form: name_of(plugin.form()),
        contract: plugin.contract().map(name_of),
        needs: plugin.needs().iter().map(name_of).collect(),
        config_schema: config_schema::read(bytes),
    }
}
