//! Tests of how answers of several brokers are combined, and of how a partition is read.

use std::collections::BTreeSet;

use millstream_api::state::PartitionState;
use millstream_runtime::state::StateStandby;

use super::own::scan;
use super::*;

const ONE: BrokerId = BrokerId(1);
const TWO: BrokerId = BrokerId(2);

fn store() -> StoreId {
    let of = StageId { pipeline: "p".to_owned(), stage: "s".to_owned() };
    StoreId { of, store: "counts".to_owned() }
}

fn entry(partition: i32, key: &str) -> StateEntry {
    StateEntry { partition, key: key.into(), value: b"7".to_vec(), format: 0, expires_ms: None }
}

fn keys(entries: &[StateEntry]) -> Vec<&str> {
    entries.iter().map(|entry| std::str::from_utf8(&entry.key).unwrap()).collect()
}

fn reasons(read: &StateEntries) -> Vec<(i32, &str)> {
    read.missing.iter().map(|missing| (missing.partition, missing.reason.as_str())).collect()
}

#[test]
fn a_key_is_missing_only_if_all_partitions_were_read() {
    let value = |partition, found| PartitionValue { partition, found };
    let answers = [
        (ONE, vec![value(0, Ok(None)), value(2, Err("restoring 35 %".to_owned()))]),
        (TWO, vec![value(1, Ok(Some(entry(1, "a"))))]),
    ];
    let read = StateEntries::of_key(2, &answers, &[]);
    assert_eq!((keys(&read.entries), reasons(&read)), (vec!["a"], vec![]));
    let read = StateEntries::of_key(4, &answers, &[BrokerId(3)]);
    let expected = [(2, "broker 1: restoring 35 %"), (3, "broker 3 does not answer")];
    assert_eq!((keys(&read.entries), reasons(&read)), (vec!["a"], expected.to_vec()));
    let read = StateEntries::of_key(1, &[], &[]);
    assert!(reasons(&read)[0].1.starts_with("no broker has it open"), "{read:?}");
    // The partition moves: one of the brokers still has it.
    let moving = [(ONE, vec![value(0, Err("moved".to_owned()))]), (TWO, vec![value(0, Ok(None))])];
    assert_eq!(StateEntries::of_key(1, &moving, &[]), StateEntries::default());
}

#[test]
fn a_partition_is_listed_at_the_broker_that_has_all_of_it() {
    let copy =
        |partition, restoring| PartitionState { broker: None, partition, keys: 3, bytes: 10, restoring };
    let one = OwnState { partitions: vec![copy(0, Some(0.5)), copy(1, Some(0.5))], ..OwnState::default() };
    let standbys = vec![StateStandby { partition: 1, restoring: None, error: None }];
    let answers = [
        (ONE, vec![one]),
        (TWO, vec![OwnState { partitions: vec![copy(0, None)], standbys, ..OwnState::default() }]),
    ];
    let places = places([(store().of, 3)].into_iter(), &answers, Vec::new());
    let place = |partition, broker: Option<i32>, restoring| StatePlace {
        of: store().of,
        partition,
        broker,
        keys: broker.map(|_| 3),
        bytes: broker.map(|_| 10),
        restoring,
        standbys: Vec::from_iter((partition == 1).then_some(StandbyPlace {
            broker: 2,
            restoring: None,
            error: None,
        })),
    };
    let expected = [place(0, Some(2), None), place(1, Some(1), Some(0.5)), place(2, None, None)];
    assert_eq!(places.partitions, expected);
    let json = serde_json::to_value(&places.partitions[1]).unwrap();
    let expected = serde_json::json!({
        "pipeline": "p", "stage": "s", "partition": 1, "broker": 1, "keys": 3, "bytes": 10, "restoring": 0.5,
        "standbys": [{"broker": 2, "restoring": null, "error": null}],
    });
    assert_eq!(json, expected);
}

#[test]
fn a_scan_continues_after_the_last_entry() {
    let (prefix, after) = (b"a".to_vec(), EntryPosition { partition: 1, key: b"ab".to_vec() });
    let scan = StateScan { store: store(), prefix, after: Some(after), at_most: 9 };
    assert_eq!(scan.of_partition(1, 9).start, b"ab\0");
    assert_eq!(scan.of_partition(2, 9).start, b"a");
    let mut read = StateEntries::default();
    let part = |keys: &[&str], is_end| {
        Ok(PartitionEntries { entries: keys.iter().map(|key| entry(1, key)).collect(), is_end })
    };
    assert!(!read.add(1, part(&["ac"], true)) && !read.is_full(2));
    assert!(!read.add(2, Err("restoring 35 %".to_owned())));
    assert!(read.add(3, part(&["a"], false)) && read.is_full(2));
    assert_eq!(reasons(&read), [(2, "restoring 35 %")]);
    assert_eq!(read.last().unwrap().key, b"a");
}

/// Reads all entries with a prefix from a store with these keys, and returns them with the largest step.
fn scanned(stored: &BTreeSet<String>, prefix: &str, at_most: usize) -> (PartitionEntries, usize) {
    let query =
        ScanQuery { store: store(), partition: 0, start: prefix.into(), prefix: prefix.into(), at_most };
    let mut largest = 0;
    let read = scan(&query, |start, at_most| {
        largest = largest.max(at_most);
        let from_start = stored.iter().filter(|key| key.as_bytes() >= start);
        Ok(from_start.take(at_most).map(|key| entry(0, key)).collect())
    });
    (read.unwrap(), largest)
}

#[test]
fn a_partition_is_read_in_steps_up_to_the_end_of_the_prefix() {
    let stored: BTreeSet<String> =
        ["a", "b"].iter().flat_map(|first| (10..60).map(move |number| format!("{first}{number}"))).collect();
    let count = |prefix: &str, at_most| {
        let (read, largest) = scanned(&stored, prefix, at_most);
        assert!(largest <= 16, "values can be large");
        assert!(read.entries.iter().all(|entry| entry.key.starts_with(prefix.as_bytes())));
        (read.entries.len(), read.is_end)
    };
    assert_eq!(count("", 1000), (100, true));
    assert_eq!(count("a", 1000), (50, true));
    assert_eq!(count("b", 20), (20, false));
    assert_eq!(count("c", 20), (0, true));
}

#[test]
fn a_large_answer_ends_early() {
    let query =
        ScanQuery { store: store(), partition: 0, start: Vec::new(), prefix: Vec::new(), at_most: 1000 };
    let mut key = 0_u32;
    let endless = |_: &[u8], _| {
        key += 1;
        let value = vec![0; ANSWER_BYTES_MAX / 4];
        Ok(vec![StateEntry { value, ..entry(0, &key.to_string()) }])
    };
    let read = scan(&query, endless).unwrap();
    assert_eq!((read.entries.len(), read.is_end), (4, false));
}
