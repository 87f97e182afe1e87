//! One task's view of the phase that its group is in: how far the group has committed, and which keys lie ahead.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use millstream_port::{Changelog, ChangelogPart, Changelogs, FetchedPartition, PortError, StateError};
use millstream_record::{Record, RecordBatch, RecordIter};

use super::versions::{Run, Turn, Versions};
use crate::batch::UNCOMPRESSED_BYTES_MAX;
use crate::growth::{CopiedRows, Cuts};
use crate::state::shown_key;

/// The most unprocessed keys of a phase in which keys move. Each takes about 100 bytes.
const MOVING_KEYS_MAX: usize = 2_000_000;
/// While keys move, a record waits this long for older versions that its producer still sends to the old partition.
const IN_FLIGHT_TIME: Duration = Duration::from_secs(1);

const REMEDY: &str = "write the rows to a new topic, and read that in a new stage or with an empty copy; or write \
                      \"read: events\" if the order does not matter";

/// Reads a topic beside the port.
pub(super) struct Source {
    pub(super) changelogs: Arc<dyn Changelogs>,
    pub(super) of: Changelog,
    /// The records whose versions are compared.
    pub(super) rows: Option<CopiedRows>,
}

pub(super) struct Phase {
    pub(super) number: usize,
    /// The number of the topic's cuts when it was created.
    pub(super) known_cuts: usize,
    /// The time at which it first had a key whose order is unknown, on the monotonic clock.
    pub(super) doubted_at: Option<Duration>,
    /// True once the group has committed all earlier phases.
    pub(super) has_begun: bool,
    /// By partition, an offset before which the group has committed all records.
    committed: Vec<i64>,
    /// By partition, the end of the records in `versions`.
    scanned: Vec<i64>,
    versions: Versions,
    /// By partition, the end of the records whose older versions are all in `versions`.
    cleared: Vec<i64>,
    next: Option<Clearing>,
}

/// The next step of [`Phase::cleared`].
struct Clearing {
    ends: Vec<i64>,
    /// The time of `ends`, on the monotonic clock.
    at: Duration,
    /// The ends up to which the topic must be scanned first.
    goal: Option<Vec<i64>>,
}

impl Source {
    fn key_of<'a>(&self, record: &Record<'a>) -> Option<&'a [u8]> {
        record.key.filter(|_| self.rows.is_some_and(|rows| rows.has(record.value, &record.headers)))
    }

    async fn read(&self, partition: i32, from: i64) -> Result<ChangelogPart, StateError> {
        let of = Changelog { partition, ..self.of.clone() };
        match self.changelogs.read(&of, from).await {
            Err(StateError::Damaged(_)) => {
                Ok(ChangelogPart::empty(self.changelogs.bounds(&of).await?.start_offset))
            }
            read => read,
        }
    }
}

/// Passes the records at some offsets, until `each` returns false. Returns the offset of that record. Batches that can't be
/// read are left to the stage, which reports them.
fn find(
    batches: &[u8],
    offsets: &Range<i64>,
    mut each: impl FnMut(&RecordBatch<'_>, &Record<'_>) -> bool,
) -> Option<i64> {
    for batch in RecordBatch::batches(batches).map_while(Result::ok) {
        if batch.is_control() || batch.next_offset() <= offsets.start || batch.base_offset() >= offsets.end {
            continue;
        }
        let Ok(section) = batch.uncompressed_records(UNCOMPRESSED_BYTES_MAX) else { continue };
        for record in RecordIter::new(&section).map_while(Result::ok) {
            if offsets.contains(&batch.offset_of(&record)) && !each(&batch, &record) {
                return Some(batch.offset_of(&record));
            }
        }
    }
    None
}

impl Phase {
    pub(super) fn new(cuts: &Cuts, number: usize) -> Self {
        let versions = Versions::new(cuts.counts_in(number));
        let (committed, scanned, cleared) = Default::default();
        Self {
            number,
            known_cuts: cuts.0.len(),
            doubted_at: None,
            has_begun: false,
            committed,
            scanned,
            versions,
            cleared,
            next: None,
        }
    }

    /// Notes the group's offsets. Returns true if it has committed all earlier phases.
    pub(super) async fn follow(
        &mut self,
        source: &Source,
        cuts: &Cuts,
        offsets: &[i64],
    ) -> Result<bool, PortError> {
        self.committed.resize(offsets.len().max(self.committed.len()), 0);
        let mut has_begun = true;
        for ((partition, known), &offset) in (0..).zip(&mut self.committed).zip(offsets) {
            let begin = cuts.before(self.number).map_or(0, |cut| cut.end_of(partition));
            let stands = offset <= *known;
            *known = offset.max(*known);
            // Nobody needs to commit markers, aborted records and gaps.
            if has_begun && stands && *known < begin {
                let part = source.read(partition, *known).await?;
                let next = find(&part.batches, &(*known..i64::MAX), |_, _| false);
                *known = next.unwrap_or(part.next_offset).max(*known);
            }
            has_begun &= *known >= begin;
        }
        self.has_begun = has_begun;
        Ok(has_begun)
    }

