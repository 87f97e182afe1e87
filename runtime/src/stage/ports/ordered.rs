//! A port that hands out the versions of a row in their order, although [added partitions](crate::growth) have moved its key.
//!
//! **Invariant**: a record is handed out only after the group has committed all records of earlier phases, and all older
//! versions of its key. Other tasks and nodes may have those, so the port pauses the record's partition until then.
//!
//! A stage that reads events only waits for the earlier phases. The records of a topic without cuts pass at once.

mod phase;
mod versions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_port::{
    AnyFactory, AnyPort, Changelog, Commit, CommittedOffset, FetchedPartition, Polled, PortError,
    PortFactory, PortRequest, SeekTo, StagePort, TABLE_SEPARATOR, TopicInfo, TopicPartition,
};
use millstream_record::{BatchBuilder, RecordBatch, RecordIter};
use parking_lot::Mutex;

use self::phase::{Phase, Source};
use crate::batch::UNCOMPRESSED_BYTES_MAX;
use crate::growth::{CopiedRows, Cuts};
use crate::stage::status::StageShared;
use crate::state::StateBackend;

/// The interval at which waiting records are examined again.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The longest wait for the cut of partitions that a topic already has.
const CUT_WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Clone)]
struct Reader {
    shared: Arc<StageShared>,
    backend: StateBackend,
    of: Changelog,
}

struct OrderedPorts {
    ports: AnyFactory,
    reader: Reader,
}

struct OrderedPort {
    port: AnyPort,
    reader: Reader,
    /// True if it gets records before they are committed, and so before they can be compared with other partitions.
    follows: bool,
    /// All state is here, because a poll may be dropped at any time.
    held: Mutex<Holding>,
    phases: tokio::sync::Mutex<BTreeMap<Arc<str>, Phase>>,
}

#[derive(Default)]
struct Holding {
    partitions: BTreeMap<TopicPartition, Held>,
    /// True if the last poll has come further, so that the next one need not wait.
    has_moved: bool,
}

struct Held {
    fetched: FetchedPartition,
    is_paused: bool,
}

impl StageShared {
    /// Returns ports that keep the order of rows, if the stage needs that.
    pub(crate) fn ordered_ports(self: &Arc<Self>, ports: AnyFactory) -> AnyFactory {
        let may_order = self.spec.keys.ordered_rows.is_some() || self.spec.keys.can_order_for_others;
        let Some(backend) = self.backend.clone().filter(|_| may_order) else { return ports };
        let reader = Reader { shared: Arc::clone(self), backend, of: self.spec.changelog() };
        Arc::new(OrderedPorts { ports, reader })
    }

    /// Returns the records that the stage gets in their order now.
    pub(in crate::stage) fn ordered_rows(&self) -> Option<CopiedRows> {
        let flows = &self.event_time.as_ref()?.flows;
        let for_others = || flows.ordered_rows(&self.spec.pipeline, &self.spec.name);
        self.spec.keys.ordered_rows.or_else(|| self.spec.keys.can_order_for_others.then(for_others)?)
    }

    /// Returns the cuts of an input, with the records whose versions must be compared. Without any, only the phases keep their
    /// order, for the readers that may come later. That is not worth the end of a fused chain, which `follows` stands for.
    fn followed_cuts(&self, topic: &str, follows: bool) -> Option<(Cuts, Option<CopiedRows>)> {
        let (cuts, rows) = (self.event_time.as_ref()?.flows.cuts(topic)?, self.ordered_rows());
        (rows.is_some() || !(follows || self.spec.keys.is_in_build)).then_some((cuts, rows))
    }
}

impl PortFactory for OrderedPorts {
    fn shares_commits(&self) -> bool {
        self.ports.shares_commits()
    }

    fn open(&self, mut request: PortRequest) -> BoxFuture<'_, Result<AnyPort, PortError>> {
        Box::pin(async move {
            let mut reader = self.reader.clone();
            // Two readers of one partition need two names.
            reader.of.stage =
                format!("{}{TABLE_SEPARATOR}{TABLE_SEPARATOR}{}", reader.of.stage, request.task);
            if let Some(chain) = &mut request.chain {
                chain.follows &=
                    request.from.iter().all(|topic| reader.shared.followed_cuts(topic, true).is_none());
            }
            let follows = request.chain.is_some_and(|chain| chain.follows);
            let port = self.ports.open(request).await?;
            let (held, phases) = Default::default();
            Ok(Box::new(OrderedPort { port, reader, follows, held, phases }) as AnyPort)
        })
    }
}

fn partition_of(fetched: &FetchedPartition) -> TopicPartition {
    TopicPartition { topic: Arc::clone(&fetched.topic), partition: fetched.partition }
}

