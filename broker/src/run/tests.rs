//! Tests a whole broker in the process, with hooks whose results a test controls.

mod access;
mod administration;
mod backups;
mod consumer_groups;
mod damage;
mod disks;
mod fakes;
mod features;
mod fetch_sessions;
mod files;
mod gauges;
mod groups;
mod ingest;
mod ingest_order;
mod levels;
mod log_dirs;
mod logins;
mod lost_logs;
mod older_brokers;
mod older_data;
mod operation;
mod queries;
mod racks;
mod records;
mod sent_files;
mod shared_commits;
mod tiering;
mod topics;
mod transactions;
mod view_fetch;
mod views;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millstream_base::testing::tasks::{eventually, in_time};
use millstream_record::{BatchBuilder, Compression, Record, RecordBatch, RecordIter};
use millstream_wire::create_topics_request::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use millstream_wire::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millstream_wire::fetch_response::PartitionData;
use millstream_wire::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use millstream_wire::produce_response::PartitionProduceResponse;
use millstream_wire::{
    Api, ErrorCode, Message, Reader, Records, Request, decode_response_header, encode_request,
};
use prometheus_client::registry::Registry;
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::listeners::{advertised as advertised_at, host_name};
use super::{Listeners, LocalConnection, LocalError, RunningBroker, StartError, Starting};
use crate::admin::NewTopic;
use crate::api::{self, Peer};
use crate::clock::{SharedClock, SystemClock};
use crate::config::BrokerConfig;
use crate::hooks::Hooks;
use crate::ids::{BrokerId, PartitionIndex, Principal};
use crate::log::batch::OPENED_BYTES_MAX;
use crate::metadata::{MetadataImage, PartitionImage};
use crate::security::{ListenerSecurity, Session};

use self::fakes::Fakes;

/// The newest versions that identify topics by name.
const PRODUCE: i16 = 12;
const FETCH: i16 = 12;
const ACKS_ALL: i16 = -1;
const TIMESTAMP: i64 = 1_700_000_000_000;
const ONE: BrokerId = BrokerId(1);
const TWO: BrokerId = BrokerId(2);
const THREE: BrokerId = BrokerId(3);

/// The response to a request of type `R`. It borrows from a frame that a test never frees.
type Answer<R> = <<R as Request<'static>>::Api as Api>::Response<'static>;

struct Node {
    running: RunningBroker,
    client: LocalConnection,
    fakes: Arc<Fakes>,
    registry: Registry,
    dir: Arc<TempDir>,
}

impl Node {
    async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// Starts another broker in this one's cluster.
    async fn join(&self, id: &str) -> Self {
        let image = self.running.metadata().image();
        let address = &image.member(self.running.metadata().node_id()).unwrap().address;
        Self::start_with(&[("node.id", id), ("cluster.join", address)]).await
    }

    async fn start_with(more: &[(&str, &str)]) -> Self {
        Self::start_on(&Arc::new(tempfile::tempdir().unwrap()), more).await.unwrap()
    }

    /// Starts a node on the data directory of another one.
    async fn start_on(dir: &Arc<TempDir>, more: &[(&str, &str)]) -> Result<Self, StartError> {
        Self::start_with_clock(dir, more, SystemClock::shared()).await
    }

