//! The reasons why a push or a pull fails. Each message follows "can't pull REFERENCE: ", and names a remedy.

use std::time::Duration;

use crate::digest::Digest;
use crate::variables::{CA, PASSWORD, PLAIN_HTTP, REGISTRY, TIMEOUT, USERNAME};

#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    #[error("{variable} is not valid: {reason}")]
    Variable { variable: &'static str, reason: &'static str },

    #[error("{host} can't be reached ({reason}): check the address, and that the registry runs")]
    Unreachable { host: String, reason: String },

    #[error(
        "the host {host} was not found: the reference must begin with one, like docker.io for Docker Hub"
    )]
    UnknownHost { host: String },

    #[error("{host} did not answer in time: try again, or set {TIMEOUT} to more than {timeout:?}")]
    Timeout { host: String, timeout: Duration },

    #[error(
        "the certificate of {host} is not trusted ({reason}): if a private authority has signed it, name its PEM file in \
         {CA}"
    )]
    Certificate { host: String, reason: String },

    #[error("TLS with {host} failed ({reason}): if the registry has no TLS, set {PLAIN_HTTP}={host}")]
    Tls { host: String, reason: String },

    #[error(
        "the registry refers to {host} over plain HTTP, which is not safe: let the registry use https:// there"
    )]
    PlainHttp { host: String },

    #[error("{host} redirects again and again: check the configuration of the registry")]
    Redirects { host: String },

    #[error(
        "{registry} needs a login, or has no such repository{note}: run `docker login {registry}`, or set \
         {REGISTRY}={registry}, {USERNAME} and {PASSWORD}"
    )]
    LoginNeeded { registry: String, note: String },

    #[error(
        "{registry} refuses the login from {origin}{note}: check the login, and that it may use this repository"
    )]
    LoginRefused { registry: String, origin: String, note: String },

    #[error("the registry has no such {what}{note}: check the reference, or push the plugin")]
    NotFound { what: &'static str, note: String },

    #[error("{host} answered with {status}{note}")]
    Status { host: String, status: String, note: String },

    #[error("the answer is not that of an OCI registry ({0}): check the host and the port")]
    Malformed(&'static str),

    #[error(
        "the {what} has more than {bytes_max} bytes, so it was not read: the registry sends something else"
    )]
    TooLong { what: &'static str, bytes_max: u64 },

    #[error("the plugin has {bytes} bytes, and a node takes at most {bytes_max}: push a smaller one")]
    TooLarge { bytes: u64, bytes_max: u64 },

    #[error(
        "the {what} has the digest {actual}, not {expected}: it was damaged or replaced, so push the plugin again"
    )]
    WrongDigest { what: &'static str, expected: Digest, actual: Digest },

    #[error("it is {0}, not a WebAssembly plugin: name one that `millstream plugin push` has pushed")]
    NotAPlugin(String),

    #[error("this is the sha-256 of a plugin's file: name the digest that `plugin push` or `plan` prints")]
    DigestOfLayer,

    #[error("a digest follows from the content, and can't be written to: name only a tag")]
    NeedsTag,

    #[error("the tag names an index: pull the plugin, sign the file, and push it")]
    SignsIndex,
}
