//! Signatures of plugins. They prove who vouches for a component, no matter who uploads it.
//!
//! ```text
//! keygen ──> FILE (secret), FILE.pub (a line for the list of trusted keys)
//! sign   ──> COMPONENT.sig, which is copied and uploaded with the component
//! node   ──> checks the signature when the component is uploaded, and before each start
//! ```
//!
//! The signed message is a prefix that no other kind of signature has, followed by the component's sha-256. A
//! signature file contains
//!
//! ```text
//! millstream-plugin-signature: 1
//! key: 0123456789abcdef                the start of the sha-256 of the public key
//! sha256: (64 digits)                  of the component
//! signature: (base64 of 64 bytes)      Ed25519
//! ```

mod private_key;
mod trusted_keys;

use std::io;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use derive_more::Display;
use ed25519_dalek::{SIGNATURE_LENGTH, VerifyingKey};
use sha2::{Digest as _, Sha256};

pub use self::private_key::PrivateKey;
pub use self::trusted_keys::{KeysError, TrustedKeys, is_key_name};
use crate::hex::{self, SHA256_DIGITS};
use crate::regular_file;

/// More than a signature file needs, which has four short lines.
pub(crate) const SIGNATURE_BYTES_MAX: usize = 1024;
/// Follows the name of the component's file.
const SUFFIX: &str = ".sig";
const FORMAT: &str = "1";
const DOMAIN: &[u8] = b"millstream plugin signature 1\0";
const KEY_ID_BYTES: usize = 8;

/// Identifies a key: the start of the public key's sha-256, in hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Display)]
pub struct KeyId(String);

impl KeyId {
    fn of(key: &VerifyingKey) -> Self {
        Self(hex::encode(&Sha256::digest(key.as_bytes())[..KEY_ID_BYTES]))
    }
}

/// A signature of a component, parsed but not verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signature {
    key: KeyId,
    sha256: String,
    bytes: [u8; SIGNATURE_LENGTH],
}

/// The reason why a component does not count as signed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    #[error("the signature has {0} bytes, more than {SIGNATURE_BYTES_MAX}: this is not a signature file")]
    TooLarge(usize),
    #[error(
        "the signature has the format {0:?}, this release knows {FORMAT}: sign the plugin with this release"
    )]
    Format(String),
    #[error("the signature is damaged at line {line}: sign the plugin again")]
    Malformed { line: usize },
    #[error("the signature belongs to another file, with the sha-256 {0}: sign the plugin again")]
    OtherFile(String),
    #[error(
        "it is signed with the key {0}, which is not a trusted one: add it to plugin.signature.keys, or sign with another"
    )]
    UnknownKey(KeyId),
    #[error("the signature was not made by the key {0:?} that it names: sign the plugin again")]
    Wrong(String),
    #[error(
        "it has no signature, and plugin.signature.policy asks for one: `millstream plugin sign` makes it"
    )]
    Missing,
    #[error(transparent)]
    Keys(#[from] KeysError),
}

impl Signature {
    /// Parses a signature file. Accepts only the exact form that this release writes.
    pub fn parse(text: &[u8]) -> Result<Self, SignatureError> {
        if text.len() > SIGNATURE_BYTES_MAX {
            return Err(SignatureError::TooLarge(text.len()));
        }
        let malformed = |line| SignatureError::Malformed { line };
        let text = std::str::from_utf8(text).map_err(|_| malformed(1))?;
        let mut lines = text.lines();
        let mut field = |line, name: &str| {
            let value = lines.next().and_then(|text| text.strip_prefix(name)?.strip_prefix(": "));
            value.ok_or_else(|| malformed(line))
        };
        match field(1, "millstream-plugin-signature")? {
            FORMAT => {}
            other => return Err(SignatureError::Format(other.to_owned())),
        }
        let (key, sha256) = (field(2, "key")?, field(3, "sha256")?);
        let bytes = BASE64_STANDARD.decode(field(4, "signature")?).map_err(|_| malformed(4))?;
        let bytes = bytes.try_into().map_err(|_| malformed(4))?;
        if !hex::has_digits(key, KEY_ID_BYTES * 2) {
            return Err(malformed(2));
        }
        if !hex::has_digits(sha256, SHA256_DIGITS) {
            return Err(malformed(3));
        }
        match lines.next() {
            None => Ok(Self { key: KeyId(key.to_owned()), sha256: sha256.to_owned(), bytes }),
            Some(_) => Err(malformed(5)),
        }
    }

    /// Returns the text of the signature file.
    pub fn to_text(&self) -> String {
        let Self { key, sha256, bytes } = self;
        let bytes = BASE64_STANDARD.encode(bytes);
        format!("millstream-plugin-signature: {FORMAT}\nkey: {key}\nsha256: {sha256}\nsignature: {bytes}\n")
    }

    pub fn key(&self) -> &KeyId {
        &self.key
    }

    /// Returns an error if the signature names another hash than that of the component.
    pub fn check_file(&self, sha256: &str) -> Result<(), SignatureError> {
        match self.sha256 == sha256 {
            true => Ok(()),
            false => Err(SignatureError::OtherFile(self.sha256.clone())),
        }
    }

    /// Returns the name of the trusted key that signed the component with this hash.
    pub fn verify<'k>(&self, sha256: &str, trusted: &'k TrustedKeys) -> Result<&'k str, SignatureError> {
        self.check_file(sha256)?;
        let (name, key) = trusted.find(&self.key).ok_or(SignatureError::UnknownKey(self.key.clone()))?;
        let signature = ed25519_dalek::Signature::from_bytes(&self.bytes);
        match key.verify_strict(&message(sha256), &signature) {
            Ok(()) => Ok(name),
            Err(_) => Err(SignatureError::Wrong(name.to_owned())),
        }
    }
}

/// The signatures that a node requires.
#[derive(Debug, Clone)]
pub struct SignaturePolicy {
    /// The file that lists the trusted keys, if every plugin must be signed with one of them.
    required: Option<PathBuf>,
}

impl SignaturePolicy {
    pub fn new(required: Option<PathBuf>) -> Self {
        Self { required }
    }

    pub(crate) fn is_required(&self) -> bool {
        self.required.is_some()
    }

    /// Returns an error if a component with this hash and signature may not be stored or started. Reads the list of
    /// trusted keys again for each check.
    pub fn check(&self, sha256: &str, signature: Option<&Signature>) -> Result<(), SignatureError> {
        let Some(keys) = &self.required else { return Ok(()) };
        let signature = signature.ok_or(SignatureError::Missing)?;
        signature.verify(sha256, &TrustedKeys::read(keys)?).map(drop)
    }

    /// Returns an error if the list of trusted keys can't be read.
    pub fn check_keys(&self) -> Result<(), KeysError> {
        self.required.as_deref().map_or(Ok(()), |keys| TrustedKeys::read(keys).map(drop))
    }
}

/// Returns the path of the signature file that belongs to a component's file.
pub fn signature_path(component: &Path) -> PathBuf {
    let mut path = component.as_os_str().to_owned();
    path.push(SUFFIX);
    path.into()
}

/// Reads the signature file that belongs to a component's file. Returns None if there is none.
pub fn read_beside(component: &Path) -> io::Result<Option<Vec<u8>>> {
    match regular_file::read(&signature_path(component), SIGNATURE_BYTES_MAX) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        text => text.map(Some),
    }
}

/// Returns the message that is signed for a component.
fn message(sha256: &str) -> Vec<u8> {
    [DOMAIN, sha256.as_bytes()].concat()
}

#[cfg(test)]
mod tests;
