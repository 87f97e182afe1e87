//! Lists the transactional ids that a broker coordinates.

use millstream_wire::ApiKey;
use millstream_wire::list_transactions_request::ListTransactionsRequest;

use super::cluster::Cluster;
use super::error::{ClientError, check};
use super::transport::Connector;

/// Returns each transactional id with its present producer id.
pub(crate) async fn transactional_ids<C: Connector>(
    cluster: &Cluster<C>,
    broker: i32,
) -> Result<Vec<(String, i64)>, ClientError> {
    let request = ListTransactionsRequest::default();
    let answer = cluster.call_broker(broker, &request, |response, _| {
        check(ApiKey::ListTransactions, response.error_code)?;
        let listed = response.transaction_states.into_iter();
        Ok(listed.map(|found| (found.transactional_id.into_owned(), found.producer_id)).collect())
    });
    answer.await?
}
