//! Reads the queued partitions, within the limits of the client and of the response budget.

use std::sync::Arc;

use millstream_wire::ErrorCode;
use millstream_wire::fetch_response::{AbortedTransaction, EpochEndOffset};
use tokio::sync::OnceCell;

use super::partition_queue::{Outcome, Position, Wanted};
use super::preferred_replica::preferred_replica;
use super::wanted::{Consumer, WantedPartitions};
use crate::api::records::fetch_marker::readable_from;
use crate::api::{RequestContext, error_code};
use crate::broker::Broker;
use crate::hooks::{ReadView, VIEW_TIME_MAX};
use crate::ids::BrokerId;
use crate::log::read::{ReadOutcome, ReadRequest};
use crate::log::stored_bytes::StoredBytes;
use crate::memory::{ResponseBudget, ResponseLease};
use crate::metadata::{MetadataImage, Unconfirmed, ViewImage};
use crate::partition::{Partition, ReadFrom};
use crate::tiering::TierError;

/// Memory that each part of a file takes from the budget of responses. It keeps the file open, and takes a little memory. So the
/// budget also limits how many of them wait for clients that don't read.
const FILE_PART_HELD_BYTES: usize = 4 * 1024;

/// The part of a request's limits that is left.
struct Allowance {
    bytes: usize,
    /// The first batch is sent whatever its size. Otherwise a consumer could never get past it.
    nothing_yet: bool,
    /// Batches that views have not returned by then are left for the next request.
    views_until: tokio::time::Instant,
}

/// One pass over the queued partitions.
#[derive(Default)]
pub(super) struct Pass {
    /// With the numbers of the partitions.
    pub(super) reads: Vec<(u32, Read)>,
    pub(super) bytes: usize,
    /// The bytes that count for the budget of responses.
    held_bytes: usize,
    /// The bytes that count for `min_bytes`.
    pub(super) stored_bytes: usize,
    /// The response must be sent at once: it has an error, or a partition has more records than the client takes.
    pub(super) urgent: bool,
    /// A view or tiered records are not ready. The response waits, because the client would retry at once.
    pub(super) has_unready: bool,
}

impl Pass {
    /// Attaches the lease to the records. It ends when the last of them is sent.
    pub(super) fn leased(mut self, lease: ResponseLease) -> Self {
        let lease = lease.shrunk_to(self.held_bytes);
        match self.reads.iter_mut().flat_map(|(_, read)| &mut read.chunks).last() {
            Some(StoredBytes::Memory(last)) => *last = lease.attach_to(std::mem::take(last)),
            Some(StoredBytes::File(last)) => last.hold(lease),
            None => {}
        }
        self
    }
}

/// The result for one partition.
pub(super) struct Read {
    pub(super) error: ErrorCode,
    pub(super) outcome: Outcome,
    pub(super) chunks: Vec<StoredBytes>,
    /// The aborted transactions of these records, by their first offset. Empty without read_committed.
    pub(super) aborted: Vec<AbortedTransaction>,
    pub(super) diverging_epoch: EpochEndOffset,
    /// The replica that the client should read from. `None` if it is this one.
    pub(super) preferred_replica: Option<BrokerId>,
    stored_bytes: usize,
    /// Counted by their offsets.
    pub(super) records: i64,
    is_full: bool,
    /// The records are in tiered storage, and their download runs or has failed.
    is_unready: bool,
}

impl Read {
    pub(super) fn bytes(&self) -> usize {
        self.chunks.iter().map(StoredBytes::len).sum()
    }

    fn held_bytes(&self) -> usize {
        let held = self.chunks.iter().map(|chunk| match chunk {
            StoredBytes::Memory(bytes) => bytes.len(),
            StoredBytes::File(part) => part.len().min(FILE_PART_HELD_BYTES),
        });
        held.sum()
    }

    fn without_records(error: ErrorCode, outcome: Outcome) -> Self {
        Self {
            error,
            outcome,
            chunks: Vec::new(),
            aborted: Vec::new(),
            diverging_epoch: EpochEndOffset::default(),
            preferred_replica: None,
            stored_bytes: 0,
            records: 0,
            is_full: false,
            is_unready: false,
        }
    }
}

/// Reads as much as the lease allows. The first batch is read whatever its size, so it may have to wait for more
/// memory.
pub(super) async fn read_leased(
    context: &RequestContext,
    budget: &ResponseBudget,
    wanted: &WantedPartitions,
    bytes_max: usize,
) -> (Pass, ResponseLease) {
    let partitions = wanted.queue.queued().map(|(_, wanted)| wanted.position.bytes_max);
    let mut lease = budget.lease(&context.peer.slice, bytes_max.min(total(partitions))).await;
    let pass = read_queued(context, wanted, bytes_max.min(lease.bytes())).await;
    if lease.cover(budget, pass.held_bytes) {
        return (pass, lease);
    }
    let first_batch_bytes = pass.held_bytes;
    drop((pass, lease));
    let lease = budget.lease_all(first_batch_bytes).await;
    let pass = read_queued(context, wanted, bytes_max.min(lease.bytes())).await;
    (pass, lease)
}