impl OrderedPort {
    async fn poll_in_order(&self, mut max_wait: Duration) -> Result<Polled, PortError> {
        {
            let mut held = self.held.lock();
            for (partition, waiting) in held.partitions.iter_mut().filter(|(_, of)| !of.is_paused) {
                self.port.seek(partition, SeekTo::Paused);
                waiting.is_paused = true;
            }
            if !held.partitions.is_empty() {
                max_wait = if held.has_moved { Duration::ZERO } else { max_wait.min(RETRY_INTERVAL) };
            }
        }
        let mut phases = self.phases.lock().await;
        let mut polled = self.port.poll(max_wait).await?;
        let is_rebalanced = !polled.revoked.is_empty() || !polled.assigned.is_empty();
        if is_rebalanced {
            // The offsets may be reset before the next assignment.
            phases.clear();
            self.held.lock().partitions.clear();
        }
        let mut topics: Vec<Arc<str>> = polled.fetched.iter().map(|of| Arc::clone(&of.topic)).collect();
        topics.extend(self.held.lock().partitions.keys().map(|of| Arc::clone(&of.topic)));
        topics.sort_unstable();
        topics.dedup();
        let grown: Vec<_> = topics
            .into_iter()
            .filter_map(|topic| Some((self.reader.shared.followed_cuts(&topic, self.follows)?, topic)))
            .collect();
        if grown.is_empty() && self.held.lock().partitions.is_empty() {
            return Ok(polled);
        }
        if self.follows {
            return Err(PortError::Unavailable("its input has got more partitions".to_owned()));
        }
        for fetched in polled.fetched.drain(..) {
            let new = Held { fetched, is_paused: false };
            self.held.lock().partitions.entry(partition_of(&new.fetched)).or_insert(new);
        }
        if is_rebalanced {
            return Ok(polled);
        }
        let (mut limits, mut has_moved) = (BTreeMap::new(), false);
        for (cuts, topic) in &grown {
            has_moved |= self.find_limits(topic, cuts, &mut phases, &mut limits).await?;
        }
        let is_grown = |of: &TopicPartition| grown.iter().any(|(_, topic)| *topic == of.topic);
        let fetched =
            self.release(|of| if is_grown(of) { limits.get(of).copied() } else { Some(i64::MAX) })?;
        self.held.lock().has_moved = has_moved || !fetched.is_empty();
        Ok(Polled { fetched, ..polled })
    }

    /// Finds the offsets before which the held records of a topic may pass. Returns true if another call may find more at once.
    async fn find_limits(
        &self,
        topic: &Arc<str>,
        (cuts, rows): &(Cuts, Option<CopiedRows>),
        phases: &mut BTreeMap<Arc<str>, Phase>,
        limits: &mut BTreeMap<TopicPartition, i64>,
    ) -> Result<bool, PortError> {
        let phase_of = |held: &Held| cuts.phase_of(held.fetched.partition, held.fetched.position);
        let first =
            self.held.lock().partitions.values().filter(|of| of.fetched.topic == *topic).map(phase_of).min();
        let Some(number) = first else { return Ok(false) };
        let phase = phases.entry(Arc::clone(topic)).or_insert_with(|| Phase::new(cuts, number));
        // Before a cut is known, the keys behind it look like those of an unknown partitioner.
        if phase.number != number || phase.known_cuts != cuts.0.len() {
            *phase = Phase::new(cuts, number);
        }
        let Reader { backend, of, shared } = &self.reader;
        let of = Changelog { topic: Arc::clone(topic), ..of.clone() };
        // No key moves in a settled phase. `SplitKeys` checks that.
        let rows = rows.filter(|_| !cuts.is_settled(number));
        let source = Source { changelogs: Arc::clone(&backend.changelogs), of, rows };
        let mut has_moved = false;
        if number > 0 && (rows.is_some() || !phase.has_begun) {
            let numbers = Vec::from_iter(0..self.partitions(topic, cuts).await?);
            let all = numbers.iter().map(|&partition| TopicPartition { topic: Arc::clone(topic), partition });
            let commits = self.port.last_commits(&Vec::from_iter(all)).await?;
            let offsets = Vec::from_iter(commits.into_iter().map(|of| of.map_or(0, |of| of.next_offset)));
            if !phase.follow(&source, cuts, &offsets).await? {
                return Ok(false);
            }
            if rows.is_some() {
                let ends = source.changelogs.ends(&source.of, &numbers).await?.offsets;
                has_moved = phase.advance(&source, cuts, ends, shared.clock.monotonic()).await?;
            }
        }
        let is_in_phase = |held: &&Held| held.fetched.topic == *topic && phase_of(held) == number;
        let limit = |held: &Held| {
            Ok((partition_of(&held.fetched), phase.first_waiting(&source, cuts, &held.fetched)?))
        };
        let found: Result<Vec<_>, PortError> =
            self.held.lock().partitions.values().filter(is_in_phase).map(limit).collect();
        match found {
            Ok(found) => {
                phase.doubted_at = None;
                limits.extend(found);
            }
            Err(failure) => {
                // The next cut may be on its way, and explain the keys.
                let partitions = self.described_partitions(topic).await?;
                let now = shared.clock.monotonic();
                let has_waited = now >= *phase.doubted_at.get_or_insert(now) + CUT_WAIT_MAX;
                if has_waited || cuts.0.iter().any(|cut| cut.partitions >= partitions) {
                    return Err(failure);
                }
                return Ok(false);
            }
        }
        Ok(has_moved)
    }

