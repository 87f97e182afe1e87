//! A small blocking Kafka client. It hides no error and repeats no request, so that its users can judge each answer.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

use millstream_client::AbortedTransactions;
use millstream_record::{BatchBuilder, RecordBatch, RecordIter};
use millstream_wire::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millstream_wire::find_coordinator_request::FindCoordinatorRequest;
use millstream_wire::metadata_request::MetadataRequest;
use millstream_wire::metadata_response::MetadataResponsePartition;
use millstream_wire::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestTopic};
use millstream_wire::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use millstream_wire::produce_response::ProduceResponse;
use millstream_wire::{
    Api, ErrorCode, Message as _, Reader, Request, decode_response_header, encode_request,
};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use simulated_machines::count;

use crate::cluster::Cluster;
use crate::settings::{about, one_of, random};

const CONNECT_TIME_MAX: Duration = Duration::from_secs(2);
const ANSWER_TIME_MAX: Duration = Duration::from_secs(8);
pub(crate) const REQUEST_TIMEOUT_MS: i32 = 5000;
/// The waits after a failure. A quick client reaches a new leader while the old one still changes.
const BACKOFFS_MS: [u64; 3] = [20, 100, 400];

pub(crate) type Partition = (&'static str, i32);
/// The partitions of each topic.
pub(crate) type Topics = BTreeMap<String, Vec<MetadataResponsePartition>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The request may have taken effect, or may still do so.
    NoAnswer,
    Code(ErrorCode),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    Any,
    Broker(i32),
    Leader(Partition),
    Group(&'static str),
    Transactions(&'static str),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) key: String,
    pub(crate) value: Option<String>,
}

/// The committed records of a fetch, by their offsets.
pub(crate) struct Fetched {
    pub(crate) records: Vec<(i64, Record)>,
    pub(crate) next_offset: i64,
    pub(crate) high_watermark: i64,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct ProducerId {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
}

impl ProducerId {
    pub(crate) const NONE: Self = Self { id: -1, epoch: -1 };
}

pub(crate) struct Client<'a> {
    cluster: &'a Cluster,
    pub(crate) random: SmallRng,
    connections: BTreeMap<i32, TcpStream>,
    /// The broker of each target, until a request fails.
    routes: BTreeMap<Target, i32>,
    /// The chance that it looks a target up although it has a route. It then reaches a new leader without a word to the old
    /// one, or goes back to an old one.
    lookup_chance: f64,
    /// In a row, without the searches for a target between them.
    failures: usize,
}

pub(crate) fn check(code: ErrorCode) -> Result<(), Failure> {
    if code.is_error() {
        count(&format!("client: got {code:?}"));
        return Err(Failure::Code(code));
    }
    Ok(())
}

pub(crate) fn batch_of(
    records: &[Record],
    producer: ProducerId,
    sequence: i32,
    is_transactional: bool,
) -> Vec<u8> {
    let now_ms = millstream_broker::clock::SystemClock::shared().wall_ms();
    let builder = BatchBuilder::new(usize::MAX).producer(producer.id, producer.epoch, sequence);
    let mut builder = builder.transactional(is_transactional);
    for Record { key, value } in records {
        builder
            .append(now_ms, Some(key.as_bytes()), value.as_ref().map(String::as_bytes), [])
            .expect("it has no limit");
    }
    builder.finish().expect("it has records")
}

pub(crate) fn produce_request<'a>(
    to: Partition,
    batch: &'a [u8],
    transaction: Option<&'a str>,
) -> ProduceRequest<'a> {
    let partition_data = vec![PartitionProduceData { index: to.1, records: Some(batch.into()) }];
    ProduceRequest {
        transactional_id: transaction.map(Into::into),
        acks: -1,
        timeout_ms: REQUEST_TIMEOUT_MS,
        topic_data: vec![TopicProduceData {
            name: to.0.into(),
            partition_data,
            ..TopicProduceData::default()
        }],
    }
}

pub(crate) fn base_offset(response: ProduceResponse<'_>) -> Result<i64, Failure> {
    let partition = &response.responses[0].partition_responses[0];
    check(partition.error_code).map(|()| partition.base_offset)
}