/// Returns the most bytes that the client takes of all partitions together. A first batch may be larger.
fn total(partitions_bytes_max: impl Iterator<Item = usize>) -> usize {
    partitions_bytes_max.fold(0, usize::saturating_add)
}

async fn read_queued(context: &RequestContext, wanted: &WantedPartitions, bytes_max: usize) -> Pass {
    let mut pass = Pass::default();
    let views_until = tokio::time::Instant::now() + VIEW_TIME_MAX;
    let mut allowance = Allowance { bytes: bytes_max, nothing_yet: true, views_until };
    let current = OnceCell::new();
    for (number, partition) in wanted.queue.queued() {
        let read = read_confirmed(context, partition, &allowance, &wanted.consumer, &current);
        let read = match read.await {
            Ok(read) => read,
            Err(error) => {
                let is_unready = error == ErrorCode::OFFSET_NOT_AVAILABLE;
                pass.has_unready |= is_unready;
                pass.urgent |= !is_unready;
                Read::without_records(error, Outcome::Failed)
            }
        };
        let bytes = read.bytes();
        pass.has_unready |= read.is_unready;
        pass.bytes += bytes;
        pass.held_bytes += read.held_bytes();
        pass.stored_bytes += read.stored_bytes;
        pass.urgent |= read.is_full || matches!(read.outcome, Outcome::Diverged(_) | Outcome::Redirected(_));
        allowance.bytes = allowance.bytes.saturating_sub(bytes);
        allowance.nothing_yet &= bytes == 0;
        pass.reads.push((number, read));
    }
    pass
}

