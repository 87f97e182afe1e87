//! `GET /v1/tap`: streams the records that pass a stage, an ingest or a view, on all brokers.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use futures_util::stream;
use millstream_api::tap::{TapContent, TapLine, TapParameters};
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_pipelines::{ClusterTap, TapUpdate};
use millstream_runtime::stage::{TapError, TapFilter, TapSide};

use super::extract::Query;
use super::gate::{Caller, Login};
use super::parts::AdminParts;
use super::permits::TAPS_MAX;
use super::pipeline_access::shown_by;
use super::records::schemas::RecordSchemas;
use super::records::streamed;
use super::slots::Slot;
use super::{Refused, failed, refused};

/// The limits for the decoded JSON of a key or a value, and of an update. Further records are only shown as bytes.
const JSON_BYTES_MAX: usize = 64 << 10;
const UPDATE_BYTES_MAX: usize = 16 << 20;

pub(super) async fn tap(
    node: AdminParts,
    caller: Caller,
    Query(parameters): Query<TapParameters>,
) -> Result<Response, Response> {
    let schemas = RecordSchemas::new(&node, &caller);
    let team = caller.team();
    let reader = Reader::new(node.clone(), caller, &parameters)?;
    let TapParameters { pipeline, stage, side, partition, key, value_contains, fate } = parameters;
    let Some(permit) = node.permits.taps.try_take(team.as_ref()) else {
        let message = format!("{TAPS_MAX} taps are open already: close one");
        return Err(failed(StatusCode::SERVICE_UNAVAILABLE, message));
    };
    let content = TapContent { key: key.clone(), value_contains: value_contains.clone() };
    let filter = TapFilter { side, partition, key, fate, value_contains };
    let opened = ClusterTap::open(Arc::clone(&node.queries), pipeline, stage, filter).await;
    let tap = opened.map_err(|error| match error {
        TapError::NoStage { .. } => failed(StatusCode::NOT_FOUND, error),
        TapError::TooMany => failed(StatusCode::SERVICE_UNAVAILABLE, error),
    })?;
    let open = OpenTap { reader, tap, schemas, content, _permit: permit };
    let lines = stream::unfold(Some(open), |open| async { Some(open?.next().await) });
    Ok(streamed(lines))
}

/// The client of a tap, who must have READ on the topics whose records it sees, as long as the tap is open.
struct Reader {
    node: AdminParts,
    caller: Caller,
    pipeline: String,
    stage: String,
    side: Option<TapSide>,
    /// The version of the pipeline from which `topics` were read.
    version: u64,
    topics: Vec<String>,
}

impl Reader {
    /// Returns the refusal if there is no such stage, or if the client may not read its topics.
    fn new(node: AdminParts, caller: Caller, parameters: &TapParameters) -> Result<Self, Refused> {
        let TapParameters { pipeline, stage, side, .. } = parameters;
        let (pipeline, stage) = (pipeline.clone(), stage.clone());
        let mut reader = Self { node, caller, pipeline, stage, side: *side, version: 0, topics: Vec::new() };
        if reader.caller.login == Login::Open {
            return Ok(reader);
        }
        let described = [(Operation::Describe, Resource::Pipeline(&reader.pipeline))];
        reader.caller.require_named(&described)?;
        if !reader.read_topics() {
            let Self { pipeline, stage, .. } = reader;
            return Err(refused(StatusCode::NOT_FOUND, TapError::NoStage { pipeline, stage }));
        }
        let read = reader.topics.iter().map(|topic| (Operation::Read, Resource::Topic(topic)));
        let needed: Vec<_> = read.collect();
        reader.caller.require(&needed)?;
        Ok(reader)
    }

    /// Reads which topics the tap shows. Returns false if there is no such stage.
    fn read_topics(&mut self) -> bool {
        // The version comes first: if the pipeline changes in between, the topics are read again.
        self.version = self.node.pipelines.version(&self.pipeline);
        let spec = self.node.pipelines.spec(&self.pipeline);
        let topics = spec.as_ref().and_then(|spec| shown_by(spec, &self.stage, self.side));
        let topics = topics.map(|topics| topics.into_iter().map(str::to_owned).collect());
        let is_known = topics.is_some();
        self.topics = topics.unwrap_or_default();
        is_known
    }

