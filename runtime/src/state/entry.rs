//! A value with its format and the end of its life.

use millstream_port::StateError;
use millstream_record::varint::{put_varlong, take_varlong};

/// A value of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry<B = Vec<u8>> {
    pub(crate) bytes: B,
    pub(crate) format: u32,
    /// The time from which the value counts as deleted, in milliseconds since the Unix epoch.
    pub(crate) expires_ms: Option<i64>,
}

/// Stands for a value that lives forever. No plugin can ask for this time.
const NEVER: i64 = -1;

impl Default for Entry {
    fn default() -> Self {
        Self { bytes: Vec::new(), format: 0, expires_ms: None }
    }
}

impl<B: AsRef<[u8]>> Entry<B> {
    pub(super) fn is_alive(&self, now_ms: i64) -> bool {
        self.expires_ms.is_none_or(|expires| expires > now_ms)
    }

    /// Appends the form in which local stores have it.
    pub(super) fn encode_into(&self, encoded: &mut Vec<u8>) {
        put_varlong(encoded, self.format.into());
        put_varlong(encoded, self.expires_ms.unwrap_or(NEVER));
        encoded.extend_from_slice(self.bytes.as_ref());
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut encoded = Vec::new();
        self.encode_into(&mut encoded);
        encoded
    }
}

impl<'a> Entry<&'a [u8]> {
    /// Decodes an entry without copying its bytes.
    pub(super) fn view(mut encoded: &'a [u8]) -> Result<Self, StateError> {
        let damaged = |_| StateError::Damaged("it has a value that can't be read".to_owned());
        let format = take_varlong(&mut encoded).map_err(damaged)?;
        let format = u32::try_from(format)
            .map_err(|_| StateError::Damaged("it has a value without a format".to_owned()))?;
        let expires = take_varlong(&mut encoded).map_err(damaged)?;
        Ok(Self { bytes: encoded, format, expires_ms: (expires != NEVER).then_some(expires) })
    }
}

impl Entry {
    pub(super) fn decode(encoded: &[u8]) -> Result<Self, StateError> {
        let Entry { bytes, format, expires_ms } = Entry::view(encoded)?;
        Ok(Self { bytes: bytes.to_vec(), format, expires_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_read_as_it_was_written() {
        for (format, expires_ms) in [(0, None), (u32::MAX, Some(0)), (7, Some(i64::MAX))] {
            let entry = Entry { bytes: b"value".to_vec(), format, expires_ms };
            assert_eq!(Entry::decode(&entry.encode()), Ok(entry));
        }
        assert!(Entry::decode(&[]).is_err());
        assert!(Entry::decode(&[1, 1]).is_err(), "a negative format");
    }
}