    async fn start_with_clock(
        dir: &Arc<TempDir>,
        more: &[(&str, &str)],
        clock: SharedClock,
    ) -> Result<Self, StartError> {
        let path = dir.path().to_str().unwrap().to_owned();
        let log_dirs = format!("{path}/log-0,{path}/log-1");
        let flags = [
            ("data.dir", path.as_str()),
            ("log.dirs", log_dirs.as_str()),
            ("listeners", "PLAINTEXT://127.0.0.1:0"),
            ("log.retention.ms", "-1"),
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "1"),
        ];
        let config = BrokerConfig::from_flags(&[&flags, more].concat()).unwrap();
        let bind = || TcpListener::bind("127.0.0.1:0");
        let listeners = Listeners { clients: vec![bind().await.unwrap()], brokers: bind().await.unwrap() };
        let (fakes, mut registry) = (Arc::new(Fakes::default()), Registry::default());
        let hooks = Hooks { batches: fakes.clone(), peers: fakes.clone(), ..Hooks::default() };
        let starting = Starting::default();
        let running = RunningBroker::start(config, clock, hooks, &mut registry, listeners, &starting).await?;
        let client = running.connect("test-client", Principal::new("User:test"));
        Ok(Self { running, client, fakes, registry, dir: Arc::clone(dir) })
    }

    /// Starts a node with one topic of one partition.
    async fn with_topic(name: &str, configs: &[(&'static str, &'static str)]) -> Self {
        let node = Self::start().await;
        node.create_topic(name, 1, configs).await;
        node
    }

    /// Stops the node. Returns its data directory, to start it again.
    async fn stop(self) -> Arc<TempDir> {
        self.running.stop().await;
        self.dir
    }

    /// Creates a topic of one partition, with its replicas on these brokers.
    async fn create_on(&self, topic: &str, replicas: &[BrokerId], configs: &[(&str, &str)]) {
        let configs = configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let new = NewTopic { assignment: Some(vec![replicas.to_vec()]), configs, ..NewTopic::default() };
        self.running.broker.create_topic(topic, new).await.unwrap();
    }

    /// Waits until this node's image fulfills the condition.
    async fn until(&self, condition: impl Fn(&MetadataImage) -> bool) {
        let mut watch = self.running.metadata().watch();
        let held = async {
            while !condition(&watch.image()) {
                watch.changed().await.expect("the broker runs");
            }
        };
        in_time(held).await;
    }

    /// Waits until this node serves partition 0 as its leader. Its image shows the leader a moment before.
    async fn until_leading(&self, topic: &str) {
        let leads = async {
            while self.fetch(topic, 0).await.error_code != ErrorCode::NONE {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        in_time(leads).await;
    }

    async fn call<R: Request<'static>>(&self, request: &R, version: i16) -> Answer<R> {
        self.try_call(request, version).await.unwrap().expect("there is an answer")
    }

    async fn try_call<R: Request<'static>>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<Option<Answer<R>>, LocalError> {
        let chunks = self.client.call(frame_of(request, version)).await?;
        Ok(chunks.map(|chunks| answer_of::<R>(&chunks, version)))
    }

    /// Returns an ordinary client of the first listener. Unlike `call`, which asks as a part of the cluster, it may do
    /// only what access control entries allow the user.
    fn user(&self, name: &str) -> Peer {
        let config = &self.running.broker.config;
        let listener = ListenerSecurity::open(config, &config.listeners[0], SystemClock::shared()).unwrap();
        let address = "127.0.0.1:40000".parse().unwrap();
        Peer::new(address, Session::of(Principal::user(name)), Arc::new(listener))
    }

    async fn call_as<R: Request<'static>>(&self, user: &Peer, request: &R, version: i16) -> Answer<R> {
        let begun = api::begin(&self.running.broker, user, frame_of(request, version), true).unwrap();
        let chunks = begun.outcome.await.unwrap().expect("there is an answer");
        answer_of::<R>(&api::in_memory(chunks), version)
    }

    async fn create_topic(&self, name: &str, partitions: i32, configs: &[(&'static str, &'static str)]) {
        let config = |&(name, value): &(&'static str, &'static str)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
        };
        let topic = CreatableTopic {
            name: name.to_owned().into(),
            num_partitions: partitions,
            replication_factor: 1,
            configs: configs.iter().map(config).collect(),
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        assert_eq!(self.call(&request, 7).await.topics[0].error_code, ErrorCode::NONE);
    }

    /// Produces to partition 0.
    async fn produce(&self, topic: &str, batch: Vec<u8>) -> PartitionProduceResponse<'static> {
        let request = produce_request(topic, 0, ACKS_ALL, batch);
        self.call(&request, PRODUCE).await.responses.remove(0).partition_responses.remove(0)
    }

    /// Fetches the present records of partition 0 from `offset` on.
    async fn fetch(&self, topic: &str, offset: i64) -> PartitionData<'static> {
        self.call(&fetch_request(topic, offset, 0), FETCH).await.responses.remove(0).partitions.remove(0)
    }

    /// Returns offset and value of each record of partition 0.
    async fn records(&self, topic: &str) -> Vec<(i64, String)> {
        records_of(&self.fetch(topic, 0).await)
    }

    /// Returns a counter's value, or 0 before it counts for the first time.
    fn metric(&self, line: &str) -> u64 {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry).unwrap();
        let value = text.lines().find_map(|found| found.strip_prefix(line));
        value.map_or(0, |value| value.trim().parse().unwrap())
    }
}

