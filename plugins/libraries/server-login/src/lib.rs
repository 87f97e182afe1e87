//! The parts of the key `connection` that the plugins for PostgreSQL and MQTT share. This is a library, not a plugin.

mod tls;

use std::net::IpAddr;

use millstream_sdk::{ConfigSchema, Result};
use serde::Deserialize;

pub use self::tls::{connection, tls};

/// `{secret: NAME}`. No error shows a password that was written in its place.
#[derive(Clone, Debug, Deserialize, ConfigSchema)]
#[serde(
    untagged,
    expecting = "`password` must be {secret: NAME}: put the password into a secret, and grant it"
)]
#[schema(Secret)]
pub enum Password {
    Secret(Secret),
}

#[derive(Clone, Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub struct Secret {
    /// The name of a granted secret.
    secret: String,
}

impl Password {
    /// Reads the secret. Call it for each login, so that a changed password takes effect.
    pub fn reveal(&self) -> Result<Vec<u8>> {
        let Self::Secret(Secret { secret }) = self;
        Ok(trimmed(&millstream_sdk::run::secret(secret)?).to_vec())
    }
}

/// Returns true if connections to this host use TLS by default: for all but this machine.
pub fn needs_tls(host: &str) -> bool {
    host != "localhost" && !host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Returns `HOST:PORT`, as a grant has it.
pub fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Returns the default of `timeout_ms`.
pub fn default_timeout_ms() -> u64 {
    30_000
}

/// Removes the byte order mark and the line break that editors put around the text of a file.
fn trimmed(secret: &[u8]) -> &[u8] {
    let text = secret.strip_prefix("\u{feff}".as_bytes()).unwrap_or(secret);
    let text = text.strip_suffix(b"\n").unwrap_or(text);
    text.strip_suffix(b"\r").unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_in_the_configuration_is_refused_and_not_shown() {
        for written in [r#""hunter2""#, r#"{"hunter2": 1}"#, r#"{"secret": "a", "b": "hunter2"}"#] {
            let error = serde_json::from_str::<Password>(written).unwrap_err().to_string();
            assert!(error.contains("{secret: NAME}") && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn only_the_additions_of_an_editor_are_trimmed() {
        assert_eq!(trimmed("\u{feff} a b \r\n".as_bytes()), b" a b ");
    }

    #[test]
    fn only_this_machine_needs_no_tls() {
        let hosts = ["localhost", "127.0.0.2", "::1", "10.0.0.1", "localhost.example.com"];
        assert_eq!(hosts.map(needs_tls), [false, false, false, true, true]);
        assert_eq!(address("::1", 5), "[::1]:5");
    }
}
