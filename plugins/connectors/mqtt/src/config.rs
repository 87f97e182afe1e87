//! The configuration, for both roles.

use std::time::Duration;

use millstream_sdk::ConfigSchema;
use millstream_sdk::run::connector;
use serde::Deserialize;
use server_login::{Password, default_timeout_ms};

use crate::filters;

#[derive(Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields, remote = "Self")]
pub(crate) struct Config {
    /// The broker's address, and the user.
    #[serde(deserialize_with = "server_login::connection")]
    #[schema(Settings)]
    pub(crate) connection: Settings,
    /// For a source: topic filters, like sensors/+/temperature or sensors/#. A filter that another one covers is left
    /// out.
    #[serde(default)]
    pub(crate) subscribe: Vec<String>,
    /// For a source: the id of its persistent session. Default: `millstream-CLUSTER-PIPELINE-SOURCE`.
    pub(crate) client_id: Option<String>,
    /// For a sink: the MQTT topic; {key} stands for the record's key, and {topic} for its Kafka topic.
    pub(crate) publish: Option<String>,
    /// For a sink: makes the broker keep the last message of each topic. A tombstone removes it. Default: `false`.
    #[serde(default)]
    pub(crate) retain: bool,
    /// Turns the properties of MQTT 5 into headers, and headers into properties. Default: `true`.
    headers: Option<bool>,
}

#[derive(Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Settings {
    /// The broker's name or address; host and port must be granted.
    pub(crate) host: String,
    /// The broker's port. Default: 8883 with TLS, otherwise 1883.
    port: Option<u16>,
    /// The name of the user.
    pub(crate) user: Option<String>,
    /// {secret: NAME}: the granted secret with the user's password.
    pub(crate) password: Option<Password>,
    /// Encrypts the connection and checks the broker's certificate. Default: true, except for loopback and port 1883.
    #[serde(default, deserialize_with = "server_login::tls")]
    #[schema(Option<bool>)]
    tls: Option<bool>,
    /// Speaks MQTT 3.1.1 in place of MQTT 5. A broker then can't report that it refuses a message, and may drop it.
    /// Default: `false`.
    #[serde(default)]
    pub(crate) legacy: bool,
    /// The plugin reconnects if the broker is silent for this time. Default: `30s`.
    #[serde(default = "default_timeout_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    timeout_ms: u64,
}

impl Settings {
    pub(crate) fn uses_tls(&self) -> bool {
        self.tls.unwrap_or_else(|| server_login::needs_tls(&self.host) && self.port != Some(1883))
    }

    pub(crate) fn port(&self) -> u16 {
        self.port.unwrap_or(if self.uses_tls() { 8883 } else { 1883 })
    }

    pub(crate) fn address(&self) -> String {
        server_login::address(&self.host, self.port())
    }

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.max(1))
    }
}

impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut config = Self::deserialize(deserializer)?;
        config.validate().map_err(serde::de::Error::custom)?;
        config.subscribe = filters::without_covered(&config.subscribe);
        Ok(config)
    }
}

impl Config {
    pub(crate) fn carries_headers(&self) -> bool {
        self.headers != Some(false) && !self.connection.legacy
    }

    fn validate(&self) -> Result<(), String> {
        let Self { connection, subscribe, client_id, publish, retain, .. } = self;
        if connection.legacy && connection.password.is_some() && connection.user.is_none() {
            return Err("MQTT 3.1.1 has no password without a user: add `user`".into());
        }
        if connector::is_sink() {
            let Some(topic) = publish.as_ref().filter(|_| subscribe.is_empty() && client_id.is_none()) else {
                return Err(
                    "a sink needs `publish: TOPIC`, and takes neither `subscribe` nor `client_id`".into()
                );
            };
            check_topic(topic).map_err(|reason| format!("`publish` {reason}"))?;
        } else if subscribe.is_empty() || publish.is_some() || *retain {
            return Err(
                "a source needs `subscribe: [FILTER]`, and takes neither `publish` nor `retain`".into()
            );
        }
        for filter in subscribe {
            check_filter(filter).map_err(|reason| format!("the filter {filter:?} {reason}"))?;
        }
        for text in [client_id, &connection.user].into_iter().flatten() {
            check_text(text).map_err(|reason| format!("`client_id` or `user` {reason}"))?;
        }
        Ok(())
    }
}

/// Brokers close the connection on these characters, so one record would stop all others.
pub(crate) fn check_text(text: &str) -> Result<(), &'static str> {
    let is_forbidden =
        |c: char| c.is_control() || matches!(c as u32, 0xfdd0..=0xfdef) || c as u32 & 0xfffe == 0xfffe;
    match text.len() {
        0 => Err("is empty"),
        0x1_0000.. => Err("has more than 65,535 bytes"),
        _ if text.chars().any(is_forbidden) => Err("has a control character"),
        _ => Ok(()),
    }
}

/// Checks a topic to publish to.
pub(crate) fn check_topic(topic: &str) -> Result<(), &'static str> {
    check_text(topic)?;
    if topic.contains(['+', '#']) {
        return Err("has a wildcard, + or #");
    }
    if topic.matches('/').count() >= 200 { Err("has more than 200 levels") } else { Ok(()) }
}

fn check_filter(filter: &str) -> Result<(), &'static str> {
    check_text(filter)?;
    let levels = if filter == "#" { "" } else { filter.strip_suffix("/#").unwrap_or(filter) };
    match levels.split('/').all(|level| level == "+" || !level.contains(['+', '#'])) {
        true => Ok(()),
        false => Err("is invalid: + must be a whole level, and # the whole last one"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_are_whole_levels_of_filters_and_never_in_topics() {
        for filter in ["#", "+", "a/#", "a/+/b", "/", "$share/g/a/#"] {
            assert_eq!(check_filter(filter), Ok(()), "{filter}");
        }
        for filter in ["", "a#", "#/a", "a/#/#", "a+/b", "a\0"] {
            assert!(check_filter(filter).is_err(), "{filter}");
        }
        assert_eq!(check_topic("it's/ü \"x\""), Ok(()));
        for topic in ["a/+", "#", "a\n", "\u{ffff}"] {
            assert!(check_topic(topic).is_err(), "{topic}");
        }
    }
}
