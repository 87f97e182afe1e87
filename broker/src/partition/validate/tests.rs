//! Each reason to refuse a batch, and valid batches that must not be refused.

use std::collections::BTreeMap;

use millstream_record::{BatchBuilder, HEADER_BYTES, RecordBatchMut, compress, crc32c};

use super::*;
use crate::config::{BrokerConfig, TopicDefaults};

const NOW: i64 = 1_700_000_000_000;

fn config(settings: &[(&str, &str)]) -> TopicConfig {
    let settings: BTreeMap<_, _> = settings.iter().map(|&(key, value)| (key.into(), value.into())).collect();
    TopicConfig::effective(&settings, TopicDefaults::new(&BrokerConfig::default(), None))
}

/// Builds a batch of records with these keys.
fn batch(compression: Compression, keys: &[Option<&[u8]>]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(1 << 20).compression(compression);
    for key in keys {
        builder.append(NOW, *key, Some(b"value"), []).unwrap();
    }
    builder.finish().unwrap()
}

fn plain() -> Vec<u8> {
    batch(Compression::None, &[None, None])
}

/// Replaces the bytes at `at` and corrects the checksum.
fn patched(mut batch: Vec<u8>, at: usize, bytes: &[u8]) -> Vec<u8> {
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    sealed(batch)
}

