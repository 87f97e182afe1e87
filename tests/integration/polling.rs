//! Polls a consumer of librdkafka, and leaves out the errors that it recovers from by itself.
//!
//! Such errors also occur while the node is healthy. librdkafka 2.12 closes its bootstrap connection once it knows the
//! brokers. If it counts that connection twice, it reports that all brokers are down.

use std::time::Duration;

use rdkafka::consumer::BaseConsumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;

use crate::node::PATIENCE;

/// How long one poll waits for a record.
const POLL: Duration = Duration::from_millis(100);

/// Returns the next record or error, if one arrives within a short time.
pub(crate) fn poll(consumer: &BaseConsumer) -> Option<KafkaResult<BorrowedMessage<'_>>> {
    consumer.poll(POLL).filter(|polled| !polled.as_ref().is_err_and(is_transient))
}

/// Returns the next record or error. Fails the test if none arrives within [`PATIENCE`].
#[track_caller]
pub(crate) fn next(consumer: &BaseConsumer) -> KafkaResult<BorrowedMessage<'_>> {
    let polls = PATIENCE.as_millis() / POLL.as_millis();
    (0..polls).find_map(|_| poll(consumer)).expect("the consumer gets more")
}

fn is_transient(error: &KafkaError) -> bool {
    use RDKafkaErrorCode as Code;
    matches!(
        error,
        KafkaError::MessageConsumption(
            Code::AllBrokersDown
                | Code::BrokerTransportFailure
                | Code::OperationTimedOut
                | Code::LeaderNotAvailable
                | Code::NotLeaderForPartition
                | Code::CoordinatorLoadInProgress
                | Code::CoordinatorNotAvailable
                | Code::NotCoordinator
        )
    )
}

/// Symptom: a test failed now and then with `AllBrokersDown`. A node that is killed causes the same error for sure.
#[test]
fn a_consumer_gets_its_record_although_all_brokers_were_down() {
    use rdkafka::consumer::Consumer as _;
    use rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};

    use crate::node::{Node, Settings};
    use crate::wire_client::{WireClient, batch_of};

    let node = Node::start_with(Settings::default().with("log.retention.ms", "-1"));
    let mut client = WireClient::new(node.connect());
    client.create_topic("t", &[]);
    client.produce("t", batch_of(b"value"));
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", node.bootstrap()).set("group.id", "g").set("enable.auto.commit", "false");
    let stopped = node.kill();
    let consumer: BaseConsumer = config.create().unwrap();
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset("t", 0, Offset::Beginning).unwrap();
    consumer.assign(&assignment).unwrap();
    let _node = stopped.start();
    assert_eq!(next(&consumer).unwrap().payload(), Some(&b"value"[..]));
}
