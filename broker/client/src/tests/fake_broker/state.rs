//! The state of the fake cluster, and its answers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use millstream_record::RecordBatch;
use millstream_wire::api_versions_response::{ApiVersion, ApiVersionsResponse};
use millstream_wire::describe_configs_request::DescribeConfigsRequest;
use millstream_wire::fetch_request::FetchRequest;
use millstream_wire::find_coordinator_response::FindCoordinatorResponse;
use millstream_wire::heartbeat_response::HeartbeatResponse;
use millstream_wire::join_group_request::JoinGroupRequest;
use millstream_wire::join_group_response::{JoinGroupResponse, JoinGroupResponseMember};
use millstream_wire::leave_group_response::LeaveGroupResponse;
use millstream_wire::list_offsets_request::ListOffsetsPartition;
use millstream_wire::metadata_request::MetadataRequest;
use millstream_wire::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use millstream_wire::offset_commit_request::OffsetCommitRequest;
use millstream_wire::produce_request::ProduceRequest;
use millstream_wire::sync_group_request::SyncGroupRequest;
use millstream_wire::sync_group_response::SyncGroupResponse;
use millstream_wire::{
    AnyRequest, AnyResponse, ApiKey, ErrorCode, Records, describe_configs_response as described,
    fetch_response as fetch, list_offsets_response as list, offset_commit_response as commit,
    offset_fetch_response as committed, produce_response as produce,
};
use uuid::Uuid;

use super::log::Log;
use super::transactions::TransactionalId;
use super::{Fault, Gone};

/// The isolation level of readers that skip aborted transactions, and wait for open ones.
const READ_COMMITTED: i8 = 1;
/// The ids of the brokers are lower.
const BROKERS: i32 = 3;

#[derive(Default)]
pub(super) struct State {
    topics: BTreeMap<String, Vec<Log>>,
    ids: BTreeMap<String, Uuid>,
    ids_given: u128,
    /// The configuration of all topics.
    pub(super) configs: BTreeMap<&'static str, &'static str>,
    pub(super) faults: VecDeque<(ApiKey, Fault)>,
    pub(super) requests: Vec<String>,
    /// The principal of each request.
    pub(super) principals: BTreeSet<(String, String)>,
    /// The broker that answered each request.
    pub(super) servers: BTreeSet<(String, i32)>,
    /// The leaders of partitions. The first broker leads those without an entry.
    pub(super) leaders: BTreeMap<(String, i32), i32>,
    pub(super) coordinator: i32,
    pub(super) gone: BTreeMap<i32, Gone>,
    /// The brokers of a release without transactions.
    pub(super) outdated: BTreeSet<i32>,
    pub(super) is_kafka_3: bool,
    pub(super) committed: BTreeMap<(String, i32), i64>,
    generation_id: i32,
    members: i32,
    assignment: Vec<u8>,
    pub(super) producers: i64,
    pub(super) transactions: BTreeMap<String, TransactionalId>,
}

impl State {
    pub(super) fn grow(&mut self, topic: &str, partitions: usize) {
        self.topics.entry(topic.to_owned()).or_default().resize_with(partitions, Log::default);
        if !self.ids.contains_key(topic) {
            self.ids_given += 1;
            self.ids.insert(topic.to_owned(), Uuid::from_u128(self.ids_given));
        }
    }

    pub(super) fn delete(&mut self, topic: &str) {
        self.topics.remove(topic);
        self.ids.remove(topic);
        self.committed.retain(|(of, _), _| of != topic);
    }

    pub(super) fn log(&mut self, topic: &str, partition: usize) -> &mut Log {
        &mut self.topics.get_mut(topic).unwrap()[partition]
    }

    pub(super) fn name(&self, id: Uuid) -> Option<String> {
        self.ids.iter().find(|(_, known)| **known == id).map(|(name, _)| name.clone())
    }

    /// Returns the topic that a request names by name or by id, if it exists.
    pub(super) fn named(&self, name: &str, id: Uuid) -> Option<String> {
        self.ids.contains_key(name).then(|| name.to_owned()).or_else(|| self.name(id))
    }

