//! The description of a plugin, in a component.

pub use super::bindings::described as bindings;
pub use bindings::export_described_world;
pub use bindings::exports::millstream::plan::description::Guest;

use serde::de::DeserializeOwned;

use crate::Result;
use crate::description::Description;

/// Returns the JSON of the description for a configuration.
pub fn json<C: DeserializeOwned>(
    config: &str,
    describe: fn(C) -> Result<Description>,
) -> Result<String, String> {
    let description =
        crate::instance::config(config).and_then(describe).map_err(|error| error.reason().to_owned())?;
    serde_json::to_string(&description).map_err(|error| error.to_string())
}
