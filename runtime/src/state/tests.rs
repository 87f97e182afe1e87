//! The state of partitions over a changelog and local stores in memory.

mod budget;
mod standbys;
mod tables;
mod trims;

use std::collections::BTreeMap;
use std::sync::Arc;

use millstream_record::{BatchBuilder, Compression, RecordBatch};

use super::call::WantedChange;
use super::*;
use crate::batch::{InputBatch, Position};
use crate::clock::{Clock as _, ManualClock, SharedClock};
use crate::limits::PluginLimits;
use crate::stage::memory::MemoryCluster;

/// A stage with one partition.
struct Fixture {
    cluster: MemoryCluster,
    stores: MemoryStores,
    clock: Arc<ManualClock>,
    limits: PluginLimits,
    states: StageStates,
}

impl Fixture {
    async fn new() -> Self {
        let cluster = MemoryCluster::default();
        cluster.create_topic("__state.p.s", 1);
        let (stores, clock) = (MemoryStores::default(), Arc::new(ManualClock::default()));
        let states = Self::states(&cluster, &stores, &clock);
        let fixture = Self { cluster, stores, clock, limits: PluginLimits::default(), states };
        fixture.states.open(0, positions()).await.unwrap();
        fixture
    }

    fn states(cluster: &MemoryCluster, stores: &MemoryStores, clock: &Arc<ManualClock>) -> StageStates {
        let (cluster, stores) = (Arc::new(cluster.clone()), Arc::new(stores.clone()));
        let backend = StateBackend { changelogs: cluster.clone(), stores, placement: cluster };
        StageStates::new(backend, Arc::clone(clock) as SharedClock, stage_changelog(), Vec::new())
    }

    /// Replaces the states by those of a new process, in which the local stores are as they were saved.
    async fn restart(&mut self) {
        self.states = Self::states(&self.cluster, &self.stores, &self.clock);
        self.states.open(0, positions()).await.unwrap();
    }

    fn state(&self) -> Arc<PartitionState> {
        self.states.of(0).unwrap()
    }

    fn begin(&self) -> StateCall {
        StateCall::begin(self.state(), &records(&[5]), &self.limits, self.clock.wall_ms())
    }

    /// Writes values in a call of its own.
    fn put(&self, store: &str, entries: &[(&str, Option<&str>)]) {
        let mut call = self.begin();
        call.write(store, 0, entries.iter().map(|(key, value)| change(key, *value)).collect()).unwrap();
        call.end().apply(Some(5));
    }

    /// Commits what is gathered.
    fn commit(&self) {
        let Some((sent, batches)) = self.state().send(Compression::None, self.clock.wall_ms()) else {
            return;
        };
        for (_, bytes) in batches {
            self.cluster.append("__state.p.s", 0, &bytes);
        }
        sent.confirm();
    }

    fn get(&self, store: &str, keys: &[&str]) -> Vec<Option<String>> {
        let keys: Vec<Vec<u8>> = keys.iter().map(|key| key.as_bytes().to_vec()).collect();
        let found = self.begin().get(store, &keys).unwrap();
        found.into_iter().map(|entry| Some(String::from_utf8(entry?.bytes).unwrap())).collect()
    }

    fn scan(&self, start: &str, end: Option<&str>, at_most: u32) -> String {
        let found = self.begin().scan("s", start.as_bytes(), end.map(str::as_bytes), at_most).unwrap();
        let text = |(key, entry): (Vec<u8>, Entry)| String::from_utf8([key, entry.bytes].concat()).unwrap();
        found.into_iter().map(text).collect::<Vec<_>>().join(" ")
    }

    /// Returns what others see.
    fn seen(&self) -> String {
        let found = self.states.scan("s", 0, b"", 100).unwrap().unwrap();
        let text = |entry: StateEntry| String::from_utf8([entry.key, entry.value].concat()).unwrap();
        found.into_iter().map(text).collect::<Vec<_>>().join(" ")
    }
}

/// Stops a stage cleanly.
async fn stop(states: &StageStates) {
    states.close([0]).await;
    states.close_all().await;
}

/// Returns the offsets of a group that has committed some.
fn positions() -> BTreeMap<Arc<str>, i64> {
    [("in".into(), 1)].into()
}

fn change(key: &str, value: Option<&str>) -> WantedChange {
    (key.into(), value.map(Into::into), None)
}

