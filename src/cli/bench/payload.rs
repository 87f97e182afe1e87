//! Values of a bench. Creating them allocates no memory for each record.

/// Size of the text that values are taken from. It is so large that a codec never finds the same record twice in a
/// batch.
const POOL_BYTES: usize = 4 * 1024 * 1024;
/// Values begin at multiples of this offset, so that they differ. It is a prime, so that they cover the whole pool.
const STRIDE_BYTES: usize = 4_099;
/// Letters about as frequent as in English text, so that codecs can compress values. Each run has the same text.
const ALPHABET: &[u8; 32] = b"  eeettaaooiinnsshhrrdlucmfwyp01";

/// The form of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Text,
    /// An object with `at` (room for a stamp), `status` (a number) and `text`.
    Json,
}

/// The due time of a record, in nanoseconds of the bench's stopwatch, and the mark of the run that sent it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) due_nanos: u64,
    pub(super) mark: u64,
}

const STAMP_BYTES: usize = 16;
/// Text in front of a stamp, which has hexadecimal digits. The other parts follow the stamp.
const JSON_HEAD: &[u8] = b"{\"at\":\"";
const JSON_MIDDLE: &[u8] = b"\",\"status\":404,\"text\":\"";
const JSON_TAIL: &[u8] = b"\"}";
const JSON_STAMP_DIGITS: usize = 2 * STAMP_BYTES;
const JSON_BYTES_MIN: usize = JSON_HEAD.len() + JSON_STAMP_DIGITS + JSON_MIDDLE.len() + JSON_TAIL.len();

impl Shape {
    /// Returns the size of the shortest value.
    pub(super) fn bytes_min(self) -> usize {
        match self {
            Self::Text => 0,
            Self::Json => JSON_BYTES_MIN,
        }
    }

    /// Returns the size of the shortest value that has room for a stamp.
    pub(super) fn stamped_bytes_min(self) -> usize {
        self.bytes_min().max(STAMP_BYTES)
    }

    /// Writes a stamp into a value of this shape.
    pub(super) fn put_stamp(self, value: &mut [u8], stamp: Stamp) {
        match self {
            Self::Text => {
                value[..8].copy_from_slice(&stamp.due_nanos.to_le_bytes());
                value[8..STAMP_BYTES].copy_from_slice(&stamp.mark.to_le_bytes());
            }
            Self::Json => {
                let digits = &mut value[JSON_HEAD.len()..][..JSON_STAMP_DIGITS];
                for (at, digit) in digits.iter_mut().enumerate() {
                    let number = if at < 16 { stamp.due_nanos } else { stamp.mark };
                    *digit = b"0123456789abcdef"[(number >> (60 - at % 16 * 4)) as usize & 0xf];
                }
            }
        }
    }

    /// Reads the stamp of a value; none if the value has no room for one.
    pub(super) fn stamp_of(self, value: &[u8]) -> Option<Stamp> {
        match self {
            Self::Text => {
                let (due, rest) = value.split_first_chunk::<8>()?;
                let (mark, _) = rest.split_first_chunk::<8>()?;
                Some(Stamp { due_nanos: u64::from_le_bytes(*due), mark: u64::from_le_bytes(*mark) })
            }
            Self::Json => {
                let digits = value.strip_prefix(JSON_HEAD)?.get(..JSON_STAMP_DIGITS)?;
                let number = |digits| u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
                Some(Stamp { due_nanos: number(&digits[..16])?, mark: number(&digits[16..])? })
            }
        }
    }
}

/// Values of one size and shape.
pub(super) struct Payload {
    shape: Shape,
    pool: Vec<u8>,
    size: usize,
}

impl Payload {
    /// Generates the values. `size` must be at least [`JSON_BYTES_MIN`] for objects.
    pub(super) fn new(size: usize, shape: Shape) -> Self {
        let mut state = 0x9e37_79b9_7f4a_7c15_u64;
        let mut text = std::iter::repeat_with(|| {
            // xorshift64: fast, and the values need no good randomness.
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            ALPHABET[(state >> 32) as usize % ALPHABET.len()]
        });
        let pool = match shape {
            Shape::Text => text.take(POOL_BYTES + size).collect(),
            Shape::Json => {
                let mut pool = Vec::with_capacity(POOL_BYTES + size);
                while pool.len() < POOL_BYTES {
                    pool.extend_from_slice(JSON_HEAD);
                    pool.extend_from_slice(&[b'0'; JSON_STAMP_DIGITS]);
                    pool.extend_from_slice(JSON_MIDDLE);
                    pool.extend(text.by_ref().take(size - JSON_BYTES_MIN));
                    pool.extend_from_slice(JSON_TAIL);
                }
                pool
            }
        };
        Self { shape, pool, size }
    }

    /// Returns the value of record number `sequence`.
    pub(super) fn value(&self, sequence: u64) -> &[u8] {
        let start = match self.shape {
            Shape::Text => (sequence as usize).wrapping_mul(STRIDE_BYTES) % POOL_BYTES,
            Shape::Json => sequence as usize % (self.pool.len() / self.size) * self.size,
        };
        &self.pool[start..start + self.size]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn values_have_the_size_and_differ() {
        let payload = Payload::new(100, Shape::Text);
        let values: HashSet<&[u8]> = (0..10_000).map(|sequence| payload.value(sequence)).collect();
        assert_eq!(values.len(), 10_000);
        assert!(values.iter().all(|value| value.len() == 100));
        assert_eq!(payload.value(u64::MAX).len(), 100);
        assert!(Payload::new(0, Shape::Text).value(1).is_empty());
    }
    #[test]
    fn objects_are_json_with_room_for_a_stamp() {
        for size in [JSON_BYTES_MIN, 100, 1024] {
            let payload = Payload::new(size, Shape::Json);
            let mut value = payload.value(u64::MAX).to_vec();
            assert_eq!(value.len(), size);
            let stamp = Stamp { due_nanos: 0x0123_4567_89ab_cdef, mark: u64::MAX - 1 };
            Shape::Json.put_stamp(&mut value, stamp);
            assert_eq!(Shape::Json.stamp_of(&value), Some(stamp));
            let object: serde_json::Value = serde_json::from_slice(&value).unwrap();
            assert_eq!(
                (&object["at"], &object["status"]),
                (&"0123456789abcdeffffffffffffffffe".into(), &404.into())
            );
        }
    }

    #[test]
    fn stamps_are_read_back_and_other_values_have_none() {
        let mut value = [0_u8; 20];
        let stamp = Stamp { due_nanos: 7, mark: 9 };
        Shape::Text.put_stamp(&mut value, stamp);
        assert_eq!(Shape::Text.stamp_of(&value), Some(stamp));
        assert_eq!(Shape::Text.stamp_of(&value[..15]), None);
        for other in [&b""[..], b"{\"at\":\"00", b"{\"at\":\"zz000000000000000000000000000000\"}"] {
            assert_eq!(Shape::Json.stamp_of(other), None);
        }
    }
}
