//! Stops a stage at a key that a topic has in two partitions, as after a producer has changed its partitioner. The versions of
//! such a row have no order, and a partitioned table has them where no lookup finds them.
//!
//! | the topic is | a key stops the stage if another partition has |
//! | --- | --- |
//! | a table that it passes on | a version that its group has not committed, or whose timestamp is not lower |
//! | an input whose rows it stores by partition | any version |
//! | a partitioned table | a row, or a tombstone that is newer than the row in its own partition |
//!
//! A partitioner puts a key into only one partition. So the first check finds the partitioner of the topic's first records, and
//! reads the whole topic only after a record that this partitioner would put elsewhere. The other two checks always read it.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use millstream_port::{Changelog, StateError};
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard};

use super::key_places::{REMEDY_BEFORE_SHUFFLE, describe, reader_beside, shown};
use super::local_store::StateBackend;
use super::table::StageTable;
use super::topic_keys::{KEYS_MAX, Place, TopicKeys, all_offsets};
use crate::batch::InputBatch;
use crate::growth::CopiedRows;
use crate::time::Flows;

const REMEDY_FOR_ROWS: &str = "write the rows to a new topic with one partitioner, and read that in a new stage or with an \
                               empty copy; or write \"read: events\" if the order does not matter";
const REMEDY_FOR_TABLE: &str = "write \"partitioned: false\" for the table";

/// The inputs of a stage whose keys are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckedRows {
    pub(crate) rows: CopiedRows,
    /// A bit for each.
    pub(crate) inputs: u64,
    /// True if the stage stores rows by their partitions, so that a key may not move behind a commit either.
    pub(crate) stores_rows: bool,
}

/// The way in which a stage passes the added partitions of an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Growth {
    Ignored,
    /// Its port keeps the order across the cuts.
    Followed,
    /// It has a queue, which must be made anew then. So no earlier record waits in it.
    Drained,
}

/// A key that a lookup may have missed.
#[derive(Clone, Copy)]
pub(super) struct Missed<'a> {
    pub(super) key: &'a [u8],
    pub(super) partition: i32,
    /// False if the key was not seen there, but the table's partitioner would put it there.
    pub(super) is_seen: bool,
}

/// The checks of one stage. Its tasks on this node share them.
pub(crate) struct SplitKeys {
    backend: StateBackend,
    reader: Changelog,
    /// Reads the offsets of the stage's group, which has this name.
    pub(crate) offsets: Option<(Arc<dyn Flows>, String)>,
    pub(crate) growth: Growth,
    /// False in the first edition, in which any number of keys has worked with an unknown partitioner.
    pub(crate) stops_at_limit: bool,
    /// By topic, and by whether it is read as a partitioned table.
    topics: Mutex<HashMap<(Arc<str>, bool), TopicKeys>>,
    warning: OnceLock<String>,
}

impl SplitKeys {
    pub(crate) fn new(backend: StateBackend, stage: &Changelog) -> Self {
        Self {
            backend,
            reader: reader_beside(stage),
            offsets: None,
            growth: Growth::Ignored,
            stops_at_limit: false,
            topics: Mutex::default(),
            warning: OnceLock::new(),
        }
    }

    pub(crate) fn warning(&self) -> Option<String> {
        self.warning.get().cloned()
    }

    /// Fails with [`StateError::Fatal`] if a record of the batch must not be processed.
    pub(crate) async fn check_rows(&self, input: &InputBatch, of: CheckedRows) -> Result<(), StateError> {
        let Some((key, other, partitions)) = self.find_conflict(input, of).await? else { return Ok(()) };
        let place = |partition| describe(key, partition, &input.topic, partitions);
        let remedy = if of.stores_rows { REMEDY_BEFORE_SHUFFLE } else { REMEDY_FOR_ROWS };
        Err(StateError::Fatal(format!(
            "the versions of a row have no order: key {:?} is in {}, and also in {}; {remedy}",
            shown(key),
            place(input.partition),
            place(other),
        )))
    }