/// Returns a batch with records at these times.
fn records(times: &[i64]) -> InputBatch {
    let mut batch = BatchBuilder::new(1 << 20);
    for at in times {
        batch.append(*at, None, Some(b"x"), []).unwrap();
    }
    let bytes: bytes::Bytes = batch.finish().unwrap().into();
    let batch = RecordBatch::new(&bytes).unwrap();
    InputBatch::open(Position::Stream, &"in".into(), 0, &batch, &bytes, 0).unwrap().unwrap()
}

#[tokio::test]
async fn state_survives_a_restart_with_and_without_its_local_store() {
    let mut fixture = Fixture::new().await;
    fixture.put("s", &[("a", Some("1")), ("b", Some("2")), ("c", Some("3"))]);
    fixture.commit();
    fixture.put("s", &[("b", None), ("c", Some("4"))]);
    fixture.commit();
    fixture.put("s", &[("a", Some("lost"))]);
    for loses_store in [false, true, false] {
        if loses_store {
            fixture.stores = MemoryStores::default();
        }
        fixture.restart().await;
        assert_eq!(fixture.get("s", &["c", "b", "a"]), [Some("4".to_owned()), None, Some("1".to_owned())]);
        assert_eq!(fixture.state().event_time(), Some(5));
    }
}

#[tokio::test]
async fn the_size_counts_the_committed_keys_of_the_plugin_whether_or_not_they_are_saved() {
    let mut fixture = Fixture::new().await;
    let size = |fixture: &Fixture| fixture.states.partitions().pop().map(|of| (of.keys, of.bytes)).unwrap();
    fixture.put("s", &[("a", Some("1")), ("b", Some("2")), ("c", Some("3"))]);
    assert_eq!(size(&fixture), (0, 0));
    fixture.commit();
    let (keys, bytes) = size(&fixture);
    assert_eq!(keys, 3);
    fixture.state().committed().save().unwrap();
    assert_eq!(size(&fixture), (3, bytes));
    fixture.put("s", &[("a", Some("4")), ("b", None), ("d", None)]);
    fixture.commit();
    let expected = (2, bytes / 3 * 2);
    assert_eq!(size(&fixture), expected);
    fixture.state().committed().save().unwrap();
    assert_eq!(size(&fixture), expected);
    fixture.restart().await;
    assert_eq!(size(&fixture), expected);
}

#[tokio::test]
async fn only_the_rest_of_the_changelog_is_read() {
    let mut fixture = Fixture::new().await;
    fixture.put("s", &[("a", Some("1"))]);
    fixture.commit();
    fixture.states.read_end(0).await.unwrap();
    fixture.put("s", &[("b", Some("2"))]);
    fixture.commit();
    stop(&fixture.states).await;
    // Nobody reads the first batch again.
    let broken = MemoryCluster::default();
    broken.create_topic("__state.p.s", 1);
    let batches = fixture.cluster.read("__state.p.s", 0);
    broken.append("__state.p.s", 0, &tampered(&batches[0]));
    broken.append("__state.p.s", 0, &batches[1]);
    fixture.cluster = broken;
    fixture.restart().await;
    assert_eq!(fixture.get("s", &["a", "b"]), ["1", "2"].map(|value| Some(value.to_owned())));
    // A store from another log is not continued.
    stop(&fixture.states).await;
    fixture.cluster.delete_topic("__state.p.s");
    fixture.cluster.create_topic("__state.p.s", 1);
    fixture.restart().await;
    assert_eq!(fixture.get("s", &["a"]), [None]);
}

/// Regression: a node that hung lost its partitions. When it continued, it saved its state with the present end of the
/// changelog, and the changes of the new owner were missing when it got the partition back.
#[tokio::test]
async fn a_store_does_not_claim_the_changes_of_another_owner() {
    let mut fixture = Fixture::new().await;
    fixture.put("s", &[("a", Some("1"))]);
    fixture.commit();
    let other_node = MemoryStores::default();
    let stores = std::mem::replace(&mut fixture.stores, other_node);
    let hung = std::mem::replace(
        &mut fixture.states,
        Fixture::states(&fixture.cluster, &fixture.stores, &fixture.clock),
    );
    fixture.states.open(0, positions()).await.unwrap();
    fixture.put("s", &[("a", Some("2"))]);
    fixture.commit();

    hung.read_end(0).await.unwrap();
    stop(&hung).await;
    fixture.stores = stores;
    fixture.restart().await;
    assert_eq!(fixture.get("s", &["a"]), [Some("2".to_owned())]);
}

