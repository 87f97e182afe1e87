//! Copies files between brokers. A plugin that runs on all brokers must be on the disks of all of them.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};

use super::RunningBroker;
use super::peers::PeerService;
use super::queries::Query;
use crate::blocking::blocking;
use crate::codec::{read, written};
use crate::ids::BrokerId;
use crate::peer::{Call, PeerError, calls};

/// Longest wait for a broker's response. A file that was not copied by then is copied later.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(20);
/// Longest wait for a response while a user waits for the result.
pub(super) const USER_WAIT_MAX: Duration = Duration::from_secs(2);

/// The reason why a broker has not answered a request.
#[derive(Debug, thiserror::Error)]
pub(super) enum AskError {
    #[error("its address is not known")]
    NoAddress,
    #[error("no answer")]
    NoAnswer,
    #[error("it is not alive any more")]
    Gone,
    #[error(transparent)]
    Peer(#[from] PeerError),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct AskFile {
    pub(super) name: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FileAnswer(#[serde(with = "serde_bytes")] pub(super) Vec<u8>);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct KeepFile {
    name: String,
    #[serde(with = "serde_bytes")]
    bytes: Vec<u8>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FileKept;

calls! {
    AskFile -> FileAnswer;
    KeepFile -> FileKept;
}

impl PeerService {
    pub(super) async fn give_file(&self, body: &[u8]) -> Result<Vec<u8>, String> {
        let (AskFile { name }, broker) = (read(body)?, self.broker()?);
        let found = blocking(move || {
            // Brokers of older releases ask for a file when they have a query.
            let Query { name: query, argument } = Query::from_file_name(&name);
            let answer = broker.hooks.peers.answer_query(&query, &argument);
            answer.unwrap_or_else(|| broker.hooks.peers.read_file(&name))
        });
        written(&FileAnswer(found.await?))
    }

    pub(super) async fn keep_file(&self, body: &[u8]) -> Result<Vec<u8>, String> {
        let (KeepFile { name, bytes }, broker) = (read(body)?, self.broker()?);
        blocking(move || broker.hooks.peers.keep_file(&name, &bytes)).await?;
        written(&FileKept)
    }
}

impl RunningBroker {
    /// Fetches a file from another broker of the cluster. The error has the reasons why no broker has sent it.
    pub fn fetch_file<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<u8>, String>> {
        Box::pin(async move {
            let mut reasons = Vec::new();
            for broker in self.others() {
                match self.ask(broker, &AskFile { name: name.to_owned() }).await {
                    Ok(FileAnswer(bytes)) => return Ok(bytes),
                    Err(error) => reasons.push(format!("broker {broker}: {error}")),
                }
            }
            match reasons.is_empty() {
                true => Err("no other broker is alive".to_owned()),
                false => Err(reasons.join("; ")),
            }
        })
    }

    /// Sends a file to all other brokers that are alive. Returns the brokers that did not store it, with the reasons.
    pub fn share_file<'a>(
        &'a self,
        name: &'a str,
        bytes: &'a [u8],
    ) -> BoxFuture<'a, Vec<(BrokerId, String)>> {
        Box::pin(async move {
            let file = KeepFile { name: name.to_owned(), bytes: bytes.to_vec() };
            let kept = self.others().into_iter().map(async |id| (id, self.ask(id, &file).await));
            let kept = join_all(kept).await.into_iter();
            kept.filter_map(|(id, kept)| kept.err().map(|error| (id, error.to_string()))).collect()
        })
    }

    pub(super) fn others(&self) -> Vec<BrokerId> {
        let image = self.metadata().image();
        let own = self.metadata().node_id();
        image.alive_brokers().map(|broker| broker.id).filter(|id| *id != own).collect()
    }

    /// Sends a request, and waits for the response while the other broker is alive. A longer wait could block other
    /// changes.
    pub(super) async fn ask<C: Call>(&self, broker: BrokerId, call: &C) -> Result<C::Response, AskError> {
        let address = self.metadata().address_of(broker).ok_or(AskError::NoAddress)?;
        let answer = tokio::time::timeout(ANSWER_TIME_MAX, self.metadata().ask(&address, call));
        tokio::select! {
            biased;
            answer = answer => Ok(answer.map_err(|_| AskError::NoAnswer)??),
            () = self.metadata().until_gone(broker) => Err(AskError::Gone),
        }
    }
}
