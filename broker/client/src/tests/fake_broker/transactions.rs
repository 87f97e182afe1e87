//! The transactions of the fake cluster. Each has an epoch of its own (KIP-890), except in Kafka 3.

use std::collections::{BTreeMap, BTreeSet};

use millstream_record::RecordBatch;
use millstream_wire::ErrorCode;
use millstream_wire::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use millstream_wire::add_offsets_to_txn_response::AddOffsetsToTxnResponse;
use millstream_wire::add_partitions_to_txn_request::AddPartitionsToTxnRequest;
use millstream_wire::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnTopicResult,
};
use millstream_wire::end_txn_request::EndTxnRequest;
use millstream_wire::end_txn_response::EndTxnResponse;
use millstream_wire::init_producer_id_request::InitProducerIdRequest;
use millstream_wire::init_producer_id_response::InitProducerIdResponse;
use millstream_wire::txn_offset_commit_request::TxnOffsetCommitRequest;
use millstream_wire::txn_offset_commit_response::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};

use super::state::State;

/// The id and the epoch of a producer.
type Producer = (i64, i16);

const NO_PRODUCER: Producer = (-1, -1);

#[derive(Default)]
pub(super) struct TransactionalId {
    producer: Producer,
    /// The producer before its last transaction has ended, and whether that was committed. None if another client had
    /// that producer.
    previous: Option<(Producer, bool)>,
    is_open: bool,
    has_group: bool,
    partitions: BTreeSet<(String, usize)>,
    /// The offsets that count if the transaction commits.
    offsets: BTreeMap<(String, i32), i64>,
}

impl TransactionalId {
    pub(super) fn has_offsets(&self) -> bool {
        !self.offsets.is_empty()
    }
}

impl State {
    pub(super) fn init_producer_id(
        &mut self,
        request: &InitProducerIdRequest<'_>,
        code: ErrorCode,
    ) -> InitProducerIdResponse {
        let initialized = match &request.transactional_id {
            _ if code.is_error() => Err(code),
            // No transaction begins until all brokers know them.
            Some(_) if !self.outdated.is_empty() => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
            Some(id) => self.init_transactional(id, (request.producer_id, request.producer_epoch)),
            None => Ok(self.new_producer()),
        };
        match initialized {
            Ok((producer_id, producer_epoch)) => {
                InitProducerIdResponse { producer_id, producer_epoch, ..Default::default() }
            }
            Err(error_code) => InitProducerIdResponse { error_code, ..Default::default() },
        }
    }

    fn new_producer(&mut self) -> Producer {
        self.producers += 1;
        (self.producers, 0)
    }

    /// Aborts the transaction that may be open, and raises the epoch.
    fn init_transactional(&mut self, id: &str, current: Producer) -> Result<Producer, ErrorCode> {
        self.requests.push(format!("InitProducerId {}.{}", current.0, current.1));
        let Some(known) = self.transactions.get(id) else {
            let producer = self.new_producer();
            self.transactions.insert(id.to_owned(), TransactionalId { producer, ..Default::default() });
            return Ok(producer);
        };
        if known.previous.is_some_and(|(previous, _)| previous == current) && !self.is_kafka_3 {
            return Ok(known.producer);
        }
        if current != NO_PRODUCER && current != known.producer {
            return Err(ErrorCode::PRODUCER_FENCED);
        }
        // Apache Kafka fences the producer whose transaction it has to abort here.
        let is_fenced = self.is_kafka_3 && known.is_open && current != NO_PRODUCER;
        self.end(id, false);
        let known = self.transactions.get_mut(id).unwrap();
        if self.is_kafka_3 {
            (known.producer.1, known.previous) = (known.producer.1 + 1, None);
        }
        if is_fenced {
            return Err(ErrorCode::PRODUCER_FENCED);
        }
        known.previous = known.previous.filter(|_| current != NO_PRODUCER);
        Ok(known.producer)
    }

    /// Adds a partition to the transaction of a batch. Returns an error if the batch belongs to an earlier one.
    pub(super) fn produce_in(
        &mut self,
        id: &str,
        batch: &RecordBatch<'_>,
        partition: (String, usize),
    ) -> Option<ErrorCode> {
        let known = self.transactions.get_mut(id).unwrap();
        if known.producer != (batch.producer_id(), batch.producer_epoch()) {
            return Some(ErrorCode::INVALID_PRODUCER_EPOCH);
        }
        assert!(!self.is_kafka_3 || known.partitions.contains(&partition), "{partition:?} was not added");
        known.is_open = true;
        known.partitions.insert(partition);
        None
    }

