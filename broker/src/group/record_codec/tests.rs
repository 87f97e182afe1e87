//! Records in Kafka's format, created with the classes of kafka-group-coordinator 4.3.0.

use super::*;

const TIMESTAMP_MS: i64 = 1_767_225_600_123;
const GROUP_KEY: &str = "000200076772c3bcc39f65";
const OFFSET_KEY: &str = "000100016700017400000003";
const PRODUCER_ID: &str = "0102030405060708";
const GROUP_V0: &str = "00000008636f6e73756d657200000007000572616e676500036d2d310000000200036d2d31000163000a2f3132372e302e302e3100002710000000020102000000010300036d2d3200000000000000020000000000000000";
const GROUP_V3: &str = "00030008636f6e73756d657200000007000572616e676500036d2d310000019b76daa87b0000000200036d2d31000169000163000a2f3132372e302e302e310000ea6000002710000000020102000000010300036d2d32ffff0000000000000001000000020000000000000000";
const GROUP_EMPTY_V3: &str = "0003000000000000ffffffff000000000000000500000000";
const OFFSET_V3: &str = "0003000000000000002a0000000500046d6574610000019b76daa87b";
const OFFSET_V4: &str =
    "0004000000000000002a00000005056d6574610000019b76daa87b0100100102030405060708090a0b0c0d0e0f10";
const OFFSET_V4_NO_TOPIC_ID: &str = "0004000000000000002affffffff056d6574610000019b76daa87b00";
const OFFSET_V1: &str = "0001000000000000002a00046d6574610000019b76daa87b0000019b76dc2f1b";

fn bytes(hex: &str) -> Bytes {
    hex::decode(hex).unwrap().into()
}

fn record(key: &str, value: Option<&str>) -> LogRecord {
    LogRecord { key: bytes(key), value: value.map(bytes) }
}

fn check(stored: &LogRecord, expected: &GroupRecord) {
    assert_eq!(decode(stored).unwrap().as_ref(), Some(expected));
    assert_eq!(encode(expected), *stored);
}

fn group(value: Option<GroupMetadata>) -> GroupRecord {
    GroupRecord::GroupMetadata { group_id: GroupId::new("grüße"), value }
}

fn metadata() -> GroupMetadata {
    let member = |id: &str| MemberMetadata {
        member_id: MemberId::new(id),
        group_instance_id: None,
        client_id: "".into(),
        client_host: "".into(),
        rebalance_timeout_ms: 1,
        session_timeout_ms: 2,
        subscription: Bytes::new(),
        assignment: Bytes::new(),
    };
    let first = MemberMetadata {
        group_instance_id: Some(GroupInstanceId::new("i")),
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        rebalance_timeout_ms: 60_000,
        session_timeout_ms: 10_000,
        subscription: Bytes::from_static(&[1, 2]),
        assignment: Bytes::from_static(&[3]),
        ..member("m-1")
    };
    GroupMetadata {
        protocol_type: Some("consumer".into()),
        generation_id: GenerationId(7),
        protocol_name: Some("range".into()),
        leader: Some(MemberId::new("m-1")),
        state_timestamp_ms: Some(TIMESTAMP_MS),
        members: vec![first, member("m-2")],
    }
}

fn offset(value: Option<CommittedOffset>) -> GroupRecord {
    let key = OffsetKey {
        group_id: GroupId::new("g"),
        topic: TopicName::new("t").unwrap(),
        partition: PartitionIndex(3),
    };
    GroupRecord::OffsetCommit { key, value }
}

fn pending(value: Option<PendingOffset>) -> GroupRecord {
    let GroupRecord::OffsetCommit { key, .. } = offset(None) else { unreachable!() };
    GroupRecord::PendingOffset { producer_id: ProducerId(0x0102_0304_0506_0708), key, value }
}

fn committed() -> CommittedOffset {
    CommittedOffset {
        offset: Offset(42),
        leader_epoch: Some(LeaderEpoch(5)),
        metadata: "meta".into(),
        commit_timestamp_ms: TIMESTAMP_MS,
        expire_timestamp_ms: None,
        topic_id: Some(TopicId(Uuid::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10))),
    }
}

