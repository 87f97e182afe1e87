//! Lists the transactional ids that a broker coordinates.

use futures_util::future::BoxFuture;
use millstream_wire::ApiKey;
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