impl<'a> Client<'a> {
    pub(crate) fn new(cluster: &'a Cluster) -> Self {
        let (mut random, connections, routes) = (random(), BTreeMap::new(), BTreeMap::new());
        let lookup_chance = one_of(&mut random, &[0.0, 0.1, 0.8]);
        Self { cluster, random, connections, routes, lookup_chance, failures: 0 }
    }

    pub(crate) fn call<'r, R: Request<'r>, T>(
        &mut self,
        target: Target,
        version: i16,
        request: &R,
        read: impl Fn(<R::Api as Api>::Response<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.call_all(target, version, std::slice::from_ref(request), read).pop().expect("there is a result")
    }

    /// Sends all requests before it reads an answer. After a failure, it waits, and later looks the target up again.
    pub(crate) fn call_all<'r, R: Request<'r>, T>(
        &mut self,
        target: Target,
        version: i16,
        requests: &[R],
        read: impl Fn(<R::Api as Api>::Response<'_>) -> Result<T, Failure>,
    ) -> Vec<Result<T, Failure>> {
        let encode =
            |request| encode_request(request, version, 0, Some("simulation")).expect("it fits its version");
        let frames = Vec::from_iter(requests.iter().map(|request| encode(request).into_bytes()));
        let mut answers = self.exchange(target, &frames.concat(), frames.len()).into_iter();
        let decode = |answer: Vec<u8>| {
            let mut reader = Reader::new(&answer);
            decode_response_header(&mut reader, R::API_KEY, version).expect("an answer has a header");
            read(<R::Api as Api>::Response::decode(&mut reader, version).expect("an answer is valid"))
        };
        let results =
            Vec::from_iter(frames.iter().map(|_| answers.next().map_or(Err(Failure::NoAnswer), decode)));
        if let Some(failure) = results.iter().find_map(|result| result.as_ref().err()) {
            let broker = self.routes.remove(&target);
            tracing::debug!(?target, broker, ?failure, "{:?} has failed", R::API_KEY);
            let backoff = BACKOFFS_MS[self.failures.min(BACKOFFS_MS.len() - 1)];
            sleep(about(&mut self.random, Duration::from_millis(backoff)));
            self.failures += 1;
        } else if !matches!(target, Target::Any) {
            self.failures = 0;
        }
        results
    }

    /// Returns the answers that arrive.
    fn exchange(&mut self, target: Target, requests: &[u8], count: usize) -> Vec<Vec<u8>> {
        let mut answers = Vec::new();
        let Some(broker) = self.find(target).ok().and_then(|id| self.cluster.broker(id)) else {
            return answers;
        };
        let connect = || TcpStream::connect_timeout(&broker.kafka_address(), CONNECT_TIME_MAX);
        let exchanged =
            self.connections.remove(&broker.id).map_or_else(connect, Ok).and_then(|mut stream| {
                stream.set_read_timeout(Some(ANSWER_TIME_MAX))?;
                stream.write_all(requests)?;
                while answers.len() < count {
                    answers.push(read_frame(&mut stream)?);
                }
                Ok(stream)
            });
        self.connections.extend(exchanged.map(|stream| (broker.id, stream)));
        answers
    }

    fn find(&mut self, target: Target) -> Result<i32, Failure> {
        let looks_up = self.random.random_bool(self.lookup_chance);
        let broker = match target {
            _ if let Some(known) = self.routes.get(&target).filter(|_| !looks_up) => *known,
            Target::Any => {
                one_of(&mut self.random, &Vec::from_iter(self.cluster.brokers.iter().map(|of| of.id)))
            }
            Target::Broker(id) => id,
            Target::Leader((topic, index)) => {
                let topics = self.topics(Target::Any)?;
                // A broker with old metadata would name the same leader for ever.
                self.routes.remove(&Target::Any);
                topics.get(topic).and_then(|all| all.get(index as usize)).ok_or(Failure::NoAnswer)?.leader_id
            }
            Target::Group(key) | Target::Transactions(key) => {
                let key_type = i8::from(matches!(target, Target::Transactions(_)));
                let request =
                    FindCoordinatorRequest { key: key.into(), key_type, coordinator_keys: Vec::new() };
                let found =
                    self.call(Target::Any, 3, &request, |of| check(of.error_code).map(|()| of.node_id));
                self.routes.remove(&Target::Any);
                found?
            }
        };
        self.routes.insert(target, broker);
        Ok(broker)
    }

    pub(crate) fn topics(&mut self, of: Target) -> Result<Topics, Failure> {
        self.call(of, 12, &MetadataRequest { topics: None, ..MetadataRequest::default() }, |response| {
            let topics = response.topics.into_iter();
            let mut topics =
                Topics::from_iter(topics.map(|of| (of.name.unwrap_or_default().into(), of.partitions)));
            topics.values_mut().for_each(|partitions| partitions.sort_by_key(|of| of.partition_index));
            Ok(topics)
        })
    }

    pub(crate) fn controller(&mut self) -> Option<i32> {
        let request = MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
        self.call(Target::Any, 12, &request, |response| Ok(response.controller_id)).ok()
    }

    /// Fetches with `read_committed`.
    pub(crate) fn fetch(
        &mut self,
        from: Target,
        (topic, partition): (&str, i32),
        fetch_offset: i64,
        max_wait_ms: i32,
    ) -> Result<Fetched, Failure> {
        let wanted =
            FetchPartition { partition, fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
        let topics =
            vec![FetchTopic { topic: topic.into(), partitions: vec![wanted], ..FetchTopic::default() }];
        let request =
            FetchRequest { max_wait_ms, min_bytes: 1, isolation_level: 1, topics, ..Default::default() };
        // A follower serves only a consumer with a rack.
        let rack_id = if matches!(from, Target::Broker(_)) { "elsewhere" } else { "" }.into();
        self.call(from, 12, &FetchRequest { rack_id, ..request }, |mut response| {
            check(response.error_code)?;
            let found = response.responses.remove(0).partitions.remove(0);
            check(found.error_code)?;
            let mut aborted = AbortedTransactions::new(found.aborted_transactions.unwrap_or_default());
            let high_watermark = found.high_watermark;
            let mut fetched = Fetched { records: Vec::new(), next_offset: fetch_offset, high_watermark };
            for batch in
                RecordBatch::batches(&found.records.unwrap_or_default().contiguous()).map_while(Result::ok)
            {
                batch.verify_crc().expect("no damaged batch is served");
                fetched.next_offset = fetched.next_offset.max(batch.next_offset());
                if !aborted.include(&batch) && !batch.is_control() {
                    fetched
                        .records
                        .extend(records_of(&batch).into_iter().filter(|(at, _)| *at >= fetch_offset));
                }
            }
            Ok(fetched)
        })
    }

    /// Returns the offset that a group has committed, or -1. It fails while a transaction has another one pending.
    pub(crate) fn committed(
        &mut self,
        group: &'static str,
        (topic, index): Partition,
    ) -> Result<i64, Failure> {
        let topics =
            Some(vec![OffsetFetchRequestTopic { name: topic.into(), partition_indexes: vec![index] }]);
        let request =
            OffsetFetchRequest { group_id: group.into(), topics, groups: Vec::new(), require_stable: true };
        self.call(Target::Group(group), 7, &request, |response| {
            check(response.error_code)?;
            let found = &response.topics[0].partitions[0];
            check(found.error_code).map(|()| found.committed_offset)
        })
    }
}

fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).map(|()| frame)
}

fn records_of(batch: &RecordBatch<'_>) -> Vec<(i64, Record)> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut buffer = Vec::new();
    let compression = batch.compression().expect("the codec is known");
    millstream_record::decompress(compression, batch.records_section(), 1 << 30, &mut buffer)
        .expect("a batch is valid");
    let records = RecordIter::new(&buffer).map(|record| record.expect("a batch is valid"));
    let of = |record: millstream_record::Record<'_>| {
        (
            batch.offset_of(&record),
            Record { key: record.key.map(text).unwrap_or_default(), value: record.value.map(text) },
        )
    };
    records.map(of).collect()
}
