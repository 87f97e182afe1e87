//! Queries that brokers send each other about pipelines.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_api::error::ClusterProblem;
use millstream_api::queue::QueueOrder;
use millstream_api::state::StageId;
use millstream_api::status::NotRunning;
use millstream_base::ids::BrokerId;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::ClusterQueries;
use super::diffs::DiffQuery;
use super::logs::LogsQuery;
use super::state::{KeyQuery, ScanQuery};
use super::taps::TapQuery;
use crate::history::HistoryQuery;

#[derive(Debug, Clone, PartialEq)]
pub enum BrokerQuery {
    Stages,
    /// The pipelines that can't be started.
    NotRunning,
    /// The problems that only the broker itself knows of.
    Problems,
    /// The state of the pipeline with this name.
    Progress(String),
    /// The lines that plugins have logged.
    Logs(LogsQuery),
    /// The records that have passed a stage.
    Tap(TapQuery),
    /// The partitions of the state of these stages.
    StatePartitions(Vec<StageId>),
    /// The values of a key in the state of a stage.
    StateKey(KeyQuery),
    /// Entries of a partition of the state of a stage.
    StateScan(ScanQuery),
    /// Series of the last hour.
    History(HistoryQuery),
    /// The comparison of two versions of a plugin.
    Diff(DiffQuery),
    /// Keeps the stages of a pipeline from committing for a moment, or ends that.
    Hold((String, bool)),
    /// Passes an order to the queue of a sink.
    QueueOrder((StageId, QueueOrder)),
}

impl BrokerQuery {
    /// Returns the query's name and its argument. They never change, because brokers of other releases know them. Older
    /// releases send a query as the name of a file, so the name must not be a hash: the files of plugins have those.
    fn to_message(&self) -> (&'static str, Vec<u8>) {
        let (name, argument) = match self {
            Self::Stages => return ("stages", Vec::new()),
            Self::NotRunning => return ("not-running", Vec::new()),
            Self::Problems => return ("problems", Vec::new()),
            Self::Progress(pipeline) => ("progress", serde_json::to_vec(pipeline)),
            Self::Logs(argument) => ("logs", serde_json::to_vec(argument)),
            Self::Tap(argument) => ("tap", serde_json::to_vec(argument)),
            Self::StatePartitions(argument) => ("state-partitions", serde_json::to_vec(argument)),
            Self::StateKey(argument) => ("state-key", serde_json::to_vec(argument)),
            Self::StateScan(argument) => ("state-scan", serde_json::to_vec(argument)),
            Self::Diff(argument) => ("diff", serde_json::to_vec(argument)),
            Self::Hold(argument) => ("hold", serde_json::to_vec(argument)),
            Self::QueueOrder(argument) => ("queue-order", serde_json::to_vec(argument)),
            Self::History(argument) => ("history", serde_json::to_vec(argument)),
        };
        (name, argument.expect("arguments are texts, numbers and lists"))
    }

    /// Parses a query. Returns None for an unknown name or an invalid argument.
    pub fn parse(name: &str, argument: &[u8]) -> Option<Self> {
        match name {
            "stages" => Some(Self::Stages),
            "not-running" => Some(Self::NotRunning),
            "problems" => Some(Self::Problems),
            "progress" => serde_json::from_slice(argument).ok().map(Self::Progress),
            "logs" => serde_json::from_slice(argument).ok().map(Self::Logs),
            "tap" => serde_json::from_slice(argument).ok().map(Self::Tap),
            "state-partitions" => serde_json::from_slice(argument).ok().map(Self::StatePartitions),
            "state-key" => serde_json::from_slice(argument).ok().map(Self::StateKey),
            "state-scan" => serde_json::from_slice(argument).ok().map(Self::StateScan),
            "diff" => serde_json::from_slice(argument).ok().map(Self::Diff),
            "hold" => serde_json::from_slice(argument).ok().map(Self::Hold),
            "queue-order" => serde_json::from_slice(argument).ok().map(Self::QueueOrder),
            "history" => serde_json::from_slice(argument).ok().map(Self::History),
            _ => None,
        }
    }
}

