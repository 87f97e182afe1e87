//! The open transactions of partitions, as their leaders know them.

use std::collections::BTreeMap;

use millstream_wire::ErrorCode;
use millstream_wire::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use millstream_wire::describe_producers_response::{DescribeProducersResponse, ProducerState};
use serde::Serialize;

use super::brokers::Brokers;
use crate::kafka::queries::TopicPartition;
use crate::terminal::failure::Failure;

const VERSION: i16 = 0;

/// The part of an open transaction that is in one partition.
#[derive(Debug, Serialize)]
pub(super) struct OpenTransaction {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) start_offset: i64,
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i32,
    /// The epoch of the coordinator that has ended the producer's previous transaction here; -1 if there was none.
    pub(super) coordinator_epoch: i32,
    /// The time of the producer's last record, in milliseconds since 1970.
    pub(super) last_timestamp_ms: i64,
}

/// The open transactions in some partitions.
#[derive(Debug, Default)]
pub(super) struct OpenTransactions {
    pub(super) found: Vec<OpenTransaction>,
    /// Topics with partitions whose producers the leader does not tell, and the reason.
    pub(super) refused: BTreeMap<String, ErrorCode>,
}

impl OpenTransactions {
    /// Asks the leader of these partitions.
    pub(super) fn find(
        brokers: &Brokers<'_>,
        leader: i32,
        partitions: &[TopicPartition],
    ) -> Result<Self, Failure> {
        let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in partitions {
            by_topic.entry(topic).or_default().push(*partition);
        }
        let topics = by_topic.into_iter();
        let topics =
            topics.map(|(name, partition_indexes)| TopicRequest { name: name.into(), partition_indexes });
        let request = DescribeProducersRequest { topics: topics.collect() };
        brokers.call(leader, &request, VERSION, |response| Some(Self::of(&response)))
    }

    fn of(response: &DescribeProducersResponse<'_>) -> Self {
        let mut all = Self::default();
        for topic in &response.topics {
            for partition in &topic.partitions {
                if partition.error_code.is_error() {
                    all.refused.insert(topic.name.to_string(), partition.error_code);
                }
                // Producers without an open transaction have the offset -1.
                let open = partition
                    .active_producers
                    .iter()
                    .filter(|producer| producer.current_txn_start_offset >= 0);
                all.found.extend(open.map(|producer: &ProducerState| OpenTransaction {
                    topic: topic.name.to_string(),
                    partition: partition.partition_index,
                    start_offset: producer.current_txn_start_offset,
                    producer_id: producer.producer_id,
                    producer_epoch: producer.producer_epoch,
                    coordinator_epoch: producer.coordinator_epoch,
                    last_timestamp_ms: producer.last_timestamp,
                }));
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use millstream_wire::describe_producers_response::{PartitionResponse, TopicResponse};

    use super::*;

    #[test]
    fn only_producers_with_a_start_offset_have_an_open_transaction() {
        let producer = |producer_id, current_txn_start_offset| ProducerState {
            producer_id,
            current_txn_start_offset,
            ..Default::default()
        };
        let partition = |partition_index, active_producers| PartitionResponse {
            partition_index,
            active_producers,
            ..Default::default()
        };
        let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        let topic = |name: &'static str, partitions| TopicResponse { name: name.into(), partitions };
        let topics = vec![
            topic("orders", vec![partition(3, vec![producer(1, -1), producer(2, 0), producer(3, 70)])]),
            topic("secret", vec![PartitionResponse { error_code: denied, ..partition(0, Vec::new()) }]),
        ];
        let all = OpenTransactions::of(&DescribeProducersResponse { topics, ..Default::default() });
        let found = all.found.iter().map(|open| (open.partition, open.producer_id, open.start_offset));
        assert_eq!(found.collect::<Vec<_>>(), [(3, 2, 0), (3, 3, 70)]);
        assert_eq!(all.refused, BTreeMap::from([("secret".to_owned(), denied)]));
    }
}
