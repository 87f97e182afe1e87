//! Replays dead letters. A node runs a replay for its callers, and a command runs it itself on another Kafka.
//!
//! **Invariant**: no header of a letter decides alone where the letter goes (`inputs.rs`).

pub mod access;
mod delivery;
mod first_place;
pub mod inputs;
pub mod letters;
mod replay;

use std::sync::Arc;

use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use millstream_api::dead_letters::{ReplayOutcome, ReplayRequest};
use millstream_client::Connector;
use tokio_util::sync::CancellationToken;

use self::access::Access;
use self::replay::Replay;
use millstream_topic_records::refusal::Refused;
use millstream_topic_records::send::RecordBytes;

/// The status and the outcome of a replay that has begun.
pub type Replied = Result<(StatusCode, ReplayOutcome), Refused>;

/// Replays letters of `topic` until none waits, the time of one request is over, or the client has left.
pub fn run_replay(
    access: Access,
    topic: &str,
    request: ReplayRequest,
    correction: Option<RecordBytes>,
    client_left: CancellationToken,
) -> BoxFuture<'_, Replied> {
    Box::pin(Replay::run(access, topic, request, correction, client_left))
}

/// Replays the dead letters of workers' pipelines in this process. The request can't have a corrected record.
pub fn replay_without_node(
    connector: Arc<dyn Connector>,
    topic: &str,
    request: ReplayRequest,
) -> BoxFuture<'_, ReplayOutcome> {
    let replied = async move {
        let access = Access::of_other_kafka(connector, topic).await?;
        run_replay(access, topic, request, None, CancellationToken::new()).await
    };
    Box::pin(async move { outcome_of(replied.await) })
}

pub fn outcome_of(replied: Replied) -> ReplayOutcome {
    match replied {
        Ok((_, outcome)) => outcome,
        Err(Refused(_, why)) => ReplayOutcome { error: Some(why), ..ReplayOutcome::default() },
    }
}
