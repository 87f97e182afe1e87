//! Tests of local stores, with files that are damaged, cut off, old, or of another topic.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::ControlFlow;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::sync::Arc;
use std::time::Duration;

use millstream_runtime::clock::{Clock as _, ManualClock};
use millstream_runtime::state::{Saved, StoreSize};
use tempfile::TempDir;

use super::*;

const MEMORY_BYTES_MAX: u64 = 16 << 20;
const OPEN_MAX: usize = 8;

fn changelog(pipeline: &str, stage: &str, partition: i32) -> Changelog {
    let topic = millstream_runtime::state::changelog_topic(pipeline, stage).into();
    let (pipeline, stage) = (pipeline.to_owned(), stage.to_owned());
    Changelog { pipeline, stage, topic, partition, reads_as: "User:test".to_owned(), is_strict: false }
}

struct Fixture {
    stores: StateStores,
    clock: Arc<ManualClock>,
    _dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let (dir, clock) = (tempfile::tempdir().unwrap(), Arc::new(ManualClock::default()));
        Self {
            stores: StateStores::new(dir.path(), MEMORY_BYTES_MAX, OPEN_MAX, clock.clone()),
            clock,
            _dir: dir,
        }
    }

    fn open(&self, topic_id: &str) -> Box<dyn LocalStore> {
        self.stores.open(&changelog("p", "s", 0), topic_id).unwrap()
    }

    fn path(&self) -> PathBuf {
        self.stores.path(&changelog("p", "s", 0))
    }

    fn now(&self, next_offset: i64) -> Saved {
        Saved { next_offset, saved_ms: self.clock.wall_ms() }
    }

    /// Writes so many keys that the file has several levels of pages.
    fn fill(&self, store: &dyn LocalStore) {
        let entries: Vec<(String, String)> =
            (0..5000).map(|number| (format!("key {number:05}"), format!("value {number}"))).collect();
        let mut changes = entries.iter().map(|(key, value)| (key.as_bytes(), Some(value.as_bytes())));
        store.write(&mut changes, self.now(5000)).unwrap();
    }
}

fn write(store: &dyn LocalStore, changes: &[(&str, Option<&str>)], saved: Saved) {
    let mut changes = changes.iter().map(|(key, value)| (key.as_bytes(), value.map(str::as_bytes)));
    store.write(&mut changes, saved).unwrap();
}

fn scanned(
    store: &dyn LocalStore,
    start: &str,
    end: &str,
    at_most: usize,
) -> Result<Vec<String>, StateError> {
    let mut found = Vec::new();
    let mut each = |key: &[u8], value: &[u8]| {
        found.push(format!("{}={}", String::from_utf8_lossy(key), String::from_utf8_lossy(value)));
        if found.len() < at_most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    store.scan(start.as_bytes(), end.as_bytes(), &mut each)?;
    Ok(found)
}

#[test]
fn a_store_has_what_was_written_also_after_a_restart() {
    let fixture = Fixture::new();
    let store = fixture.open("one");
    assert_eq!((store.saved(), store.size()), (Ok(None), Ok(StoreSize::default())));
    write(&*store, &[("a", Some("1")), ("b", Some("22")), ("c", Some(""))], fixture.now(7));
    write(&*store, &[("a", None), ("b", Some("3")), ("missing", None)], fixture.now(9));
    drop(store);

    let store = fixture.open("one");
    assert_eq!(store.saved(), Ok(Some(fixture.now(9))));
    assert_eq!(store.size(), Ok(StoreSize { keys: 2, bytes: 3 }));
    assert_eq!(store.get(b"a"), Ok(None));
    assert_eq!(store.get(b"b"), Ok(Some(b"3".to_vec())));
    assert_eq!(scanned(&*store, "a", "z", 9).unwrap(), ["b=3", "c="]);
    assert_eq!(scanned(&*store, "a", "z", 1).unwrap(), ["b=3"]);
    assert_eq!(scanned(&*store, "a", "c", 9).unwrap(), ["b=3"]);
    assert_eq!(scanned(&*store, "z", "a", 9).unwrap(), [""; 0]);
}

type Model<V> = BTreeMap<Vec<u8>, V>;

/// Returns a function that returns numbers below its argument, always the same ones.
fn dice() -> impl FnMut(usize) -> usize {
    let mut state = 7_u64;
    move |sides| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % sides
    }
}

