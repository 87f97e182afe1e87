//! The key `connection` of both plugins.

use std::net::IpAddr;
use std::time::Duration;

use millstream_sdk::ConfigSchema;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The address of a database, and the user.
#[derive(Clone, Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// The server's name or address; host and port must be granted.
    pub host: String,
    /// The server's port; 5432 by default.
    #[serde(default = "default_port")]
    pub port: u16,
    /// The name of the database.
    pub database: String,
    /// The name of the user.
    pub user: String,
    /// {secret: NAME}: the granted secret with the user's password.
    #[serde(default)]
    #[schema(Option<Secret>)]
    pub(crate) password: Option<Password>,
    /// Encrypts the connection and checks the server's certificate; true by default, except for localhost.
    #[serde(default)]
    tls: Option<bool>,
    /// The longest wait for the server, like 10s; 30000 by default.
    #[serde(default = "default_timeout_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    timeout_ms: u64,
}

#[derive(Clone, Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Secret {
    /// The name of a granted secret.
    pub(crate) secret: String,
}

/// The error of serde would show a password that was written in place of the secret's name.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "Written")]
pub(crate) struct Password(pub(crate) Secret);

#[derive(Deserialize)]
#[serde(untagged)]
enum Written {
    Secret(Secret),
    Other(IgnoredAny),
}

impl TryFrom<Written> for Password {
    type Error = &'static str;

    fn try_from(written: Written) -> Result<Self, Self::Error> {
        match written {
            Written::Secret(secret) => Ok(Self(secret)),
            Written::Other(_) => {
                Err("`password` must be {secret: NAME}: put the password into a secret, and grant it")
            }
        }
    }
}

impl Settings {
    /// Returns the longest wait for the server.
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.max(1))
    }

    /// Returns `HOST:PORT`.
    pub fn address(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    pub(crate) fn uses_tls(&self) -> bool {
        let is_local = self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        self.tls.unwrap_or(!is_local)
    }
}

fn default_port() -> u16 {
    5432
}

fn default_timeout_ms() -> u64 {
    30_000
}
