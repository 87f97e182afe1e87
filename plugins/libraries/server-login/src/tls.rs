//! The key `tls`, and the errors for the TLS settings of other clients, which belong in the grant.

use std::fmt;
use std::marker::PhantomData;

use serde::de::value::{MapAccessDeserializer, StringDeserializer};
use serde::de::{DeserializeSeed, Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

const REMEDY: &str = "TLS options belong in the grant, like `grants: {tcp: \
    [\"tls://HOST:PORT?sslmode=verify-ca&sslrootcert=SECRET&sslcert=SECRET&sslkey=SECRET&servername=NAME\"]}`. Each \
    is optional, and sslmode may also be verify-full or require. `tls: false` turns TLS off";

/// The beginnings of the names that other clients have for TLS settings.
const FOREIGN_KEYS: [&str; 10] =
    ["ssl", "tls_", "ca", "cert", "key", "client_cert", "client_key", "servername", "server_name", "verify"];

/// Reads the key `tls`, for `deserialize_with`.
pub fn tls<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<bool>, D::Error> {
    Option::deserialize(deserializer)
        .map_err(|_| Error::custom(format!("`tls` must be true or false. {REMEDY}")))
}

/// Reads the key `connection`, for `deserialize_with`.
pub fn connection<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    deserializer.deserialize_any(ConnectionVisitor(PhantomData))
}

struct ConnectionVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ConnectionVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{host: HOST, port: PORT, …}")
    }

    /// The error does not show the text, which may have a password.
    fn visit_str<E: Error>(self, _: &str) -> Result<T, E> {
        Err(E::custom(format!("`connection` must be {{host: HOST, port: PORT, …}}, not a URL. {REMEDY}")))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(ExplainedKeys(map)))
    }
}

/// Replaces the error for an unknown key if that key is about TLS.
struct ExplainedKeys<A>(A);

impl<'de, A: MapAccess<'de>> MapAccess<'de> for ExplainedKeys<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        let Some(key) = self.0.next_key::<String>()? else { return Ok(None) };
        match seed.deserialize(StringDeserializer::<A::Error>::new(key.clone())) {
            Err(_) if FOREIGN_KEYS.iter().any(|start| key.starts_with(start)) => {
                Err(Error::custom(format!("`connection` has no key `{key}`. {REMEDY}")))
            }
            known => known.map(Some),
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.0.next_value_seed(seed)
    }
}