impl ClusterQueries {
    /// Returns this node's part of the answer. Blocks on the disk if the query is about state.
    pub fn answer(&self, query: &BrokerQuery) -> serde_json::Result<Vec<u8>> {
        match query {
            BrokerQuery::Stages => serde_json::to_vec(&self.stages_with_state()),
            BrokerQuery::NotRunning => serde_json::to_vec(&self.not_running()),
            BrokerQuery::Problems => {
                let reports = self.node.inputs.reports(self.node.peers.own_id());
                let mut problems = self.node.problems.list();
                problems.extend(reports.into_iter().flat_map(|report| report.problems));
                serde_json::to_vec(&problems)
            }
            BrokerQuery::Progress(pipeline) => serde_json::to_vec(&self.run_state.progress(pipeline)),
            BrokerQuery::Logs(argument) => serde_json::to_vec(&self.own_logs(argument)),
            BrokerQuery::Tap(argument) => serde_json::to_vec(&self.read_tap(argument)),
            BrokerQuery::StatePartitions(argument) => serde_json::to_vec(&self.own_state(argument)),
            BrokerQuery::StateKey(argument) => serde_json::to_vec(&self.own_values(argument)),
            BrokerQuery::StateScan(argument) => serde_json::to_vec(&self.own_entries(argument)),
            BrokerQuery::Diff(argument) => serde_json::to_vec(&self.diffs.poll(argument)),
            BrokerQuery::Hold((pipeline, is_held)) => {
                self.node.inputs.holds.set(pipeline, *is_held);
                serde_json::to_vec(is_held)
            }
            BrokerQuery::QueueOrder((of, order)) => {
                serde_json::to_vec(&self.node.runtime.order_queue(&of.pipeline, &of.stage, order))
            }
            BrokerQuery::History(argument) => serde_json::to_vec(&self.history.lock().answer(argument)),
        }
    }

    /// Returns the answers of the other brokers that answer soon.
    pub(super) async fn query_others<T: DeserializeOwned>(&self, query: &BrokerQuery) -> Vec<(BrokerId, T)> {
        let (name, argument) = query.to_message();
        let answers = self.node.peers.query_others(name, argument).await.into_iter();
        answers.filter_map(|(id, answer)| Some((id, serde_json::from_slice(&answer).ok()?))).collect()
    }

    /// Returns the answers of this broker and of the others that answer soon, and the brokers of the cluster that did
    /// not answer.
    pub(super) async fn query_all<T: DeserializeOwned>(
        &self,
        query: &BrokerQuery,
    ) -> (Vec<(BrokerId, T)>, Vec<BrokerId>) {
        let own = self.answer(query).and_then(|own| serde_json::from_slice(&own));
        self.with_unheard(own.ok(), self.query_others(query).await)
    }

    /// Does the same for a query whose answer blocks.
    pub(super) async fn query_all_blocking<T: DeserializeOwned>(
        self: &Arc<Self>,
        query: &BrokerQuery,
    ) -> (Vec<(BrokerId, T)>, Vec<BrokerId>) {
        let (own, others) = tokio::join!(self.answer_blocking(query), self.query_others(query));
        self.with_unheard(own, others)
    }

    /// Returns the answer of one broker, which may be this one. Returns none if it does not answer soon.
    pub(super) async fn query_one<T: DeserializeOwned>(
        self: &Arc<Self>,
        broker: BrokerId,
        query: &BrokerQuery,
    ) -> Option<T> {
        if broker == self.node.peers.own_id() {
            return self.answer_blocking(query).await;
        }
        let (name, argument) = query.to_message();
        let answer = self.node.peers.query(broker, name, argument).await?;
        serde_json::from_slice(&answer).ok()
    }

    /// Returns this node's part of the answer, which is made on a thread that may block.
    async fn answer_blocking<T: DeserializeOwned>(self: &Arc<Self>, query: &BrokerQuery) -> Option<T> {
        let (own, query) = (Arc::clone(self), query.clone());
        let answer = tokio::task::spawn_blocking(move || own.answer(&query)).await;
        serde_json::from_slice(&answer.ok()?.ok()?).ok()
    }

    /// Adds this broker's answer to those of the others, and finds the brokers of the cluster that did not answer.
    fn with_unheard<T>(
        &self,
        own: Option<T>,
        others: Vec<(BrokerId, T)>,
    ) -> (Vec<(BrokerId, T)>, Vec<BrokerId>) {
        let mut answers: Vec<_> = own.map(|own| (self.node.peers.own_id(), own)).into_iter().collect();
        answers.extend(others);
        let unheard = self.node.peers.members().into_iter();
        let unheard = unheard.filter(|id| answers.iter().all(|(heard, _)| heard != id)).collect();
        (answers, unheard)
    }

