//! Pushes plugins to OCI registries and pulls them, in the CNCF's layout for WebAssembly.
//!
//! ```text
//! client       pull, push, and the change of a signature
//!   manifest     the layout: indexes, manifests, the configuration
//!   cache        manifests and layers on disk, by digest
//!   session      the requests to one repository, and the answers to its challenges
//!     login, docker_config   passwords and tokens
//!     transport              redirects, retries, limits; TLS or plain HTTP; proxies
//! ```
//!
//! **Invariants.** Bytes are returned only after their digest was checked, also from the cache. A login goes only to
//! the registry and to the token service that the registry names. No error shows a login, or the path of a URL.
//!
//! Only the command line uses this crate. A node gets pulled plugins as uploads, so no running pipeline depends on a
//! registry.

mod cache;
mod challenge;
mod client;
mod digest;
mod docker_config;
mod error;
mod login;
mod manifest;
mod proxy;
mod reference;
mod session;
mod transport;
mod url;
pub mod variables;

pub use self::client::{Artifact, Client};
pub use self::digest::Digest;
pub use self::error::RegistryError;
pub use self::reference::{Reference, ReferenceError};

#[cfg(test)]
mod tests;
