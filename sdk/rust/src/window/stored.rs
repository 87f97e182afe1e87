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
        Self::decode_watched(bytes, &mut Vec::new())
    }

    fn decode_watched<'a>(bytes: &'a [u8], ignored: &mut Vec<&'a [u8]>) -> Result<Self, String> {
        match bytes.first() {
            Some(b'[') => Vec::decode_watched(bytes, ignored).map(Self::Fixed),
            _ => Root::decode_watched(bytes, ignored).map(Self::Sessions),
        }
    }
}

/// Makes the keys of entries. Most have the end of the one before, so its digits are kept.
#[derive(Default)]
pub(super) struct EntryKeys {
    key: Vec<u8>,
    /// The end in `key`, and the length of the key before it.
    last: Option<(i64, usize)>,
}

impl EntryKeys {
    /// Returns the key of the entry with the windows of `key` that have this end.
    pub(super) fn of(&mut self, key: &[u8], end: i64) -> &[u8] {
        if self.last.replace((end, key.len())) == Some((end, key.len())) {
            self.key[..key.len()].copy_from_slice(key);
        } else {
            self.key.clear();
            self.key.extend_from_slice(key);
            self.key.extend_from_slice(SEPARATOR);
            self.key.extend_from_slice(itoa::Buffer::new().format(end.min(TIME_MAX)).as_bytes());
        }
        &self.key
    }
}

/// Returns the key from which [`EntryKeys::of`] has made this one.
pub(super) fn key_in(entry_key: &[u8]) -> &[u8] {
    let length = entry_key.windows(SEPARATOR.len()).rposition(|part| part == SEPARATOR);
    &entry_key[..length.unwrap_or(entry_key.len())]
}

/// Returns the error for a key whose entry has the same name as one of another key and another kind of windows.
pub(super) fn taken(key: &[u8]) -> Error {
    let key = String::from_utf8_lossy(key);
    Error::reject(format!("another key has the entry for the windows of {key:?}: use keys without \" ..\""))
}
