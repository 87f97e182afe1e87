//! The routes that read, search, follow, export and send the records of a topic. They use the caller's Kafka client, and
//! read only committed records.
//!
//! `page`, `follow` and `search` decide in which order the partitions are read, and when it ends.
//! [`millstream_topic_records`] fetches and picks the records.

mod body;
mod conditions;
pub(super) mod follow;
pub(super) mod page;
pub(super) mod schemas;
pub(super) mod search;
pub(super) mod shown;

use std::sync::Arc;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use futures_util::{Stream, StreamExt as _};
use millstream_api::records::{
    Direction, ReadParameters, RecordPage, SendOutcome, SendParameters, TopicRecord,
};
use millstream_client::TopicClient;
use millstream_record::Compression;
use millstream_topic_records::lane::{Lane, lanes};
use millstream_topic_records::select::Reader;
use millstream_topic_records::{no_record, send};
use serde::Serialize;

pub(super) use self::body::record_bytes;
use self::page::page;
use self::schemas::RecordSchemas;
use self::shown::Shown;
use super::extract::{Path, Query};
use super::gate::Caller;
use super::parts::AdminParts;
use super::{Answer, Refused, bad_request, refused};

/// The records of a page, by default and at most.
const PAGE_RECORDS: usize = 50;
const PAGE_RECORDS_MAX: usize = 500;

/// Opens a topic as the caller.
pub(super) async fn open(caller: &Caller, name: &str) -> Result<TopicClient, Refused> {
    let topic = TopicClient::open(caller.kafka(), name).await?;
    topic.ok_or_else(|| refused(StatusCode::NOT_FOUND, format!("there is no topic {name}: create it first")))
}

/// Returns a reader for pages.
pub(super) async fn reader(node: &AdminParts, caller: &Caller, name: &str) -> Result<Reader, Refused> {
    Ok(Reader::for_pages(open(caller, name).await?, Arc::clone(&node.permits.page_threads)))
}

pub(super) async fn read_page(
    node: AdminParts,
    caller: Caller,
    Path(name): Path<String>,
    Query(parameters): Query<ReadParameters>,
) -> Answer<RecordPage> {
    refuse_conditions(&parameters)?;
    let limit = page_limit(parameters.limit)?;
    let reader = reader(&node, &caller, &name).await?;
    let (direction, lanes) = lanes(&reader.topic, &parameters).await?;
    let shown = Shown::cut(&name).decoded_with(RecordSchemas::new(&node, &caller));
    let page = page(&reader, lanes, direction, Arc::new(shown), limit).await?;
    let (older, newer, is_newest) = (page.older(), page.newer(), page.is_newest());
    Ok(Json(RecordPage { records: page.items, older, newer, is_newest }))
}

pub(super) async fn read_one(
    node: AdminParts,
    caller: Caller,
    Path((name, partition, offset)): Path<(String, i32, i64)>,
) -> Answer<TopicRecord> {
    let reader = reader(&node, &caller, &name).await?;
    let lane = Lane::of_record(&reader.topic, partition, offset).await?;
    let shown = Shown::whole(&name).decoded_with(RecordSchemas::new(&node, &caller));
    let mut page = page(&reader, vec![lane], Direction::Newer, Arc::new(shown), 1).await?;
    page.items.pop().map(Json).ok_or_else(|| no_record(partition, offset))
}

pub(super) async fn send_records(
    node: AdminParts,
    caller: Caller,
    Path(name): Path<String>,
    Query(parameters): Query<SendParameters>,
    bytes: Bytes,
) -> Result<(StatusCode, Json<SendOutcome>), Refused> {
    let topic = open(&caller, &name).await?;
    let schemas = RecordSchemas::new(&node, &caller);
    let parsed = tokio::task::spawn_blocking(move || {
        let mut records = body::parse(&bytes, &parameters)?;
        schemas.encode(Some(&name), &mut records).map(|()| records)
    });
    let records = parsed.await??;
    let sent = send::send(&topic, &records, Compression::None).await?;
    let (status, outcome) = sent.into_outcome();
    Ok((status, Json(outcome)))
}

pub(super) fn page_limit(limit: Option<usize>) -> Result<usize, Refused> {
    match limit.unwrap_or(PAGE_RECORDS) {
        limit @ 1..=PAGE_RECORDS_MAX => Ok(limit),
        _ => Err(bad_request(format!(
            "limit must be from 1 to {PAGE_RECORDS_MAX}: the cursor of an answer leads to more records"
        ))),
    }
}

fn refuse_conditions(parameters: &ReadParameters) -> Result<(), Refused> {
    match (&parameters.key, &parameters.text, &parameters.jq) {
        (None, None, None) => Ok(()),
        _ => Err(bad_request("key, text and jq need the route /v1/topics/NAME/search")),
    }
}

/// Returns the result of the next step of a stream, unless the node stops or the caller's login has ended. The brokers
/// check the caller's permissions with each fetch.
pub(super) async fn next_step<T>(
    node: &AdminParts,
    caller: &Caller,
    step: impl Future<Output = Result<T, Refused>>,
) -> Result<T, Refused> {
    let result = tokio::select! {
        biased;
        () = node.queries.stopping() => Err(refused(StatusCode::GONE, "the node stops")),
        result = step => result,
    };
    match caller.is_logged_in() {
        true => result,
        false => Err(refused(StatusCode::UNAUTHORIZED, "your login has ended")),
    }
}

fn push_line(lines: &mut Vec<u8>, line: &impl Serialize) {
    serde_json::to_writer(&mut *lines, line).expect("lines are texts, numbers and lists");
    lines.push(b'\n');
}

/// Returns a response of JSON lines. After an error it breaks off, so that its client can't take it for complete.
pub(super) fn streamed(chunks: impl Stream<Item = Result<Vec<u8>, Refused>> + Send + 'static) -> Response {
    let chunks = chunks.map(|chunk| chunk.map_err(|refused| std::io::Error::other(refused.1)));
    let headers = [("content-type", "application/x-ndjson")];
    (headers, Body::from_stream(chunks)).into_response()
}
