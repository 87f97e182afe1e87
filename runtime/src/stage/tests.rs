//! Stages over a cluster in memory, with well-behaved and hostile plugins.

mod bad_records;
mod deployments;
mod failures;
mod pauses;
mod taps;
mod units;
mod usage;

use std::sync::Arc;

use bytes::Bytes;
use millstream_base::testing::tasks::{in_time, until};
use millstream_record::{BatchBuilder, Compression, RecordBatch, RecordIter};
use prometheus_client::registry::Registry;

use super::deployment::track_record::PROVEN_RECORDS_MIN;
use super::ports::memory::MemoryCluster;
use super::*;
use crate::batch::Position;
use crate::clock::{ManualClock, SharedClock, SystemClock};
use crate::engine::EngineConfig;
use crate::environment::Environment;
use crate::grants::Grants;
use crate::limits::PluginLimits;
use crate::loader::PluginEngine;
use crate::pipeline::Pipeline;
use crate::runtime::{Applied, Runtime};

/// A cluster with a topic `in` of 2 partitions, `out` of 2, `wide` of 5, `dead` of 1, and the runtime on it.
struct Fixture {
    cluster: MemoryCluster,
    runtime: Runtime,
    engine: PluginEngine,
    registry: Registry,
}

impl Fixture {
    fn new() -> Self {
        Self::with_clock(SystemClock::shared())
    }

    fn with_clock(clock: SharedClock) -> Self {
        let cluster = MemoryCluster::default();
        for (topic, partitions) in [("in", 2), ("out", 2), ("wide", 5), ("dead", 1)] {
            cluster.create_topic(topic, partitions);
        }
        let mut registry = Registry::default();
        let metrics = RuntimeMetrics::register(&mut registry);
        let handle = tokio::runtime::Handle::current();
        let runtime = Runtime::new(cluster.clone(), metrics, clock, Environment::default(), handle);
        let engine = PluginEngine::new(EngineConfig { instances_max: 8, ..EngineConfig::default() });
        Self { cluster, runtime, engine, registry }
    }

    /// Returns the metrics in the text format of Prometheus.
    fn metrics(&self) -> String {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry).unwrap();
        text
    }

    fn stage(&self, guests: &[Vec<u8>]) -> StageSpec {
        let plugin = |(at, wasm): (usize, &Vec<u8>)| StagePlugin {
            name: format!("plugin{at}"),
            plugin: Arc::new(self.engine.load(wasm).unwrap()),
            version: 0,
            grants: Grants::default(),
            previous: None,
            config: "null".to_owned(),
            limits: PluginLimits { call_timeout_ms: 100, ..PluginLimits::default() },
        };
        StageSpec {
            pipeline: "test".to_owned(),
            name: "stage".to_owned(),
            stored_as: None,
            position: Position::Stream,
            runner: None,
            from: vec!["in".into()],
            plugins: guests.iter().enumerate().map(plugin).collect(),
            keys: KeyUse::default(),
            shuffle: Default::default(),
            canary: None,
            tables: Vec::new(),
            standby: 0,
            time: crate::time::StageTime::default(),
            to: vec!["out".into()],
            group: "test.stage".to_owned(),
            parallelism: 1,
            on_error: OnError::Stop,
            retry: RetryPolicy::default(),
            compression: Compression::None,
            delivery: Delivery::default(),
        }
    }

    async fn apply(&self, stages: Vec<StageSpec>) -> Applied {
        self.runtime
            .apply(&Pipeline { name: "test".to_owned(), topics: Vec::new(), inlines: Vec::new(), stages })
            .await
    }

    fn append(&self, partition: i32, values: &[&str]) {
        self.cluster.append("in", partition, &batch(values, Compression::None));
    }

    /// Makes the running version proven, with records on partition 1.
    async fn prove(&self) {
        let records = PROVEN_RECORDS_MIN as usize;
        let before = self.cluster.committed("test.stage", "in", 1).map_or(0, |offset| offset.next_offset);
        self.append(1, &vec!["proof"; records]);
        self.until_committed(1, before + records as i64).await;
    }

    async fn until_committed(&self, partition: i32, next_offset: i64) {
        let reached = |cluster: &MemoryCluster| {
            cluster
                .committed("test.stage", "in", partition)
                .is_some_and(|offset| offset.next_offset >= next_offset)
        };
        in_time(self.cluster.until(reached)).await;
    }

    async fn until_failed(&self) -> StageFailure {
        let failed = async {
            loop {
                if let StageState::Failed(failure) = self.runtime.run_states()[0].clone() {
                    return failure;
                }
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        };
        in_time(failed).await
    }
}

