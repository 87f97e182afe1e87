//! Changelogs whose old records are deleted after a rewrite of the state.

use std::sync::atomic::{AtomicI64, Ordering};

use futures_util::future::BoxFuture;

use super::*;

/// A changelog with a log start offset.
struct Trimmed {
    cluster: MemoryCluster,
    start: AtomicI64,
}

impl Changelogs for Trimmed {
    fn bounds<'a>(&'a self, of: &'a Changelog) -> BoxFuture<'a, Result<ChangelogBounds, StateError>> {
        Box::pin(async move {
            let bounds = self.cluster.bounds(of).await?;
            Ok(ChangelogBounds { start_offset: self.start(), ..bounds })
        })
    }

    fn read<'a>(&'a self, of: &'a Changelog, from: i64) -> BoxFuture<'a, Result<ChangelogPart, StateError>> {
        assert!(from >= self.start());
        Changelogs::read(&self.cluster, of, from)
    }

    fn delete_before<'a>(
        &'a self,
        _: &'a Changelog,
        _: &'a str,
        offset: i64,
    ) -> BoxFuture<'a, Result<(), StateError>> {
        self.start.fetch_max(offset, Ordering::Relaxed);
        Box::pin(async { Ok(()) })
    }
}

impl Trimmed {
    fn of(fixture: &Fixture) -> Arc<Self> {
        Arc::new(Self { cluster: fixture.cluster.clone(), start: AtomicI64::new(0) })
    }

    fn start(&self) -> i64 {
        self.start.load(Ordering::Relaxed)
    }
}

fn replace_node(fixture: &mut Fixture, log: &Arc<Trimmed>, stores: &MemoryStores) {
    let backend = StateBackend {
        changelogs: log.clone(),
        stores: Arc::new(stores.clone()),
        placement: Arc::new(fixture.cluster.clone()),
    };
    fixture.states = StageStates::new(backend, fixture.clock.clone(), stage_changelog(), Vec::new());
}

/// Kills the owner, and opens the partition on the node with these stores.
async fn move_to(fixture: &mut Fixture, log: &Arc<Trimmed>, stores: &MemoryStores) {
    replace_node(fixture, log, stores);
    fixture.states.open(0, positions()).await.unwrap();
}

/// Makes the changelog much larger than the state.
fn add_tombstones(fixture: &Fixture) {
    let keys: Vec<String> = (0..4000).map(|key| key.to_string()).collect();
    for value in [Some("1"), None] {
        fixture.put("gone", &keys.iter().map(|key| (key.as_str(), value)).collect::<Vec<_>>());
        fixture.commit();
    }
    fixture.state().committed().save().unwrap();
}

/// Runs a round until it has begun a rewrite.
async fn begin_rewrite(fixture: &Fixture) {
    let states = [Arc::downgrade(&fixture.state())];
    tokio::select! {
        biased;
        () = fixture.states.until_slices(&states) => {}
        ended = fixture.states.trim(0) => panic!("no rewrite began: {ended:?}"),
    }
}

/// Keys change between the slices, owners die before the last commit, and nodes return with old stores.
#[tokio::test]
async fn every_copy_of_a_trimmed_changelog_has_what_a_map_has() {
    let mut fixture = Fixture::new().await;
    let log = Trimmed::of(&fixture);
    let nodes: [MemoryStores; 3] = Default::default();
    let mut model = BTreeMap::new();
    let mut seed = 1_u64;
    let mut change_keys = |fixture: &Fixture, model: &mut BTreeMap<String, String>, count: usize| {
        for _ in 0..count {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let key = format!("k{:02}", (seed >> 33) % 90);
            let value = (seed >> 62 > 0).then(|| format!("={}", seed >> 50));
            fixture.put("s", &[(key.as_str(), value.as_deref())]);
            model.remove(&key);
            model.extend(value.map(|value| (key, value)));
        }
    };
    for round in 0..13 {
        let stores = &nodes[round % nodes.len()];
        move_to(&mut fixture, &log, stores).await;
        let expected: Vec<String> = model.iter().map(|(key, value)| format!("{key}{value}")).collect();
        assert_eq!(fixture.seen(), expected.join(" "), "round {round}");
        change_keys(&fixture, &mut model, 40);
        add_tombstones(&fixture);
        let before = log.bounds(&stage_changelog()).await.unwrap();
        begin_rewrite(&fixture).await;
        while fixture.state().has_slices() {
            change_keys(&fixture, &mut model, 3);
            fixture.commit();
            assert_eq!(fixture.state().next_timer(), i64::MIN);
            assert!(fixture.state().gather_slice().unwrap());
            assert!(!fixture.state().gather_slice().unwrap(), "a unit has one slice");
        }
        fixture.states.trim(0).await.unwrap();
        assert_eq!(log.start(), before.start_offset, "the last slice is not committed");
        if round % 4 == 2 {
            continue;
        }
        fixture.commit();
        if round % 4 == 1 {
            // The next owner deletes the records without another rewrite.
            move_to(&mut fixture, &log, stores).await;
        }
        fixture.states.trim(0).await.unwrap();
        assert_eq!(log.start(), before.end_offset);
        let saved = stores.open(&stage_changelog(), "__state.p.s").unwrap().saved().unwrap().unwrap();
        assert!(saved.next_offset >= log.start(), "the owner's store can be continued");
        assert!(!fixture.state().needs_rewrite().unwrap());
    }
}

#[tokio::test]
async fn the_records_of_earlier_owners_cause_a_rewrite_if_they_can_be_deleted() {
    let mut fixture = Fixture::new().await;
    add_tombstones(&fixture);
    assert!(fixture.states.trim(0).await.is_err());
    assert!(!fixture.state().has_slices());
    let log = Trimmed::of(&fixture);
    move_to(&mut fixture, &log, &MemoryStores::default()).await;
    fixture.state().committed().save().unwrap();
    begin_rewrite(&fixture).await;
}

#[tokio::test]
async fn a_state_does_not_open_if_more_was_deleted_than_a_rewrite_has_replaced() {
    for is_rewritten in [false, true] {
        let mut fixture = Fixture::new().await;
        let log = Trimmed::of(&fixture);
        let stores = MemoryStores::default();
        move_to(&mut fixture, &log, &stores).await;
        fixture.put("s", &[("a", Some("1"))]);
        add_tombstones(&fixture);
        if is_rewritten {
            begin_rewrite(&fixture).await;
            while fixture.state().gather_slice().unwrap() {
                fixture.commit();
            }
            fixture.states.trim(0).await.unwrap();
            assert!(log.start() > 0);
            // A new group deletes the state, but the changelog is still complete.
            fixture.state().forget().unwrap();
            fixture.commit();
            move_to(&mut fixture, &log, &MemoryStores::default()).await;
            assert_eq!(fixture.seen(), "");
        }
        log.start.fetch_add(1, Ordering::Relaxed);
        for stores in [stores, MemoryStores::default()] {
            replace_node(&mut fixture, &log, &stores);
            let opened = fixture.states.open(0, positions()).await;
            assert!(matches!(opened, Err(StateError::Fatal(_))), "{opened:?}");
        }
    }
}