fn write_all(store: &dyn LocalStore, changes: &Model<Option<Vec<u8>>>, saved: Saved) {
    store.write(&mut changes.iter().map(|(key, value)| (key.as_slice(), value.as_deref())), saved).unwrap();
}

/// The writes are small and large, delete whole ranges, and have entries that are larger than each page.
#[test]
fn a_store_equals_a_sorted_map() {
    let (fixture, mut roll, mut model) = (Fixture::new(), dice(), Model::new());
    let store = fixture.open("one");
    let key = |number: usize| match number % 500 {
        0 if number == 0 => Vec::new(),
        1 => [vec![b'5'; 70_000], number.to_string().into_bytes()].concat(),
        _ => number.to_string().into_bytes(),
    };
    for round in 0..40_u8 {
        let mut changes = Model::new();
        let range = key(roll(4000))..key(roll(4000));
        if round % 5 == 4 {
            let deleted = model.keys().filter(|key| round == 19 || range.contains(*key));
            changes.extend(deleted.map(|key| (Vec::clone(key), None)));
        }
        for _ in 0..[0, 3, 40, 2000][roll(4)] {
            let bytes_max = if roll(50) == 0 { 80_000 } else { [1, 30, 1500][usize::from(round) % 3] };
            changes.insert(key(roll(4000)), (roll(4) > 0).then(|| vec![round; roll(bytes_max)]));
        }
        write_all(&*store, &changes, fixture.now(round.into()));
        for (key, value) in changes {
            match value {
                Some(value) => model.insert(key, value),
                None => model.remove(&key),
            };
        }
        let bytes = model.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum();
        assert_eq!(store.size(), Ok(StoreSize { keys: model.len() as u64, bytes }));
        for range in [range, Vec::new()..vec![0xff]] {
            let mut expected = model.iter().filter(|(key, _)| range.contains(*key));
            let mut each = |key: &[u8], value: &[u8]| {
                assert!(
                    expected.next().is_some_and(|next| next.0 == key && next.1 == value),
                    "round {round}"
                );
                ControlFlow::Continue(())
            };
            store.scan(&range.start, &range.end, &mut each).unwrap();
            assert!(expected.next().is_none(), "round {round}");
        }
        let keys: Vec<Vec<u8>> = (0..100).map(|_| key(roll(4000))).collect();
        let mut found = vec![None; keys.len()];
        let mut each = |at: usize, value: &[u8]| {
            found[at] = Some(value.to_vec());
            ControlFlow::Continue(())
        };
        store.get_each(&keys.iter().map(Vec::as_slice).collect::<Vec<_>>(), &mut each).unwrap();
        assert!(
            keys.iter().zip(&found).all(|(key, found)| model.get(key) == found.as_ref()),
            "round {round}"
        );
    }
}

/// Regression: pages had room for only three such entries, and the file kept two versions of most pages.
#[test]
fn a_file_is_not_much_larger_than_its_entries() {
    let (fixture, mut roll) = (Fixture::new(), dice());
    let store = fixture.open("one");
    for round in 0..5 {
        let change = |_| (roll(1 << 31).to_string().into_bytes(), Some(vec![7; 1020]));
        write_all(&*store, &(0..6000).map(change).collect(), fixture.now(round));
    }
    let (on_disk, bytes) = (fixture.path().metadata().unwrap().blocks() * 512, store.size().unwrap().bytes);
    assert!(on_disk < bytes * 3 / 2, "{on_disk} bytes for {bytes}");
}