/// Returns a batch of records with the key `k<value>`.
fn batch(values: &[&str], compression: Compression) -> Bytes {
    let mut builder = BatchBuilder::new(1 << 20).compression(compression);
    for (at, value) in values.iter().enumerate() {
        let key = format!("k{value}");
        builder.append(1000 + at as i64, Some(key.as_bytes()), Some(value.as_bytes()), []).unwrap();
    }
    builder.finish().unwrap().into()
}

/// Returns value, timestamp and number of headers of each record.
fn records(cluster: &MemoryCluster, topic: &str, partition: i32) -> Vec<(String, i64, usize)> {
    let mut found = Vec::new();
    for bytes in cluster.read(topic, partition) {
        let batch = RecordBatch::new(&bytes).unwrap();
        batch.verify_crc().unwrap();
        let mut section = batch.records_section().to_vec();
        if batch.compression().unwrap() != Compression::None {
            let compressed = std::mem::take(&mut section);
            millstream_record::decompress(batch.compression().unwrap(), &compressed, 1 << 20, &mut section)
                .unwrap();
        }
        for record in RecordIter::new(&section) {
            let record = record.unwrap();
            let value = String::from_utf8(record.value.unwrap_or(b"null").to_vec()).unwrap();
            found.push((value, batch.timestamp_of(&record), record.headers.len()));
        }
    }
    found
}

fn values(cluster: &MemoryCluster, topic: &str, partition: i32) -> Vec<String> {
    records(cluster, topic, partition).into_iter().map(|(value, ..)| value).collect()
}

#[tokio::test]
async fn the_memory_port_keeps_the_contract() {
    let cluster = MemoryCluster::default();
    cluster.create_topic("source", 1);
    cluster.create_topic("target", 1);
    port_contract::check(&cluster, "source", "target", Delivery::default()).await;
}

#[tokio::test]
async fn records_keep_their_partition_order_and_timestamp() {
    for guests in [vec![], vec![guests::identity()], vec![guests::typed_identity(), guests::identity()]] {
        let fixture = Fixture::new();
        fixture.append(0, &["a", "b"]);
        fixture.append(0, &["c"]);
        fixture.append(1, &["x"]);
        fixture.apply(vec![fixture.stage(&guests)]).await;
        fixture.until_committed(0, 3).await;
        fixture.until_committed(1, 1).await;
        let expect = [("a", 1000), ("b", 1001), ("c", 1000)].map(|(value, at)| (value.to_owned(), at, 0));
        assert_eq!(records(&fixture.cluster, "out", 0), expect);
        assert_eq!(values(&fixture.cluster, "out", 1), ["x"]);
        fixture.append(1, &["y"]);
        fixture.until_committed(1, 2).await;
        fixture.runtime.shutdown().await;
        assert_eq!(values(&fixture.cluster, "out", 1), ["x", "y"]);
        let status = &fixture.runtime.status()[0];
        assert_eq!((status.records_in, status.records_out, status.lag), (5, 5, 0));
        assert_eq!(status.state, millstream_api::stage::StageState::Stopped);
    }
}

