//! Records in Kafka's format.

use super::*;

const KEY: &str = "00000004c3a92d31";
/// The message of `broker/wire/tests/golden` that Kafka's classes have written with all fields set. Its topics and its
/// status are replaced by valid ones.
const ALL_FIELDS: &str = "0001\
    fefefefefefefeff 0202 03030303 02\
    03 05 61622d35 03 06060606 07070707 00  05 61622d38 03 09090909 0a0a0a0a 00\
    f4f4f4f4f4f4f4f5 f3f3f3f3f3f3f3f4\
    04 00 08 f2f2f2f2f2f2f2f3 01 08 f1f1f1f1f1f1f1f2 02 02 0f0f 03 02 1010";
const ONGOING: &str = "0001\
    00000000000003e8 0005 0000ea60 01\
    02 0374 6f 03 00000000 00000003 00\
    0000019b76daa87b 0000019b76daa87a\
    01 02 02 0002";
const EMPTY: &str = "0001\
    00000000000003e8 0005 0000ea60 00\
    00\
    0000019b76daa87b ffffffffffffffff\
    01 00 08 00000000000003e8";
const ONGOING_V0: &str = "0000\
    00000000000003e8 0005 0000ea60 01\
    00000001 0002 746f 00000002 00000000 00000003\
    0000019b76daa87b 0000019b76daa87a";

const UPDATED_MS: i64 = 1_767_225_600_123;

fn bytes(hex: &str) -> Bytes {
    let hex: String = hex.split_whitespace().collect();
    hex::decode(hex).unwrap().into()
}

fn stored(value: Option<&str>) -> LogRecord {
    LogRecord { key: bytes(KEY), value: value.map(bytes) }
}

fn record(value: Option<TransactionMetadata>) -> TransactionRecord {
    TransactionRecord { transactional_id: TransactionalId::new("é-1"), value }
}

fn partitions(all: &[(&str, i32)]) -> Arc<BTreeSet<TopicPartition>> {
    let partition = |&(topic, index): &(&str, i32)| TopicPartition {
        topic: TopicName::new(topic).unwrap(),
        partition: PartitionIndex(index),
    };
    Arc::new(all.iter().map(partition).collect())
}

fn ongoing() -> TransactionMetadata {
    TransactionMetadata {
        state: TransactionState::Ongoing,
        partitions: partitions(&[("to", 0), ("to", 3)]),
        start_ms: Some(UPDATED_MS - 1),
        version: TransactionVersion::V2,
        ..TransactionMetadata::new(producer(1_000, 5), 60_000, UPDATED_MS)
    }
}

fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

#[test]
fn records_are_decoded_and_written_again() {
    let check = |hex: Option<&str>, value: Option<TransactionMetadata>| {
        assert_eq!(decode(&stored(hex)).unwrap(), Some(record(value.clone())));
        assert_eq!(encode(&record(value)), stored(hex));
    };
    let empty = TransactionMetadata {
        previous_producer_id: Some(ProducerId(1_000)),
        ..TransactionMetadata::new(producer(1_000, 5), 60_000, UPDATED_MS)
    };
    check(Some(EMPTY), Some(empty));
    check(Some(ONGOING), Some(ongoing()));
    check(None, None);
}

#[test]
fn all_fields_and_versions_of_kafkas_records_are_known() {
    let all = TransactionMetadata {
        producer: producer(-0x0101_0101_0101_0101, 0x0202),
        previous_producer_id: Some(ProducerId(-0x0d0d_0d0d_0d0d_0d0d)),
        next_producer_id: Some(ProducerId(-0x0e0e_0e0e_0e0e_0e0e)),
        timeout_ms: 0x0303_0303,
        state: TransactionState::PrepareCommit,
        partitions: partitions(&[
            ("ab-5", 0x0606_0606),
            ("ab-5", 0x0707_0707),
            ("ab-8", 0x0909_0909),
            ("ab-8", 0x0a0a_0a0a),
        ]),
        start_ms: Some(-0x0c0c_0c0c_0c0c_0c0c),
        last_update_ms: -0x0b0b_0b0b_0b0b_0b0b,
        version: TransactionVersion::V2,
    };
    assert_eq!(decode(&stored(Some(ALL_FIELDS))).unwrap(), Some(record(Some(all))));
    let old = TransactionMetadata { version: TransactionVersion::V0, ..ongoing() };
    assert_eq!(decode(&stored(Some(ONGOING_V0))).unwrap(), Some(record(Some(old))));
}

#[test]
fn records_of_other_kinds_are_ignored() {
    let other = LogRecord { key: bytes("0001000161"), value: Some(bytes("0000")) };
    assert_eq!(decode(&other).unwrap(), None);
}

#[test]
fn damaged_records_are_errors_not_panics() {
    let (key, value) = (bytes(KEY), bytes(ONGOING));
    for length in 0..key.len() {
        let cut = LogRecord { key: key.slice(..length), value: Some(value.clone()) };
        assert!(decode(&cut).is_err(), "key cut to {length}");
    }
    for length in 0..value.len() {
        let cut = LogRecord { key: key.clone(), value: Some(value.slice(..length)) };
        assert!(decode(&cut).is_err(), "value cut to {length}");
    }
    for at in 0..value.len() {
        let mut flipped = value.to_vec();
        flipped[at] ^= 0xff;
        let _any = decode(&LogRecord { key: key.clone(), value: Some(flipped.into()) });
    }
    // States that no coordinator stores, and an invalid topic name.
    for (from, to) in [("0000ea60 01", "0000ea60 06"), ("0000ea60 01", "0000ea60 08"), ("0374 6f", "0374 2f")]
    {
        assert!(decode(&stored(Some(&ONGOING.replace(from, to)))).is_err(), "{to}");
    }
}

#[test]
fn the_size_bound_is_never_too_low() {
    let many = (0..300).map(|n| TopicPartition {
        topic: TopicName::new(&format!("topic-{}", n / 2)).unwrap(),
        partition: PartitionIndex(n),
    });
    let decided = TransactionMetadata {
        previous_producer_id: Some(ProducerId(i64::MAX)),
        next_producer_id: Some(ProducerId(i64::MAX)),
        partitions: Arc::new(many.collect()),
        ..ongoing()
    };
    for value in [None, Some(ongoing()), Some(decided)] {
        let record = record(value);
        let stored = encode(&record);
        let stored = stored.key.len() + stored.value.map_or(0, |value| value.len());
        // A record's own lengths, deltas and headers take at most 30 bytes more.
        assert!(record.size_bound() >= stored + 30, "{record:?}");
    }
}
