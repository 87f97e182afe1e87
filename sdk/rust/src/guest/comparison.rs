//! The comparison of two configurations, in a component.

pub use super::bindings::compared as bindings;
pub use bindings::export_compared_world;
pub use bindings::exports::millstream::plan::comparison::Guest;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::Result;
use crate::description::{Earlier, Effect};
use crate::instance::config as parse;

/// Returns the JSON of the effects of a new configuration.
pub fn json<C: DeserializeOwned, E: DeserializeOwned>(
    config: &str,
    earlier: &str,
    compare: fn(C, Earlier<E>) -> Result<Vec<Effect>>,
) -> Result<String, String> {
    let effects = parse(earlier).and_then(|earlier: Earlier<Value>| {
        let Earlier { config: old, is_other_component, has_rows, format } = earlier;
        compare(
            parse(config)?,
            Earlier { config: parse(&old.to_string())?, is_other_component, has_rows, format },
        )
    });
    serde_json::to_string(&effects.map_err(|error| error.reason().to_owned())?)
        .map_err(|error| error.to_string())
}
