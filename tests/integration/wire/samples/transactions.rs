//! Runs a transaction for each version of its APIs, and calls the APIs with which administrators look after
//! transactions.

use std::borrow::Cow;

use millstream_wire::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use millstream_wire::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use millstream_wire::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use millstream_wire::describe_transactions_request::DescribeTransactionsRequest;
use millstream_wire::end_txn_request::EndTxnRequest;
use millstream_wire::find_coordinator_request::FindCoordinatorRequest;
use millstream_wire::init_producer_id_request::InitProducerIdRequest;
use millstream_wire::list_transactions_request::ListTransactionsRequest;
use millstream_wire::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use millstream_wire::update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest};
use millstream_wire::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use millstream_wire::{ApiKey, Request};
use uuid::Uuid;

use super::{TOPIC, assert_no_error, call, topic_id};
use crate::wire_client::{Answer, WireClient};

/// The APIs that a transaction uses, in this order.
const STEPS: [ApiKey; 5] = [
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::EndTxn,
];
const GROUP: &str = "in-transactions";
/// The type of a key in FindCoordinator that is a transactional id.
const TRANSACTIONAL_ID: i8 = 1;

/// Calls the APIs of transactions, and returns their keys.
pub(super) fn about_transactions(client: &mut WireClient) -> Vec<i16> {
    load_coordinator(client);
    let topic_id = topic_id(client);
    let newest = STEPS.iter().map(|api| *api.versions().end()).max().expect("a transaction has steps");
    for version in 0..=newest {
        run_transaction(client, topic_id, version);
    }
    let mut called = STEPS.map(i16::from).to_vec();
    called.extend([
        call(client, |client, version| {
            // The partition does not know this producer, and gets its marker nevertheless.
            let producer = call_nearest(client, version, &init_producer(None));
            let marker = WritableTxnMarker {
                producer_id: producer.producer_id,
                producer_epoch: producer.producer_epoch,
                topics: vec![WritableTxnMarkerTopic { name: TOPIC.into(), partition_indexes: vec![0] }],
                ..Default::default()
            };
            WriteTxnMarkersRequest { markers: vec![marker] }
        }),
        call(client, |_, _| DescribeProducersRequest {
            topics: vec![TopicRequest { name: TOPIC.into(), partition_indexes: vec![0] }],
        }),
        call(client, |_, _| DescribeTransactionsRequest { transactional_ids: vec![transactional_id(0)] }),
        call(client, |_, version| ListTransactionsRequest {
            transactional_id_pattern: (version >= 2).then(|| "sampled-.*".into()),
            ..Default::default()
        }),
        call(client, |_, _| UpdateFeaturesRequest {
            feature_updates: vec![FeatureUpdateKey {
                feature: "transaction.version".into(),
                max_version_level: 2,
                ..Default::default()
            }],
            ..Default::default()
        }),
    ]);
    called
}

/// Creates the topic of the transaction coordinator, and waits until the node has loaded all its partitions.
fn load_coordinator(client: &mut WireClient) {
    let find = FindCoordinatorRequest {
        key_type: TRANSACTIONAL_ID,
        coordinator_keys: vec![transactional_id(0)],
        ..Default::default()
    };
    assert_no_error(&client.call(&find, 4), "FindCoordinator");
    while client.call(&ListTransactionsRequest::default(), 0).error_code.is_retriable() {}
}

/// Begins a transaction, adds a partition and the offsets of a group to it, and commits it.
fn run_transaction(client: &mut WireClient, topic_id: Uuid, version: i16) {
    // Without a transactional id, a producer is only idempotent.
    call_nearest(client, version, &init_producer(None));
    let id = transactional_id(version);
    let producer = call_nearest(client, version, &init_producer(Some(id.clone())));
    let (producer_id, producer_epoch) = (producer.producer_id, producer.producer_epoch);
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: id.clone(),
        producer_id,
        producer_epoch,
        verify_only: false,
        topics: vec![AddPartitionsToTxnTopic { name: TOPIC.into(), partitions: vec![0] }],
    };
    call_nearest(client, version, &add_partitions(transaction, version));
    let add_offsets = AddOffsetsToTxnRequest {
        transactional_id: id.clone(),
        producer_id,
        producer_epoch,
        group_id: GROUP.into(),
    };
    call_nearest(client, version, &add_offsets);
    let offset = TxnOffsetCommitRequestPartition { committed_offset: version.into(), ..Default::default() };
    let commit_offsets = TxnOffsetCommitRequest {
        transactional_id: id.clone(),
        group_id: GROUP.into(),
        producer_id,
        producer_epoch,
        topics: vec![TxnOffsetCommitRequestTopic { name: TOPIC.into(), topic_id, partitions: vec![offset] }],
        ..Default::default()
    };
    call_nearest(client, version, &commit_offsets);
    let end = EndTxnRequest { transactional_id: id, producer_id, producer_epoch, committed: true };
    call_nearest(client, version, &end);
}

/// Sends a request in this version, or in the nearest one that its API has, and checks that the response has no error
/// code.
fn call_nearest<R: Request<'static>>(client: &mut WireClient, version: i16, request: &R) -> Answer<R> {
    let versions = R::API_KEY.versions();
    let version = version.clamp(*versions.start(), *versions.end());
    let response = client.call(request, version);
    assert_no_error(&response, &format!("{} v{version}", R::NAME));
    response
}

/// Returns the id of the transaction that runs in this version. Each has its own, so none waits for the end of another.
fn transactional_id(version: i16) -> Cow<'static, str> {
    format!("sampled-{version}").into()
}

fn init_producer(transactional_id: Option<Cow<'static, str>>) -> InitProducerIdRequest<'static> {
    InitProducerIdRequest { transactional_id, transaction_timeout_ms: 60_000, ..Default::default() }
}

/// Returns the request with the fields of its version. From version 4 on, it has any number of transactions.
fn add_partitions(
    transaction: AddPartitionsToTxnTransaction<'static>,
    version: i16,
) -> AddPartitionsToTxnRequest<'static> {
    match version {
        ..4 => AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: transaction.transactional_id,
            v3_and_below_producer_id: transaction.producer_id,
            v3_and_below_producer_epoch: transaction.producer_epoch,
            v3_and_below_topics: transaction.topics,
            ..Default::default()
        },
        _ => AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() },
    }
}
