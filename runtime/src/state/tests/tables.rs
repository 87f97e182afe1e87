//! Tables whose keys move between partitions, and that change while records are mapped.

use std::collections::BTreeSet;

use super::*;

/// Opens a stage with the table `names`, whose topic has this many partitions.
async fn with_table(partitions: usize) -> Fixture {
    let mut fixture = Fixture::new().await;
    fixture.cluster.create_topic("names", partitions);
    open(&mut fixture).await;
    fixture
}

async fn open(fixture: &mut Fixture) {
    let (cluster, stores) = (Arc::new(fixture.cluster.clone()), Arc::new(fixture.stores.clone()));
    let backend = StateBackend { changelogs: cluster.clone(), stores, placement: cluster };
    let table = StageTable {
        name: "names".to_owned(),
        topic: "names".into(),
        equal_keys: None,
        is_partitioned: false,
        trusts_compaction: false,
    };
    fixture.states = StageStates::new(backend, fixture.clock.clone(), stage_changelog(), vec![table]);
    fixture.states.open(0, positions()).await.unwrap();
}

fn write(fixture: &Fixture, partition: i32, timestamp: i64, key: &str, value: Option<&str>) {
    let mut batch = BatchBuilder::new(1 << 20);
    batch.append(timestamp, Some(key.as_bytes()), value.map(str::as_bytes), []).unwrap();
    fixture.cluster.append("names", partition, &batch.finish().unwrap().into());
}

/// Returns what a scan in pages of this size finds after a fetch. Look-ups of `keys` must find the same.
async fn seen(fixture: &Fixture, keys: &[&str], page: u32) -> BTreeMap<String, String> {
    fixture.states.update_tables(&BTreeSet::from([0])).await.unwrap();
    let (mut scanned, mut start) = (BTreeMap::new(), Vec::new());
    loop {
        let found = fixture.begin().scan("names", &start, None, page).unwrap();
        let is_last = found.len() < page as usize;
        for (key, entry) in found {
            start = [key.as_slice(), &[0]].concat();
            scanned.insert(String::from_utf8(key).unwrap(), String::from_utf8(entry.bytes).unwrap());
        }
        if is_last {
            break;
        }
    }
    let expected: Vec<_> = keys.iter().map(|key| scanned.get(*key).cloned()).collect();
    assert_eq!(fixture.get("names", keys), expected);
    scanned
}

#[tokio::test]
async fn a_table_equals_a_map_wherever_its_keys_are() {
    let mut fixture = with_table(1).await;
    let keys: Vec<String> = (0..23).map(|at| format!("k{at}")).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let (mut expected, mut dice) = (BTreeMap::new(), 7_u32);
    let mut roll = |sides: u32| {
        dice = dice.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (dice >> 16) % sides
    };
    let mut timestamp = 0;
    for round in 0..24 {
        let partitions = 1 + round / 5;
        fixture.cluster.grow_topic("names", partitions as usize);
        for _ in 0..15 {
            timestamp += 1;
            let (key, value) = (keys[roll(23) as usize], (roll(2) == 0).then(|| timestamp.to_string()));
            write(&fixture, roll(partitions).cast_signed(), timestamp, key, value.as_deref());
            match value {
                Some(value) => expected.insert(key.to_owned(), value),
                None => expected.remove(key),
            };
        }
        assert_eq!(seen(&fixture, &keys, 1 + roll(4)).await, expected, "round {round}");
        if round % 4 == 3 {
            stop(&fixture.states).await;
            open(&mut fixture).await;
        }
    }
}

#[tokio::test]
async fn a_row_that_was_looked_up_changes_with_the_local_store() {
    let fixture = with_table(1).await;
    let budget = &fixture.stores.budget;
    for (timestamp, value) in (1..).zip([Some("Ann"), Some("Bob"), None]) {
        write(&fixture, 0, timestamp, "a", value);
        for _ in 0..3 {
            assert_eq!(seen(&fixture, &["a"], 9).await.get("a").map(String::as_str), value);
            budget.unsaved_copies_of("").for_each(|copy| copy.save().unwrap());
        }
        assert!(budget.rows().0.taken() > 0);
    }
}

#[tokio::test]
async fn offsets_decide_within_a_partition_and_the_default_partitioner_between_equal_timestamps() {
    let fixture = with_table(3).await;
    write(&fixture, 0, 9, "a", Some("first"));
    write(&fixture, 0, 1, "a", Some(""));
    for partition in 0..3 {
        write(&fixture, partition, 5, "abc", Some(&partition.to_string()));
    }
    let found = seen(&fixture, &["a", "abc"], 9).await;
    assert_eq!((found["a"].as_str(), found["abc"].as_str()), ("", "0"));
}

#[tokio::test]
async fn a_copy_without_timestamps_is_built_again() {
    let mut fixture = Fixture::new().await;
    fixture.cluster.create_topic("names", 1);
    write(&fixture, 0, 1, "a", Some("Ann"));
    let of = Changelog { stage: "s@names".to_owned(), ..fixture.state().changelog().clone() };
    let old = Entry { bytes: b"Ann".to_vec(), ..Entry::default() }.encode();
    let saved = Saved { next_offset: 1, saved_ms: fixture.clock.wall_ms() };
    let store = fixture.stores.open(&of, "names").unwrap();
    store.write(&mut [(&b"a"[..], Some(&old[..]))].into_iter(), saved).unwrap();
    open(&mut fixture).await;
    assert_eq!(fixture.get("names", &["a"]), [Some("Ann".to_owned())]);
}

#[tokio::test]
async fn a_large_table_with_many_partitions_has_its_filters_before_the_first_look_up() {
    let mut fixture = Fixture::new().await;
    fixture.cluster.create_topic("names", 8);
    let value = "x".repeat(300_000);
    for partition in 0..8 {
        write(&fixture, partition, 1, &format!("k{partition}"), Some(&value));
    }
    open(&mut fixture).await;
    assert_eq!(fixture.stores.budget.filters().taken(), 8 * 2500);
    write(&fixture, 2, 2, "k7", Some("moved"));
    let found = seen(&fixture, &["k0", "k7", "k8"], 3).await;
    assert_eq!((found.len(), found["k7"].as_str()), (8, "moved"));
}