    /// Reads on towards the topic's present `ends`, once the phase has begun. Returns true if it has come further.
    pub(super) async fn advance(
        &mut self,
        source: &Source,
        cuts: &Cuts,
        ends: Vec<i64>,
        now: Duration,
    ) -> Result<bool, PortError> {
        let has_moved = self.scan(source, cuts, &ends).await?;
        let mut next =
            self.next.take().unwrap_or_else(|| Clearing { ends: ends.clone(), at: now, goal: None });
        if now.saturating_sub(next.at) >= IN_FLIGHT_TIME {
            next.goal.get_or_insert(ends);
        }
        if next.goal.as_ref().is_some_and(|goal| self.lacking(cuts, goal).is_empty()) {
            self.cleared = next.ends;
        } else {
            self.next = Some(next);
        }
        Ok(has_moved)
    }

    async fn scan(&mut self, source: &Source, cuts: &Cuts, goal: &[i64]) -> Result<bool, PortError> {
        // A delayed version must meet the newer one that was committed before a restart, or before the next cut.
        let first = cuts.moves_until(self.number).last().expect("keys move in a phase that is scanned");
        let added = (0..).take(self.committed.len()).skip(self.scanned.len());
        self.scanned.extend(added.map(|partition| first.end_of(partition)));
        let lacking = self.lacking(cuts, goal);
        let reads = lacking.iter().map(|(partition, offsets)| source.read(*partition, offsets.start));
        let parts = try_join_all(reads).await?;
        let mut has_moved = false;
        for ((partition, offsets), part) in lacking.into_iter().zip(parts) {
            let offsets = offsets.start..cuts.end_of(self.number, partition);
            find(&part.batches, &offsets, |batch, record| {
                if let Some(key) = source.key_of(record) {
                    let (at, last_offset) = (batch.timestamp_of(record), batch.offset_of(record));
                    let is_earlier = cuts.phase_of(partition, last_offset) < self.number;
                    let producer = Some(batch.producer_id()).filter(|id| *id >= 0);
                    let run = Run { partition, last_offset, times: (at, at), producer, is_earlier };
                    self.versions.add(key, run, &self.committed);
                }
                true
            });
            has_moved |= part.next_offset > offsets.start;
            self.scanned[partition.unsigned_abs() as usize] = part.next_offset.max(offsets.start);
        }
        if self.versions.keys() > MOVING_KEYS_MAX {
            self.versions.forget(&self.committed);
            if self.versions.keys() > MOVING_KEYS_MAX {
                return Err(PortError::Fatal(format!(
                    "more than {MOVING_KEYS_MAX} keys of {} have changed while its producers learned of added partitions, \
                     which is too many to find their order; {REMEDY}",
                    source.of.topic
                )));
            }
        }
        Ok(has_moved)
    }

    fn lacking(&self, cuts: &Cuts, goal: &[i64]) -> Vec<(i32, Range<i64>)> {
        let partitions = (0..).zip(self.scanned.iter().zip(goal));
        let offsets = partitions.map(|(partition, (from, end))| {
            (partition, *from..cuts.end_of(self.number, partition).min(*end))
        });
        offsets.filter(|(_, offsets)| !offsets.is_empty()).collect()
    }

    /// Returns the offset of the first fetched record that must wait.
    pub(super) fn first_waiting(
        &self,
        source: &Source,
        cuts: &Cuts,
        fetched: &FetchedPartition,
    ) -> Result<i64, PortError> {
        let FetchedPartition { topic, partition, .. } = fetched;
        let end = cuts.end_of(self.number, *partition);
        if source.rows.is_none() {
            return Ok(end);
        }
        let offsets = fetched.position
            ..self.cleared.get(partition.unsigned_abs() as usize).map_or(0, |of| end.min(*of));
        let mut failure = None;
        let waiting = find(&fetched.batches, &offsets, |_, record| {
            let Some(key) = source.key_of(record) else { return true };
            let (other, why) = match self.versions.turn(key, *partition, &self.committed) {
                Turn::Now => return true,
                Turn::Later => return false,
                Turn::Unknown(other) => {
                    (other, "the added partitions don't explain the order of its changes")
                }
                Turn::Overtaken(other) => {
                    (other, "an older version has arrived after a newer one was processed")
                }
            };
            let key = shown_key(key);
            failure = Some(format!(
                "key {key:?} is in the partitions {partition} and {other} of {topic}, and {why}; {REMEDY}"
            ));
            false
        });
        failure.map_or(Ok(waiting.unwrap_or(offsets.end)), |reason| Err(PortError::Fatal(reason)))
    }
}
