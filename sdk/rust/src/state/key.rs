//! The keys of values and timers.

use std::borrow::Cow;

use crate::{Error, Result};

/// Bytes that are the key of a value or a timer. [`Record::key`](crate::Record::key) returns one, too: if it is null,
/// the record is rejected.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a key",
    note = "a key is text or bytes: `record.key()`, `number.to_string()` or `format!(\"{{user}}/{{day}}\")`"
)]
pub trait Key {
    /// Returns the bytes, or `None` for a null key.
    fn key_bytes(&self) -> Option<&[u8]>;
}

macro_rules! keys {
    ($($type:ty),+) => {
        $(impl Key for $type {
            fn key_bytes(&self) -> Option<&[u8]> {
                Some(self[..].as_ref())
            }
        })+
    };
}

keys!([u8], Vec<u8>, str, String, Cow<'_, str>);

impl<const N: usize> Key for [u8; N] {
    fn key_bytes(&self) -> Option<&[u8]> {
        Some(self)
    }
}

impl<K: Key + ?Sized> Key for &K {
    fn key_bytes(&self) -> Option<&[u8]> {
        (*self).key_bytes()
    }
}

impl<K: Key> Key for Option<K> {
    fn key_bytes(&self) -> Option<&[u8]> {
        self.as_ref().and_then(Key::key_bytes)
    }
}

/// Returns the bytes of a key. A null key rejects the record.
pub(crate) fn required(key: &impl Key) -> Result<&[u8]> {
    let reason = "its key is null, and the plugin needs it to find its state: write records with a key";
    key.key_bytes().ok_or_else(|| Error::reject(reason))
}

/// Returns a key as text for an error.
pub(super) fn shown(key: &[u8]) -> String {
    const CHARS_MAX: usize = 100;
    format!("{:?}", String::from_utf8_lossy(key).chars().take(CHARS_MAX).collect::<String>())
}
