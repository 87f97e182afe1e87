//! Quotas of clients. The node answers a client that exceeds its quota and tells it how long to wait. For that time, it
//! reads no more requests from the client.

use std::io::ErrorKind;
use std::time::Duration;

use millstream_wire::ErrorCode;
use millstream_wire::alter_client_quotas_request::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use millstream_wire::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use millstream_wire::fetch_request::FetchRequest;
use millstream_wire::metadata_request::MetadataRequest;
use millstream_wire::produce_request::ProduceRequest;

use super::{FETCH_BY_NAME, Node, Settings, client, fetch_request};
use crate::node::patience;
use crate::wire_client::{ACKS_ALL, PRODUCE_BY_NAME, WireClient, batch_of, produce_request};

/// Far less than the throttle times of these tests, which are two seconds.
const MOMENT: Duration = Duration::from_millis(200);
const RATE: f64 = 10_000.0;
/// The bytes of three seconds at [`RATE`]. With two windows of a second, those of one second are free.
const THREE_SECONDS_BYTES: usize = 30_000;

/// Returns a node on which each client id has this quota.
fn start(quota: &'static str, limit: f64) -> Node {
    let settings = Settings::default()
        .with("log.retention.ms", "-1")
        .with("quota.window.num", "2")
        .with("controller.quota.window.num", "1");
    let node = Node::start_with(settings);
    let entity = vec![EntityData { entity_type: "client-id".into(), entity_name: None }];
    let ops = vec![OpData { key: quota.into(), value: limit, remove: false }];
    let request = AlterClientQuotasRequest { entries: vec![EntryData { entity, ops }], validate_only: false };
    let response = client(&node).call(&request, 1);
    assert_eq!(response.entries[0].error_code, ErrorCode::NONE, "{response:?}");
    node
}

/// Checks that a client is throttled for about two seconds, and that its next request waits.
fn check_muted(client: &mut WireClient, throttle_time_ms: i32) {
    assert!((1_500..=2_500).contains(&throttle_time_ms), "{throttle_time_ms} ms");
    let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    let metadata = client.send(&request, 9);
    client.stream.set_read_timeout(Some(MOMENT)).expect("a valid timeout");
    let early = client.stream.peek(&mut [0]).expect_err("nothing has come yet");
    assert!(matches!(early.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut), "{early}");
    client.stream.set_read_timeout(Some(patience())).expect("a valid timeout");
    assert_eq!(client.receive::<MetadataRequest<'_>>(metadata, 9).throttle_time_ms, 0);
}

#[test]
fn a_producer_over_its_quota_waits() {
    let node = start("producer_byte_rate", RATE);
    let mut client = client(&node);
    client.create_topic("limited", &[]);
    let request = produce_request("limited", 0, ACKS_ALL, batch_of(&vec![7; THREE_SECONDS_BYTES]));
    let sent = client.send(&request, PRODUCE_BY_NAME);
    let response = client.receive::<ProduceRequest<'_>>(sent, PRODUCE_BY_NAME);
    assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
    check_muted(&mut client, response.throttle_time_ms);
}

#[test]
fn a_consumer_over_its_quota_gets_its_records_and_waits() {
    let node = start("consumer_byte_rate", RATE);
    let mut client = client(&node);
    client.create_topic("limited", &[]);
    assert_eq!(
        client.produce("limited", batch_of(&vec![7; THREE_SECONDS_BYTES])).error_code,
        ErrorCode::NONE
    );
    let sent = client.send(&fetch_request("limited", 0, 0, 5_000), FETCH_BY_NAME);
    let response = client.receive::<FetchRequest<'_>>(sent, FETCH_BY_NAME);
    assert!(response.responses[0].partitions[0].records.is_some());
    check_muted(&mut client, response.throttle_time_ms);
}

#[test]
fn topics_beyond_the_quota_are_refused() {
    let node = start("controller_mutation_rate", 0.25);
    let mut client = client(&node);
    let mut create = |name: &'static str, num_partitions| {
        let topic =
            CreatableTopic { name: name.into(), num_partitions, replication_factor: 1, ..Default::default() };
        let response = client.call(&CreateTopicsRequest { topics: vec![topic], ..Default::default() }, 7);
        (response.topics[0].error_code, response.throttle_time_ms)
    };
    assert_eq!(create("large", 30), (ErrorCode::NONE, 0), "it may exceed the quota once");
    let (error_code, throttle_time_ms) = create("next", 1);
    assert_eq!(error_code, ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    assert!((1..=120_000).contains(&throttle_time_ms), "{throttle_time_ms} ms");
}
