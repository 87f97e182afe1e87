//! Stops a stage at a key that a topic has in two partitions, as after a producer has changed its partitioner. The versions of
//! such a row have no order, and a partitioned table has them where no lookup finds them.
//!
//! | the topic is | a key stops the stage if another partition has |
//! | --- | --- |
//! | a table that it passes on | a version that its group has not committed, or whose timestamp is not lower |
//! | an input whose rows it stores by partition | any version |
//! | a partitioned table | a row, also of an equal key, or a tombstone that is newer than the row in its own partition |
//! | a result table whose rows an earlier input has placed | a row |
//!
//! A partitioner puts a key into only one partition. So the first check finds the partitioner of the topic's first records, and
//! reads the whole topic only after a record that this partitioner would put elsewhere. The other checks always read it.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use millstream_port::{Changelog, StateError};
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard};

use super::equal_keys::{self, PLAIN, QUERY, style_of};
use super::key_places::{REMEDY_BEFORE_SHUFFLE, describe, reader_beside, shown};
use super::local_store::StateBackend;
use super::table::StageTable;
use super::topic_keys::{Detail, KEYS_MAX, Place, TopicKeys, all_offsets};
use crate::batch::InputBatch;
use crate::growth::CopiedRows;
use crate::partitioner::Partitioner;
use crate::time::Flows;

const REMEDY_FOR_ROWS: &str = "write the rows to a new topic with one partitioner, and read that in a new stage or with an \
                               empty copy; or write \"read: events\" if the order does not matter";
const REMEDY_FOR_TABLE: &str = "write \"partitioned: false\" for the table";
const REMEDY_FOR_RESULTS: &str = "give the stage a new topic in \"to\"";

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
pub(super) struct Missed {
    pub(super) key: Vec<u8>,
    /// True if the plugin has asked for an equal key with other bytes.
    pub(super) is_respelled: bool,
    pub(super) partition: i32,
    /// False if the key was not seen there, but the table's partitioner would put it there.
    pub(super) is_seen: bool,
}

/// What a topic is to the stage.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Role {
    Input,
    Table,
    Output,
}

/// The checks of one stage. Its tasks on this node share them.
pub(crate) struct SplitKeys {
    backend: StateBackend,
    reader: Changelog,
    /// The principal that writes the outputs, and so reads them here.
    pub(crate) writes_as: String,
    /// Reads the offsets of the stage's group, which has this name.
    pub(crate) offsets: Option<(Arc<dyn Flows>, String)>,
    pub(crate) growth: Growth,
    /// False in the first edition, in which any number of keys has worked with an unknown partitioner.
    pub(crate) stops_at_limit: bool,
    topics: Mutex<HashMap<(Arc<str>, Role), TopicKeys>>,
    warning: OnceLock<String>,
}

