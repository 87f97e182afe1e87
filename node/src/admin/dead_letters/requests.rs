//! The ways in which a replay is requested: on the admin listener, or on a Kafka listener.
//!
//! | task | owner | ends when |
//! | --- | --- | --- |
//! | one for each replay, so that it commits even if its client leaves | the node's `Permits` | its chunk is committed, and its time is over, its client has left, or no letter waits |

use std::net::IpAddr;

use axum::Json;
use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use millstream_api::dead_letters::{ReplayOutcome, ReplayRequest};
use millstream_broker::ids::Principal;
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_dead_letters::{Replied, outcome_of, run_replay};
use millstream_topic_records::send::RecordBytes;
use tokio_util::sync::CancellationToken;

use super::access::access_of;
use crate::admin::extract::{JsonBody, Path};
use crate::admin::gate::{Caller, Login};
use crate::admin::parts::AdminParts;
use crate::admin::records::record_bytes;
use crate::admin::records::schemas::RecordSchemas;
use crate::admin::{Refused, refused};

pub(in crate::admin) async fn replay(
    node: AdminParts,
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<ReplayRequest>,
) -> Result<(StatusCode, Json<ReplayOutcome>), Refused> {
    let (status, outcome) = replay_on_node(&node, &caller, &name, request).await?;
    Ok((status, Json(outcome)))
}

pub(crate) async fn replay_for_kafka_client(
    node: &AdminParts,
    client: Principal,
    address: IpAddr,
    topic: &str,
    request: ReplayRequest,
) -> ReplayOutcome {
    let is_change = !request.dry_run;
    // The Kafka listener has checked the login, which lasts for this one request.
    let caller = Caller { host: node.broker.clone(), login: Login::Certificate(client.clone()), address };
    let outcome = outcome_of(replay_on_node(node, &caller, topic, request).await);
    if is_change && (!outcome.to.is_empty() || outcome.dismissed > 0) {
        let ReplayOutcome { to, dismissed, .. } = &outcome;
        tracing::info!(target: "millstream::audit", principal = client.as_str(), %address, topic, ?to, dismissed, "replayed dead letters");
    }
    outcome
}

fn replay_on_node<'a>(
    node: &'a AdminParts,
    caller: &'a Caller,
    topic: &'a str,
    request: ReplayRequest,
) -> BoxFuture<'a, Replied> {
    Box::pin(async move {
        caller.require_named(&[(Operation::Read, Resource::Topic(topic))])?;
        let _place = node.permits.replays.take(caller.team().as_ref()).await;
        let correction = correction_of(&request, RecordSchemas::new(node, caller)).await?;
        let access = access_of(node, caller, topic).await?;
        let name = topic.to_owned();
        let client_left = CancellationToken::new();
        let _unless_dropped = client_left.clone().drop_guard();
        let task = node
            .permits
            .tasks
            .spawn(async move { run_replay(access, &name, request, correction, client_left).await });
        task.await?
    })
}

/// Returns the corrected record of a request, encoded if it names a schema.
async fn correction_of(
    request: &ReplayRequest,
    schemas: RecordSchemas,
) -> Result<Option<RecordBytes>, Refused> {
    let Some(record) = &request.record else { return Ok(None) };
    let invalid = |why| refused(StatusCode::BAD_REQUEST, format!("the record is invalid: {why}"));
    let mut record = record_bytes(record).map_err(invalid)?;
    let encoded = tokio::task::spawn_blocking(move || {
        schemas.encode(None, std::slice::from_mut(&mut record)).map(|()| Some(record))
    });
    encoded.await?
}