#[tokio::test]
async fn large_batches_of_a_repartition_topic_are_compressed() {
    let (fixture, topic) = (Fixture::new(), "__by.test.stage");
    fixture.cluster.create_topic(topic, 1);
    fixture.apply(vec![StageSpec { to: vec![topic.into()], ..fixture.stage(&[]) }]).await;
    fixture.append(0, &["few"]);
    fixture.until_committed(0, 1).await;
    fixture.append(0, &["many"; 2000]);
    fixture.until_committed(0, 2001).await;
    let codec = |bytes: &Bytes| RecordBatch::new(bytes).unwrap().compression().unwrap();
    let codecs: Vec<_> = fixture.cluster.read(topic, 0).iter().map(codec).collect();
    assert_eq!(codecs, [Compression::None, Compression::Zstd]);
    assert_eq!(values(&fixture.cluster, topic, 0)[1..], ["many"; 2000]);
    fixture.runtime.shutdown().await;
}

#[tokio::test]
async fn compressed_batches_are_read_and_written() {
    let fixture = Fixture::new();
    for compression in Compression::ALL {
        fixture.cluster.append("in", 0, &batch(&[compression.name()], compression));
    }
    let stage = StageSpec { compression: Compression::Zstd, ..fixture.stage(&[guests::identity()]) };
    fixture.apply(vec![stage]).await;
    fixture.until_committed(0, 5).await;
    assert_eq!(values(&fixture.cluster, "out", 0), Compression::ALL.map(Compression::name));
    fixture.runtime.shutdown().await;
}

#[tokio::test]
async fn other_partition_counts_spread_by_key_as_the_java_client_does() {
    let fixture = Fixture::new();
    let names: Vec<String> = (0..50).map(|at| at.to_string()).collect();
    fixture.append(0, &names.iter().map(String::as_str).collect::<Vec<_>>());
    let stage = StageSpec { to: vec!["wide".into()], ..fixture.stage(&[]) };
    fixture.apply(vec![stage]).await;
    fixture.until_committed(0, 50).await;
    for partition in 0..5 {
        for value in values(&fixture.cluster, "wide", partition) {
            assert_eq!(crate::partitioner::partition_of_key(format!("k{value}").as_bytes(), 5), partition);
        }
    }
    fixture.runtime.shutdown().await;
}

/// Otherwise, records with the same key stay apart if their producers have other partitioners.
#[tokio::test]
async fn a_repartition_topic_is_partitioned_by_key_even_if_the_key_stays() {
    let fixture = Fixture::new();
    let topic = repartition_topic("test", "stage");
    fixture.cluster.create_topic(&topic, 2);
    fixture.append(0, &["a", "b", "c", "d"]);
    fixture.append(1, &["a", "b", "c", "d"]);
    let stage = StageSpec { to: vec![topic.as_str().into()], ..fixture.stage(&[guests::identity()]) };
    fixture.apply(vec![stage]).await;
    fixture.until_committed(0, 4).await;
    fixture.until_committed(1, 4).await;
    for value in ["a", "b", "c", "d"] {
        let partition = crate::partitioner::partition_of_key(format!("k{value}").as_bytes(), 2);
        let found = values(&fixture.cluster, &topic, partition);
        assert_eq!(found.iter().filter(|found| *found == value).count(), 2, "{value}");
    }
    fixture.runtime.shutdown().await;
}

/// A guest may choose topic and partition. The second plugin of the chain does not change them.
#[tokio::test]
async fn a_guest_chooses_topic_and_partition() {
    let fixture = Fixture::new();
    fixture.append(0, &["a", "b"]);
    // Record 0 to partition 3 of "wide"; record 1 as body "hi" with timestamp 5.
    let routing = guests::returning(b"\x06\x02\x08wide\x06\x09\x02\x0a\x0a\x01\x04hi\x00");
    let to = vec!["out".into(), "wide".into()];
    let stage = StageSpec { to, ..fixture.stage(&[routing, guests::identity()]) };
    fixture.apply(vec![stage]).await;
    fixture.until_committed(0, 2).await;
    assert_eq!(values(&fixture.cluster, "wide", 3), ["a"]);
    assert_eq!(records(&fixture.cluster, "out", 0), [("hi".to_owned(), 5, 0)]);
    fixture.runtime.shutdown().await;
}

