//! Collects the problems that only each broker itself knows of, for `status` and `cluster status`.

use futures_util::future::BoxFuture;
use millstream_api::error::ClusterProblem;

use super::{BrokerQuery, ClusterQueries};

impl ClusterQueries {
    /// Returns the problems of all brokers that answer soon, each with its broker's id in front. Brokers of older
    /// releases report none.
    pub fn problems_everywhere(&self) -> BoxFuture<'_, Vec<ClusterProblem>> {
        Box::pin(async move {
            let (mut answers, _) = self.query_all::<Vec<ClusterProblem>>(&BrokerQuery::Problems).await;
            answers.sort_by_key(|(id, _)| *id);
            let mut all = Vec::new();
            for (id, problems) in answers {
                let named = |ClusterProblem { what, remedy }| ClusterProblem {
                    what: format!("broker {id}: {what}"),
                    remedy,
                };
                all.extend(problems.into_iter().map(named));
            }
            all
        })
    }
}
