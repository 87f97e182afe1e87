//! The entries of the windows' store.
//!
//! Event time can lag far behind the records, so a key can have very many open windows. A record reads only its own.
//!
//! | key | value |
//! | --- | --- |
//! | `KEY ..END` | the windows of a key with this end. There are several only after a change of their size |
//! | `KEY` | the root of the key's [sessions](super::sessions) |
//! | `KEY`, in format 0 | all windows of the key. The [review](super::review) converts them |

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Window;
use super::sessions::Root;
use super::span::TIME_MAX;
use crate::state::Value;
use crate::{Error, Result};

const SEPARATOR: &[u8] = b" ..";

#[derive(Clone)]
pub(super) enum Stored<T> {
    Fixed(Vec<Window<T>>),
    Sessions(Root<T>),
    Old(Vec<Window<T>>),
}

impl<T: Serialize + DeserializeOwned + Clone + 'static> Value for Stored<T> {
    fn encode(&self) -> Result<Vec<u8>, String> {
        match self {
            Self::Fixed(windows) => windows.encode(),
            Self::Sessions(root) => root.encode(),
            Self::Old(_) => Err("windows of format 0 are only read".to_owned()),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, String> {
        match bytes.first() {
            Some(b'[') => Vec::decode(bytes).map(Self::Fixed),
            _ => Root::decode(bytes).map(Self::Sessions),
        }
    }
}

/// Returns the key of the entry with the windows of `key` that have this end. It lies in `buffer`.
pub(super) fn entry_key<'b>(key: &[u8], end: i64, buffer: &'b mut Vec<u8>) -> &'b [u8] {
    buffer.clear();
    buffer.extend_from_slice(key);
    buffer.extend_from_slice(SEPARATOR);
    // This is faster than `write!`, and each record needs it.
    serde_json::to_writer(&mut *buffer, &end.min(TIME_MAX)).expect("a vector can grow");
    buffer
}

/// Returns the key from which [`entry_key`] has made this one.
pub(super) fn key_in(entry_key: &[u8]) -> &[u8] {
    let length = entry_key.windows(SEPARATOR.len()).rposition(|part| part == SEPARATOR);
    &entry_key[..length.unwrap_or(entry_key.len())]
}

/// Returns the error for a key whose entry has the same name as one of another key and another kind of windows.
pub(super) fn taken(key: &[u8]) -> Error {
    let key = String::from_utf8_lossy(key);
    Error::reject(format!("another key has the entry for the windows of {key:?}: use keys without \" ..\""))
}
