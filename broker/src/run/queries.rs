//! Queries between the nodes of a cluster. The broker delivers them, and knows the meaning of only one, in
//! `readings.rs`.
//!
//! Older releases have no such request. They ask for a file instead, whose name consists of the query's name and its
//! argument: `progress "orders"`. This broker answers that too, and sends it to brokers that don't know queries.

use std::collections::BTreeMap;

use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::RunningBroker;
use super::files::{AskError, AskFile, FileAnswer, USER_WAIT_MAX};
use super::peers::PeerService;
use super::readings::{RANGES_QUERY, answer_ranges};
use crate::blocking::blocking;
use crate::codec::{read, written};
use crate::ids::BrokerId;
use crate::metadata::BrokerEpoch;
use crate::peer::{Call, calls};

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Query {
    pub(super) name: String,
    #[serde(with = "serde_bytes")]
    pub(super) argument: Vec<u8>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct QueryAnswer(#[serde(with = "serde_bytes")] Vec<u8>);

calls! {
    Query -> QueryAnswer;
}

impl Query {
    fn to_file_name(&self) -> String {
        match &*self.argument {
            [] => self.name.clone(),
            argument => format!("{} {}", self.name, String::from_utf8_lossy(argument)),
        }
    }

    pub(super) fn from_file_name(file_name: &str) -> Self {
        let (name, argument) = file_name.split_once(' ').unwrap_or((file_name, ""));
        Self { name: name.to_owned(), argument: argument.as_bytes().to_vec() }
    }
}

/// Returns true if the broker does not know queries.
fn is_unknown(error: &AskError) -> bool {
    matches!(error, AskError::Peer(error) if error.is_unknown_request(Query::API_KEY))
}

/// The brokers that don't know queries, each with its epoch: after a restart, a broker may have a newer release.
#[derive(Default)]
pub(super) struct BrokersWithoutQueries(Mutex<BTreeMap<BrokerId, BrokerEpoch>>);

impl PeerService {
    pub(super) async fn answer_query(&self, body: &[u8]) -> Result<Vec<u8>, String> {
        let (Query { name, argument }, broker) = (read(body)?, self.broker()?);
        let answer = blocking(move || {
            if name == RANGES_QUERY {
                return answer_ranges(&broker, &argument);
            }
            let answer = broker.hooks.peers.answer_query(&name, &argument);
            answer.unwrap_or_else(|| Err(format!("this broker does not know the query {name}")))
        });
        written(&QueryAnswer(answer.await?))
    }
}

impl RunningBroker {
    /// Sends a query to each other broker, and returns the answers of their hooks. Brokers that do not answer soon are
    /// left out. The argument must be text, because brokers of older releases get it in the name of a file.
    pub fn query_others<'a>(
        &'a self,
        name: &'a str,
        argument: Vec<u8>,
    ) -> BoxFuture<'a, Vec<(BrokerId, Vec<u8>)>> {
        Box::pin(async move {
            let query = Query { name: name.to_owned(), argument };
            let answers =
                self.others().into_iter().map(async |id| Some((id, self.answer_of(id, &query).await?)));
            join_all(answers).await.into_iter().flatten().collect()
        })
    }

    /// Sends a query to one other broker. Returns none if it does not answer soon.
    pub fn query_broker<'a>(
        &'a self,
        id: BrokerId,
        name: &'a str,
        argument: Vec<u8>,
    ) -> BoxFuture<'a, Option<Vec<u8>>> {
        Box::pin(async move {
            let query = Query { name: name.to_owned(), argument };
            self.answer_of(id, &query).await
        })
    }

    async fn answer_of(&self, id: BrokerId, query: &Query) -> Option<Vec<u8>> {
        tokio::time::timeout(USER_WAIT_MAX, self.query(id, query)).await.ok()?.ok()
    }

    /// Sends a query in the form that the broker knows.
    async fn query(&self, id: BrokerId, query: &Query) -> Result<Vec<u8>, AskError> {
        let epoch = self.metadata().image().broker(id).map(|broker| broker.epoch).ok_or(AskError::Gone)?;
        let without_queries = &self.peers.without_queries;
        let knows_queries = without_queries.0.lock().get(&id) != Some(&epoch);
        if knows_queries {
            match self.ask(id, query).await {
                Err(error) if is_unknown(&error) => {
                    without_queries.0.lock().insert(id, epoch);
                }
                answer => return answer.map(|QueryAnswer(bytes)| bytes),
            }
        }
        let FileAnswer(bytes) = self.ask(id, &AskFile { name: query.to_file_name() }).await?;
        Ok(bytes)
    }
}
