//! The indexes and blocks that readers have asked for. A reader never waits here: it starts a download, and asks again
//! later. All readers of a piece share its download.
//!
//! A piece that a reader still needs is not evicted for another one. Otherwise the readers of many partitions would
//! evict each other's pieces before any was read.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::chunk::{ChunkIndex, ObjectError, ObjectId};
use crate::metrics::BucketMetrics;
use crate::own_problems::Problem;

const DOWNLOADS_MAX: usize = 32;
/// Each piece counts at least this much, which limits their number.
const PIECE_BYTES_MIN: u64 = 4096;
/// After this time without a reader, a piece may be evicted for one that a reader waits for.
const NEEDED_TIME: Duration = Duration::from_secs(2);
/// After this time without a reader, a piece may be evicted for read-ahead.
const WANTED_TIME: Duration = Duration::from_secs(20);
/// After this time without a reader, a piece is evicted. A consumer may poll only once in five minutes.
const IDLE_TIME: Duration = Duration::from_secs(360);
/// Readers get the error of a download for this long, before it is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// `status` shows a failed download for this long, unless its retry succeeds.
const PROBLEM_TIME: Duration = Duration::from_secs(120);

/// An object, and a position in it.
type Key = (ObjectId, u64);

#[derive(Clone)]
pub(super) enum Piece {
    Index(Arc<ChunkIndex>),
    Block(Bytes),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Need {
    Now,
    /// Read-ahead gets only half of the memory and of the downloads.
    Ahead,
}

pub(super) struct Cache {
    bytes_max: u64,
    metrics: BucketMetrics,
    state: Mutex<State>,
    /// Notified when a download has ended.
    pub(super) changed: Notify,
}

#[derive(Default)]
struct State {
    entries: HashMap<Key, Entry>,
    bytes: u64,
    /// The pieces that were read to their end. They stay for other readers until their room is needed.
    finished: Vec<Key>,
    /// For each [`Need`].
    last_evictions: [Option<Instant>; 2],
    tasks: JoinSet<()>,
    downloads: usize,
    failure: Option<(Key, Instant, Problem)>,
}

struct Entry {
    /// `None` during the download.
    piece: Option<Result<Piece, ObjectError>>,
    bytes: u64,
    used: Instant,
    is_finished: bool,
}

impl Cache {
    pub(super) fn new(bytes_max: u64, metrics: BucketMetrics) -> Self {
        Self { bytes_max, metrics, state: Mutex::default(), changed: Notify::new() }
    }

    /// Returns a piece, or `None` if it is not here yet. `download` also returns the records' description for errors.
    pub(super) fn get(
        self: &Arc<Self>,
        object: ObjectId,
        range: Range<u64>,
        need: Need,
        download: impl FnOnce() -> (String, BoxFuture<'static, Result<Piece, ObjectError>>),
    ) -> Result<Option<Piece>, ObjectError> {
        let key = (object, range.start);
        let mut state = self.state.lock();
        match state.entries.get_mut(&key) {
            Some(Entry { piece: Some(Err(error)), used, .. }) if used.elapsed() < RETRY_INTERVAL => {
                return Err(error.clone());
            }
            Some(Entry { piece: Some(Err(_)), .. }) => state.remove(&key),
            Some(entry) => {
                entry.used = Instant::now();
                entry.is_finished = false;
                return entry.piece.clone().transpose();
            }
            None => {}
        }
        let length = range.end - range.start;
        let bytes = length.max(PIECE_BYTES_MIN);
        let share = if need == Need::Now { 1 } else { 2 };
        // A batch may be larger than the cache.
        let room = (self.bytes_max / share).saturating_sub(bytes.min(self.bytes_max / 2));
        if state.downloads < DOWNLOADS_MAX / share as usize && state.shrink_to(room, need) {
            state.entries.insert(key, Entry { piece: None, bytes, used: Instant::now(), is_finished: false });
            state.bytes += bytes;
            state.downloads += 1;
            while state.tasks.try_join_next().is_some() {}
            let cache = Arc::downgrade(self);
            let (records, download) = download();
            state.tasks.spawn(async move {
                let piece = download.await;
                if let Some(cache) = cache.upgrade() {
                    cache.downloaded(key, length, piece, &records);
                }
            });
        }
        Ok(None)
    }

    fn downloaded(&self, key: Key, length: u64, piece: Result<Piece, ObjectError>, records: &str) {
        let mut state = self.state.lock();
        let was_known = state.failure.take_if(|(failed, ..)| *failed == key).is_some();
        match &piece {
            Ok(_) => drop(self.metrics.downloaded_bytes.inc_by(length)),
            Err(error) => {
                let what = format!("can't read {records} from tiered storage: {error}");
                if !was_known && state.failure.is_none() {
                    tracing::error!("{what}");
                }
                let remedy = match error.is_loss() {
                    true => {
                        "consumers wait there: put the object back, or move their offsets past these records"
                    }
                    false => "consumers wait there until the bucket works again",
                };
                state.failure = Some((key, Instant::now(), Problem { what, remedy: remedy.to_owned() }));
                self.metrics.errors.inc();
            }
        }
        state.downloads -= 1;
        let entry = state.entries.get_mut(&key).expect("a download is not evicted");
        entry.piece = Some(piece);
        entry.used = Instant::now();
        drop(state);
        self.changed.notify_waiters();
    }

    /// Notes that a reader no longer needs a piece.
    pub(super) fn finish(&self, object: ObjectId, position: u64) {
        let mut state = self.state.lock();
        if let Some(entry) = state.entries.get_mut(&(object, position)).filter(|entry| entry.piece.is_some())
        {
            entry.is_finished = true;
            state.finished.push((object, position));
        }
    }

    /// Evicts idle pieces, and returns the last failure of a download, if it is recent.
    pub(super) fn tidy(&self) -> Option<Problem> {
        let mut state = self.state.lock();
        state.evict_finished();
        state.evict_unused(IDLE_TIME);
        state.failure.take_if(|(_, at, _)| at.elapsed() > PROBLEM_TIME);
        state.failure.as_ref().map(|(.., problem)| problem.clone())
    }
}

impl State {
    fn remove(&mut self, key: &Key) {
        self.bytes -= self.entries.remove(key).map_or(0, |entry| entry.bytes);
    }

    /// Returns false if more than `bytes` are still needed.
    fn shrink_to(&mut self, bytes: u64, need: Need) -> bool {
        if self.bytes > bytes {
            self.evict_finished();
        }
        let last = &mut self.last_evictions[need as usize];
        let may_search = last.is_none_or(|at| at.elapsed() > NEEDED_TIME / 10);
        if self.bytes > bytes && may_search {
            *last = Some(Instant::now());
            self.evict_unused(if need == Need::Now { NEEDED_TIME } else { WANTED_TIME });
        }
        self.bytes <= bytes
    }

    fn evict_finished(&mut self) {
        for key in std::mem::take(&mut self.finished) {
            if self.entries.get(&key).is_some_and(|entry| entry.is_finished) {
                self.remove(&key);
            }
        }
    }

    fn evict_unused(&mut self, time: Duration) {
        let now = Instant::now();
        let unused = self.entries.extract_if(|_, entry| entry.piece.is_some() && now - entry.used > time);
        self.bytes -= unused.map(|(_, entry)| entry.bytes).sum::<u64>();
    }
}
