//! The security code that clients and brokers share: SCRAM, access control entries (ACLs), certificates and keystores
//! for TLS, and the formats of Kafka's settings (properties, JAAS).
//!
//! **Invariant**: this crate opens no file and no socket, and knows neither the broker's configuration nor its metadata.
//!
//! No password is stored. rustls speaks TLS. OpenSSL only decrypts keystores, and checks and signs what ring and webpki
//! can't.

pub mod acl;
pub mod authority;
pub mod hosts;
pub mod identity;
mod jaas;
mod jks;
pub mod keystore;
mod properties;
mod protocol;
mod provider;
pub mod scram;
mod scram_client;
mod tls_error;
pub mod trust;
pub mod verifier;

pub use self::authority::{Authority, AuthorityError, CertificateUsage, days_left};
pub use self::identity::Identity;
pub use self::jaas::{InvalidJaas, JaasConfig, parse as parse_jaas};
pub use self::keystore::{
    Passwords, StoreFormat, certificates, in_lines, private_key, read_keystore, read_truststore,
};
pub use self::properties::{PropertiesError, Property, parse as parse_properties};
pub use self::protocol::{SaslMechanism, SecurityProtocol};
pub use self::provider::crypto_provider;
pub use self::scram::{ITERATIONS_MIN, InvalidCredential, SALT_BYTES, ScramCredential, ScramMechanism};
pub use self::scram_client::{ScramClient, ScramServerError, ServerProof};
pub use self::tls_error::{FILE_BYTES_MAX, TlsError};
pub use self::trust::{Trust, explained, refusal_text};
pub use self::verifier::{ExpectedName, Verifier};