/// Reads a partition. Before a leader says that its log lacks the client's position, the controller must confirm that
/// it still leads: after it was suspended or cut off, its successor may have these records, and the client would reset
/// its position. `current` keeps the controller's answer for the other partitions.
async fn read_confirmed(
    context: &RequestContext,
    wanted: &Wanted<Arc<Partition>>,
    allowance: &Allowance,
    consumer: &Consumer,
    current: &OnceCell<Result<Arc<MetadataImage>, Unconfirmed>>,
) -> Result<Read, ErrorCode> {
    let partition = wanted.partition.as_ref().map_err(|&code| code)?;
    let led_epoch = partition.led_epoch();
    let read = read_one(context, wanted, allowance, consumer).await;
    let lacks_position = match &read {
        Ok(read) => matches!(read.outcome, Outcome::Diverged(_)),
        // A follower may delete its copy of tiered records before its catalog has them.
        Err(ErrorCode::OFFSET_OUT_OF_RANGE) if !partition.is_leader() && partition.is_tiered() => {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        Err(ErrorCode::OFFSET_OUT_OF_RANGE) => wanted.position.offset >= partition.log.log_start_offset(),
        Err(_) => false,
    };
    let Some(epoch) = led_epoch.filter(|_| lacks_position) else { return read };
    let current = current.get_or_init(|| Box::pin(context.broker.metadata.current_image())).await;
    let (id, me) = (&partition.id, context.broker.metadata.node_id());
    let leads = match current {
        Ok(image) => image.leadership(id.topic.as_str(), id.partition) == Some((me, epoch)),
        // Otherwise no consumer could reset its position until the upgrade is complete.
        Err(Unconfirmed::OlderController) => true,
        Err(Unconfirmed::NoAnswer) => false,
    };
    match leads {
        true => read,
        false => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
    }
}

async fn read_one(
    context: &RequestContext,
    wanted: &Wanted<Arc<Partition>>,
    allowance: &Allowance,
    consumer: &Consumer,
) -> Result<Read, ErrorCode> {
    let partition = wanted.partition.as_ref().map_err(|&code| code)?;
    if partition.is_deleted() {
        return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
    let position = &wanted.position;
    if let Some(diverging_epoch) = diverging_epoch(partition, position, consumer.from)? {
        let outcome = Outcome::Diverged(partition.bounds());
        return Ok(Read { diverging_epoch, ..Read::without_records(ErrorCode::NONE, outcome) });
    }
    let bounds = partition.check_position(consumer.from, position.offset, position.epoch);
    let bounds = bounds.map_err(|error| error_code::of_position(&error))?;
    let preferred_replica = preferred_replica(context, partition, &consumer.rack, position.offset);
    if preferred_replica.is_some() {
        let redirected = Read::without_records(ErrorCode::NONE, Outcome::Redirected(bounds));
        return Ok(Read { preferred_replica, ..redirected });
    }
    let upper_bound = if consumer.read_committed { bounds.last_stable } else { bounds.high_watermark };
    if position.offset >= upper_bound {
        return Ok(Read::without_records(ErrorCode::NONE, Outcome::AtEnd(bounds)));
    }
    let no_records = Read::without_records(ErrorCode::NONE, Outcome::NoRoom(bounds));
    let bytes_max = position.bytes_max.min(allowance.bytes);
    if bytes_max == 0 && !allowance.nothing_yet {
        return Ok(no_records);
    }
    let (from, min_one_batch) = (position.offset, allowance.nothing_yet);
    let request = ReadRequest { from, upper_bound, bytes_max, min_one_batch };
    let takes_files = context.peer.takes_files && wanted.topic.view.is_none();
    let fetched = context.broker.tiering.fetch(partition, request, consumer.read_committed, takes_files);
    let (outcome, aborted) = match fetched.await {
        Ok(Some(fetched)) => fetched,
        Ok(None) => return Ok(Read { is_unready: true, ..no_records }),
        Err(error) => return unreadable(partition, &error),
    };
    let aborted = aborted.iter().map(|transaction| AbortedTransaction {
        producer_id: transaction.producer_id.0,
        first_offset: transaction.first_offset.0,
    });
    let aborted = aborted.collect();
    let stored_bytes = outcome.bytes;
    let (first_offset, end) = outcome.offsets.unwrap_or((from, from));
    let (chunks, is_full) = match &wanted.topic.view {
        None => (outcome.data, outcome.is_full),
        Some(view) => {
            show(&context.broker, consumer, view, partition, outcome.in_memory(), bytes_max, allowance)
                .await?
        }
    };
    // Batches in files are large, so there are records, and the first one isn't before the requested offset.
    let chunks = match chunks.iter().any(StoredBytes::is_in_file) {
        true => chunks,
        false => {
            let chunks = chunks.into_iter().map(StoredBytes::into_memory).collect();
            let readable = readable_from(from, first_offset, chunks, &context.broker.decompression).await;
            readable.into_iter().map(StoredBytes::Memory).collect()
        }
    };
    let outcome = if chunks.is_empty() { no_records.outcome } else { Outcome::Records(bounds) };
    let records = end.0 - first_offset.0;
    Ok(Read { outcome, chunks, aborted, stored_bytes, records, is_full, ..no_records })
}

/// Returns the newest epoch that the log shares with the client's records, and its end, if the client has read records
/// that this log does not have (KIP-595).
fn diverging_epoch(
    partition: &Partition,
    position: &Position,
    from: ReadFrom,
) -> Result<Option<EpochEndOffset>, ErrorCode> {
    let Some(last_fetched_epoch) = position.last_fetched_epoch else { return Ok(None) };
    partition.check_reader(from, position.epoch).map_err(|error| error_code::of_position(&error))?;
    let epoch_end = partition.epoch_end(last_fetched_epoch);
    // The log has forgotten the epochs of records that are only in tiered storage.
    if position.offset <= partition.log.log_start_offset() && partition.is_tiered() {
        return Ok(None);
    }
    let (epoch, end) = epoch_end.ok_or(ErrorCode::OFFSET_OUT_OF_RANGE)?;
    // A follower may lack records that the client has read from the leader.
    let is_ahead = !partition.is_leader() && position.offset > partition.log.log_end_offset();
    if position.offset < partition.bounds().log_start || is_ahead {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    let diverges = epoch < last_fetched_epoch || end < position.offset;
    Ok(diverges.then_some(EpochEndOffset { epoch: epoch.0, end_offset: end.0 }))
}

fn unreadable(partition: &Partition, error: &TierError) -> Result<Read, ErrorCode> {
    let code = error_code::of_read(error);
    let TierError::Log(error) = error else {
        return Ok(Read { is_unready: true, ..Read::without_records(code, Outcome::Failed) });
    };
    tracing::error!(partition = %partition.id, error = error as &dyn std::error::Error, "can't read the partition");
    Err(code)
}

/// Returns the batches as the view shows them. True if there are more.
async fn show(
    broker: &Broker,
    consumer: &Consumer,
    view: &Arc<ViewImage>,
    partition: &Partition,
    stored: ReadOutcome,
    bytes_max: usize,
    allowance: &Allowance,
) -> Result<(Vec<StoredBytes>, bool), ErrorCode> {
    let read = ReadView {
        view,
        source: &partition.id.topic,
        partition: partition.id.partition,
        batches: stored.data,
        bytes_max,
        min_one_batch: allowance.nothing_yet,
        deadline: allowance.views_until,
    };
    let shown =
        broker.views.show(read, consumer.is_strict).await.map_err(|error| error_code::of_view(&error))?;
    Ok((shown.batches.into_iter().map(StoredBytes::Memory).collect(), shown.is_full || stored.is_full))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: four concurrent fetches leased all memory of responses. Each leased the client's limit for a
    /// response, mostly 50 MiB, although the client takes 1 MiB of a partition.
    #[test]
    fn a_fetch_leases_what_its_partitions_may_fill() {
        let total_of = |partitions: &[usize]| total(partitions.iter().copied());
        assert_eq!(total_of(&[]), 0);
        assert_eq!(total_of(&[10, 20, 30]), 60);
        assert_eq!(total_of(&[usize::MAX, 1]), usize::MAX);
    }
}
