//! The `calls:` of a plugin in a pipeline.

use serde::{Deserialize, Serialize};

/// The name, the lowest and the highest value, and the meaning of each number in [`CallSettings`], in its order.
pub(crate) const CALL_NUMBERS: [(&str, u32, u32, &str); 5] = [
    ("concurrency", 1, 1024, "Maximum number of calls to a host at a time, on each node"),
    ("per_minute", 0, 60_000_000, "Maximum number of requests in a minute, on each node; 0 for no limit"),
    ("retries", 0, 100, "Number of further attempts without a response, or after 408, 429 or most 5xx"),
    ("timeout_ms", 1, CallSettings::TIMEOUT_MS_MAX, "Time limit of one attempt"),
    ("cache_ms", 0, 30 * 86_400_000, "Time for which an answer is used for equal requests; 0 for no cache"),
];

/// The settings for the HTTP calls of a plugin.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CallSettings {
    pub concurrency: u32,
    pub per_minute: u32,
    pub retries: u32,
    pub timeout_ms: u32,
    pub cache_ms: u32,
    /// The URL of an HTTP proxy, which must be granted like any host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) proxy: Option<Box<str>>,
    /// The granted secret that has `USER:PASSWORD` for the proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_secret: Option<Box<str>>,
}

impl Default for CallSettings {
    fn default() -> Self {
        Self {
            concurrency: 32,
            per_minute: 0,
            retries: 3,
            timeout_ms: 30_000,
            cache_ms: 0,
            proxy: None,
            proxy_secret: None,
        }
    }
}

impl CallSettings {
    pub const TIMEOUT_MS_MAX: u32 = 600_000;

    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn numbers(&self) -> [u32; 5] {
        [self.concurrency, self.per_minute, self.retries, self.timeout_ms, self.cache_ms]
    }

    /// Returns the number of records for one call of a transform. Fewer would leave connections idle while the last answers
    /// arrive, and more would delay the commit.
    pub fn batch_records(&self) -> usize {
        let by_rate = if self.per_minute == 0 { u32::MAX } else { self.per_minute.div_ceil(6) };
        (8 * self.concurrency).min(by_rate) as usize
    }
}
