//! Times like `30s` and sizes like `50MiB` in a plugin's configuration. A plain number is accepted, too.
//!
//! ```
//! use millstream_sdk::units;
//!
//! #[derive(serde::Deserialize)]
//! struct Config {
//!     #[serde(deserialize_with = "units::milliseconds")]
//!     timeout_ms: u64,
//!     #[serde(deserialize_with = "units::bytes")]
//!     max_bytes: usize,
//! }
//!
//! let config: Config = serde_json::from_str(r#"{"timeout_ms": "30s", "max_bytes": 1024}"#).unwrap();
//! assert_eq!((config.timeout_ms, config.max_bytes), (30_000, 1024));
//! ```

use std::fmt;

use millstream_units::{Unit, UnitError};
use serde::de::{Deserializer, Error, Visitor};

/// Reads a number of milliseconds, or a time like `30s`.
pub fn milliseconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    deserializer.deserialize_any(Count(Unit::Milliseconds))
}

/// Reads a number of bytes, or a size like `50MiB`.
pub fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<usize, D::Error> {
    let bytes = deserializer.deserialize_any(Count(Unit::Bytes))?;
    usize::try_from(bytes).map_err(|_| Error::custom(format_args!("{bytes} bytes: {}", UnitError::TooLarge)))
}

struct Count(Unit);

impl Visitor<'_> for Count {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let example = if self.0 == Unit::Bytes { "a size like 50MiB" } else { "a time like 30s" };
        write!(f, "0 or more whole {}, or {example}", self.0)
    }

    fn visit_u64<E: Error>(self, count: u64) -> Result<u64, E> {
        Ok(count)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
        self.0.parse(text).map_err(|error| E::custom(format_args!("{text:?}: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_value_is_a_number_or_has_a_suffix() {
        assert_eq!(milliseconds(json!(600)).unwrap(), 600);
        assert_eq!(milliseconds(json!("2m")).unwrap(), 120_000);
        assert_eq!(bytes(json!("8MiB")).unwrap(), 8 << 20);
        for (value, reason) in [
            (json!(-1), "expected 0 or more whole milliseconds, or a time like 30s"),
            (json!("0.5ms"), "\"0.5ms\": the value must be a whole number of milliseconds"),
            (json!("8MiB"), "\"8MiB\": write a time like"),
        ] {
            let error = milliseconds(value).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