#[tokio::test]
async fn a_partition_that_does_not_exist_stops_the_stage() {
    let fixture = Fixture::new();
    fixture.append(0, &["a"]);
    fixture.apply(vec![fixture.stage(&[guests::returning(&[0x04, 0x02, 0x04])])]).await;
    let failure = fixture.until_failed().await;
    assert_eq!((failure.kind, failure.offset), ("refused", Some(0)));
    assert!(failure.reason.contains("topic \"out\" has no partition 2: it has 2"), "{}", failure.reason);
}

/// A large record has a batch of its own. Small ones share batches.
#[tokio::test]
async fn outputs_are_cut_into_batches() {
    let fixture = Fixture::new();
    let large = "x".repeat(300 * 1024);
    for _ in 0..3 {
        fixture.append(0, &[&large]);
    }
    fixture.apply(vec![fixture.stage(&[guests::identity()])]).await;
    fixture.until_committed(0, 3).await;
    assert_eq!(fixture.cluster.read("out", 0).len(), 3);
    fixture.runtime.shutdown().await;
}

/// Symptom: a plugin within all its limits used the broker's whole memory. Cause: a unit was closed only between two
/// fetches, and only by the size of its input; but a fetch can be tens of thousands of small batches, and each call can
/// return megabytes. Fix: a unit is closed between two batches, by the larger of its input and its output.
#[tokio::test]
async fn large_outputs_of_small_batches_are_committed_in_pieces() {
    const MIB: usize = 1024 * 1024;
    let fixture = Fixture::new();
    for _ in 0..60 {
        fixture.append(0, &["x"]);
    }
    let mut stage = fixture.stage(&[guests::inflating(500_000)]);
    stage.plugins[0].limits =
        PluginLimits { call_timeout_ms: 10_000, output_bytes_max: MIB as u32, ..PluginLimits::default() };
    fixture.apply(vec![stage]).await;
    fixture.until_committed(0, 60).await;
    fixture.runtime.shutdown().await;
    let outputs = fixture.cluster.read("out", 0);
    let records: i32 = outputs.iter().map(|batch| RecordBatch::new(batch).unwrap().records_count()).sum();
    assert_eq!(records, 60);
    let largest = fixture.cluster.commit_bytes_max();
    assert!(largest <= 9 * MIB, "{largest} bytes in one commit");
}

/// Symptom: a node that was told to stop continued while its plugins had work, and committed nothing of that work.
/// Cause: the worker did not yield within a fetch, and sent its unit only after it. Fix: the worker yields between two
/// batches, sends a unit that is older than a second, and ends after its current batch.
#[tokio::test]
async fn a_busy_stage_commits_regularly_and_stops_after_its_batch() {
    const BATCHES: i64 = 2_000;
    let fixture = Fixture::new();
    for _ in 0..BATCHES {
        fixture.append(0, &["x"]);
    }
    let mut stage = fixture.stage(&[guests::busy(40_000_000)]);
    stage.plugins[0].limits = PluginLimits { call_timeout_ms: 10_000, ..PluginLimits::default() };
    fixture.apply(vec![stage]).await;
    fixture.until_committed(0, 1).await;
    // This deadline is the assertion. It is shorter than the wait after which a stage is terminated and
    // loses its uncommitted work.
    let short = std::time::Duration::from_secs(4);
    tokio::time::timeout(short, fixture.runtime.shutdown()).await.expect("the stage stops soon");
    let committed = fixture.cluster.committed("test.stage", "in", 0).unwrap().next_offset;
    assert!(committed < BATCHES / 2, "{committed} batches were mapped before the stage stopped");
}

