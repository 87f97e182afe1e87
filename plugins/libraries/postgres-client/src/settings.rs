//! The key `connection` of both plugins.

use std::time::Duration;

use millstream_sdk::ConfigSchema;
use serde::Deserialize;
use server_login::{Password, default_timeout_ms};

/// The address of a database, and the user.
#[derive(Clone, Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// The server's name or address; host and port must be granted.
    pub host: String,
    /// The server's port. Default: `5432`.
    #[serde(default = "default_port")]
    pub port: u16,
    /// The name of the database.
    pub database: String,
    /// The name of the user.
    pub user: String,
    /// {secret: NAME}: the granted secret with the user's password. The server may ask for scram-sha-256, md5 or
    /// password.
    pub(crate) password: Option<Password>,
    /// Encrypts the connection and checks the server's certificate, like `sslmode=verify-full`. SCRAM then uses channel
    /// binding. Default: true, except for localhost and loopback addresses.
    #[serde(default, deserialize_with = "server_login::tls")]
    #[schema(Option<bool>)]
    tls: Option<bool>,
    /// The plugin reconnects if the server is silent for this time. Default: `30s`.
    #[serde(default = "default_timeout_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    timeout_ms: u64,
}

impl Settings {
    /// Returns the longest wait for the server.
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.max(1))
    }

    /// Returns `HOST:PORT`.
    pub fn address(&self) -> String {
        server_login::address(&self.host, self.port)
    }

    pub(crate) fn uses_tls(&self) -> bool {
        self.tls.unwrap_or_else(|| server_login::needs_tls(&self.host))
    }
}

fn default_port() -> u16 {
    5432
}
