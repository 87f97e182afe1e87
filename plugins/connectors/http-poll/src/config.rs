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
    /// The time between a response and the next request. Default: `1m`.
    #[serde(default = "default_interval_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    pub(crate) interval_ms: u64,
    /// The name of a granted secret, sent as a bearer token.
    pub(crate) token: Option<String>,
    /// {user, password: {secret: NAME}}: Basic authentication. `user` can be a secret too, and `password` is optional.
    pub(crate) basic_auth: Option<BasicAuth>,
    /// {NAME: VALUE}; a value is a text, {secret: NAME}, or {secret: NAME, prefix: "Token "}. They replace the default
    /// User-Agent and Content-Type.
    #[serde(default)]
    pub(crate) headers: Headers,
    /// {PARAMETER: {secret: NAME}}: keys in the URL's query.
    #[serde(default)]
    pub(crate) query: Query,
    /// The timeout of a request. Default: `30s`.
    #[serde(default = "default_timeout_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    pub(crate) timeout_ms: u64,
    /// The largest response, before and after decompression. Default: `8MiB`.
    #[serde(default = "default_max_bytes", deserialize_with = "millstream_sdk::units::bytes")]
    pub(crate) max_bytes: usize,
    /// `json` makes a record of each element of an array, unchanged; `lines` of each line that is not empty; `none` of
    /// the whole response. Default: `json`.
    #[serde(default)]
    pub(crate) split: Split,
    /// The path of the array, with `split: json`. Default: the whole response.
    #[serde(default)]
    pub(crate) items: String,
    /// The path of the record's key in an element.
    pub(crate) key: Option<String>,
    /// {parameter, pointer}: sends a value of the last element with the next request. If `url` has this parameter, that
    /// is its first value.
    pub(crate) cursor: Option<Cursor>,
    /// `all` follows the header `Link` with `rel="next"`, and `first` does not. Default: `all`.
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
