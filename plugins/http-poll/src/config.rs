//! The configuration of the source.

use http_endpoint::{BasicAuth, Headers, Query};
use millstream_sdk::ConfigSchema;
use serde::Deserialize;

use crate::split::Split;

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields, remote = "Self")]
pub(crate) struct Config {
    /// The URL to request; its host must be granted.
    pub(crate) url: String,
    /// The time between two requests, like 30s; 60000 by default.
    #[serde(default = "default_interval_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    pub(crate) interval_ms: u64,
    /// The name of a granted secret, sent as a bearer token.
    pub(crate) token: Option<String>,
    /// {user, password: {secret: NAME}}: Basic authentication.
    pub(crate) basic_auth: Option<BasicAuth>,
    /// {NAME: VALUE}; a value is a text, or {secret: NAME}.
    #[serde(default)]
    pub(crate) headers: Headers,
    /// {PARAMETER: {secret: NAME}}: keys in the URL's query.
    #[serde(default)]
    pub(crate) query: Query,
    /// The longest request, like 5s; 30000 by default.
    #[serde(default = "default_timeout_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    pub(crate) timeout_ms: u64,
    /// The largest answer, like 50MiB; 8 MiB by default.
    #[serde(default = "default_max_bytes", deserialize_with = "millstream_sdk::units::bytes")]
    pub(crate) max_bytes: usize,
    /// "json", the default: a record for each element; "lines"; or "none".
    #[serde(default)]
    pub(crate) split: Split,
    /// The path of the array of elements.
    #[serde(default)]
    pub(crate) items: String,
    /// The path of the record's key in an element.
    pub(crate) key: Option<String>,
    /// {parameter, pointer}: sends a value of the last element with the next request.
    pub(crate) cursor: Option<Cursor>,
    /// "all", the default: follows Link: rel=next; or "first".
    #[serde(default)]
    pub(crate) pages: Pages,
}

/// A value of the last element that is sent with the next request.
#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Cursor {
    /// The name of the parameter in the URL's query.
    pub(crate) parameter: String,
    /// The path of the value in an element.
    pub(crate) pointer: String,
}

/// Decides whether the source follows `Link: rel=next`.
#[derive(Deserialize, Default, PartialEq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Pages {
    #[default]
    All,
    First,
}

http_endpoint::impl_endpoint!(Config);

fn default_interval_ms() -> u64 {
    60_000
}

fn default_timeout_ms() -> u64 {
    30_000
}

fn default_max_bytes() -> usize {
    8 * 1024 * 1024
}
