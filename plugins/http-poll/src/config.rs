//! The configuration of the source.

use http_endpoint::{BasicAuth, Headers, Query};
use serde::Deserialize;

use crate::split::Split;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, remote = "Self")]
pub(crate) struct Config {
    pub(crate) url: String,
    #[serde(default = "default_interval_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    pub(crate) interval_ms: u64,
    /// The secret that is sent as `Authorization: Bearer`.
    #[serde(default)]
    pub(crate) token: Option<String>,
    #[serde(default)]
    pub(crate) basic_auth: Option<BasicAuth>,
    #[serde(default)]
    pub(crate) headers: Headers,
    #[serde(default)]
    pub(crate) query: Query,
    #[serde(default = "default_timeout_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    pub(crate) timeout_ms: u64,
    /// Most bytes of a response.
    #[serde(default = "default_max_bytes", deserialize_with = "millstream_sdk::units::bytes")]
    pub(crate) max_bytes: usize,
    #[serde(default)]
    pub(crate) split: Split,
    /// The position of the array in the response, as a JSON pointer.
    #[serde(default)]
    pub(crate) items: String,
    /// The position of the record's key in an element, as a JSON pointer.
    #[serde(default)]
    pub(crate) key: Option<String>,
    #[serde(default)]
    pub(crate) cursor: Option<Cursor>,
    #[serde(default)]
    pub(crate) pages: Pages,
}

/// A value of the last element that is sent with the next request.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Cursor {
    /// The name of the parameter in the URL's query.
    pub(crate) parameter: String,
    /// The position of the value in an element, as a JSON pointer.
    pub(crate) pointer: String,
}

/// Decides whether the source follows `Link: rel=next`.
#[derive(Deserialize, Default, PartialEq)]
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