#[test]
fn records_are_encoded_and_decoded_as_kafka_does() {
    check(&record(GROUP_KEY, Some(GROUP_V3)), &group(Some(metadata())));
    check(&record(GROUP_KEY, None), &group(None));
    let empty = GroupMetadata {
        protocol_type: None,
        generation_id: GenerationId(0),
        protocol_name: None,
        leader: None,
        state_timestamp_ms: Some(5),
        members: Vec::new(),
    };
    check(&record(GROUP_KEY, Some(GROUP_EMPTY_V3)), &group(Some(empty)));
    check(&record(OFFSET_KEY, Some(OFFSET_V4)), &offset(Some(committed())));
    check(&record(OFFSET_KEY, None), &offset(None));
    let bare = CommittedOffset { leader_epoch: None, topic_id: None, ..committed() };
    check(&record(OFFSET_KEY, Some(OFFSET_V4_NO_TOPIC_ID)), &offset(Some(bare.clone())));
    let expiring = CommittedOffset { expire_timestamp_ms: Some(TIMESTAMP_MS + 100_000), ..bare };
    check(&record(OFFSET_KEY, Some(OFFSET_V1)), &offset(Some(expiring)));
}

/// Kafka has no such records, so these are this broker's own.
#[test]
fn offsets_of_open_transactions_contain_a_commit() {
    let key = format!("2710{PRODUCER_ID}{OFFSET_KEY}");
    let value = |offset| Some(PendingOffset { producer_epoch: ProducerEpoch(9), offset });
    check(&record(&key, None), &pending(None));
    check(&record(&key, Some(&format!("00000009{OFFSET_V4}"))), &pending(value(committed())));
    // A later release may have another version. It is skipped with a warning.
    let later = decode(&record(&key, Some(&format!("00010009{OFFSET_V4}")))).unwrap_err();
    assert!(matches!(later, RecordError::PendingValue(DecodeError::UnsupportedVersion { version: 1, .. })));
}

#[test]
fn records_of_older_versions_are_decoded() {
    let old = record(OFFSET_KEY, Some(OFFSET_V3));
    let expected = offset(Some(CommittedOffset { topic_id: None, ..committed() }));
    assert_eq!(decode(&old).unwrap(), Some(expected));
    let mut expected = metadata();
    expected.state_timestamp_ms = None;
    for member in &mut expected.members {
        member.group_instance_id = None;
        member.rebalance_timeout_ms = member.session_timeout_ms;
    }
    assert_eq!(decode(&record(GROUP_KEY, Some(GROUP_V0))).unwrap(), Some(group(Some(expected))));
    // Key type 0 is the older form of type 1.
    let key = OFFSET_KEY.replacen("0001", "0000", 1);
    assert_eq!(decode(&record(&key, None)).unwrap(), Some(offset(None)));
}

#[test]
fn records_of_other_group_types_are_ignored() {
    // A member of a share group.
    assert_eq!(decode(&record("000a000167000161", Some("0000"))).unwrap(), None);
}

#[test]
fn damaged_records_are_errors_not_panics() {
    let pending = [format!("2710{PRODUCER_ID}{OFFSET_KEY}"), format!("00000009{OFFSET_V4}")];
    let kafkas = [(GROUP_KEY, GROUP_V3), (OFFSET_KEY, OFFSET_V4), (OFFSET_KEY, OFFSET_V1)];
    for (key, value) in kafkas.into_iter().chain([(&*pending[0], &*pending[1])]) {
        for length in 0..key.len() / 2 {
            let cut = LogRecord { key: bytes(key).slice(..length), value: Some(bytes(value)) };
            assert!(decode(&cut).is_err(), "key cut to {length}");
        }
        for length in 0..value.len() / 2 {
            let cut = LogRecord { key: bytes(key), value: Some(bytes(value).slice(..length)) };
            assert!(decode(&cut).is_err(), "value cut to {length}");
        }
        for at in 0..value.len() / 2 {
            let mut flipped = bytes(value).to_vec();
            flipped[at] ^= 0xff;
            let _any = decode(&LogRecord { key: bytes(key), value: Some(flipped.into()) });
        }
    }
    // An invalid topic name.
    assert!(decode(&record("000100016700012f00000003", None)).is_err());
}

#[test]
fn the_size_bound_is_never_too_low() {
    let in_transaction = PendingOffset { producer_epoch: ProducerEpoch(9), offset: committed() };
    let cases = [
        group(Some(metadata())),
        group(None),
        offset(Some(committed())),
        offset(None),
        pending(Some(in_transaction)),
        pending(None),
    ];
    for record in cases {
        let stored = encode(&record);
        let stored = stored.key.len() + stored.value.map_or(0, |value| value.len());
        // A record's own lengths, deltas and headers take at most 30 bytes more.
        assert!(record.size_bound() >= stored + 30, "{record:?}");
    }
}