/// Symptom: the demo ended before its last results were there. Cause: input was counted before the commit, and output
/// after it, so that all records seemed to be read without a result. Fix: both are counted together, after the commit.
/// A batch that is mapped again after a failed commit is counted once, too.
#[tokio::test]
async fn only_committed_records_are_counted() {
    let fixture = Fixture::new();
    fixture.append(0, &["a", "b"]);
    fixture.cluster.fail_commits([PortError::Unavailable("the broker restarts".to_owned())]);
    fixture.apply(vec![fixture.stage(&[guests::identity()])]).await;
    fixture.until_committed(0, 2).await;
    fixture.runtime.shutdown().await;
    let status = &fixture.runtime.status()[0];
    assert_eq!((status.records_in, status.records_out, status.batches_in, status.commits), (2, 2, 1, 1));
}

/// Symptom: a stage whose input topic was deleted stayed `running`. Cause: its topics were described again only when
/// records came. Fix: this happens also without records.
#[tokio::test]
async fn a_stage_whose_topic_is_gone_waits_for_it() {
    let clock = Arc::new(ManualClock::default());
    let fixture = Fixture::with_clock(Arc::clone(&clock) as SharedClock);
    fixture.append(0, &["a"]);
    fixture.apply(vec![fixture.stage(&[])]).await;
    fixture.until_committed(0, 1).await;
    assert_eq!(fixture.runtime.run_states()[0], StageState::Running);
    fixture.cluster.delete_topic("in");
    clock.advance(std::time::Duration::from_secs(11));
    let gone = StageState::Waiting { reason: "unavailable: topic \"in\" does not exist".to_owned() };
    until(|| fixture.runtime.run_states()[0] == gone).await;
    fixture.cluster.create_topic("in", 2);
    fixture.append(0, &["a", "b"]);
    fixture.until_committed(0, 2).await;
    assert_eq!(fixture.runtime.run_states()[0], StageState::Running);
    assert_eq!(values(&fixture.cluster, "out", 0), ["a", "b"]);
    fixture.runtime.shutdown().await;
}

/// A stage waits while the node has no capacity for its instances.
#[tokio::test]
async fn a_stage_without_room_for_its_instance_waits() {
    let mut fixture = Fixture::new();
    fixture.engine = PluginEngine::new(EngineConfig { instances_max: 1, ..EngineConfig::default() });
    fixture.append(0, &["a"]);
    let named = |name: &str| {
        let stage = fixture.stage(&[guests::identity()]);
        StageSpec { name: name.to_owned(), group: name.to_owned(), ..stage }
    };
    let state = |name: &str| {
        let at = fixture.runtime.status().iter().position(|status| status.stage == name);
        fixture.runtime.run_states().remove(at.unwrap())
    };
    fixture.apply(vec![named("first")]).await;
    until(|| state("first") == StageState::Running).await;
    let first = |cluster: &MemoryCluster| cluster.committed("first", "in", 0).is_some();
    in_time(fixture.cluster.until(first)).await;
    fixture.apply(vec![named("first"), named("second")]).await;
    until(|| matches!(state("second"), StageState::Waiting { reason } if reason.contains("no room for another instance")))
        .await;
    fixture.apply(vec![named("second")]).await;
    let second = |cluster: &MemoryCluster| cluster.committed("second", "in", 0).is_some();
    in_time(fixture.cluster.until(second)).await;
    fixture.runtime.shutdown().await;
}

#[tokio::test]
async fn a_chain_reads_as_its_first_plugin_and_writes_as_its_last() {
    let fixture = Fixture::new();
    let principals = |guests: &[Vec<u8>]| {
        let stage = fixture.stage(guests);
        (stage.reads_as(), stage.writes_as())
    };
    let of = |reads: &str, writes: &str| (reads.to_owned(), writes.to_owned());
    let guest = guests::identity();
    assert_eq!(principals(&[]), of("User:stage/test/stage", "User:stage/test/stage"));
    let both = of("User:plugin/test/plugin0", "User:plugin/test/plugin1");
    assert_eq!(principals(&[guest.clone(), guest]), both);
}
