//! The sha-256 by which registries name manifests and blobs.

use serde::{Serialize, Serializer};
use sha2::{Digest as _, Sha256};

const PREFIX: &str = "sha256:";
const DIGITS: usize = 64;

/// A digest, like `sha256:0123…`. Its digits are safe as a part of a URL and as the name of a file.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{PREFIX}{_0}")]
pub struct Digest(String);

impl Digest {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self(hex::encode(Sha256::digest(bytes)))
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix(PREFIX)?;
        let is_hex = digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        (is_hex && digits.len() == DIGITS).then(|| Self(digits.to_owned()))
    }

    pub(crate) fn digits(&self) -> &str {
        &self.0
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