/// Corrects the batch's length and checksum.
fn sealed(mut batch: Vec<u8>) -> Vec<u8> {
    let length = (batch.len() - 12) as u32;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

/// Returns the error of `validate`, or `None` for a valid batch.
fn refusal(batch: Vec<u8>, settings: &[(&str, &str)]) -> Option<String> {
    validate(batch.into(), &config(settings), Origin::Client, NOW).err().map(|error| error.to_string())
}

#[track_caller]
fn check(batch: Vec<u8>, settings: &[(&str, &str)], expected: &str) {
    assert_eq!(refusal(batch, settings).as_deref().unwrap_or("taken"), expected);
}

#[test]
fn valid_batches_are_accepted() {
    for compression in
        [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd]
    {
        check(batch(compression, &[None, Some(b"key")]), &[], "taken");
        check(batch(compression, &[Some(b"key"), Some(b"")]), &[("cleanup.policy", "compact")], "taken");
    }
    let idempotent = BatchBuilder::new(1000).producer(7, 0, i32::MAX);
    let mut idempotent = idempotent;
    idempotent.append(NOW, None, None, []).unwrap();
    check(idempotent.finish().unwrap(), &[], "taken");
}

#[test]
fn bytes_that_are_no_batch_are_refused() {
    check(Vec::new(), &[], "produce carries no record batch for a partition");
    let mut cut = plain();
    cut.pop();
    check(cut, &[], "batch is damaged: batch is incomplete: 84 of at least 85 bytes");
    let two = [plain(), plain()].concat();
    check(two, &[], "produce carries more than one record batch for a partition");
    check(patched(plain(), 16, &[1]), &[], "unsupported magic 1");
    let mut short = plain();
    short[8..12].copy_from_slice(&7_i32.to_be_bytes());
    check(short, &[], "invalid batch length 7");
    let mut flipped = plain();
    *flipped.last_mut().unwrap() ^= 1;
    assert!(refusal(flipped, &[]).unwrap().starts_with("batch is damaged: batch has checksum"));
}

#[test]
fn headers_that_contradict_themselves_are_refused() {
    let counts = "records do not fit last offset delta";
    check(patched(plain(), 57, &3_i32.to_be_bytes()), &[], &format!("3 {counts} 1"));
    check(patched(plain(), 57, &(-1_i32).to_be_bytes()), &[], &format!("-1 {counts} 1"));
    check(patched(plain(), 57, &0_i32.to_be_bytes()), &[], &format!("0 {counts} 1"));
    check(patched(plain(), 23, &9_i32.to_be_bytes()), &[], &format!("2 {counts} 9"));
    let delta = patched(plain(), 23, &(-2_i32).to_be_bytes());
    check(delta, &[], "invalid offsets: base offset 0, last offset delta -2");
    check(patched(plain(), 21, &[0, 5]), &[], "unknown compression");
    check(patched(plain(), 21, &[0, 0x20]), &[], "clients may not write control records");
    check(patched(plain(), 21, &[0, 0x08]), &[], "clients may not set log append time");
    let transactional = patched(plain(), 21, &[0, 0x10]);
    check(transactional, &[], "invalid producer: id -1, epoch -1, sequence -1");
    let mut producer = patched(plain(), 43, &7_i64.to_be_bytes());
    check(producer.clone(), &[], "invalid producer: id 7, epoch -1, sequence -1");
    producer = patched(producer, 51, &0_i16.to_be_bytes());
    check(producer.clone(), &[], "invalid producer: id 7, epoch 0, sequence -1");
    producer = patched(producer, 53, &0_i32.to_be_bytes());
    check(producer.clone(), &[], "taken");
    check(patched(producer.clone(), 21, &[0, 0x10]), &[], "taken");
    check(patched(producer, 21, &[0, 0x30]), &[], "clients may not write control records");
}

#[test]
fn uncompressed_records_are_checked() {
    let mut more = plain();
    more.push(0);
    check(sealed(more), &[], "1 bytes after the last record");
    let one = batch(Compression::None, &[None]);
    let lie = patched(patched(one.clone(), 57, &2_i32.to_be_bytes()), 23, &1_i32.to_be_bytes());
    check(lie, &[], "1 records instead of 2");
    // The record's own length, one too many.
    let mut long = one;
    long[HEADER_BYTES] += 2;
    assert!(refusal(sealed(long), &[]).unwrap().starts_with("record 0: "));
}

#[test]
fn a_compacted_topic_reports_the_records_without_keys() {
    let compacted = config(&[("cleanup.policy", "compact")]);
    for compression in
        [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd]
    {
        let bytes = batch(compression, &[None, Some(b"key"), None]);
        let error = validate(bytes.into(), &compacted, Origin::Client, NOW).unwrap_err();
        let places: Vec<i32> = error.into_refusals().iter().map(|refusal| refusal.index).collect();
        assert_eq!(places, [0, 2], "{compression}");
    }
    let keyless = vec![None; 2 * REFUSALS_MAX];
    let error =
        validate(batch(Compression::Zstd, &keyless).into(), &compacted, Origin::Client, NOW).unwrap_err();
    assert_eq!(error.into_refusals().len(), REFUSALS_MAX);
}

#[test]
fn a_batch_is_decompressed_only_if_the_topic_restricts_its_records() {
    let closed = batch(Compression::Gzip, &[None]);
    let mut garbage = closed.clone();
    garbage.truncate(HEADER_BYTES);
    garbage.extend_from_slice(b"no gzip at all");
    let garbage = sealed(garbage);
    check(garbage.clone(), &[], "taken");
    check(garbage, &[("cleanup.policy", "compact")], "corrupt gzip data: invalid stream");
    for (batch, policy, expected) in [
        (&closed, "delete", false),
        (&closed, "compact", true),
        (&closed, "compact,delete", true),
        (&plain(), "compact", false),
        (&closed[..40].to_vec(), "compact", false),
    ] {
        assert_eq!(must_decompress(batch, &config(&[("cleanup.policy", policy)])), expected);
    }
    let limited = ("message.timestamp.before.max.ms", "1000");
    assert!(must_decompress(&closed, &config(&[limited])));
    assert!(!must_decompress(&closed, &config(&[limited, ("message.timestamp.type", "LogAppendTime")])));
}

#[test]
fn a_batch_that_decompresses_beyond_the_limit_is_refused() {
    let mut section = Vec::new();
    compress(Compression::Zstd, &vec![0; OPENED_BYTES_MAX + 1], &mut section).unwrap();
    let mut bomb = batch(Compression::Zstd, &[Some(b"key")]);
    bomb.truncate(HEADER_BYTES);
    bomb.extend_from_slice(&section);
    check(sealed(bomb), &[("cleanup.policy", "compact")], "uncompressed records exceed 67108864 bytes");
}

#[test]
fn the_size_limit_applies_to_the_compressed_batch() {
    let bytes = batch(Compression::Zstd, &[Some(&[0; 10_000])]);
    let fits = bytes.len().to_string();
    check(bytes.clone(), &[("max.message.bytes", &fits)], "taken");
    let short = (bytes.len() - 1).to_string();
    let expected = format!("batch has {fits} bytes, more than max.message.bytes = {short}");
    check(bytes.clone(), &[("max.message.bytes", &short)], &expected);
    let coordinator = config(&[("max.message.bytes", &short)]);
    validate(bytes.into(), &coordinator, Origin::Coordinator(LeaderEpoch(0)), NOW).unwrap();
}

#[test]
fn timestamps_stay_within_their_limits() {
    let at = |timestamp| {
        let mut builder = BatchBuilder::new(1000);
        builder.append(timestamp, None, None, []).unwrap();
        builder.finish().unwrap()
    };
    let hour = 3_600_000;
    let outside = |timestamp| {
        format!(
            "timestamp {timestamp} is outside the limits that message.timestamp.*.max.ms sets around {NOW}"
        )
    };
    check(at(NOW + hour), &[], "taken");
    check(at(NOW + hour + 1), &[], &outside(NOW + hour + 1));
    check(at(i64::MAX), &[], &outside(i64::MAX));
    check(at(0), &[], "taken");
    check(at(-1), &[], "taken");
    let before = [("message.timestamp.before.max.ms", "1000")];
    check(at(NOW - 1000), &before, "taken");
    check(at(NOW - 1001), &before, &outside(NOW - 1001));
    check(at(i64::MAX), &[("message.timestamp.type", "LogAppendTime")], "taken");
    let coordinator = Origin::Coordinator(LeaderEpoch(0));
    validate(at(NOW - 1001).into(), &config(&before), coordinator, NOW).unwrap();
    let mut builder = BatchBuilder::new(1000);
    for timestamp in [NOW - 1001, NOW, NOW - 5000] {
        builder.append(timestamp, None, None, []).unwrap();
    }
    let batch = builder.finish().unwrap().into();
    let error = validate(batch, &config(&before), Origin::Client, NOW).unwrap_err();
    let places: Vec<i32> = error.into_refusals().iter().map(|refusal| refusal.index).collect();
    assert_eq!(places, [0, 2]);
}

/// kafkajs 2.2.4 writes the latest timestamp that the application set. A record without one gets the time of the
/// produce, which may be later.
#[test]
fn the_records_own_timestamps_count() {
    const OLD: i64 = NOW - 1_000_000;
    let of_records = |compression| {
        let mut builder = BatchBuilder::new(1000).compression(compression);
        for timestamp in [OLD, NOW] {
            builder.append(timestamp, Some(b"key"), None, []).unwrap();
        }
        builder.finish().unwrap()
    };
    let misdated = |compression| patched(of_records(compression), 35, &OLD.to_be_bytes());
    let compacted = [("cleanup.policy", "compact")];
    for (compression, settings, is_open) in [
        (Compression::None, &[][..], true),
        (Compression::Gzip, &compacted[..], true),
        (Compression::Gzip, &[][..], false),
    ] {
        let valid = validate(misdated(compression).into(), &config(settings), Origin::Client, NOW).unwrap();
        let expected = if is_open { of_records(compression) } else { misdated(compression) };
        assert_eq!(valid.bytes, expected, "{compression} {settings:?}");
        assert_eq!(valid.meta.max_timestamp, if is_open { NOW } else { OLD });
    }
    // Timestamp limits apply to each record.
    let outside =
        format!("timestamp {OLD} is outside the limits that message.timestamp.*.max.ms sets around {NOW}");
    for compression in [Compression::None, Compression::Gzip] {
        check(of_records(compression), &[("message.timestamp.before.max.ms", "1000")], &outside);
    }
    let future = (NOW + 3_600_001).to_be_bytes();
    check(patched(of_records(Compression::None), 35, &future), &[], "taken");
}

#[test]
fn log_append_time_is_written_into_the_header() {
    let stamped = validate(
        plain().into(),
        &config(&[("message.timestamp.type", "LogAppendTime")]),
        Origin::Client,
        NOW + 5,
    )
    .unwrap();
    assert_eq!((stamped.append_time_ms, stamped.meta.max_timestamp), (Some(NOW + 5), NOW + 5));
    let mut expected = plain();
    RecordBatchMut::new(&mut expected).unwrap().set_append_time(NOW + 5);
    // The leader sets the leader epoch later.
    let (stamped, expected) = (&stamped.bytes[16..], &expected[16..]);
    assert_eq!(stamped, expected);
}