    /// A cut is stored before its partitions are added, and a worker learns of those late.
    async fn partitions(&self, topic: &Arc<str>, cuts: &Cuts) -> Result<i32, PortError> {
        let known = self.reader.backend.placement.partitions(topic);
        if let Some(known) = known.filter(|known| cuts.0.iter().all(|cut| cut.partitions <= *known)) {
            return Ok(known);
        }
        self.described_partitions(topic).await
    }

    async fn described_partitions(&self, topic: &Arc<str>) -> Result<i32, PortError> {
        let described = self.port.describe_topics(std::slice::from_ref(topic)).await?.pop().flatten();
        Ok(TopicInfo::require(topic, described).map_err(PortError::Unavailable)?.partitions)
    }

    /// Returns the held records before the limit of each partition, and continues the partitions that have none left.
    fn release(
        &self,
        limit_of: impl Fn(&TopicPartition) -> Option<i64>,
    ) -> Result<Vec<FetchedPartition>, PortError> {
        let mut released = Vec::new();
        let mut holding = self.held.lock();
        for (partition, mut held) in std::mem::take(&mut holding.partitions) {
            let batches = RecordBatch::batches(&held.fetched.batches).map_while(Result::ok);
            let end = batches.last().map_or(held.fetched.position, |last| last.next_offset());
            match limit_of(&partition) {
                Some(limit) if limit >= end => {
                    if held.is_paused {
                        self.port.seek(&partition, SeekTo::Offset(end));
                    }
                    released.push(held.fetched);
                    continue;
                }
                Some(limit) if limit > held.fetched.position => {
                    released.extend(split_off(&mut held.fetched, limit)?)
                }
                _ => {}
            }
            holding.partitions.insert(partition, held);
        }
        Ok(released)
    }
}

/// Removes the records before an offset, and returns them.
fn split_off(fetched: &mut FetchedPartition, limit: i64) -> Result<Option<FetchedPartition>, PortError> {
    let batches = || RecordBatch::batches(&fetched.batches).map_while(Result::ok);
    let whole: usize =
        batches().take_while(|batch| batch.next_offset() <= limit).map(|batch| batch.size_in_bytes()).sum();
    let mut first = fetched.batches[..whole].to_vec();
    if let Some(batch) =
        batches().find(|batch| batch.next_offset() > limit).filter(|batch| batch.base_offset() < limit)
    {
        let unreadable =
            |why| PortError::Fatal(format!("a batch of {} can't be divided: {why}", fetched.topic));
        first.extend(shortened(&batch, limit).map_err(unreadable)?);
    }
    let first = FetchedPartition { batches: first.into(), ..fetched.clone() };
    (fetched.batches, fetched.position) = (fetched.batches.slice(whole..), limit);
    Ok(Some(first).filter(|first| !first.batches.is_empty()))
}

/// Returns a copy of a batch that ends before an offset.
fn shortened(batch: &RecordBatch<'_>, limit: i64) -> Result<Vec<u8>, String> {
    let section = batch.uncompressed_records(UNCOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())?;
    let last = i32::try_from(limit - 1 - batch.base_offset()).map_err(|error| error.to_string())?;
    let mut copy = BatchBuilder::new(usize::MAX)
        .base_offset(batch.base_offset())
        .producer(batch.producer_id(), batch.producer_epoch(), batch.base_sequence())
        .transactional(batch.is_transactional())
        .last_offset_delta(last);
    for record in
        RecordIter::new(&section).map_while(Result::ok).take_while(|record| record.offset_delta <= last)
    {
        let appended = copy.append_body_at(record.offset_delta, batch.timestamp_of(&record), record.body);
        appended.map_err(|error| error.to_string())?;
    }
    copy.finish().map_err(|error| error.to_string())
}

impl StagePort for OrderedPort {
    fn poll(&self, max_wait: Duration) -> BoxFuture<'_, Result<Polled, PortError>> {
        Box::pin(self.poll_in_order(max_wait))
    }

    fn poll_revoked(&self) -> BoxFuture<'_, Vec<TopicPartition>> {
        Box::pin(async move {
            let revoked = self.port.poll_revoked().await;
            self.held.lock().partitions.clear();
            revoked
        })
    }

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<(), PortError>> {
        self.port.commit(commit)
    }

    fn describe_topics<'a>(
        &'a self,
        topics: &'a [Arc<str>],
    ) -> BoxFuture<'a, Result<Vec<Option<TopicInfo>>, PortError>> {
        self.port.describe_topics(topics)
    }

    fn seek(&self, partition: &TopicPartition, to: SeekTo) {
        self.held.lock().partitions.remove(partition);
        self.port.seek(partition, to);
    }

    fn committed<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<i64>>, PortError>> {
        self.port.committed(partitions)
    }

    fn last_commits<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<CommittedOffset>>, PortError>> {
        self.port.last_commits(partitions)
    }

    fn last_value<'a>(
        &'a self,
        partition: &'a TopicPartition,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<Bytes>, PortError>> {
        self.port.last_value(partition, key)
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        self.port.close()
    }
}