impl SplitKeys {
    pub(crate) fn new(backend: StateBackend, stage: &Changelog) -> Self {
        Self {
            backend,
            reader: reader_beside(stage),
            writes_as: stage.reads_as.clone(),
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
        let mut keys = self.keys_of((&input.topic, Role::Input), of.rows, ranges).await;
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
        keys.read_all(logs, Detail::Partitioners).await?;
        if keys.lacks_keys() {
            self.at_limit(&keys, &input.topic, REMEDY_FOR_ROWS)?;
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

    /// Returns one of the keys that were looked up in a partition of a table, if the result may be wrong. A key behind
    /// [`QUERY`] has found no row there.
    pub(super) async fn find_missed(
        &self,
        table: &StageTable,
        (partition, partitions): (i32, i32),
        looked_up: &[&[u8]],
    ) -> Result<Option<Missed>, StateError> {
        let logs = &*self.backend.changelogs;
        let mut keys =
            self.keys_of((&table.topic, Role::Table), CopiedRows::All, all_offsets(partitions)).await;
        keys.read_all(logs, Detail::Partitioners).await?;
        let queries =
            || looked_up.iter().filter_map(|key| key.strip_prefix(QUERY).zip(table.equal_keys.as_ref()));
        // Any other equal key is plain, or has the same bytes.
        let needs_index =
            |key: &[u8]| keys.styles().iter().any(|style| *style != PLAIN && *style != style_of(key));
        let has_index = queries().any(|(key, _)| needs_index(key));
        if has_index {
            keys.read_all(logs, Detail::Index).await?;
        }
        let is_doubtful =
            |key: &[u8]| keys.partitioners().iter().all(|each| each.partition(key, partitions) != partition);
        let own = looked_up.iter().filter_map(|key| equal_keys::placed(key)).filter(|key| is_doubtful(key));
        let mut doubtful = Vec::from_iter(own.map(|key| (key.to_vec(), false)));
        for (key, rules) in queries() {
            let may_exist = |other: &[u8]| has_index || keys.styles().contains(&style_of(other));
            let others = equal_keys::candidates(key, rules, keys.index()).into_iter();
            doubtful.extend(
                others.filter(|other| is_doubtful(other) && may_exist(other)).map(|other| (other, true)),
            );
        }
        if doubtful.is_empty() && !has_index {
            return Ok(None);
        }
        keys.read_all(logs, Detail::Places).await?;
        for (key, is_respelled) in &doubtful {
            let own = keys.places_of(key).find(|own| own.partition == partition && !own.is_tombstone);
            let counts = |other: &&Place| {
                other.partition != partition
                    && (!other.is_tombstone || own.is_some_and(|own| own.timestamp < other.timestamp))
            };
            if let Some(&Place { partition, .. }) = keys.places_of(key).find(counts) {
                return Ok(Some(Missed {
                    key: key.clone(),
                    is_respelled: *is_respelled,
                    partition,
                    is_seen: true,
                }));
            }
        }
        if !keys.lacks_keys() {
            return Ok(None);
        }
        let unseen = doubtful.into_iter().find(|(_, is_respelled)| !is_respelled);
        match keys.partitioners().first().zip(unseen) {
            None => self.at_limit(&keys, &table.topic, REMEDY_FOR_TABLE).map(|()| None),
            Some((known, (key, is_respelled))) => {
                let partition = known.partition(&key, partitions);
                Ok(Some(Missed { key, is_respelled, partition, is_seen: false }))
            }
        }
    }

    /// Fails with [`StateError::Fatal`] if a result table has a row with one of these keys, but not in the given partition.
    pub(crate) async fn check_results(
        &self,
        (table, partitions): (&Arc<str>, i32),
        results: &[(Vec<u8>, i32)],
    ) -> Result<(), StateError> {
        // The table's readers follow the keys that have moved when it has got more partitions.
        let cuts = self.offsets.as_ref().and_then(|(flows, _)| flows.usual_cuts(table)).unwrap_or_default();
        let growth = cuts.0.iter().rfind(|cut| !cut.is_settled);
        let ranges = (0..partitions).map(|at| growth.map_or(0, |cut| cut.end_of(at))..i64::MAX).collect();
        let mut keys = self.keys_of((table, Role::Output), CopiedRows::All, ranges).await;
        keys.read_all(&*self.backend.changelogs, Detail::Partitioners).await?;
        let explains_all =
            |each: &Partitioner| results.iter().all(|(key, at)| each.partition(key, partitions) == *at);
        if keys.partitioners().iter().any(explains_all) {
            return Ok(());
        }
        keys.read_all(&*self.backend.changelogs, Detail::Places).await?;
        for (key, partition) in results {
            let rows = || keys.places_of(key).filter(|old| keys.is_row(old));
            if let Some(old) = rows().next().filter(|_| rows().all(|old| old.partition != *partition)) {
                return Err(StateError::Fatal(format!(
                    "a key would get a second row: key {:?} would go to partition {partition} of {table}, but its row is in \
                     partition {}; {REMEDY_FOR_RESULTS}",
                    shown(key),
                    old.partition
                )));
            }
        }
        if keys.lacks_keys() { self.at_limit(&keys, table, REMEDY_FOR_RESULTS) } else { Ok(()) }
    }

    async fn keys_of(
        &self,
        (topic, role): (&Arc<str>, Role),
        rows: CopiedRows,
        ranges: Vec<Range<i64>>,
    ) -> MappedMutexGuard<'_, TopicKeys> {
        let new = |ranges| {
            let flows = self.offsets.as_ref().map(|(flows, _)| flows).filter(|_| role == Role::Input);
            let topic = flows.map_or_else(|| Arc::clone(topic), |flows| flows.stored_topic(topic));
            let reads_as = if role == Role::Output { &self.writes_as } else { &self.reader.reads_as };
            let reader = Changelog { topic, reads_as: reads_as.clone(), ..self.reader.clone() };
            TopicKeys::new(reader, rows, ranges).noting_styles(role == Role::Table)
        };
        MutexGuard::map(self.topics.lock().await, |topics| {
            let keys = topics.entry((Arc::clone(topic), role)).or_insert_with(|| new(ranges.clone()));
            if keys.ranges() != ranges {
                *keys = new(ranges);
            }
            keys
        })
    }

    fn at_limit(&self, keys: &TopicKeys, topic: &str, remedy: &str) -> Result<(), StateError> {
        let cause = match keys.partitioners() {
            [] => "no known partitioner has placed them",
            _ => "equal keys are written or placed in several ways",
        };
        let problem = || {
            format!(
                "can't check that each key of {topic} is in only one partition: {cause}, and there are more than \
                 {KEYS_MAX}; {remedy}"
            )
        };
        if self.stops_at_limit {
            return Err(StateError::Fatal(problem()));
        }
        self.warning.get_or_init(problem);
        Ok(())
    }
}
