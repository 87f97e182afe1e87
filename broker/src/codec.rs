//! The encoding of the broker's own Raft and metadata values, on disk and between brokers. Only this file names
//! bincode.
//!
//! It must never decode bytes from a client or a plugin. An encoded value has these parts:
//!
//! ```text
//! version (1 byte) | kind (1 byte) | CRC-32C of the body (4 bytes, little-endian) | body (bincode, standard)
//! ```
//!
//! The version allows another encoding to replace bincode. The kind keeps a value from being decoded as another type.
//! The checksum finds torn values. A test compares golden bytes, so that the encoding doesn't change by accident.

mod numbers;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::numbers::{Kind, PeerApiKey};

/// The version that [`encode`] writes.
pub const VERSION: u8 = 1;

/// The largest body of a value, encoded or decoded. A larger declared length is refused before memory is allocated.
pub const VALUE_BYTES_MAX: usize = 64 * 1024 * 1024;

const HEADER_BYTES: usize = 6;

/// A type that is encoded at the top level.
pub trait Encoded: Serialize + DeserializeOwned {
    /// Identifies the type in the encoded bytes: its number in `codec/numbers.rs`.
    const KIND: u8;
}

/// Gives each type its [`Kind`].
macro_rules! kinds {
    ($($type:ty => $kind:ident,)+) => {$(
        impl $crate::codec::Encoded for $type {
            const KIND: u8 = $crate::codec::Kind::$kind as u8;
        }
    )+};
}

pub(crate) use kinds;

#[derive(Debug, thiserror::Error)]
pub enum EncodeError {
    #[error("the value has {0} bytes, more than {VALUE_BYTES_MAX}")]
    TooLarge(usize),
    #[error("the value can't be encoded")]
    Body(#[source] bincode::error::EncodeError),
}

#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("the value is cut off at {0} bytes")]
    Truncated(usize),
    #[error("the value has {0} bytes, more than {VALUE_BYTES_MAX}")]
    TooLarge(usize),
    #[error("the value has version {0}, this program knows {VERSION}")]
    Version(u8),
    #[error("the value is of kind {found}, not {expected}")]
    Kind { expected: u8, found: u8 },
    #[error("the value's checksum doesn't match")]
    Checksum,
    #[error("the value can't be decoded")]
    Body(#[source] bincode::error::DecodeError),
    #[error("the value is followed by {0} bytes")]
    TrailingBytes(usize),
}

fn config() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<VALUE_BYTES_MAX>()
}

pub fn encode<T: Encoded>(value: &T) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = vec![0; HEADER_BYTES];
    bincode::serde::encode_into_std_write(value, &mut bytes, config()).map_err(EncodeError::Body)?;
    let (header, body) = bytes.split_at_mut(HEADER_BYTES);
    if body.len() > VALUE_BYTES_MAX {
        return Err(EncodeError::TooLarge(body.len()));
    }
    header[0] = VERSION;
    header[1] = T::KIND;
    header[2..].copy_from_slice(&crc32c::crc32c(body).to_le_bytes());
    Ok(bytes)
}

/// Encodes the answer to another broker. An error is the reason for a refusal.
pub(crate) fn written<T: Encoded>(answer: &T) -> Result<Vec<u8>, String> {
    encode(answer).map_err(|error| error.to_string())
}

/// Decodes the request of another broker. An error is the reason for a refusal.
pub(crate) fn read<T: Encoded>(body: &[u8]) -> Result<T, String> {
    decode(body).map_err(|error| format!("the request can't be read: {error}"))
}

pub fn decode<T: Encoded>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (header, body) =
        bytes.split_first_chunk::<HEADER_BYTES>().ok_or(DecodeError::Truncated(bytes.len()))?;
    let [version, kind, crc @ ..] = *header;
    if version != VERSION {
        return Err(DecodeError::Version(version));
    }
    if kind != T::KIND {
        return Err(DecodeError::Kind { expected: T::KIND, found: kind });
    }
    if body.len() > VALUE_BYTES_MAX {
        return Err(DecodeError::TooLarge(body.len()));
    }
    if crc32c::crc32c(body) != u32::from_le_bytes(crc) {
        return Err(DecodeError::Checksum);
    }
    let (value, read) = bincode::serde::decode_from_slice(body, config()).map_err(DecodeError::Body)?;
    match body.len() - read {
        0 => Ok(value),
        rest => Err(DecodeError::TrailingBytes(rest)),
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Sample {
        number: u64,
        text: String,
        list: Vec<Option<i32>>,
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    }

    impl Encoded for Sample {
        const KIND: u8 = 250;
    }

    #[derive(Debug, Serialize, Deserialize)]
    struct Other;

    impl Encoded for Other {
        const KIND: u8 = 251;
    }

    fn sample() -> Sample {
        Sample { number: 70_000, text: "a".to_owned(), list: vec![None, Some(-2)], bytes: vec![1, 2, 3] }
    }

    #[test]
    fn golden_bytes() {
        let bytes = encode(&sample()).unwrap();
        let hex = hex::encode(&bytes);
        assert_eq!(hex, "01fa4268d791fc7011010001610200010303010203");
        assert_eq!(decode::<Sample>(&bytes).unwrap(), sample());
    }

    #[track_caller]
    fn check(bytes: &[u8], expected: &str) {
        assert_eq!(decode::<Sample>(bytes).unwrap_err().to_string(), expected);
    }

    #[test]
    fn each_kind_of_damage_has_its_error() {
        let good = encode(&sample()).unwrap();
        check(&[], "the value is cut off at 0 bytes");
        check(&good[..5], "the value is cut off at 5 bytes");
        check(&good[..good.len() - 1], "the value's checksum doesn't match");
        check(&[&good[..], b"x"].concat(), "the value's checksum doesn't match");
        check(&encode(&Other).unwrap(), "the value is of kind 251, not 250");
        let mut newer = good.clone();
        newer[0] = 2;
        check(&newer, "the value has version 2, this program knows 1");
        for at in HEADER_BYTES..good.len() {
            let mut flipped = good.clone();
            flipped[at] ^= 0x10;
            check(&flipped, "the value's checksum doesn't match");
        }
    }

    /// Returns a value with this body and a valid checksum.
    fn sealed(body: &[u8]) -> Vec<u8> {
        let mut bytes = vec![VERSION, Sample::KIND];
        bytes.extend(crc32c::crc32c(body).to_le_bytes());
        bytes.extend(body);
        bytes
    }

    #[test]
    fn a_declared_length_allocates_nothing() {
        // A string of 2^63 bytes, a list of 2^63 elements, a byte string of 2^40.
        let huge = |n: u64| [&[253][..], &n.to_le_bytes()].concat();
        check(&sealed(&[&[0][..], &huge(1 << 63)].concat()), "the value can't be decoded");
        check(&sealed(&[&[0, 0][..], &huge(1 << 63)].concat()), "the value can't be decoded");
        check(&sealed(&[&[0, 0, 0][..], &huge(1 << 40)].concat()), "the value can't be decoded");
        check(&sealed(&[0, 0, 0, 0, 9]), "the value is followed by 1 bytes");
    }
}