    /// Returns false if the client's login has ended, if it may not read the topics any more, or if the stage is gone.
    fn may_go_on(&mut self) -> bool {
        if self.caller.login == Login::Open {
            return true;
        }
        if !self.caller.is_logged_in() {
            return false;
        }
        let is_current = self.node.pipelines.version(&self.pipeline) == self.version;
        if !is_current && !self.read_topics() {
            return false;
        }
        let may = |topic: &String| self.caller.may(Operation::Read, Resource::Topic(topic));
        self.topics.iter().all(may) && self.caller.sees(Resource::Pipeline(&self.pipeline))
    }
}

/// An open tap of a connected client. It is dropped with the connection.
struct OpenTap {
    reader: Reader,
    tap: ClusterTap,
    schemas: RecordSchemas,
    content: TapContent,
    _permit: Slot,
}

impl OpenTap {
    /// Returns the next lines, and the tap unless it has ended.
    async fn next(mut self) -> (Result<Vec<u8>, Refused>, Option<Self>) {
        let update = tokio::select! {
            biased;
            () = self.reader.node.queries.stopping() => None,
            update = self.tap.next_update() => Some(update),
        };
        let Some(update) = update else {
            return (Ok(text(vec![over("the node stops")]).into()), None);
        };
        if !self.reader.may_go_on() {
            let why = "the stage was deleted, or your login or your permission to read its topics has ended";
            return (Ok(text(vec![over(why)]).into()), None);
        }
        let is_over = update.over;
        let mut lines = lines(update);
        if lines.iter().any(|line| may_name_schema(line)) {
            let schemas = self.schemas.clone();
            let content = self.content.clone();
            let decoding = tokio::task::spawn_blocking(move || decoded(lines, &schemas, &content));
            lines = decoding.await.unwrap_or_else(|_| vec![over("the node stops")]);
        }
        (Ok(text(lines).into()), (!is_over).then_some(self))
    }
}

/// Returns false for the lines of most records that are text.
fn may_name_schema(line: &str) -> bool {
    ["\"\\u000", "_base64\"", "_schema_id\""].into_iter().any(|sign| line.contains(sign))
}

/// Adds the JSON of keys and values that have a schema, and removes the records that don't match `content`.
fn decoded(mut lines: Vec<String>, schemas: &RecordSchemas, content: &TapContent) -> Vec<String> {
    let mut bytes = 0;
    lines.retain_mut(|line| {
        let parsed = may_name_schema(line).then(|| serde_json::from_str(line));
        let Some(Ok(TapLine::Record(mut record))) = parsed else { return true };
        // Without its schema, the record is shown as bytes.
        let _ = schemas.codecs().decode_tapped(&mut record);
        if !content.matches(&record) {
            return false;
        }
        if bytes <= UPDATE_BYTES_MAX {
            let fields = [&mut record.key_decoded, &mut record.value_decoded];
            for text in fields.into_iter().filter_map(|decoded| decoded.as_mut()?.json.as_mut()) {
                record.cut |= text.len() > JSON_BYTES_MAX;
                text.truncate(text.floor_char_boundary(JSON_BYTES_MAX));
                bytes += text.len();
            }
            *line = json(&TapLine::Record(record));
        }
        true
    });
    lines
}

fn lines(update: TapUpdate) -> Vec<String> {
    let TapUpdate { mut lines, missed, unheard, over: is_over } = update;
    if missed > 0 {
        lines.push(json(&TapLine::Missed { missed }));
    }
    if let Some(unheard) = unheard {
        lines.push(json(&TapLine::Unheard { unheard: unheard.into_iter().map(|broker| broker.0).collect() }));
    }
    if is_over {
        lines.push(over("the stage was stopped"));
    }
    lines
}

/// Returns the last line of a tap.
fn over(reason: &str) -> String {
    json(&TapLine::Over { over: reason.to_owned() })
}

fn json(line: &TapLine) -> String {
    serde_json::to_string(line).expect("lines are texts, numbers and lists")
}

/// Returns at least a line break, because only a write detects that the client is gone.
fn text(lines: Vec<String>) -> String {
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use millstream_broker::ids::BrokerId;

    use super::*;

    #[test]
    fn an_update_becomes_lines() {
        let unheard = Some(vec![BrokerId(2)]);
        let update = TapUpdate { lines: vec!["{}".to_owned()], missed: 3, unheard, over: true };
        let expected = "{}\n{\"missed\":3}\n{\"unheard\":[2]}\n{\"over\":\"the stage was stopped\"}\n";
        assert_eq!(text(lines(update)), expected);
        assert_eq!(text(lines(TapUpdate::default())), "\n");
    }
}