/// The changelog is read on from the offset of the store, so that must not be ahead of any entry.
#[test]
fn a_write_that_is_cut_short_keeps_the_old_offset() {
    let (fixture, killed) = (Fixture::new(), changelog("p", "killed", 0));
    let store = fixture.open("one");
    let keys: Vec<[u8; 4]> = (0..6000_u32).map(u32::to_be_bytes).collect();
    for value in [[1; 1000], [2; 1000]] {
        let mut changes = keys.iter().map(|key| {
            if key == &keys[5990] {
                fs::copy(fixture.path(), fixture.stores.path(&killed)).unwrap();
            }
            (key.as_slice(), Some(value.as_slice()))
        });
        store.write(&mut changes, fixture.now(value[0].into())).unwrap();
        let copy = fixture.stores.open(&killed, "one").unwrap();
        let first_byte = |key: &[u8]| copy.get(key).unwrap().map(|value| value[0]);
        let left = (copy.saved().unwrap(), first_byte(&keys[0]), first_byte(&keys[5999]));
        assert_eq!(
            left,
            if value[0] == 1 { (None, None, None) } else { (Some(fixture.now(1)), Some(2), Some(1)) }
        );
    }
    assert_eq!(store.saved(), Ok(Some(fixture.now(2))));
}

/// A copy of the file while the store is open is what a killed process leaves.
#[test]
fn a_store_that_was_not_closed_has_its_last_write() {
    let fixture = Fixture::new();
    let store = fixture.open("one");
    fixture.fill(&*store);
    let killed = fixture.stores.path(&changelog("p", "killed", 0));
    fs::copy(fixture.path(), killed).unwrap();
    let copy = fixture.stores.open(&changelog("p", "killed", 0), "one").unwrap();
    assert_eq!(copy.saved(), Ok(Some(fixture.now(5000))));
    assert_eq!(copy.get(b"key 04321"), Ok(Some(b"value 4321".to_vec())));
}

#[test]
fn a_store_of_another_topic_or_an_old_one_is_replaced() {
    let fixture = Fixture::new();
    let check = |topic_id: &str, is_kept: bool| {
        let store = fixture.open(topic_id);
        assert_eq!(store.saved().unwrap().is_some(), is_kept);
        assert_eq!(store.get(b"a").unwrap().is_some(), is_kept);
        write(&*store, &[("a", Some("1"))], fixture.now(1));
    };
    check("one", false);
    check("one", true);
    check("two", false);
    let most = Duration::from_millis(TOMBSTONES_KEPT_MS.unsigned_abs() / 2);
    fixture.clock.advance(most);
    check("two", true);
    fixture.clock.advance(most + Duration::from_millis(1));
    check("two", false);
    fixture.stores.follow_tombstone_retention(|_| Some(2000));
    fixture.clock.advance(Duration::from_millis(1000));
    check("two", true);
    fixture.clock.advance(Duration::from_millis(1001));
    check("two", false);
}

/// Regression: the copy of another partition's file was taken for the state of this one.
#[test]
fn a_store_of_another_partition_is_replaced() {
    let fixture = Fixture::new();
    fixture.fill(&*fixture.open("one"));
    fs::copy(fixture.path(), fixture.stores.path(&changelog("p", "s", 1))).unwrap();
    assert_eq!(fixture.stores.open(&changelog("p", "s", 1), "one").unwrap().saved(), Ok(None));
}

#[test]
fn a_file_that_is_no_store_is_replaced() {
    let fixture = Fixture::new();
    drop(fixture.open("one"));
    let length = fixture.path().metadata().unwrap().len() as usize;
    for content in [b"no database".to_vec(), vec![0; 1 << 16], vec![0xff; length], Vec::new()] {
        fs::write(fixture.path(), content).unwrap();
        let store = fixture.open("one");
        assert_eq!(store.saved(), Ok(None));
        write(&*store, &[("a", Some("1"))], fixture.now(1));
    }
}