/// Symptom: records were counted twice after the group's offsets had expired. Cause: the stage read them again, and the state
/// stayed. Fix: a stage that starts over deletes its state with its first commit.
#[tokio::test]
async fn a_new_group_begins_with_an_empty_state() {
    let mut fixture = Fixture::new().await;
    fixture.put("s", &[("a", Some("1")), ("b", Some("1"))]);
    fixture.commit();
    for commits in [false, true] {
        fixture.states = Fixture::states(&fixture.cluster, &fixture.stores, &fixture.clock);
        fixture.states.open(0, BTreeMap::new()).await.unwrap();
        assert_eq!((fixture.scan("", None, 9).as_str(), fixture.state().event_time()), ("", None));
        assert_eq!(fixture.seen(), "a1 b1", "the deletion is not committed yet");
        fixture.put("s", &[("a", Some("2"))]);
        if commits {
            fixture.commit();
        }
    }
    fixture.restart().await;
    assert_eq!(fixture.scan("", None, 9), "a2");
}

/// Returns a batch with a wrong checksum.
fn tampered(batch: &bytes::Bytes) -> bytes::Bytes {
    let mut bytes = batch.to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    bytes.into()
}

#[tokio::test]
async fn others_see_only_what_is_committed() {
    let fixture = Fixture::new().await;
    fixture.put("s", &[("a", Some("1"))]);
    assert_eq!((fixture.seen().as_str(), fixture.scan("", None, 9).as_str()), ("", "a1"));
    fixture.commit();
    fixture.put("s", &[("a", Some("2"))]);
    assert_eq!((fixture.seen().as_str(), fixture.scan("", None, 9).as_str()), ("a1", "a2"));
    let state = fixture.state();
    state.committed().save().unwrap();
    assert_eq!((fixture.seen().as_str(), fixture.scan("", None, 9).as_str()), ("a1", "a2"));
}

#[tokio::test]
async fn a_scan_merges_all_layers() {
    let fixture = Fixture::new().await;
    let many: Vec<String> = (0..1000).map(|at| format!("k{at:03}")).collect();
    fixture.put("s", &many.iter().map(|key| (key.as_str(), Some("!"))).collect::<Vec<_>>());
    fixture.commit();
    fixture.state().committed().save().unwrap();
    fixture.put("s", &[("k000", None), ("k255", None), ("k256", Some("?"))]);
    fixture.commit();
    fixture.put("s", &[("k257", None), ("k300a", Some("+"))]);
    fixture.put("other", &[("k001", Some("other"))]);
    assert_eq!(fixture.scan("", None, 2), "k001! k002!");
    assert_eq!(fixture.scan("k254", Some("k259"), 9), "k254! k256? k258!");
    assert_eq!(fixture.scan("k300", None, 2), "k300! k300a+");
    assert_eq!(fixture.scan("k9", Some("k1"), 9), "");
    assert_eq!(fixture.begin().scan("s", b"", None, 5000).unwrap().len(), 1000 - 3 + 1);
}

/// Keys come and go at the beginning of a store, in all layers, and in calls that fail.
#[tokio::test]
async fn scans_from_the_beginning_find_what_a_map_has() {
    let (fixture, mut model, mut seed) = (Fixture::new().await, BTreeMap::new(), 1_u64);
    let mut below = |count: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % count
    };
    for round in 0..3000 {
        let (mut call, mut seen) = (fixture.begin(), model.clone());
        for _ in 0..below(4) {
            let end = [None, Some(below(10).to_string().into_bytes())][below(2) as usize].clone();
            let found = call.scan("s", b"", end.as_deref(), 3).unwrap();
            let expected = seen.iter().filter(|(key, _)| end.as_ref().is_none_or(|end| *key < end)).take(3);
            assert!(found.iter().map(|(key, entry)| (key, &entry.bytes)).eq(expected), "round {round}");
            let key = below(12).to_string().into_bytes();
            let value = (below(3) == 0).then(|| round.to_string().into_bytes());
            seen.remove(&key);
            seen.extend(value.clone().map(|value| (key.clone(), value)));
            call.write("s", 0, vec![(key, value, None)]).unwrap();
        }
        if below(4) > 0 {
            call.end().apply(Some(5));
            model = seen;
        }
        match below(8) {
            0 => fixture.state().committed().save().unwrap(),
            1 | 2 => fixture.commit(),
            _ => {}
        }
    }
}

