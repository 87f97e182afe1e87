//! Copies that outlive their use: standbys, and those of partitions that come back after a rebalance.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_base::testing::tasks::until;

use super::*;

/// Notes the offsets from which changelogs have returned records.
#[derive(Clone)]
struct Watched {
    cluster: MemoryCluster,
    reads: Arc<Mutex<Vec<(String, i64)>>>,
}

impl Changelogs for Watched {
    fn bounds<'a>(&'a self, of: &'a Changelog) -> BoxFuture<'a, Result<ChangelogBounds, StateError>> {
        Box::pin(async move { self.cluster.bounds(of).await })
    }

    fn read<'a>(&'a self, of: &'a Changelog, from: i64) -> BoxFuture<'a, Result<ChangelogPart, StateError>> {
        Box::pin(async move {
            let part = Changelogs::read(&self.cluster, of, from).await?;
            if !part.batches.is_empty() {
                self.reads.lock().unwrap().push((of.topic.to_string(), from));
            }
            Ok(part)
        })
    }
}

/// Returns the states of another node, and its reads.
fn other_node(fixture: &Fixture, tables: Vec<StageTable>) -> (StageStates, Watched) {
    let watched = Watched { cluster: fixture.cluster.clone(), reads: Arc::default() };
    let backend = StateBackend {
        changelogs: Arc::new(watched.clone()),
        stores: Arc::new(MemoryStores::default()),
        placement: Arc::new(fixture.cluster.clone()),
    };
    let clock = Arc::clone(&fixture.clock) as SharedClock;
    (StageStates::new(backend, clock, stage_changelog(), tables), watched)
}

fn append_row(cluster: &MemoryCluster, partition: i32, key: &str, value: Option<&str>) {
    let mut batch = BatchBuilder::new(1 << 20);
    batch.append(0, Some(key.as_bytes()), value.map(str::as_bytes), []).unwrap();
    cluster.append("names", partition, &batch.finish().unwrap().into());
}

fn names() -> Vec<StageTable> {
    vec![StageTable {
        name: "names".to_owned(),
        topic: "names".into(),
        equal_keys: None,
        is_partitioned: false,
        trusts_compaction: false,
    }]
}

const FOLLOWING: [StateStandby; 1] = [StateStandby { partition: 0, restoring: None, error: None }];

#[tokio::test]
async fn a_standby_takes_over_without_reading_anything_twice() {
    let mut fixture = Fixture::new().await;
    fixture.cluster.create_topic("names", 1);
    append_row(&fixture.cluster, 0, "a", Some("Ann"));
    fixture.put("s", &[("a", Some("1")), ("b", Some("1"))]);
    fixture.commit();
    let (other, watched) = other_node(&fixture, names());
    other.place_standbys(0);
    assert_eq!(other.standbys(), []);
    other.place_standbys(1);
    until(|| other.standbys() == FOLLOWING).await;
    assert_eq!(other.partitions(), [], "readers from outside go to the owner");
    assert_eq!(*watched.reads.lock().unwrap(), [("names".to_owned(), 0), ("__state.p.s".to_owned(), 0)]);
    watched.reads.lock().unwrap().clear();
    fixture.put("s", &[("a", Some("2")), ("b", None)]);
    fixture.commit();
    fixture.put("s", &[("a", Some("not committed"))]);

    other.open(0, positions()).await.unwrap();
    fixture.states = other;
    assert_eq!((fixture.scan("", None, 9).as_str(), fixture.states.standbys()), ("a2", vec![]));
    assert_eq!(fixture.get("names", &["a"]), [Some("Ann".to_owned())]);
    assert!(watched.reads.lock().unwrap().iter().all(|(_, from)| *from > 0), "{:?}", watched.reads);
    stop(&fixture.states).await;
}

/// Symptom: a node that had been suspended enriched records with old values. Cause: its standbys had kept the table open.
#[tokio::test]
async fn a_table_that_is_open_catches_up_before_a_partition_uses_it() {
    let mut fixture = Fixture::new().await;
    fixture.cluster.create_topic("names", 1);
    fixture.cluster.delete_topic("__state.p.s");
    fixture.cluster.create_topic("__state.p.s", 2);
    fixture.states = other_node(&fixture, names()).0;
    fixture.states.open(1, positions()).await.unwrap();
    // That takes the follower several reads.
    for _ in 0..30 {
        append_row(&fixture.cluster, 0, "a", Some(&"x".repeat(900_000)));
    }
    append_row(&fixture.cluster, 0, "a", Some("last"));
    fixture.clock.advance(Duration::from_secs(60));
    fixture.states.open(0, positions()).await.unwrap();
    assert!(fixture.get("names", &["a"]) == [Some("last".to_owned())]);
}

