//! `GET /v1/logs`: returns the lines that plugins have logged, on all brokers.

use std::collections::HashMap;
use std::time::Duration;

use axum::Json;
use millstream_api::logs::{LogLine, Logs, LogsParameters, LogsPosition};
use millstream_pipelines::LogsQuery;
use millstream_runtime::plugin::ANSWER_LINES_MAX;

use super::extract::Query;
use super::gate::Caller;
use super::parts::AdminParts;
use super::permits::WAITERS_MAX;
use super::viewer::Viewer;
use super::{Answer, bad_request, unavailable};

const WAIT_MAX: Duration = Duration::from_secs(30);
/// How often the brokers are queried for a request that waits.
const POLL: Duration = Duration::from_millis(250);
const NEWEST: usize = 100;

pub(super) async fn logs(
    node: AdminParts,
    caller: Caller,
    Query(parameters): Query<LogsParameters>,
) -> Answer<Logs> {
    let LogsParameters { pipeline, stage, plugin, after, newest, wait_ms } = parameters;
    let after = after.map_or(Ok(Vec::new()), |after| serde_json::from_str::<Vec<LogsPosition>>(&after));
    let after = after.map_err(|error| {
        bad_request(format!("after is not the `after` value of an earlier answer: {error}"))
    })?;
    if let Some(pipeline) = &pipeline {
        Viewer::new(&node, &caller).require_any(pipeline, stage.as_deref())?;
    }
    let wait_ms = wait_ms.unwrap_or(0);
    let newest = newest.unwrap_or(NEWEST);
    let mut query = LogsQuery { pipeline, stage, plugin, newest, after };
    let mut answer = readable(&node, &caller, &query).await;
    if wait_ms == 0 || !answer.lines.is_empty() {
        return Ok(Json(answer));
    }
    let Some(_permit) = node.permits.log_waiters.try_take(caller.team().as_ref()) else {
        let message =
            format!("{WAITERS_MAX} requests wait for lines already: try again later, or without wait_ms");
        return Err(unavailable(message));
    };
    let waited = tokio::time::sleep(Duration::from_millis(wait_ms).min(WAIT_MAX));
    let mut waited = std::pin::pin!(waited);
    while answer.lines.is_empty() {
        tokio::select! {
            biased;
            () = node.queries.stopping() => break,
            () = &mut waited => break,
            () = tokio::time::sleep(POLL) => {}
        }
        query.after = answer.after;
        let lost = answer.lost;
        answer = readable(&node, &caller, &query).await;
        answer.lost += lost;
    }
    Ok(Json(answer))
}

/// Returns the lines of a query that the client may read.
async fn readable(node: &AdminParts, caller: &Caller, query: &LogsQuery) -> Logs {
    let mut logs = node.queries.logs_everywhere(query).await;
    if keep_readable(node, caller, &mut logs.lines) || !query.after.is_empty() {
        return logs;
    }
    // The lines of others have taken the place of the client's own.
    let mut logs =
        node.queries.logs_everywhere(&LogsQuery { newest: ANSWER_LINES_MAX, ..query.clone() }).await;
    keep_readable(node, caller, &mut logs.lines);
    logs.lines.drain(..logs.lines.len().saturating_sub(query.newest));
    logs
}

/// Removes the lines that the client may not read. Returns true if it may read all.
fn keep_readable(node: &AdminParts, caller: &Caller, lines: &mut Vec<LogLine>) -> bool {
    if lines.is_empty() {
        return true;
    }
    let (viewer, count) = (Viewer::new(node, caller), lines.len());
    // A client that may read a line of a stage may also read its later ones.
    let mut readable_since: HashMap<(String, String), i64> = HashMap::new();
    lines.retain(|line| {
        let &LogLine { ref pipeline, ref stage, time_ms, .. } = line;
        let since = readable_since.entry((pipeline.to_owned(), stage.to_owned())).or_insert(i64::MAX);
        if time_ms < *since && viewer.reads(pipeline, stage, time_ms) {
            *since = time_ms;
        }
        time_ms >= *since
    });
    lines.len() == count
}