/// Returns a request with its header, but not the length in front of it.
fn frame_of<R: Request<'static>>(request: &R, version: i16) -> Bytes {
    encode_request(request, version, 7, Some("test-client")).unwrap().into_bytes().slice(4..)
}

fn answer_of<R: Request<'static>>(chunks: &[Bytes], version: i16) -> Answer<R> {
    let frame: &'static [u8] = chunks.concat().leak();
    let mut reader = Reader::new(&frame[4..]);
    assert_eq!(decode_response_header(&mut reader, R::API_KEY, version).unwrap().correlation_id, 7);
    let answer = Answer::<R>::decode(&mut reader, version).unwrap();
    assert_eq!(reader.rest(), b"");
    answer
}

/// Returns partition 0 of a topic.
fn partition(image: &MetadataImage, topic: &str) -> Arc<PartitionImage> {
    Arc::clone(image.topic(topic).unwrap().partition(PartitionIndex(0)).unwrap())
}

fn produce_request(topic: &str, partition: i32, acks: i16, batch: Vec<u8>) -> ProduceRequest<'static> {
    let data = PartitionProduceData { index: partition, records: Some(Records::from(Bytes::from(batch))) };
    let topic =
        TopicProduceData { name: topic.to_owned().into(), partition_data: vec![data], ..Default::default() };
    ProduceRequest { acks, timeout_ms: 30_000, topic_data: vec![topic], ..Default::default() }
}

fn fetch_request(topic: &str, offset: i64, max_wait_ms: i32) -> FetchRequest<'static> {
    let partition = FetchPartition {
        fetch_offset: offset,
        current_leader_epoch: -1,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let topic =
        FetchTopic { topic: topic.to_owned().into(), partitions: vec![partition], ..Default::default() };
    FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        max_bytes: 1 << 20,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    }
}

/// Returns a batch of records with these values.
fn batch(values: &[&str]) -> Vec<u8> {
    compressed_batch(Compression::None, values)
}

fn compressed_batch(compression: Compression, values: &[&str]) -> Vec<u8> {
    finished(BatchBuilder::new(1 << 20).compression(compression), values)
}

/// Returns a batch of an idempotent producer.
fn sequenced_batch(epoch: i16, base_sequence: i32, values: &[&str]) -> Vec<u8> {
    finished(BatchBuilder::new(1 << 20).producer(7, epoch, base_sequence), values)
}

fn finished(mut builder: BatchBuilder, values: &[&str]) -> Vec<u8> {
    for value in values {
        builder.append(TIMESTAMP, Some(b"key"), Some(value.as_bytes()), []).unwrap();
    }
    builder.finish().unwrap()
}

fn batches_of(data: &PartitionData<'static>) -> Vec<RecordBatch<'static>> {
    let bytes: &'static [u8] = data.records.as_ref().unwrap().contiguous().into_owned().leak();
    let batches: Vec<_> = RecordBatch::batches(bytes).map(Result::unwrap).collect();
    for batch in &batches {
        batch.verify_crc().unwrap();
    }
    batches
}

fn records_of(data: &PartitionData<'static>) -> Vec<(i64, String)> {
    assert_eq!(data.error_code, ErrorCode::NONE);
    batches_of(data).iter().filter(|batch| !batch.is_control()).flat_map(records_in).collect()
}

fn records_in(batch: &RecordBatch<'_>) -> Vec<(i64, String)> {
    let section = batch.uncompressed_records(OPENED_BYTES_MAX).unwrap();
    let record = |record: Record<'_>| {
        let value = String::from_utf8(record.value.unwrap_or_default().to_vec()).unwrap();
        (batch.offset_of(&record), value)
    };
    RecordIter::new(&section).map(Result::unwrap).map(record).collect()
}

fn at(offset: i64, value: &str) -> (i64, String) {
    (offset, value.to_owned())
}

/// Regression: Kafka starts with such a listener, and this broker did not.
#[tokio::test]
async fn the_machines_name_stands_for_an_empty_host() {
    let advertised = async |listeners: &str| {
        let config = BrokerConfig::from_flags(&[("listeners", listeners)]).unwrap();
        let bound = "0.0.0.0:9092".parse().unwrap();
        advertised_at(&config, &config.listeners[0], bound).await.ok().map(|address| address.host)
    };
    assert_eq!(advertised("PLAINTEXT://:9092").await, host_name().await);
    assert_eq!(advertised("PLAINTEXT://0.0.0.0:9092").await, None);
}
