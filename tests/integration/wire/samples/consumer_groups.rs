//! Joins and describes consumer groups of KIP-848.

use millstream_wire::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use millstream_wire::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;

use super::{TOPIC, call};
use crate::node::until;
use crate::wire_client::WireClient;

pub(super) fn about_consumer_groups(client: &mut WireClient) -> Vec<i16> {
    let describe = || ConsumerGroupDescribeRequest {
        group_ids: vec!["modern".into()],
        include_authorized_operations: true,
    };
    assert!(
        until(|| !client.call(&describe(), 1).groups[0].error_code.is_retriable()),
        "the group's partition is loaded"
    );
    vec![
        call(client, |_, version| ConsumerGroupHeartbeatRequest {
            group_id: "modern".into(),
            // In version 0, the coordinator chooses the id.
            member_id: if version == 0 { "" } else { "own" }.into(),
            rebalance_timeout_ms: 600_000,
            subscribed_topic_names: Some(vec![TOPIC.into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        }),
        call(client, |_, _| describe()),
    ]
}