/// Regression: a scan ended early, without an error, at a damaged key. redb does not verify pages when it reads.
#[test]
fn damage_is_reported_and_heals() {
    let fixture = Fixture::new();
    let store = fixture.open("one");
    fixture.fill(&*store);
    drop(store);
    let intact = fs::read(fixture.path()).unwrap();
    let mut reported = 0;
    for page in (0..intact.len()).step_by(4096) {
        fs::write(fixture.path(), &intact).unwrap();
        let file = File::options().write(true).open(fixture.path()).unwrap();
        file.write_all_at(&[0xa5; 512], page as u64 + 1024).unwrap();
        drop(file);
        let store = fixture.open("one");
        let is_new = store.saved() == Ok(None);
        let error = match scanned(&*store, "key", "kez", usize::MAX) {
            Ok(found) => {
                assert!(is_new || found.len() == 5000, "{} entries are hidden", 5000 - found.len());
                continue;
            }
            Err(error) => error,
        };
        assert!(matches!(error, StateError::Damaged(_)), "{error}");
        assert!(
            matches!(store.get(b"key 00001"), Err(StateError::Damaged(_))),
            "all calls fail from then on"
        );
        assert!(!is_new);
        reported += 1;
        drop(store);
        assert_eq!(fixture.open("one").saved(), Ok(None));
    }
    assert!(reported > 10, "{reported}");
}

#[test]
fn a_file_that_is_cut_off_is_replaced() {
    let fixture = Fixture::new();
    let store = fixture.open("one");
    fixture.fill(&*store);
    drop(store);
    let file = File::options().write(true).open(fixture.path()).unwrap();
    file.set_len(file.metadata().unwrap().len() / 2).unwrap();
    let store = fixture.open("one");
    let found = store.get(b"key 00001");
    assert!(matches!(found, Ok(None) | Err(StateError::Damaged(_))), "{found:?}");
    drop(store);
    assert_eq!(fixture.open("one").saved(), Ok(None));
}

/// Names of pipelines and stages may have dots, and may even be `..`.
#[test]
fn each_partition_has_a_file_of_its_own() {
    let fixture = Fixture::new();
    let all = [
        ("a.b", "c", 0),
        ("a", "b.c", 0),
        ("a", "b.c", 1),
        ("..", "..", 0),
        ("a-1", "2", 0),
        ("a", "1-2", 0),
    ];
    let open: Vec<_> = all
        .iter()
        .map(|&(pipeline, stage, partition)| {
            let store = fixture.stores.open(&changelog(pipeline, stage, partition), "one").unwrap();
            write(&*store, &[("a", Some(pipeline))], fixture.now(1));
            store
        })
        .collect();
    drop(open);
    fs::write(fixture.stores.dir.join("not ours"), "").unwrap();
    fixture.stores.retain(|pipeline, stage| (pipeline, stage) == ("a", "b.c"));
    let files = fs::read_dir(&fixture.stores.dir).unwrap();
    let mut files: Vec<String> =
        files.map(|file| file.unwrap().file_name().to_string_lossy().into_owned()).collect();
    files.sort_unstable();
    assert_eq!(files, ["a+b.c+0.redb", "a+b.c+1.redb", "not ours"]);
}

#[test]
fn many_stores_share_the_caches_and_the_open_files() {
    let fixture = Fixture::new();
    let StateStores { budget, files, .. } = &fixture.stores;
    let open = |partition| fixture.stores.open(&changelog("p", "s", partition), "one").unwrap();
    let stores: Vec<_> = (0..20).map(open).collect();
    assert_eq!((files.divide_caches(), files.open_count() <= OPEN_MAX), (20, true));
    for (number, store) in stores.iter().enumerate() {
        write(&**store, &[("a", Some(&number.to_string()))], fixture.now(1));
    }
    for (number, store) in stores.iter().enumerate() {
        assert_eq!(store.get(b"a"), Ok(Some(number.to_string().into_bytes())));
    }
    // 20 caches of 256 KiB would exceed 2/8 of the budget.
    assert_eq!((files.open_count(), budget.caches().taken()), (OPEN_MAX, OPEN_MAX as u64 * 128 * 1024));
    drop(stores);
    assert_eq!((files.divide_caches(), files.open_count(), budget.caches().taken()), (0, 0, 0));
}

#[test]
fn a_disk_that_can_not_be_used_is_named() {
    let fixture = Fixture::new();
    fs::write(&fixture.stores.dir, "no directory").unwrap();
    let Err(StateError::Unavailable(text)) = fixture.stores.open(&changelog("p", "s", 0), "one") else {
        panic!("it must not open");
    };
    assert!(text.contains(fixture.stores.dir.to_str().unwrap()), "{text}");
}