    /// Returns a key of the batch, its other partition, and the number of partitions.
    async fn find_conflict<'a>(
        &self,
        input: &'a InputBatch,
        of: CheckedRows,
    ) -> Result<Option<(&'a [u8], i32, i32)>, StateError> {
        let Some(ranges) = self.ranges_of(input) else { return Ok(None) };
        let rows = || {
            input.records.iter().filter_map(|record| {
                let (key, value, headers) = input.fields(record).fields();
                key.filter(|_| of.rows.has(value, &headers)).map(|key| (key, record.timestamp))
            })
        };
        let logs = &*self.backend.changelogs;
        let mut keys = self.keys_of((&input.topic, false), of.rows, ranges).await;
        let (mut left, partitions) = (keys.partitioners().to_vec(), keys.partitions());
        for key in input.records.iter().filter_map(|record| input.fields(record).key()) {
            left.retain(|each| each.partition(key, partitions) == input.partition);
        }
        if left.len() < keys.partitioners().len() {
            // If this fails, the same records rule out the same partitioners again.
            keys.read_first(logs).await?;
            keys.keep_only(&left);
        }
        if (!of.stores_rows && !keys.partitioners().is_empty()) || rows().next().is_none() {
            return Ok(None);
        }
        keys.read_all(logs, false).await?;
        if keys.lacks_keys() {
            self.at_limit(&input.topic, REMEDY_FOR_ROWS)?;
        }
        let mut split: Vec<(&[u8], i64, Place)> = Vec::new();
        for (key, timestamp) in rows() {
            let others = keys.places_of(key).filter(|other| other.partition != input.partition);
            split.extend(others.map(|other| (key, timestamp, *other)));
        }
        drop(keys);
        let committed = match &self.offsets {
            Some((flows, group)) if !split.is_empty() && !of.stores_rows => {
                flows.committed(group, &input.topic).await.map_err(StateError::Unavailable)?
            }
            _ => Vec::new(),
        };
        let is_past = |timestamp: i64, other: &Place| {
            let next = committed.get(other.partition.unsigned_abs() as usize);
            next.is_some_and(|next| *next > other.offset) && other.timestamp < timestamp
        };
        let conflict = split.into_iter().find(|(_, timestamp, other)| !is_past(*timestamp, other));
        Ok(conflict.map(|(key, _, other)| (key, other.partition, partitions)))
    }

    /// Returns the offsets in which the keys of a batch must stay in their partitions. None if they can't move, or if the port
    /// follows their moves.
    fn ranges_of(&self, input: &InputBatch) -> Option<Vec<Range<i64>>> {
        let flows = self.offsets.as_ref().map(|(flows, _)| flows);
        let grown =
            flows.filter(|flows| self.growth != Growth::Ignored && flows.has_moved_keys(&input.topic));
        let all = || self.backend.placement.partitions(&input.topic).map(all_offsets);
        let ranges = match grown.map(|flows| flows.cuts(&input.topic)) {
            None => all()?,
            // The state of a checkpoint may have the keys of a build's topic in other partitions.
            Some(None) => return None,
            Some(Some(cuts)) if self.growth == Growth::Drained => {
                let last = cuts.0.iter().rfind(|cut| !cut.is_settled)?;
                (0..).zip(all()?).map(|(partition, all)| last.end_of(partition)..all.end).collect()
            }
            Some(Some(cuts)) => {
                cuts.settled_ranges(cuts.phase_of(input.partition, input.offset(input.records.first()?)))?
            }
        };
        (ranges.len() > input.partition.max(1).unsigned_abs() as usize).then_some(ranges)
    }

    /// Returns one of the keys that were looked up in a partition of a table, if the result may be wrong.
    pub(super) async fn find_missed<'a>(
        &self,
        table: &StageTable,
        (partition, partitions): (i32, i32),
        looked_up: &[&'a [u8]],
    ) -> Result<Option<Missed<'a>>, StateError> {
        let logs = &*self.backend.changelogs;
        let mut keys = self.keys_of((&table.topic, true), CopiedRows::All, all_offsets(partitions)).await;
        keys.read_all(logs, false).await?;
        let is_here =
            |key: &[u8]| keys.partitioners().iter().any(|each| each.partition(key, partitions) == partition);
        let doubtful: Vec<&[u8]> = looked_up.iter().copied().filter(|key| !is_here(key)).collect();
        if doubtful.is_empty() {
            return Ok(None);
        }
        keys.read_all(logs, true).await?;
        for &key in &doubtful {
            let own = keys.places_of(key).find(|own| own.partition == partition && !own.is_tombstone);
            let counts = |other: &&Place| {
                other.partition != partition
                    && (!other.is_tombstone || own.is_some_and(|own| own.timestamp < other.timestamp))
            };
            if let Some(other) = keys.places_of(key).find(counts) {
                return Ok(Some(Missed { key, partition: other.partition, is_seen: true }));
            }
        }
        match (keys.lacks_keys(), keys.partitioners().first(), doubtful[0]) {
            (false, ..) => Ok(None),
            (true, None, _) => self.at_limit(&table.topic, REMEDY_FOR_TABLE).map(|()| None),
            (true, Some(known), key) => {
                Ok(Some(Missed { key, partition: known.partition(key, partitions), is_seen: false }))
            }
        }
    }

    async fn keys_of(
        &self,
        (topic, is_table): (&Arc<str>, bool),
        rows: CopiedRows,
        ranges: Vec<Range<i64>>,
    ) -> MappedMutexGuard<'_, TopicKeys> {
        let new = |ranges| {
            let flows = self.offsets.as_ref().map(|(flows, _)| flows).filter(|_| !is_table);
            let topic = flows.map_or_else(|| Arc::clone(topic), |flows| flows.stored_topic(topic));
            TopicKeys::new(Changelog { topic, ..self.reader.clone() }, rows, ranges)
        };
        MutexGuard::map(self.topics.lock().await, |topics| {
            let keys = topics.entry((Arc::clone(topic), is_table)).or_insert_with(|| new(ranges.clone()));
            if keys.ranges() != ranges {
                *keys = new(ranges);
            }
            keys
        })
    }

    fn at_limit(&self, topic: &str, remedy: &str) -> Result<(), StateError> {
        let problem = || {
            format!(
                "can't check that each key of {topic} is in only one partition: no known partitioner has placed them, and \
                 there are more than {KEYS_MAX}; {remedy}"
            )
        };
        if self.stops_at_limit {
            return Err(StateError::Fatal(problem()));
        }
        self.warning.get_or_init(problem);
        Ok(())
    }
}
