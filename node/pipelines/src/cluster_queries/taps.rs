//! Taps of a stage on all brokers. Each broker opens a tap at the first query, and closes it when the queries stop.

mod line;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use millstream_base::ids::BrokerId;
use millstream_runtime::stage::{Tap, TapError, TapFilter, TapRecord};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;

use self::line::line;
use super::ClusterQueries;
use super::broker_query::{BrokerQuery, by_time};

/// The pause between two queries while no records pass.
const POLL: Duration = Duration::from_millis(100);
/// After this time without records, an empty update is returned, because only a write detects that the client is
/// gone.
const QUIET_MAX: Duration = Duration::from_secs(1);
/// A tap ends after this many queries in a row for which no broker had the stage. A stage that restarts is back
/// earlier.
const GONE_POLLS: u32 = 20;
/// A tap that was not read for this time is closed.
const UNREAD_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TapQuery {
    /// Later queries with the same id read the same tap.
    id: Uuid,
    pipeline: String,
    stage: String,
    filter: TapFilter,
}

/// The records that have passed on one broker since the last query.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PassedRecords {
    records: Vec<PassedRecord>,
    missed: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct PassedRecord {
    timestamp: i64,
    line: String,
}

pub(super) type OpenTaps = Mutex<BTreeMap<Uuid, OpenTap>>;

pub(super) struct OpenTap {
    tap: Tap,
    /// True if the tap was read since the last round of `close_unread_taps`.
    is_read: bool,
}

impl ClusterQueries {
    /// Closes unread taps and diffs every few seconds, until the node stops.
    pub(crate) async fn close_unread_taps(self: Arc<Self>) {
        while self.node.stop.run_until_cancelled(tokio::time::sleep(UNREAD_MAX)).await.is_some() {
            self.taps.lock().retain(|_, open| std::mem::take(&mut open.is_read));
            self.diffs.close_unread();
        }
    }

    /// Returns the records that have passed on this node, and opens the tap at the first query.
    pub(super) fn read_tap(&self, query: &TapQuery) -> Result<PassedRecords, TapError> {
        let TapQuery { id, pipeline, stage, filter } = query;
        let mut taps = self.taps.lock();
        let open = match taps.entry(*id) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(place) => {
                let tap = self.node.runtime.tap(pipeline, stage, filter.clone())?;
                place.insert(OpenTap { tap, is_read: true })
            }
        };
        open.is_read = true;
        let update = open.tap.news().now_or_never().unwrap_or_default();
        if update.over {
            // The next query opens a tap of the stage that has replaced this one.
            taps.remove(id);
        }

        let broker = (self.node.peers.members().len() > 1).then(|| self.node.peers.own_id());
        let record =
            |record: &TapRecord| PassedRecord { timestamp: record.timestamp, line: line(record, broker) };
        Ok(PassedRecords { records: update.records.iter().map(record).collect(), missed: update.missed })
    }
}

/// Reads the records of a stage, an ingest or a view on all brokers that run it.
pub struct ClusterTap {
    queries: Arc<ClusterQueries>,
    query: TapQuery,
    /// The records of the first answers.
    first: Option<TapUpdate>,
    is_busy: bool,
    /// The number of queries in a row for which no broker had the stage.
    gone: u32,
    unheard: Vec<BrokerId>,
}

#[derive(Debug, Default, PartialEq)]
pub struct TapUpdate {
    /// The records, as JSON.
    pub lines: Vec<String>,
    /// The number of records that came too fast to be shown.
    pub missed: u64,
    /// The brokers that don't answer, if they differ from those of the update before.
    pub unheard: Option<Vec<BrokerId>>,
    /// True if no broker runs the stage any more.
    pub over: bool,
}

impl ClusterTap {
    pub async fn open(
        queries: Arc<ClusterQueries>,
        pipeline: String,
        stage: String,
        filter: TapFilter,
    ) -> Result<Self, TapError> {
        let query = TapQuery { id: Uuid::new_v4(), pipeline, stage, filter };
        let mut tap = Self { queries, query, first: None, is_busy: false, gone: 0, unheard: Vec::new() };
        let (answers, unheard) = tap.query().await;
        let errors = || answers.iter().filter_map(|answer| answer.as_ref().err());
        let refused = errors().find(|error| **error == TapError::TooMany);
        let nowhere = errors().next().filter(|_| answers.iter().all(Result::is_err));
        if let Some(error) = refused.or(nowhere) {
            return Err(error.clone());
        }
        tap.first = Some(tap.merge(answers, unheard));
        Ok(tap)
    }

    /// Waits for records or another change. Returns an empty update if there is none for a second.
    pub fn next_update(&mut self) -> BoxFuture<'_, TapUpdate> {
        Box::pin(async move {
            if let Some(first) = self.first.take().filter(|first| *first != TapUpdate::default()) {
                return first;
            }
            let begun = Instant::now();
            while begun.elapsed() < QUIET_MAX {
                // Queries a busy stage again at once, because a tap buffers only a few records.
                if !self.is_busy {
                    tokio::time::sleep(POLL).await;
                }
                let (answers, unheard) = self.query().await;
                let update = self.merge(answers, unheard);
                self.is_busy = !update.lines.is_empty();
                if update != TapUpdate::default() {
                    return update;
                }
            }
            TapUpdate::default()
        })
    }

    async fn query(&self) -> (Vec<Result<PassedRecords, TapError>>, Vec<BrokerId>) {
        let (answers, unheard) = self.queries.query_all(&BrokerQuery::Tap(self.query.clone())).await;
        (answers.into_iter().map(|(_, answer)| answer).collect(), unheard)
    }

    fn merge(&mut self, answers: Vec<Result<PassedRecords, TapError>>, unheard: Vec<BrokerId>) -> TapUpdate {
        let passed: Vec<PassedRecords> = answers.into_iter().filter_map(Result::ok).collect();
        self.gone = if passed.is_empty() { self.gone + 1 } else { 0 };
        let missed = passed.iter().map(|passed| passed.missed).sum();
        let parts = passed.into_iter().map(|passed| passed.records.into()).collect();
        let records = by_time(parts, |record: &PassedRecord| record.timestamp);
        let are_others = unheard != self.unheard;
        self.unheard.clone_from(&unheard);
        TapUpdate {
            lines: records.into_iter().map(|record| record.line).collect(),
            missed,
            unheard: are_others.then_some(unheard),
            over: self.gone >= GONE_POLLS,
        }
    }
}

impl Drop for ClusterTap {
    /// The other brokers close their taps when no more queries come.
    fn drop(&mut self) {
        self.queries.taps.lock().remove(&self.query.id);
    }
}
