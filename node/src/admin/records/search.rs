//! Searches and exports. Both read a topic only while their client takes the lines, and end when it leaves.
//!
//! | task | owner | ends when |
//! | --- | --- | --- |
//! | one for each scan, because nothing polls a response whose client does not read | `Permits` | the scan ends, or its client has left or takes nothing |

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use futures_util::{Stream, StreamExt as _, stream};
use millstream_api::position::Position;
use millstream_api::records::{
    Direction, ReadParameters, RecordLine, SearchEnd, SearchProgress, TopicRecord,
};
use millstream_topic_records::lane::{Lane, cursor_of, lanes};
use millstream_topic_records::select::{Reader, Room};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::conditions::Conditions;
use super::schemas::RecordSchemas;
use super::shown::Shown;
use super::{next_step, open, page_limit, push_line, streamed};
use crate::admin::extract::{Path, Query};
use crate::admin::gate::Caller;
use crate::admin::parts::AdminParts;
use crate::admin::permits::SCANS_MAX;
use crate::admin::slots::Slot;
use crate::admin::{Refused, refused, unavailable, unprocessable};

/// One request of a search ends after this many bytes, or this time. Its cursor continues it.
const SEARCH_BYTES_MAX: u64 = 1 << 30;
const SEARCH_TIME_MAX: Duration = Duration::from_secs(30);
/// The interval of progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// The bytes of records that are selected before they are sent.
const STEP_BYTES: usize = 8 << 20;
/// How long a quota may pause a search or an export.
const QUOTA_WAIT_MAX: Duration = Duration::from_secs(60);
/// A scan ends if its client takes no piece of the response for this time.
const STALL_TIME_MAX: Duration = Duration::from_secs(30);
const PIECE_BYTES: usize = 64 << 10;

pub(in crate::admin) async fn search(
    node: AdminParts,
    caller: Caller,
    Path(name): Path<String>,
    Query(parameters): Query<ReadParameters>,
) -> Result<Response, Refused> {
    let limit = page_limit(parameters.limit)?;
    let shown = Shown::cut(&name).decoded_with(RecordSchemas::new(&node, &caller));
    let scan = Scan::open(node, caller, &name, &parameters, shown, limit).await?;
    let until = Instant::now() + SEARCH_TIME_MAX;
    let tasks = scan.node.permits.tasks.clone();
    Ok(streamed_by_task(
        &tasks,
        stream::unfold(Some(scan), move |scan| async move {
            let mut scan = scan?;
            let (lines, goes_on) = scan.search_lines(until).await;
            Some((Ok(lines), goes_on.then_some(scan)))
        }),
    ))
}

pub(in crate::admin) async fn export(
    node: AdminParts,
    caller: Caller,
    Path(name): Path<String>,
    Query(mut parameters): Query<ReadParameters>,
) -> Result<Response, Refused> {
    if parameters.direction != Some(Direction::Older) {
        parameters.from.get_or_insert(Position::Beginning);
    }
    let limit = parameters.limit.unwrap_or(usize::MAX);
    let scan = Scan::open(node, caller, &name, &parameters, Shown::whole(&name), limit).await?;
    let tasks = scan.node.permits.tasks.clone();
    Ok(streamed_by_task(
        &tasks,
        stream::try_unfold(Ok(scan), |scan: Result<Scan, Refused>| async move {
            let mut scan = scan?;
            Ok(match scan.export_lines().await {
                Ok(lines) => lines.map(|lines| (lines, Ok(scan))),
                // The last line says why the answer breaks off.
                Err(refused) => {
                    let mut line = Vec::new();
                    push_line(&mut line, &RecordLine::Error(refused.1.clone()));
                    Some((line, Err(refused)))
                }
            })
        }),
    ))
}

/// Like `streamed`, but drops the chunks, and with them the scan's permit, if the client stops reading.
fn streamed_by_task(
    tasks: &TaskTracker,
    chunks: impl Stream<Item = Result<Vec<u8>, Refused>> + Send + 'static,
) -> Response {
    let (sender, receiver) = mpsc::channel::<Option<Vec<u8>>>(1);
    tasks.spawn(async move {
        tokio::select! {
            () = sender.closed() => {}
            _ = forward(chunks, &sender) => {}
        }
    });
    streamed(stream::try_unfold(receiver, |mut receiver| async move {
        let Some(piece) = receiver.recv().await else {
            // This lets the server send the last lines before it breaks off.
            tokio::task::yield_now().await;
            return Err(refused(StatusCode::GONE, "the scan has failed, or its client has stopped reading"));
        };
        Ok::<_, Refused>(piece.map(|piece| (piece, receiver)))
    }))
}

/// Sends the chunks in pieces, and then None for their end. Returns None if it did not get that far.
async fn forward(
    chunks: impl Stream<Item = Result<Vec<u8>, Refused>>,
    sender: &mpsc::Sender<Option<Vec<u8>>>,
) -> Option<()> {
    let mut chunks = pin!(chunks);
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.ok()?;
        for piece in chunk.chunks(PIECE_BYTES) {
            sender.send_timeout(Some(piece.to_vec()), STALL_TIME_MAX).await.ok()?;
        }
    }
    sender.send_timeout(None, STALL_TIME_MAX).await.ok()
}

struct Scan {
    node: AdminParts,
    caller: Caller,
    reader: Reader,
    direction: Direction,
    lanes: Vec<Lane>,
    /// The time of the last record that was read in each lane.
    times: Vec<Option<i64>>,
    conditions: Arc<Conditions>,
    matches_left: usize,
    progress: SearchProgress,
    _permit: Slot,
}