#[tokio::test]
async fn a_partition_that_comes_back_has_the_changes_of_its_other_owner() {
    let mut fixture = Fixture::new().await;
    let (mut other, _) = other_node(&fixture, Vec::new());
    for (round, is_standby) in [false, true, true, false, false].into_iter().enumerate() {
        fixture.states.read_end(0).await.unwrap();
        fixture.put("s", &[("a", Some(&round.to_string()))]);
        fixture.commit();
        fixture.put("s", &[("lost", Some("!"))]);
        fixture.states.close([0]).await;
        fixture.states.place_standbys(is_standby.into());
        std::mem::swap(&mut fixture.states, &mut other);
        fixture.states.open(0, positions()).await.unwrap();
        assert_eq!(fixture.scan("", None, 9), format!("a{round}"));
    }
}

#[tokio::test]
async fn a_standby_says_why_it_does_not_catch_up() {
    let fixture = Fixture::new().await;
    let (other, _) = other_node(&fixture, names());
    other.place_standbys(1);
    until(|| other.standbys()[0].error.is_some()).await;
    assert_eq!(other.standbys()[0].error.as_deref(), Some("topic \"names\" does not exist"));
    fixture.cluster.create_topic("names", 1);
    until(|| other.standbys() == FOLLOWING).await;
}

/// A node without replicas.
struct Elsewhere;

impl Placement for Elsewhere {
    fn partitions(&self, _: &str) -> Option<i32> {
        Some(1)
    }

    fn rank(&self, _: &Changelog) -> Option<usize> {
        None
    }
}

#[tokio::test]
async fn a_store_is_deleted_when_it_is_closed_and_its_replica_has_moved() {
    let mut fixture = Fixture::new().await;
    let (changelogs, stores) = (Arc::new(fixture.cluster.clone()), Arc::new(fixture.stores.clone()));
    let backend = StateBackend { changelogs, stores, placement: Arc::new(Elsewhere) };
    let moved = StageStates::new(backend, fixture.clock.clone(), stage_changelog(), Vec::new());
    let of = fixture.state().changelog().clone();
    let is_stored =
        |stores: &MemoryStores| stores.open(&of, "__state.p.s").unwrap().saved().unwrap().is_some();
    stop(&fixture.states).await;
    fixture.states.remove_moved().await;
    assert!(is_stored(&fixture.stores), "this node has a replica");
    fixture.states = moved;
    fixture.states.open(0, positions()).await.unwrap();
    fixture.states.remove_moved().await;
    assert!(is_stored(&fixture.stores), "it is open");
    stop(&fixture.states).await;
    fixture.states.remove_moved().await;
    assert!(!is_stored(&fixture.stores));
}

#[tokio::test]
async fn an_open_copy_is_dropped_with_its_changelog() {
    let fixture = Fixture::new().await;
    fixture.states.read_end(0).await.unwrap();
    fixture.put("s", &[("a", Some("1"))]);
    fixture.commit();
    fixture.states.read_end(0).await.unwrap();
    fixture.put("s", &[("a", Some("2"))]);
    fixture.commit();
    fixture.states.close([0]).await;
    fixture.cluster.delete_topic("__state.p.s");
    fixture.cluster.create_topic("__state.p.s", 1);
    fixture.states.open(0, positions()).await.unwrap();
    assert_eq!(fixture.scan("", None, 9), "");
}

#[tokio::test]
async fn a_table_is_found_in_any_partition_and_follows_its_topic() {
    let mut fixture = Fixture::new().await;
    fixture.cluster.create_topic("names", 3);
    for (partition, key) in (0..3).zip(["a", "b", "c"]) {
        append_row(&fixture.cluster, partition, key, Some(&key.to_uppercase()));
    }
    fixture.states = other_node(&fixture, names()).0;
    fixture.states.open(0, positions()).await.unwrap();
    let found = || {
        fixture.get("names", &["c", "x", "a", "b", "c"]).into_iter().map(|value| value.unwrap_or("-".into()))
    };
    assert_eq!(found().collect::<String>(), "C-ABC");
    append_row(&fixture.cluster, 2, "c", None);
    until(|| found().collect::<String>() == "--AB-").await;
    stop(&fixture.states).await;
}
