//! Lists the transactional ids that a broker coordinates, and the producers of its partitions.

use futures_util::future::BoxFuture;
use millstream_wire::ApiKey;
use millstream_wire::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use millstream_wire::list_transactions_request::ListTransactionsRequest;

use super::cluster::Cluster;
use super::error::{ClientError, check};

/// Returns each transactional id with its present producer id.
pub fn transactional_ids(
    cluster: &Cluster,
    broker: i32,
) -> BoxFuture<'_, Result<Vec<(String, i64)>, ClientError>> {
    Box::pin(async move {
        let request = ListTransactionsRequest::default();
        let answer = cluster.call_broker(broker, &request, |response, _| {
            check(ApiKey::ListTransactions, response.error_code)?;
            let listed = response.transaction_states.into_iter();
            Ok(listed.map(|found| (found.transactional_id.into_owned(), found.producer_id)).collect())
        });
        answer.await?
    })
}

/// Returns the ids of the producers that have written to a topic. It leaves out the partitions that the broker does not
/// describe, as it does with those that others lead.
pub fn producer_ids<'a>(
    cluster: &'a Cluster,
    broker: i32,
    topic: &'a str,
    partitions: Vec<i32>,
) -> BoxFuture<'a, Result<Vec<i64>, ClientError>> {
    Box::pin(async move {
        let topics = vec![TopicRequest { name: topic.into(), partition_indexes: partitions }];
        let request = DescribeProducersRequest { topics };
        let answer = cluster.call_broker(broker, &request, |response, _| {
            let partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
            partitions.flat_map(|of| of.active_producers).map(|producer| producer.producer_id).collect()
        });
        Ok(answer.await?)
    })
}