impl Scan {
    async fn open(
        node: AdminParts,
        caller: Caller,
        name: &str,
        parameters: &ReadParameters,
        shown: Shown,
        limit: usize,
    ) -> Result<Self, Refused> {
        let Some(permit) = node.permits.scans.try_take(caller.team().as_ref()) else {
            let why = format!("{SCANS_MAX} searches or exports are running already: try again later");
            return Err(unavailable(why));
        };
        let topic = open(&caller, name).await?.with_quota_wait(QUOTA_WAIT_MAX);
        let schemas = RecordSchemas::new(&node, &caller);
        let conditions = Arc::new(Conditions::new(&node.sandbox, name, parameters, shown, schemas).await?);
        let (direction, lanes) = lanes(&topic, parameters).await?;
        let reader = Reader::for_scans(topic, Arc::clone(&node.permits.scan_threads));
        let (times, progress) = (vec![None; lanes.len()], SearchProgress::default());
        let matches_left = limit;
        Ok(Self {
            node,
            caller,
            reader,
            direction,
            lanes,
            times,
            conditions,
            matches_left,
            progress,
            _permit: permit,
        })
    }

    fn is_complete(&self) -> bool {
        self.lanes.iter().all(|lane| lane.unread.is_empty())
    }

    /// Returns the lane that lags in time, so that all partitions are read at about the same time of their records.
    fn next_lane(&self) -> Option<usize> {
        let unread = (0..self.lanes.len()).filter(|at| !self.lanes[*at].unread.is_empty());
        match self.direction {
            Direction::Older => unread.max_by_key(|at| self.times[*at].unwrap_or(i64::MAX)),
            Direction::Newer => unread.min_by_key(|at| self.times[*at]),
        }
    }

    /// Reads some records, and returns those that match.
    async fn step(&mut self) -> Result<Vec<TopicRecord>, Refused> {
        let Some(at) = self.next_lane() else { return Ok(Vec::new()) };
        // The lane moves only if the records are returned.
        let mut lane = self.lanes[at].clone();
        let room = Room { records: self.matches_left, bytes: STEP_BYTES };
        let step = self.reader.step(&mut lane, self.direction, &self.conditions, room);
        let selection = next_step(&self.node, &self.caller, step).await?;
        let progress = &mut self.progress;
        progress.offsets_done += self.lanes[at].offsets_left() - lane.offsets_left();
        progress.records += selection.records;
        progress.bytes += selection.fetched_bytes as u64;
        progress.matches += selection.items.len() as u64;
        progress.failed += selection.failed;
        progress.first_failure = progress.first_failure.take().or(selection.first_failure);
        self.lanes[at] = lane;
        self.times[at] = selection.last_timestamp.or(self.times[at]);
        self.matches_left -= selection.items.len();
        Ok(selection.items.into_iter().map(|selected| selected.item).collect())
    }

    /// Returns the next records of an export, or `None` at its end.
    async fn export_lines(&mut self) -> Result<Option<Vec<u8>>, Refused> {
        let mut lines = Vec::new();
        while lines.is_empty() {
            if self.is_complete() || self.matches_left == 0 {
                let SearchProgress { failed, first_failure, .. } = &self.progress;
                let Some(first) = first_failure else { return Ok(None) };
                return Err(unprocessable(format!(
                    "the export lacks {failed} records on which jq has failed, first at {first}"
                )));
            }
            self.step().await?.iter().for_each(|record| push_line(&mut lines, record));
        }
        Ok(Some(lines))
    }

    fn end(&self, until: Instant) -> Option<SearchEnd> {
        let ends = [
            (self.is_complete(), SearchEnd::Complete),
            (self.matches_left == 0, SearchEnd::Matches),
            (self.progress.bytes >= SEARCH_BYTES_MAX, SearchEnd::Bytes),
            (Instant::now() >= until, SearchEnd::Time),
        ];
        ends.into_iter().find_map(|(is_reached, end)| is_reached.then_some(end))
    }

    /// Searches for a moment. Returns the matches and the progress, and false if the search has ended.
    async fn search_lines(&mut self, until: Instant) -> (Vec<u8>, bool) {
        let (mut lines, mut failure, report_at) = (Vec::new(), None, Instant::now() + PROGRESS_INTERVAL);
        while failure.is_none() && self.end(until).is_none() && Instant::now() < report_at {
            match self.step().await {
                Ok(records) => {
                    records.into_iter().for_each(|of| push_line(&mut lines, &RecordLine::Record(of)))
                }
                Err(refused) => failure = Some(refused.1),
            }
        }
        let end = self.end(until).filter(|_| failure.is_none());
        let progress = SearchProgress {
            offsets_left: self.lanes.iter().map(Lane::offsets_left).sum(),
            cursor: (!self.is_complete()).then(|| cursor_of(self.direction, &self.lanes)),
            end,
            ..self.progress.clone()
        };
        push_line(&mut lines, &RecordLine::Progress(progress));
        let goes_on = end.is_none() && failure.is_none();
        if let Some(why) = failure {
            push_line(&mut lines, &RecordLine::Error(why));
        }
        (lines, goes_on)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_scan_ends_and_breaks_off_if_its_client_takes_nothing() {
        let tasks = TaskTracker::new();
        let response = streamed_by_task(&tasks, stream::repeat_with(|| Ok(vec![0])));
        tasks.close();
        tasks.wait().await;
        assert!(axum::body::to_bytes(response.into_body(), usize::MAX).await.is_err());
    }
}
