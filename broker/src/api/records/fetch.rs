//! Fetch: returns whole batches from each partition, in the request's order. Waits for `min_bytes` like Kafka's
//! DelayedFetch.
//!
//! ```text
//! request -> session -> wanted partitions -> queue -> read -> response
//!                               ^                      |
//!                               +-- wait for changes --+  until there are enough bytes
//! ```
//!
//! Followers serve consumers, too (KIP-392). The leader names the follower that a consumer should read from, if one is
//! in the consumer's rack.
//!
//! A fetch of a view reads the view's source. Positions, bounds and waits are those of the source, and so are the bytes
//! that count for `min_bytes`, and the aborted transactions. Only the batches are those that the view's hook returns.

mod partition_queue;
mod preferred_replica;
mod read;
mod respond;
mod session;
mod topic;
mod wanted;

use std::time::Duration;

use millstream_wire::fetch_request::FetchRequest;
use millstream_wire::fetch_response::FetchResponse;
use tokio::time::Instant;

use self::read::{Pass, read_leased};
use self::respond::respond;
pub(crate) use self::session::ConnectionSession;
use self::session::{FINAL_EPOCH, FetchSession};
use self::topic::TOPIC_ID_VERSION;
use self::wanted::WantedPartitions;
use crate::api::{Needs, RequestContext};
use crate::config::BrokerConfig;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Read, ResourceType::Topic)];

/// Most bytes of a fetch of views. Such a fetch holds its memory while hooks run, so there must be room for many.
const VIEW_FETCH_BYTES_MAX: usize = 1024 * 1024;
/// Time between two checks whether a view is ready, or the cache has room for tiered records.
const UNREADY_INTERVAL: Duration = Duration::from_millis(100);

/// The limits of a request.
struct Limits {
    bytes_max: usize,
    min_bytes: usize,
    deadline: Instant,
}

impl Limits {
    fn of(config: &BrokerConfig, request: &FetchRequest<'_>) -> Self {
        let wait_ms = request.max_wait_ms.clamp(0, config.fetch_max_wait_ms);
        Self {
            bytes_max: usize::try_from(request.max_bytes).unwrap_or(0).min(config.fetch_max_bytes as usize),
            min_bytes: usize::try_from(request.min_bytes).unwrap_or(0),
            deadline: Instant::now() + Duration::from_millis(wait_ms as u64),
        }
    }
}

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: FetchRequest<'_>,
) -> FetchResponse<'static> {
    let mut session = match begin(context, &request) {
        Ok(session) => session,
        Err(refusal) => return refusal,
    };
    let limits = Limits::of(&context.broker.config, &request);
    let has_session = request.session_epoch != FINAL_EPOCH;
    session.wanted.update(context, request);
    let pass = read(context, &mut session.wanted, &limits).await;
    let is_incremental = session.is_known();
    let response = respond(context, &mut session.wanted, pass, is_incremental);
    match has_session {
        true => FetchResponse { session_id: keep(context, session), ..response },
        false => response,
    }
}

/// Returns no records, because the client is over its quota. Its session goes on: its next fetch has the next epoch.
pub(in crate::api) fn throttled(
    context: &RequestContext,
    request: FetchRequest<'_>,
) -> FetchResponse<'static> {
    match begin(context, &request) {
        Ok(mut session) if session.is_known() => {
            session.wanted.update(context, request);
            FetchResponse { session_id: keep(context, session), ..Default::default() }
        }
        Ok(_) => FetchResponse::default(),
        Err(refusal) => refusal,
    }
}

fn begin(
    context: &RequestContext,
    request: &FetchRequest<'_>,
) -> Result<FetchSession, FetchResponse<'static>> {
    let has_topic_ids = context.version >= TOPIC_ID_VERSION;
    let connection = &context.peer.fetch_session;
    connection.begin(request.session_id, request.session_epoch, has_topic_ids).map_err(|error_code| {
        context.count_error(error_code);
        FetchResponse { error_code, ..Default::default() }
    })
}

/// Keeps the session for the client's next fetch, and returns its id.
fn keep(context: &RequestContext, session: FetchSession) -> i32 {
    context.peer.fetch_session.keep(session, &context.broker.fetch_sessions, context.broker.clock.monotonic())
}

/// Reads until there are enough bytes, or until the client has waited for long enough.
async fn read(context: &RequestContext, wanted: &mut WantedPartitions, limits: &Limits) -> Pass {
    let broker = &context.broker;
    loop {
        // Registered before the pass, so that the wait sees a change during the pass.
        wanted.watch();
        let downloaded = broker.tiering.downloaded();
        let has_views = wanted.queue.queued().any(|(_, wanted)| wanted.topic.view.is_some());
        let (budget, bytes_max) = match has_views {
            true => (&broker.view_response_budget, limits.bytes_max.min(VIEW_FETCH_BYTES_MAX)),
            false => (&broker.response_budget, limits.bytes_max),
        };
        let (pass, lease) = read_leased(context, budget, wanted, bytes_max).await;
        if pass.urgent
            || pass.stored_bytes >= limits.min_bytes.min(bytes_max)
            || wanted.queue.len() == 0
            || broker.stopping.is_cancelled()
            || Instant::now() >= limits.deadline
        {
            return pass.leased(lease);
        }
        let has_unready = pass.has_unready;
        let look_again = match has_unready {
            true => limits.deadline.min(Instant::now() + UNREADY_INTERVAL),
            false => limits.deadline,
        };
        for (number, read) in &pass.reads {
            wanted.queue.keep_waiting(*number, read.outcome);
        }
        drop((lease, pass));
        tokio::select! {
            () = wanted.changed() => {}
            () = downloaded, if has_unready => {}
            () = tokio::time::sleep_until(look_again) => {}
            () = broker.stopping.cancelled() => {}
        }
        // The wait can take a minute, and the client may have lost its permissions.
        wanted.catch_up(context);
    }
}
