//! A client connection inside the process: the same requests and responses, without a socket.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::api::{self, Peer, RequestError, in_memory};
use crate::broker::Broker;
use crate::write_order::Confirm;

/// A request that could not be answered; over a socket, the connection would have been closed.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct LocalError(#[from] RequestError);

#[derive(Clone)]
pub struct LocalConnection {
    broker: Arc<Broker>,
    peer: Peer,
    client_id: Arc<str>,
    /// Keeps the order of writes that wait for the cut of a backup.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl LocalConnection {
    pub(super) fn new(broker: Arc<Broker>, client_id: &str, peer: Peer) -> Self {
        Self { broker, peer, client_id: client_id.into(), turn: Arc::default() }
    }

    /// Lets the records and offsets of a transaction share a commit with its end. Their requests may then be answered
    /// before they are on disk. EndTxn is answered only when the whole transaction is on disk, so the client must rely
    /// on nothing before that.
    #[must_use]
    pub fn sharing_commits(mut self) -> Self {
        self.peer.in_transactions = Confirm::Queued;
        self
    }

    /// The client id in its request headers.
    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    /// Answers one request, which has its header, but not the length in front of it. The response is in chunks and
    /// begins with its length. There is none for a Produce with acks=0.
    pub fn call(&self, request: Bytes) -> BoxFuture<'_, Result<Option<Vec<Bytes>>, LocalError>> {
        Box::pin(async move {
            if self.peer.mute.is_used() {
                self.peer.mute.over().await;
            }
            let mut turn = None;
            if api::is_write(&request) {
                turn = Some(tokio::task::unconstrained(self.turn.lock()).await);
                self.broker.writes.pass().await;
            }
            let begun = api::begin(&self.broker, &self.peer, request, true)?;
            drop(turn);
            Ok(begun.outcome.await?.map(in_memory))
        })
    }
}
