//! The partitioners of Kafka's clients. The host uses that of the Java client.

/// A hash by which clients choose the partition of a key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Partitioner {
    #[default]
    Murmur2,
    Crc32,
    Fnv1a,
}

impl Partitioner {
    pub const ALL: [Self; 3] = [Self::Murmur2, Self::Crc32, Self::Fnv1a];

    /// Returns the partition of `key` among `partitions`, which must be positive.
    pub fn partition(self, key: &[u8], partitions: i32) -> i32 {
        let hash = match self {
            Self::Murmur2 => return partition_of_key(key, partitions),
            Self::Crc32 => crc32fast::hash(key),
            Self::Fnv1a => fnv1a(key).cast_signed().unsigned_abs(),
        };
        (hash % partitions.unsigned_abs()).cast_signed()
    }

    /// Returns the name for messages.
    pub(crate) const fn describe(self) -> &'static str {
        match self {
            Self::Murmur2 => "Java's murmur2",
            Self::Crc32 => "librdkafka's CRC32",
            Self::Fnv1a => "Sarama's FNV-1a",
        }
    }
}

pub(crate) fn fnv1a(data: &[u8]) -> u32 {
    data.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

/// Returns the partition of `key` among `partitions`, as the Java client chooses it.
pub(crate) fn partition_of_key(key: &[u8], partitions: i32) -> i32 {
    assert!(partitions > 0, "a topic has partitions");
    (murmur2(key) & i32::MAX) % partitions
}

/// MurmurHash2, 32 bits, with the seed of Kafka's clients.
fn murmur2(data: &[u8]) -> i32 {
    const SEED: u32 = 0x9747_b28c;
    const M: u32 = 0x5bd1_e995;
    const R: u32 = 24;
    // The length of a key fits an i32, and Kafka's hash uses only the low bits.
    #[expect(clippy::cast_possible_truncation, reason = "the hash is defined over the low 32 bits")]
    let mut hash = SEED ^ data.len() as u32;
    let (words, rest) = data.as_chunks::<4>();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(M);
        k ^= k >> R;
        hash = hash.wrapping_mul(M) ^ k.wrapping_mul(M);
    }
    for (at, byte) in rest.iter().enumerate().rev() {
        hash ^= u32::from(*byte) << (8 * at);
    }
    if !rest.is_empty() {
        hash = hash.wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^= hash >> 15;
    hash.cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values of `UtilsTest.testMurmur2` in Kafka's own tests.
    #[test]
    fn hashes_match_those_of_kafka() {
        let check = |key: &str, expect| assert_eq!(murmur2(key.as_bytes()), expect, "{key}");
        check("21", -973_932_308);
        check("foobar", -790_332_482);
        check("a-little-bit-long-string", -985_981_536);
        check("a-little-bit-longer-string", -1_486_304_829);
        check("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971);
        check("abc", 479_470_107);
    }

    /// The check values of both hashes. The second one is negative as an i32.
    #[test]
    fn other_clients_have_other_hashes() {
        assert_eq!(Partitioner::Crc32.partition(b"123456789", 1000), (0xcbf4_3926_u32 % 1000).cast_signed());
        assert_eq!(Partitioner::Fnv1a.partition(b"foobar", 1000), -(0xbf9c_f968_u32.cast_signed() % 1000));
    }

    #[test]
    fn partitions_are_within_range() {
        for key in 0_u32..1000 {
            assert!((0..7).contains(&partition_of_key(&key.to_be_bytes(), 7)));
        }
    }
}
