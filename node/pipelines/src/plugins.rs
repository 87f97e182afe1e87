//! Stores the plugins of this node, and packs them for other nodes. No plugin is uploaded or started without the
//! signature that the node requires.
//!
//! A component that ships with a broker's binary needs no signature, because it is trusted like the binary. A node
//! knows the components of its own binary. Those of other releases are marked in the pipelines' documents.

pub(crate) mod store;

use std::collections::BTreeSet;
use std::path::Path;

use millstream_builtin as builtin;
use millstream_runtime::clock::SharedClock;

use crate::plugins::store::{PluginStore, PluginStoreError};
use crate::signature::{Signature, SignaturePolicy};

/// The size of the first field of a packed plugin: the length of the signature, which follows.
const LENGTH_BYTES: usize = 4;

pub struct Plugins {
    pub(crate) store: PluginStore,
    /// The sha-256 of the components that ship with this binary.
    pub(crate) shipped: BTreeSet<String>,
    signatures: SignaturePolicy,
    clock: SharedClock,
}

impl Plugins {
    pub fn open(
        dir: &Path,
        signatures: SignaturePolicy,
        clock: SharedClock,
    ) -> Result<Self, PluginStoreError> {
        let shipped = builtin::BUILTINS.iter().map(|builtin| builtin.sha256.to_owned()).collect();
        Ok(Self { store: PluginStore::open(dir)?, shipped, signatures, clock })
    }

    /// Stores a plugin if its signature is accepted. `signature` is the text of the signature file.
    pub(crate) fn put(
        &self,
        sha256: &str,
        bytes: &[u8],
        signature: Option<&[u8]>,
    ) -> Result<(), PluginStoreError> {
        let sent = self.accept(sha256, signature)?;
        self.store.put(sha256, bytes, sent.as_ref(), self.clock.wall_ms())
    }

    /// Returns the signature that was sent with a plugin, or an error if the node may not start the plugin.
    pub(crate) fn accept(
        &self,
        sha256: &str,
        signature: Option<&[u8]>,
    ) -> Result<Option<Signature>, PluginStoreError> {
        let sent = signature.map(Signature::parse).transpose()?;
        self.check_signature(sha256, sent.as_ref())?;
        Ok(sent)
    }

    /// Returns a component that is about to be started. A component that `is_shipped` with any broker's binary needs
    /// no signature.
    pub(crate) fn get(&self, sha256: &str, is_shipped: bool) -> Result<Vec<u8>, PluginStoreError> {
        let bytes = self.store.get(sha256)?;
        if !is_shipped {
            self.check_signature(sha256, None)?;
        }
        Ok(bytes)
    }

    /// Checks the signature that was `sent` with the plugin. If there is none, checks the stored signature.
    fn check_signature(&self, sha256: &str, sent: Option<&Signature>) -> Result<(), PluginStoreError> {
        if !self.signatures.is_required() || self.shipped.contains(sha256) {
            return Ok(());
        }
        let kept = if sent.is_none() { self.store.signature(sha256)? } else { None };
        Ok(self.signatures.check(sha256, sent.or(kept.as_ref()))?)
    }

    /// Packs a plugin and its signature for another node.
    pub fn pack(&self, sha256: &str) -> Result<Vec<u8>, PluginStoreError> {
        let signature =
            self.store.signature(sha256)?.map(|signature| signature.to_text()).unwrap_or_default();
        let length = u32::try_from(signature.len()).expect("a signature is short").to_le_bytes();
        Ok([&length[..], signature.as_bytes(), &self.store.get(sha256)?].concat())
    }

    /// Stores a plugin that another node has packed, if it has this hash and an accepted signature.
    pub fn unpack(&self, sha256: &str, packed: &[u8]) -> Result<(), String> {
        let (signature, bytes) = split(packed)?;
        self.put(sha256, bytes, signature).map_err(|error| error.to_string())
    }

    /// Stores a packed plugin of a backup. Its signature is checked only when it starts: it may have shipped with
    /// another release, or be an old version whose key is no longer trusted.
    pub fn unpack_restored(&self, sha256: &str, packed: &[u8]) -> Result<(), String> {
        let (signature, bytes) = split(packed)?;
        let signature = signature.map(Signature::parse).transpose().map_err(|error| error.to_string())?;
        let stored = self.store.put(sha256, bytes, signature.as_ref(), self.clock.wall_ms());
        stored.map_err(|error| error.to_string())
    }

    /// Stores a plugin that another node has packed and that ships with a broker's binary. It is stored without a
    /// signature.
    pub(crate) fn unpack_shipped(&self, sha256: &str, packed: &[u8]) -> Result<(), String> {
        let (_, bytes) = split(packed)?;
        self.store.put(sha256, bytes, None, self.clock.wall_ms()).map_err(|error| error.to_string())
    }
}

/// Splits a packed plugin into its signature, if it has one, and the component.
fn split(packed: &[u8]) -> Result<(Option<&[u8]>, &[u8]), String> {
    let cut = || "the plugin file is truncated".to_owned();
    let (length, rest) = packed.split_first_chunk::<LENGTH_BYTES>().ok_or_else(cut)?;
    let length = u32::from_le_bytes(*length) as usize;
    let (signature, bytes) = rest.split_at_checked(length).ok_or_else(cut)?;
    Ok((Some(signature).filter(|signature| !signature.is_empty()), bytes))
}
