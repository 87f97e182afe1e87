//! Merges the batches that a follower fetches with those that it is offered, so that its stage gets each once and in order.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use millstream_port::{CommittedOffset, FetchedPartition};
use millstream_record::RecordBatch;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

/// How long the marker behind offered batches waits for more records. Alone, it costs the follower a transaction.
const MARKER_WAIT: Duration = Duration::from_millis(100);

/// Batches of an open transaction. The follower answers with its commit, a `C`, or drops the offer.
pub(crate) struct Offer<C> {
    pub(super) partitions: BTreeMap<i32, OfferedBatches>,
    /// The time until which the follower must have fetched all that lies before these batches.
    pub(super) expires: Instant,
    pub(super) answer: oneshot::Sender<C>,
    /// If it closes before it is true, the transaction may have been aborted.
    pub(super) is_committed: watch::Receiver<bool>,
}

/// Adjacent batches of one partition.
pub(super) struct OfferedBatches {
    pub(super) offsets: Range<i64>,
    pub(super) bytes: Vec<u8>,
}

/// The transaction whose batches a follower has taken last.
pub(crate) struct Upstream<C> {
    /// None after the first commit with these batches.
    pub(crate) answer: Option<oneshot::Sender<C>>,
    pub(crate) is_committed: watch::Receiver<bool>,
}

/// The reader of one topic under one membership.
pub(crate) struct ChainReader<C> {
    topic: Arc<str>,
    positions: HashMap<i32, Position>,
    /// The batches for the next poll, which returns them at `due`.
    ready: Vec<FetchedPartition>,
    due: Option<Instant>,
    waiting: Option<Offer<C>>,
    upstream: Option<Upstream<C>>,
    /// The first offset that `upstream` has in each partition.
    upstream_offsets: HashMap<i32, i64>,
    /// The last commit of each partition.
    committed: HashMap<i32, CommittedOffset>,
}

struct Position {
    next_offset: i64,
    log_start_offset: i64,
    /// True if the last batches were offered, so that fetches repeat them.
    is_ahead: bool,
}

impl<C> ChainReader<C> {
    pub(crate) fn new(topic: Arc<str>) -> Self {
        Self {
            topic,
            positions: HashMap::new(),
            ready: Vec::new(),
            due: None,
            waiting: None,
            upstream: None,
            upstream_offsets: HashMap::new(),
            committed: HashMap::new(),
        }
    }

    /// Begins a new membership.
    pub(crate) fn reset(&mut self) {
        *self = Self::new(Arc::clone(&self.topic));
    }

    pub(crate) fn add_offer(&mut self, offer: Offer<C>) {
        self.waiting = Some(offer);
    }

    pub(crate) fn add_fetched(&mut self, mut fetched: FetchedPartition, now: Instant) {
        let ahead = self.positions.get(&fetched.partition).filter(|position| position.is_ahead);
        let offered_end = ahead.map(|position| position.next_offset);
        let mut repeated_bytes = 0;
        let mut next_offset = None;
        let mut is_urgent = offered_end.is_none();
        for batch in RecordBatch::batches(&fetched.batches).map_while(Result::ok) {
            if offered_end.is_some_and(|end| batch.next_offset() <= end) {
                repeated_bytes += batch.size_in_bytes();
            } else {
                next_offset = Some(batch.next_offset());
                is_urgent |= !batch.is_control();
            }
        }
        let Some(next_offset) = next_offset else { return };
        fetched.batches = fetched.batches.slice(repeated_bytes..);
        fetched.position = fetched.position.max(offered_end.unwrap_or(0));
        let position = Position { next_offset, log_start_offset: fetched.log_start_offset, is_ahead: false };
        self.positions.insert(fetched.partition, position);
        self.ready.push(fetched);
        self.due = Some(if is_urgent { now } else { self.due.unwrap_or(now + MARKER_WAIT) });
    }

    /// Returns the batches that the stage must get now.
    pub(crate) fn take(&mut self, now: Instant) -> Option<Vec<FetchedPartition>> {
        if let Some(offer) = self.waiting.take().filter(|offer| self.may_accept(offer)) {
            let mut partitions = offer.partitions.iter();
            if partitions.all(|(at, batches)| self.positions[at].next_offset == batches.offsets.start) {
                self.accept(offer);
                self.due = Some(now);
            } else if now < offer.expires {
                self.waiting = Some(offer);
            }
        }
        self.due.take_if(|due| *due <= now).map(|_| std::mem::take(&mut self.ready))
    }

    /// Returns the time at which `take` must be called again.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.waiting.iter().map(|offer| offer.expires).chain(self.due).min()
    }

    /// Returns the transaction that a commit of these offsets depends on.
    pub(crate) fn upstream_of(&mut self, offsets: &[CommittedOffset]) -> Option<Upstream<C>> {
        let is_offered = |offset: &CommittedOffset| {
            self.upstream_offsets.get(&offset.partition).is_some_and(|first| offset.next_offset > *first)
        };
        let upstream = self.upstream.as_mut().filter(|_| offsets.iter().any(is_offered))?;
        Some(Upstream { answer: upstream.answer.take(), is_committed: upstream.is_committed.clone() })
    }

    pub(crate) fn note_commit(&mut self, offsets: &[CommittedOffset]) {
        self.committed.extend(offsets.iter().map(|offset| (offset.partition, offset.clone())));
    }

    /// Returns the offsets behind waiting markers that directly follow the last commit.
    pub(crate) fn offsets_behind_markers(&self) -> Vec<CommittedOffset> {
        let behind = |fetched: &FetchedPartition| {
            let last =
                self.committed.get(&fetched.partition).filter(|last| last.next_offset == fetched.position)?;
            let marker =
                RecordBatch::batches(&fetched.batches).next()?.ok().filter(|batch| batch.is_control())?;
            Some(CommittedOffset { next_offset: marker.next_offset(), ..last.clone() })
        };
        self.ready.iter().filter_map(behind).collect()
    }

    fn may_accept(&self, offer: &Offer<C>) -> bool {
        // A follower whose commits are refused must learn that in a transaction of its own.
        !self.committed.is_empty()
            && !offer.answer.is_closed()
            // One commit can't be part of two transactions.
            && self.upstream.as_ref().is_none_or(|upstream| *upstream.is_committed.borrow())
            && offer.partitions.keys().all(|partition| self.positions.contains_key(partition))
    }

    fn accept(&mut self, offer: Offer<C>) {
        self.upstream = Some(Upstream { answer: Some(offer.answer), is_committed: offer.is_committed });
        self.upstream_offsets.clear();
        for (partition, OfferedBatches { offsets, bytes }) in offer.partitions {
            let log_start_offset = self.positions[&partition].log_start_offset;
            self.positions
                .insert(partition, Position { next_offset: offsets.end, log_start_offset, is_ahead: true });
            self.upstream_offsets.insert(partition, offsets.start);
            self.ready.push(FetchedPartition {
                topic: Arc::clone(&self.topic),
                partition,
                position: offsets.start,
                log_start_offset,
                last_stable_offset: offsets.end,
                batches: bytes.into(),
            });
        }
    }
}