    pub(super) fn add_partitions(
        &mut self,
        request: &AddPartitionsToTxnRequest<'_>,
        code: ErrorCode,
    ) -> AddPartitionsToTxnResponse<'static> {
        let known = self.transactions.get_mut(&*request.v3_and_below_transactional_id).unwrap();
        let mut results = Vec::new();
        for topic in &request.v3_and_below_topics {
            for &partition_index in &topic.partitions {
                if !code.is_error() {
                    known.is_open = true;
                    known.partitions.insert((topic.name.to_string(), partition_index.try_into().unwrap()));
                }
                let result =
                    AddPartitionsToTxnPartitionResult { partition_index, partition_error_code: code };
                results.push(AddPartitionsToTxnTopicResult {
                    name: topic.name.to_string().into(),
                    results_by_partition: vec![result],
                });
            }
        }
        AddPartitionsToTxnResponse { results_by_topic_v3_and_below: results, ..Default::default() }
    }

    pub(super) fn add_offsets(
        &mut self,
        request: &AddOffsetsToTxnRequest<'_>,
        error_code: ErrorCode,
    ) -> AddOffsetsToTxnResponse {
        if !error_code.is_error() {
            let known = self.transactions.get_mut(&*request.transactional_id).unwrap();
            (known.is_open, known.has_group) = (true, true);
        }
        AddOffsetsToTxnResponse { error_code, ..Default::default() }
    }

    pub(super) fn txn_offset_commit(
        &mut self,
        request: &TxnOffsetCommitRequest<'_>,
        code: ErrorCode,
    ) -> TxnOffsetCommitResponse<'static> {
        let (id, generation) = (&*request.transactional_id, request.generation_id_or_member_epoch);
        let is_current = self.transactions[id].producer == (request.producer_id, request.producer_epoch);
        let code = if is_current || code.is_error() { code } else { ErrorCode::INVALID_PRODUCER_EPOCH };
        assert!(!self.is_kafka_3 || self.transactions[id].has_group, "the group was not added");
        let mut topics = Vec::new();
        for topic in &request.topics {
            let name = self.named(&topic.name, topic.topic_id);
            let error_code = if name.is_some() { code } else { ErrorCode::UNKNOWN_TOPIC_ID };
            let name = name.unwrap_or_default();
            let mut partitions = Vec::new();
            for partition in &topic.partitions {
                let (partition_index, offset) = (partition.partition_index, partition.committed_offset);
                self.requests
                    .push(format!("TxnOffsetCommit {name}-{partition_index} {offset} by {generation}"));
                if !error_code.is_error() {
                    let known = self.transactions.get_mut(id).unwrap();
                    known.is_open = true;
                    known.offsets.insert((name.clone(), partition_index), offset);
                }
                partitions.push(TxnOffsetCommitResponsePartition { partition_index, error_code });
            }
            let topic_id = topic.topic_id;
            topics.push(TxnOffsetCommitResponseTopic { name: name.into(), topic_id, partitions });
        }
        TxnOffsetCommitResponse { topics, ..Default::default() }
    }

    pub(super) fn end_txn(&mut self, request: &EndTxnRequest<'_>, code: ErrorCode) -> EndTxnResponse {
        let (id, producer) = (&*request.transactional_id, (request.producer_id, request.producer_epoch));
        let what = if request.committed { "commit" } else { "abort" };
        self.requests.push(format!("EndTxn {}.{} {what}", producer.0, producer.1));
        let known = &self.transactions[id];
        let is_repeated = !known.is_open && known.previous == Some((producer, request.committed));
        let error_code = match (known.producer == producer, known.is_open) {
            _ if code.is_error() => code,
            _ if is_repeated => ErrorCode::NONE,
            (true, true) => {
                self.end(id, request.committed);
                ErrorCode::NONE
            }
            (true, false) => ErrorCode::INVALID_TXN_STATE,
            (false, _) => ErrorCode::PRODUCER_FENCED,
        };
        let (producer_id, producer_epoch) = self.transactions[id].producer;
        EndTxnResponse { error_code, producer_id, producer_epoch, ..Default::default() }
    }

    fn end(&mut self, id: &str, committed: bool) {
        let known = self.transactions.get_mut(id).unwrap();
        let producer = known.producer;
        (known.previous, known.is_open) = (Some((producer, committed)), false);
        known.has_group = false;
        known.producer.1 += i16::from(!self.is_kafka_3);
        let (partitions, offsets) =
            (std::mem::take(&mut known.partitions), std::mem::take(&mut known.offsets));
        for (topic, partition) in partitions {
            self.log(&topic, partition).end_transaction(producer.0, producer.1 + 1, committed);
        }
        if committed {
            self.committed.extend(offsets);
        }
    }
}