    /// Keeps the stages of a pipeline from committing on all brokers that answer soon, or ends that.
    pub(crate) async fn hold_commits(&self, pipeline: &str, is_held: bool) {
        self.query_all::<IgnoredAny>(&BrokerQuery::Hold((pipeline.to_owned(), is_held))).await;
    }

    /// Passes an order to the tasks of a sink on all brokers. Returns the number of records that they have accepted.
    pub fn order_queue(&self, of: StageId, order: QueueOrder) -> BoxFuture<'_, usize> {
        Box::pin(async move {
            let (answers, _) = self.query_all::<usize>(&BrokerQuery::QueueOrder((of, order))).await;
            answers.into_iter().map(|(_, accepted)| accepted).sum()
        })
    }

    /// Returns the brokers of the cluster that don't answer soon. All releases know the query.
    pub fn silent_brokers(&self) -> BoxFuture<'_, Vec<BrokerId>> {
        Box::pin(async move { self.query_all::<IgnoredAny>(&BrokerQuery::NotRunning).await.1 })
    }

    /// Returns the pipelines that can't be started, with an entry for each broker.
    pub fn not_running_everywhere(&self) -> BoxFuture<'_, Vec<NotRunning>> {
        Box::pin(async move {
            let own = self.not_running().into_iter();
            let others = self.query_others::<Vec<NotRunning>>(&BrokerQuery::NotRunning).await;
            own.chain(others.into_iter().flat_map(|(_, theirs)| theirs)).collect()
        })
    }

    /// Returns the problems of all brokers that answer soon, each with its broker's id in front. Brokers of older
    /// releases report none.
    pub fn problems_everywhere(&self) -> BoxFuture<'_, Vec<ClusterProblem>> {
        Box::pin(async move {
            let (mut answers, _) = self.query_all::<Vec<ClusterProblem>>(&BrokerQuery::Problems).await;
            answers.sort_by_key(|(id, _)| *id);
            let mut all = Vec::new();
            for (id, problems) in answers {
                for ClusterProblem { what, remedy } in problems {
                    all.push(ClusterProblem { what: format!("broker {id}: {what}"), remedy });
                }
            }
            all
        })
    }
}

/// Merges the entries of several brokers by time. Entries of the same broker keep their order.
pub(super) fn by_time<T>(mut parts: Vec<VecDeque<T>>, time: impl Fn(&T) -> i64) -> Vec<T> {
    let mut all = Vec::with_capacity(parts.iter().map(VecDeque::len).sum());
    loop {
        let firsts = parts.iter().enumerate().filter_map(|(at, part)| Some((time(part.front()?), at)));
        let Some((_, next)) = firsts.min() else { return all };
        all.extend(parts[next].pop_front());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Brokers of older releases send these names and arguments, and know no others.
    #[test]
    fn queries_have_the_names_and_arguments_of_older_releases() {
        let logs = br#"{"pipeline":"p","stage":null,"plugin":null,"newest":5,"after":[]}"#;
        let filter = r#"{"side":null,"partition":2,"key":null,"fate":null,"value_contains":null}"#;
        let id = "00000000-0000-0000-0000-000000000001";
        let tap = format!(r#"{{"id":"{id}","pipeline":"p","stage":"s","filter":{filter}}}"#);
        let store = r#"{"of":{"pipeline":"p","stage":"s"},"store":"counts"}"#;
        let key = format!(r#"{{"store":{store},"key":"YQ=="}}"#);
        let scan = format!(r#"{{"store":{store},"partition":3,"start":"YQ==","prefix":"","at_most":9}}"#);
        let queries: [(&str, &[u8]); 8] = [
            ("stages", b""),
            ("not-running", b""),
            ("progress", b"\"p\""),
            ("logs", logs),
            ("tap", tap.as_bytes()),
            ("state-partitions", br#"[{"pipeline":"p","stage":"s"}]"#),
            ("state-key", key.as_bytes()),
            ("state-scan", scan.as_bytes()),
        ];
        for (name, argument) in queries {
            let query = BrokerQuery::parse(name, argument).unwrap();
            assert_eq!(query.to_message(), (name, argument.to_vec()));
        }
        // The hash of a plugin is not a query.
        assert_eq!(BrokerQuery::parse(&"0a".repeat(32), b""), None);
    }
}