/// Each round looks new keys up in vain, so that the store gets a filter, outgrows it, and gets another one.
#[tokio::test]
async fn a_filter_of_keys_hides_no_value() {
    let fixture = Fixture::new().await;
    let names: Vec<String> = (0..12_000).map(|at| format!("k{at}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    for known in (0..names.len()).step_by(2000) {
        let found = fixture.get("s", &names).into_iter().map(|value| value.is_some());
        assert!(found.eq((0..names.len()).map(|at| at < known)), "{known} keys are known");
        fixture.state().committed().save_if_due().unwrap();
        fixture.put("s", &names[known..][..2000].iter().map(|key| (*key, Some("1"))).collect::<Vec<_>>());
        fixture.commit();
        fixture.state().committed().save().unwrap();
    }
}

#[tokio::test]
async fn few_changes_are_saved_after_a_minute_and_many_after_ten_seconds() {
    for (keys, expected_seconds) in [(1, 60), (5000, 10)] {
        let fixture = Fixture::new().await;
        fixture.state().committed().save().unwrap();
        let names: Vec<String> = (0..keys).map(|at| format!("k{at}")).collect();
        fixture.put("s", &names.iter().map(|key| (key.as_str(), Some("1"))).collect::<Vec<_>>());
        fixture.commit();
        let saved_after = (1..100).find(|_| {
            fixture.clock.advance(std::time::Duration::from_secs(1));
            fixture.state().committed().save_if_due().unwrap();
            fixture.stores.budget.unsaved_bytes() == 0
        });
        assert_eq!(saved_after, Some(expected_seconds), "{keys} keys");
    }
}

#[tokio::test]
async fn a_call_that_fails_leaves_no_trace() {
    let fixture = Fixture::new().await;
    fixture.put("s", &[("a", Some("1"))]);
    let mut call = fixture.begin();
    call.write("s", 0, vec![change("a", Some("2")), change("b", Some("2"))]).unwrap();
    assert_eq!(call.get("s", &[b"b".to_vec()]).unwrap()[0].as_ref().unwrap().bytes, b"2");
    drop(call);
    assert_eq!(fixture.scan("", None, 9), "a1");
}

#[tokio::test]
async fn the_limits_name_the_store() {
    let mut fixture = Fixture::new().await;
    // One key notes the format of the store, one the time of the records.
    fixture.limits = PluginLimits { state_keys_max: 4, ..PluginLimits::default() };
    fixture.put("s", &[("a", Some("1")), ("b", Some("1"))]);
    for _ in 0..3 {
        fixture.put("s", &[("a", Some("2")), ("b", Some("2"))]);
        fixture.commit();
        fixture.state().committed().save().unwrap();
    }
    let full = |limits: &PluginLimits| {
        let mut call = StateCall::begin(fixture.state(), &records(&[5]), limits, 0);
        call.write("s", 0, vec![change("c", Some("1"))])
    };
    assert!(matches!(full(&fixture.limits), Err(CallError::Full(reason)) if reason.contains("store \"s\"")));
    let limits = PluginLimits { state_bytes_max: 20, ..PluginLimits::default() };
    assert!(matches!(full(&limits), Err(CallError::Full(reason)) if reason.contains("state_bytes_max")));
    let mut call = fixture.begin();
    let large = "x".repeat(1_000_000);
    assert!(matches!(call.write("s", 0, vec![change("a", Some(&large))]), Err(CallError::Invalid(_))));
    assert!(matches!(call.write("@meta", 0, Vec::new()), Err(CallError::Invalid(_))));
}

#[tokio::test]
async fn timers_are_due_at_their_time_and_once() {
    let mut fixture = Fixture::new().await;
    let timer = |at, key: &str| Timer { clock: TimerClock::Event, at, key: key.into() };
    let mut call = fixture.begin();
    call.set_timers(&[timer(30, "c"), timer(10, "a"), timer(10, "b"), timer(20, "gone")]).unwrap();
    call.cancel_timers(&[timer(20, "gone")]).unwrap();
    call.end().apply(None);
    fixture.commit();
    fixture.restart().await;
    let due = |now, at_most| fixture.state().due(TimerClock::Event, now, at_most).unwrap();
    assert_eq!(due(9, 9), []);
    assert_eq!(due(29, 1), [timer(10, "a")]);
    assert_eq!(due(29, 9), [timer(10, "a"), timer(10, "b")]);
    let batch = timer_batch(TimerClock::Event, 0, &due(29, 9)).unwrap();
    let call = StateCall::begin(fixture.state(), &batch, &fixture.limits, 0);
    call.end().apply(None);
    assert_eq!(due(29, 9), []);
    assert_eq!(due(30, 9), [timer(30, "c")]);
    let mut call = fixture.begin();
    call.set_timers(&[timer(5, "late")]).unwrap();
    call.end().apply(None);
    assert_eq!(due(6, 9), [timer(5, "late")]);
}

#[tokio::test]
async fn a_value_is_deleted_when_its_time_has_passed() {
    let fixture = Fixture::new().await;
    let write = |lifetime: Option<u64>| {
        let mut call = fixture.begin();
        call.write("s", 0, vec![(b"a".to_vec(), Some(b"1".to_vec()), lifetime)]).unwrap();
        call.end().apply(None);
    };
    let expire = |now| {
        let due = fixture.state().due(TimerClock::Expiry, now, 9).unwrap();
        StateChanges::expired(fixture.state(), &due, now).unwrap().apply(None);
        due.len()
    };
    let start = fixture.clock.wall_ms();
    write(Some(10));
    fixture.clock.advance(std::time::Duration::from_millis(5));
    write(Some(10));
    let found = [9, 10, 14].map(|at| expire(start + at));
    assert_eq!(found, [0, 1, 0], "it lives until 15 now");
    assert_eq!(fixture.scan("", None, 9), "a1");
    fixture.clock.advance(std::time::Duration::from_millis(10));
    assert_eq!(fixture.scan("", None, 9), "", "nobody sees it, although it is not deleted yet");
    assert_eq!((expire(start + 15), expire(i64::MAX)), (1, 0));
    write(None);
    assert_eq!(expire(i64::MAX), 0);
}

#[tokio::test]
async fn values_of_an_unknown_format_are_refused() {
    let fixture = Fixture::new().await;
    let mut call = fixture.begin();
    call.write("s", 2, vec![change("a", Some("1"))]).unwrap();
    call.end().apply(None);
    let check = |current, older: &[u32]| {
        let formats = StoreFormats { current, older: older.to_vec() };
        check_formats(&fixture.state().formats(), &BTreeMap::from([("s".to_owned(), formats)]))
    };
    assert_eq!((check(2, &[]), check(3, &[1, 2])), (Ok(()), Ok(())));
    assert!(check(3, &[1]).unwrap_err().contains("store \"s\" has values of format 2"));
    assert!(check_formats(&fixture.state().formats(), &BTreeMap::new()).is_err());
}

#[test]
fn a_state_without_a_changelog_keeps_the_changes_of_calls() {
    let state = Arc::new(PartitionState::in_memory(0));
    let mut call = StateCall::begin(Arc::clone(&state), &records(&[5]), &PluginLimits::default(), 0);
    let expiring = (b"a".to_vec(), Some(b"1".to_vec()), Some(10));
    call.write("s", 0, vec![change("b", Some("2")), expiring]).unwrap();
    let keys = |now_ms| {
        let entries = state.entries("s", now_ms).unwrap();
        entries.into_iter().map(|(key, _)| String::from_utf8(key).unwrap()).collect::<String>()
    };
    assert_eq!(keys(0), "");
    call.end().apply(Some(5));
    assert_eq!((keys(9).as_str(), keys(10).as_str(), state.event_time()), ("ab", "b", Some(5)));
}

/// Two tasks of a node never have the same partition open.
#[tokio::test]
async fn a_partition_is_opened_after_its_last_owner_has_closed_it() {
    let fixture = Fixture::new().await;
    fixture.put("s", &[("a", Some("1"))]);
    fixture.commit();
    let mut opening = Box::pin(fixture.states.open(0, positions()));
    assert!(futures_util::poll!(&mut opening).is_pending());
    fixture.states.close([0]).await;
    opening.await.unwrap();
    assert_eq!(fixture.scan("", None, 9), "a1");
}

/// Symptom: a node did not stop. Cause: a task that waited for the state of another task closed it, and then both waited
/// for each other's reference. Fix: a task closes only what it has opened.
#[tokio::test]
async fn a_task_leaves_the_state_that_it_waits_for_to_its_owner() {
    let fixture = Fixture::new().await;
    fixture.states.close([0]).await;
    let (owner, next) = (OwnStates::new(&fixture.states), OwnStates::new(&fixture.states));
    owner.open(0, positions()).await.unwrap();
    let unit = fixture.state();
    assert!(futures_util::poll!(Box::pin(next.open(0, positions()))).is_pending());
    assert!(futures_util::poll!(Box::pin(next.close([0].into()))).is_ready());
    drop(unit);
    assert_eq!((owner.partitions(), next.partitions()), ([0].into(), [].into()));
    owner.close([0].into()).await;
    next.open(0, positions()).await.unwrap();
    owner.close([0].into()).await;
    assert_eq!((owner.partitions(), next.partitions()), ([].into(), [0].into()));
}

fn stage_changelog() -> Changelog {
    Changelog {
        pipeline: "p".to_owned(),
        stage: "s".to_owned(),
        topic: changelog_topic("p", "s").into(),
        partition: 0,
        reads_as: "User:test".to_owned(),
        is_strict: false,
    }
}
