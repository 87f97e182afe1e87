//! Polls a consumer of librdkafka. The caller gets every error.

use std::time::Duration;

use rdkafka::consumer::BaseConsumer;
use rdkafka::error::KafkaResult;
use rdkafka::message::BorrowedMessage;

use crate::node::patience;

/// How long one poll waits for a record.
const POLL: Duration = Duration::from_millis(100);

/// Returns the next record or error, if one arrives within a short time.
pub(crate) fn poll(consumer: &BaseConsumer) -> Option<KafkaResult<BorrowedMessage<'_>>> {
    consumer.poll(POLL)
}

/// Returns the next record or error. Fails the test if none arrives within the [`patience`]. One long poll would not do: it also
/// ends at other events, such as a rebalance.
#[track_caller]
pub(crate) fn next(consumer: &BaseConsumer) -> KafkaResult<BorrowedMessage<'_>> {
    let polls = patience().as_millis() / POLL.as_millis();
    (0..polls).find_map(|_| poll(consumer)).expect("the consumer gets more")
}