    pub(super) fn next_fault(&mut self, key: ApiKey) -> Option<Fault> {
        let at = self.faults.iter().position(|(of, _)| *of == key)?;
        self.faults.remove(at).map(|(_, fault)| fault)
    }

    fn leader(&self, topic: &str, partition: i32) -> i32 {
        self.leaders.get(&(topic.to_owned(), partition)).copied().unwrap_or(0)
    }

    /// Returns the error of a broker that does not lead the partition, or no error.
    fn leadership(&self, id: i32, topic: &str, partition: i32) -> ErrorCode {
        let leads = self.leader(topic, partition) == id;
        if leads { ErrorCode::NONE } else { ErrorCode::NOT_LEADER_OR_FOLLOWER }
    }

    /// True if a fetch is answered at once.
    pub(super) fn has_news(&mut self, id: i32, request: &FetchRequest<'_>) -> bool {
        let partitions =
            request.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)));
        let mut partitions = partitions.map(|(topic, partition)| {
            let Some(name) = self.name(topic.topic_id) else { return true };
            let leadership = self.leadership(id, &name, partition.partition);
            let log = self.log(&name, usize::try_from(partition.partition).unwrap());
            log.last_stable_offset() != partition.fetch_offset || leadership.is_error()
        });
        partitions.any(|has_news| has_news)
    }

    pub(super) fn respond(
        &mut self,
        id: i32,
        request: AnyRequest<'_>,
        code: ErrorCode,
    ) -> AnyResponse<'static> {
        let key = request.api_key();
        let is_misdirected = is_for_coordinator(&request) && id != self.coordinator && !code.is_error();
        let code = if is_misdirected { ErrorCode::NOT_COORDINATOR } else { code };
        match request {
            AnyRequest::ApiVersions(_) => self.api_versions(id, code).into(),
            AnyRequest::Metadata(request) => self.metadata(&request, code).into(),
            AnyRequest::DescribeConfigs(request) => self.describe_configs(&request, code).into(),
            AnyRequest::FindCoordinator(_) => {
                let node_id = self.coordinator;
                FindCoordinatorResponse { error_code: code, node_id, ..Default::default() }.into()
            }
            AnyRequest::JoinGroup(request) => self.join_group(&request, code).into(),
            AnyRequest::SyncGroup(request) => self.sync_group(&request, code).into(),
            AnyRequest::Heartbeat(request) => {
                let fenced = request.generation_id != self.generation_id && !code.is_error();
                let error_code = if fenced { ErrorCode::ILLEGAL_GENERATION } else { code };
                HeartbeatResponse { error_code, ..Default::default() }.into()
            }
            AnyRequest::LeaveGroup(request) => {
                self.requests.push(format!("{key} {}", request.members[0].member_id));
                LeaveGroupResponse { error_code: code, ..Default::default() }.into()
            }
            AnyRequest::OffsetFetch(_) => self.offset_fetch(code).into(),
            AnyRequest::OffsetCommit(request) => self.offset_commit(&request, code).into(),
            AnyRequest::ListOffsets(request) => {
                let topics = request.topics.iter().map(|topic| list::ListOffsetsTopicResponse {
                    name: topic.name.clone().into_owned().into(),
                    partitions: topic
                        .partitions
                        .iter()
                        .map(|of| self.list_offset(id, &topic.name, of, request.isolation_level))
                        .collect(),
                });
                let topics = topics.collect();
                list::ListOffsetsResponse { topics, ..Default::default() }.into()
            }
            AnyRequest::Fetch(request) => self.fetch(id, &request, code).into(),
            AnyRequest::InitProducerId(request) => self.init_producer_id(&request, code).into(),
            AnyRequest::TxnOffsetCommit(request) => self.txn_offset_commit(&request, code).into(),
            AnyRequest::AddPartitionsToTxn(request) => self.add_partitions(&request, code).into(),
            AnyRequest::AddOffsetsToTxn(request) => self.add_offsets(&request, code).into(),
            AnyRequest::EndTxn(request) => self.end_txn(&request, code).into(),
            AnyRequest::Produce(request) => self.produce(id, &request, code).into(),
            other => panic!("the client has no business with {}", other.api_key()),
        }
    }

    fn api_versions(&self, id: i32, error_code: ErrorCode) -> ApiVersionsResponse<'static> {
        let is_served = |key: &&ApiKey| **key != ApiKey::EndTxn || !self.outdated.contains(&id);
        let offers = ApiKey::ALL.iter().filter(is_served).map(|key| ApiVersion {
            api_key: i16::from(*key),
            min_version: *key.versions().start(),
            max_version: match key {
                ApiKey::OffsetFetch | ApiKey::OffsetCommit if self.is_kafka_3 => 8,
                _ => *key.versions().end(),
            },
        });
        ApiVersionsResponse { error_code, api_keys: offers.collect(), ..Default::default() }
    }

    fn metadata(&self, request: &MetadataRequest<'_>, code: ErrorCode) -> MetadataResponse<'static> {
        let asked = request.topics.as_ref().unwrap();
        let topics = asked.iter().map(|topic| {
            let name = topic.name.clone().unwrap().into_owned();
            let logs = self.topics.get(&name).filter(|_| code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
            let error_code = logs.map_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, |_| ErrorCode::NONE);
            let partition = |partition_index| MetadataResponsePartition {
                partition_index,
                leader_id: self.leader(&name, partition_index),
                leader_epoch: self.leader(&name, partition_index),
                ..Default::default()
            };
            let partitions = (0..).take(logs.map_or(0, Vec::len)).map(partition).collect();
            let topic_id = self.ids.get(&name).copied().unwrap_or_default();
            let name = Some(name.into());
            MetadataResponseTopic { error_code, name, topic_id, partitions, ..Default::default() }
        });
        let brokers = (0..BROKERS).map(|node_id| MetadataResponseBroker { node_id, ..Default::default() });
        MetadataResponse { brokers: brokers.collect(), topics: topics.collect(), ..Default::default() }
    }

    fn describe_configs(
        &self,
        request: &DescribeConfigsRequest<'_>,
        code: ErrorCode,
    ) -> described::DescribeConfigsResponse<'static> {
        let results = request.resources.iter().map(|resource| {
            let keys = resource.configuration_keys.iter().flatten();
            let set = keys.filter_map(|key| Some((key.clone().into_owned(), *self.configs.get(&**key)?)));
            let configs = set.map(|(name, value)| described::DescribeConfigsResourceResult {
                name: name.into(),
                value: Some(value.into()),
                ..Default::default()
            });
            described::DescribeConfigsResult {
                error_code: code,
                resource_name: resource.resource_name.clone().into_owned().into(),
                configs: configs.collect(),
                ..Default::default()
            }
        });
        described::DescribeConfigsResponse { results: results.collect(), ..Default::default() }
    }

    fn join_group(&mut self, request: &JoinGroupRequest<'_>, code: ErrorCode) -> JoinGroupResponse<'static> {
        self.requests.push(format!("JoinGroup {:?}", request.member_id));
        if code.is_error() {
            return JoinGroupResponse { error_code: code, ..Default::default() };
        }
        if request.member_id.is_empty() {
            self.members += 1;
            let member_id = format!("member-{}", self.members).into();
            return JoinGroupResponse {
                error_code: ErrorCode::MEMBER_ID_REQUIRED,
                member_id,
                ..Default::default()
            };
        }
        self.generation_id += 1;
        let member_id = request.member_id.clone().into_owned();
        let metadata = request.protocols[0].metadata.clone().into_owned().into();
        JoinGroupResponse {
            generation_id: self.generation_id,
            protocol_name: Some("range".into()),
            leader: member_id.clone().into(),
            members: vec![JoinGroupResponseMember {
                member_id: member_id.clone().into(),
                metadata,
                group_instance_id: None,
            }],
            member_id: member_id.into(),
            ..Default::default()
        }
    }

    fn sync_group(&mut self, request: &SyncGroupRequest<'_>, code: ErrorCode) -> SyncGroupResponse<'static> {
        let own = request.assignments.iter().find(|assignment| assignment.member_id == request.member_id);
        self.assignment = own.unwrap().assignment.clone().into_owned();
        let assignment = if code.is_error() { Vec::new() } else { self.assignment.clone() };
        SyncGroupResponse { error_code: code, assignment: assignment.into(), ..Default::default() }
    }

    fn offset_commit(
        &mut self,
        request: &OffsetCommitRequest<'_>,
        code: ErrorCode,
    ) -> commit::OffsetCommitResponse<'static> {
        let generation = request.generation_id_or_member_epoch;
        let mut topics = Vec::new();
        for topic in &request.topics {
            let name = self.named(&topic.name, topic.topic_id);
            let error_code = if name.is_some() { code } else { ErrorCode::UNKNOWN_TOPIC_ID };
            let name = name.unwrap_or_default();
            let mut partitions = Vec::new();
            for partition in &topic.partitions {
                let (partition_index, offset) = (partition.partition_index, partition.committed_offset);
                self.requests.push(format!("OffsetCommit {name}-{partition_index} {offset} by {generation}"));
                if !error_code.is_error() {
                    self.committed.insert((name.clone(), partition_index), offset);
                }
                partitions.push(commit::OffsetCommitResponsePartition { partition_index, error_code });
            }
            let topic_id = topic.topic_id;
            topics.push(commit::OffsetCommitResponseTopic { name: name.into(), topic_id, partitions });
        }
        commit::OffsetCommitResponse { topics, ..Default::default() }
    }

    fn offset_fetch(&self, code: ErrorCode) -> committed::OffsetFetchResponse<'static> {
        let is_unstable = self.transactions.values().any(TransactionalId::has_offsets);
        let code = if is_unstable { ErrorCode::UNSTABLE_OFFSET_COMMIT } else { code };
        let partitions = self.committed.iter().map(|((topic, partition_index), offset)| {
            let partition = committed::OffsetFetchResponsePartitions {
                partition_index: *partition_index,
                committed_offset: *offset,
                ..Default::default()
            };
            let (topic_id, partitions) = (self.ids[topic], vec![partition]);
            committed::OffsetFetchResponseTopics { name: topic.clone().into(), topic_id, partitions }
        });
        let topics = partitions.collect();
        let group = committed::OffsetFetchResponseGroup { topics, error_code: code, ..Default::default() };
        committed::OffsetFetchResponse { groups: vec![group], ..Default::default() }
    }

    fn list_offset(
        &self,
        id: i32,
        topic: &str,
        of: &ListOffsetsPartition,
        isolation_level: i8,
    ) -> list::ListOffsetsPartitionResponse {
        let log = &self.topics[topic][usize::try_from(of.partition_index).unwrap()];
        let later = |batch: &&Bytes| RecordBatch::new(batch).unwrap().max_timestamp() >= of.timestamp;
        let offset = match of.timestamp {
            -2 => log.start,
            -1 if isolation_level == READ_COMMITTED => log.last_stable_offset(),
            -1 => log.end,
            _ => {
                let found = log.batches.iter().find(later);
                found.map_or(-1, |batch| RecordBatch::new(batch).unwrap().base_offset())
            }
        };
        list::ListOffsetsPartitionResponse {
            partition_index: of.partition_index,
            error_code: self.leadership(id, topic, of.partition_index),
            offset,
            ..Default::default()
        }
    }

    /// The code is the first partition's.
    fn fetch(
        &mut self,
        id: i32,
        request: &FetchRequest<'_>,
        code: ErrorCode,
    ) -> fetch::FetchResponse<'static> {
        assert_eq!(request.isolation_level, READ_COMMITTED);
        let mut first_code = Some(code).filter(|code| code.is_error());
        let mut is_first = true;
        let mut responses = Vec::new();
        for topic in &request.topics {
            let mut partitions = Vec::new();
            let name = self.name(topic.topic_id);
            for asked in &topic.partitions {
                let Some(name) = &name else {
                    let (partition_index, error_code) = (asked.partition, ErrorCode::UNKNOWN_TOPIC_ID);
                    partitions.push(fetch::PartitionData {
                        partition_index,
                        error_code,
                        ..Default::default()
                    });
                    continue;
                };
                // Each broker leads in the epoch of its id. Kafka's followers answer a fetch without an epoch, and
                // here they have no records.
                let leadership = match self.leadership(id, name, asked.partition) {
                    ErrorCode::NOT_LEADER_OR_FOLLOWER if self.is_kafka_3 => {
                        match asked.current_leader_epoch {
                            -1 => ErrorCode::OFFSET_OUT_OF_RANGE,
                            _ => ErrorCode::FENCED_LEADER_EPOCH,
                        }
                    }
                    code => code,
                };
                let log = self.log(name, usize::try_from(asked.partition).unwrap());
                let in_range = (log.start..=log.end).contains(&asked.fetch_offset);
                let own = if in_range { ErrorCode::NONE } else { ErrorCode::OFFSET_OUT_OF_RANGE };
                let own = if leadership.is_error() { leadership } else { own };
                let error_code = first_code.take().unwrap_or(own);
                let mut records =
                    if error_code.is_error() { Vec::new() } else { log.read(asked.fetch_offset) };
                let mut room = i64::from(asked.partition_max_bytes);
                records.retain(|batch| {
                    room -= i64::try_from(batch.len()).unwrap();
                    std::mem::take(&mut is_first) || room >= 0
                });
                partitions.push(fetch::PartitionData {
                    partition_index: asked.partition,
                    error_code,
                    high_watermark: log.end,
                    last_stable_offset: log.last_stable_offset(),
                    aborted_transactions: Some(log.aborted(asked.fetch_offset)),
                    records: Some(Records::from_chunks(records)),
                    ..Default::default()
                });
            }
            let topic_id = topic.topic_id;
            responses.push(fetch::FetchableTopicResponse { topic_id, partitions, ..Default::default() });
        }
        fetch::FetchResponse { responses, ..Default::default() }
    }

    /// The code is the first partition's.
    fn produce(
        &mut self,
        id: i32,
        request: &ProduceRequest<'_>,
        code: ErrorCode,
    ) -> produce::ProduceResponse<'static> {
        let mut first_code = Some(code).filter(|code| code.is_error());
        let mut responses = Vec::new();
        for topic in &request.topic_data {
            let mut partition_responses = Vec::new();
            for data in &topic.partition_data {
                let bytes = Bytes::from(data.records.as_ref().unwrap().contiguous().into_owned());
                let batch = RecordBatch::new(&bytes).unwrap();
                let (producer, sequence) = (batch.producer_id(), batch.base_sequence());
                let epoch = if batch.is_transactional() {
                    format!(".{}", batch.producer_epoch())
                } else {
                    String::new()
                };
                self.requests
                    .push(format!("Produce {}-{} {producer}{epoch}/{sequence}", topic.name, data.index));
                let leadership = self.leadership(id, &topic.name, data.index);
                let mut refusal = first_code.take().or(Some(leadership).filter(|code| code.is_error()));
                assert_eq!(request.transactional_id.is_some(), batch.is_transactional());
                let index = data.index;
                let partition = usize::try_from(index).unwrap();
                if let (Some(id), None) = (&request.transactional_id, refusal) {
                    refusal = self.produce_in(id, &batch, (topic.name.to_string(), partition));
                }
                let log = self.log(&topic.name, partition);
                let error_code = refusal.unwrap_or_else(|| log.produce(&bytes));
                partition_responses.push(produce::PartitionProduceResponse {
                    index,
                    error_code,
                    ..Default::default()
                });
            }
            let name = topic.name.clone().into_owned().into();
            responses.push(produce::TopicProduceResponse { name, partition_responses, ..Default::default() });
        }
        produce::ProduceResponse { responses, ..Default::default() }
    }
}

fn is_for_coordinator(request: &AnyRequest<'_>) -> bool {
    match request {
        AnyRequest::InitProducerId(request) => request.transactional_id.is_some(),
        AnyRequest::JoinGroup(_)
        | AnyRequest::SyncGroup(_)
        | AnyRequest::Heartbeat(_)
        | AnyRequest::LeaveGroup(_)
        | AnyRequest::OffsetFetch(_)
        | AnyRequest::OffsetCommit(_)
        | AnyRequest::TxnOffsetCommit(_)
        | AnyRequest::EndTxn(_) => true,
        _ => false,
    }
}
