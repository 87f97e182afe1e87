//! Tables: compacted topics in which plugins look values up by key. This node has a copy of each partition that its stages
//! need, and follows the topic.

mod pinned;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::{Arc, Weak};
use std::time::Duration;

pub use millstream_api::stage::TableCopy;
use millstream_description::{CHANGE_HEADER, Origin};
use millstream_planner::stage::EqualKeys;
use millstream_port::{Changelog, StateError, TABLE_SEPARATOR};
use parking_lot::Mutex;
use tokio_util::task::TaskTracker;

use self::pinned::PinnedRows;
use super::blocking::blocking;
use super::changelog::Form;
use super::copies::Copies;
use super::copy::LocalCopy;
use super::entry::Entry;
use super::equal_keys::{self, QUERY};
use super::key::behind_all;
use super::side_read::{Progress, read};
use super::table_part::TablePart;
use super::table_rows;

/// A copy that was complete this recently is not compared with its topic again. A rebalance opens it for each partition of the
/// stage.
const COMPLETE_FOR: Duration = Duration::from_millis(500);

/// Each look-up asks all partitions of a table. With this many, nearly all of these questions are in vain, so the copies get
/// their Bloom filters before the first look-up.
const FILTERED_PARTITIONS_MIN: usize = 8;
/// A smaller copy stays in its cache, and can wait for its filter.
const FILTERED_BYTES_MIN: u64 = 256 << 10;

/// A topic in which the plugins of a stage look values up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StageTable {
    /// The name of the store that plugins read.
    pub name: String,
    pub topic: Arc<str>,
    /// True if the topic has the partitions of the stage's input, by the same keys. Then each partition of the input needs
    /// only the one with its number.
    pub is_partitioned: bool,
    /// `None` under the legacy rules, by which a key is only found by its bytes.
    pub equal_keys: Option<EqualKeys>,
    /// True under the legacy rules: a topic that is compacted now is taken to have no TRUNCATE.
    pub trusts_compaction: bool,
}

/// A table as the plugin sees it from one partition of the stage's input.
#[derive(Clone)]
pub(super) struct Table {
    parts: Arc<Parts>,
    equal_keys: Option<Arc<EqualKeys>>,
    is_partitioned: bool,
    /// Replaces the parts in a shadow.
    pinned: Option<Arc<PinnedRows>>,
}

/// One partition, if the table is partitioned like the input. Otherwise all of them, in their order.
type Parts = Mutex<Vec<Arc<TablePart>>>;

/// The tables of a stage. Its partitions share the copies.
pub(super) struct Tables {
    declared: Vec<StageTable>,
    copies: Arc<Copies>,
    /// By topic and partition.
    parts: Mutex<BTreeMap<PartKey, Arc<tokio::sync::Mutex<OpenPart>>>>,
    /// The same parts, also while they are opened and read.
    started: Mutex<BTreeMap<PartKey, Weak<TablePart>>>,
    /// The tables in use that have all partitions of a topic. They get the partitions that are added to it.
    whole: Mutex<Vec<(Arc<str>, Weak<Parts>)>>,
    /// The reasons why copies that somebody waits for make no progress.
    stalls: Mutex<BTreeMap<PartKey, String>>,
    /// The partitions without a copy have no TRUNCATE before these places.
    searched: tokio::sync::Mutex<BTreeMap<PartKey, Progress>>,
    /// They follow the topics.
    tasks: TaskTracker,
}

type PartKey = (Arc<str>, i32);

/// Locked while the partition is opened, so that it is not followed twice.
#[derive(Default)]
struct OpenPart {
    part: Weak<TablePart>,
    /// A time at which the copy was complete, on the monotonic clock.
    complete_at: Duration,
}

impl Tables {
    pub(super) fn new(declared: Vec<StageTable>, copies: Arc<Copies>, tasks: TaskTracker) -> Self {
        Self {
            declared,
            copies,
            parts: Mutex::default(),
            started: Mutex::default(),
            whole: Mutex::default(),
            stalls: Mutex::default(),
            searched: tokio::sync::Mutex::default(),
            tasks,
        }
    }

    /// Opens all tables for a partition of the stage, by their names. Returns when the copies have everything that their topics
    /// have now.
    pub(super) async fn open(&self, stage: &Changelog) -> Result<BTreeMap<String, Table>, StateError> {
        let mut tables = BTreeMap::new();
        for table in &self.declared {
            let parts = self.open_parts(table, self.partitions_of(table, stage)?, stage).await?;
            let parts = Arc::new(Mutex::new(parts));
            if !table.is_partitioned {
                let mut whole = self.whole.lock();
                whole.retain(|(_, parts)| parts.strong_count() > 0);
                whole.push((Arc::clone(&table.topic), Arc::downgrade(&parts)));
            }
            let equal_keys = table.equal_keys.clone().map(Arc::new);
            let is_partitioned = table.is_partitioned;
            tables.insert(table.name.clone(), Table { parts, equal_keys, is_partitioned, pinned: None });
        }
        Ok(tables)
    }

    /// Waits until the copies that these partitions of the stage use have everything that their topics have now.
    pub(super) async fn update(&self, stage: &Changelog, of_stage: &BTreeSet<i32>) -> Result<(), StateError> {
        for table in &self.declared {
            let mut partitions = BTreeSet::new();
            for &partition in of_stage.iter().take(if table.is_partitioned { usize::MAX } else { 1 }) {
                partitions.extend(self.partitions_of(table, &Changelog { partition, ..stage.clone() })?);
            }
            // A TRUNCATE in any partition deletes rows of these.
            let others = if table.is_partitioned { self.started_parts(&table.topic) } else { Vec::new() };
            partitions.extend(others.iter().map(|part| part.copy.of.partition));
            let partitions = Vec::from_iter(partitions);
            self.add_partitions_of(table, stage).await?;
            let ends = self.copies.changelogs().ends(&copy_of(table, 0, stage), &partitions).await?;
            for (partition, end) in partitions.into_iter().zip(ends.offsets) {
                let part = self.place_of(table, partition).lock().await.part.upgrade();
                let closed = || StateError::Unavailable(format!("table {:?} is not open", table.name));
                self.reach(&*part.ok_or_else(closed)?, &ends.topic_id, end).await?;
            }
            if table.is_partitioned && self.has_truncate(table, stage, &others).await? {
                return Err(StateError::Fatal(format!(
                    "table {:?} has a TRUNCATE, which the look-ups in its other partitions would miss: delete \"partitioned\"",
                    table.name
                )));
            }
        }
        Ok(())
    }

    /// True if one of several partitions has a TRUNCATE. Searches those that are not `copied`.
    async fn has_truncate(
        &self,
        table: &StageTable,
        stage: &Changelog,
        copied: &[Arc<TablePart>],
    ) -> Result<bool, StateError> {
        let Some(count @ 2..) = self.copies.backend.placement.partitions(&table.topic) else {
            return Ok(false);
        };
        let mut is_found = copied.iter().any(|part| !part.truncates.borrow().is_empty());
        let is_elsewhere = |at: &i32| copied.iter().all(|part| part.copy.of.partition != *at);
        let rest: Vec<i32> = (0..count).filter(is_elsewhere).collect();
        // A compacted topic takes no record without a key, but it may have got one under an earlier policy.
        let policy =
            || self.copies.backend.placement.config(&table.topic, "cleanup.policy").unwrap_or_default();
        if rest.is_empty() || (table.trusts_compaction && policy().contains("compact")) {
            return Ok(is_found);
        }
        let changelogs = &**self.copies.changelogs();
        let ends = changelogs.ends(&copy_of(table, 0, stage), &rest).await?;
        let mut searched = self.searched.lock().await;
        for (partition, end) in rest.into_iter().zip(ends.offsets) {
            let key = (Arc::clone(&table.topic), partition);
            let progress = searched.entry(key).or_default();
            let mut is_complete = progress.next_offset == end;
            while !is_complete && !is_found {
                progress.bytes = 0;
                let news = read(changelogs, &copy_of(table, partition, stage), progress.clone()).await;
                if matches!(news, Err(StateError::Damaged(_))) {
                    *progress = Progress::default();
                }
                let news = news?;
                news.for_each(|record, _| {
                    let mark = || record.headers.clone().last_of(CHANGE_HEADER.as_bytes())?.value;
                    is_found |= record.key.is_none() && table_rows::is_truncate(mark(), record.value);
                });
                is_complete = news.is_complete;
                if !is_found {
                    *progress = news.progress;
                }
            }
        }
        Ok(is_found)
    }

    fn started_parts(&self, topic: &Arc<str>) -> Vec<Arc<TablePart>> {
        let of_topic = (Arc::clone(topic), 0)..=(Arc::clone(topic), i32::MAX);
        self.started.lock().range(of_topic).filter_map(|(_, part)| part.upgrade()).collect()
    }

    /// Opens the partitions that were added to the topics of whole tables.
    pub(super) async fn add_partitions(&self, stage: &Changelog) -> Result<(), StateError> {
        for table in &self.declared {
            self.add_partitions_of(table, stage).await?;
        }
        Ok(())
    }

    async fn add_partitions_of(&self, table: &StageTable, stage: &Changelog) -> Result<(), StateError> {
        let count = self.copies.backend.placement.partitions(&table.topic).unwrap_or(0);
        let is_short = |parts: &Parts| parts.lock().len() < count.unsigned_abs() as usize;
        let short: Vec<Arc<Parts>> = self
            .whole
            .lock()
            .iter()
            .filter(|(topic, _)| *topic == table.topic)
            .filter_map(|(_, parts)| parts.upgrade().filter(|parts| is_short(parts)))
            .collect();
        if short.is_empty() {
            return Ok(());
        }
        let all = self.open_parts(table, 0..count, stage).await?;
        for parts in short {
            let mut parts = parts.lock();
            let known = parts.len();
            parts.extend(all.iter().skip(known).cloned());
        }
        Ok(())
    }

    /// Returns the copies of all tables. Blocks.
    pub(super) fn copies(&self) -> Vec<TableCopy> {
        let describe = |StageTable { name, topic, .. }: &StageTable| {
            let parts = self.started_parts(topic);
            let sizes: Vec<_> = parts.iter().map(|part| part.copy.whole_size()).collect();
            TableCopy {
                broker: None,
                name: name.clone(),
                topic: topic.to_string(),
                partitions: parts.len(),
                keys: sizes.iter().map(|size| size.keys).sum(),
                bytes: sizes.iter().map(|size| size.bytes).sum(),
                behind: parts.iter().map(|part| part.behind()).sum(),
            }
        };
        self.declared.iter().map(describe).collect()
    }

    /// Returns the reason why a copy that somebody waits for makes no progress.
    pub(super) fn stall(&self) -> Option<String> {
        self.stalls.lock().values().next().cloned()
    }

    /// Returns the partitions of a table that a partition of the stage needs.
    fn partitions_of(
        &self,
        table: &StageTable,
        stage: &Changelog,
    ) -> Result<std::ops::Range<i32>, StateError> {
        let count = |topic: &str| {
            let missing = || StateError::Unavailable(format!("topic {topic:?} does not exist"));
            self.copies.backend.placement.partitions(topic).ok_or_else(missing)
        };
        let StageTable { name, topic, is_partitioned, .. } = table;
        let partitions = count(topic)?;
        if !is_partitioned {
            return Ok(0..partitions);
        }
        // The changelog has the partitions of the input.
        match count(&stage.topic)? {
            input if input == partitions => Ok(stage.partition..stage.partition + 1),
            input => Err(StateError::Fatal(format!(
                "topic {topic} of table {name:?} has {partitions} partitions, and the stage's input has {input}: delete \
                 \"partitioned\""
            ))),
        }
    }

    async fn open_parts(
        &self,
        table: &StageTable,
        partitions: std::ops::Range<i32>,
        stage: &Changelog,
    ) -> Result<Vec<Arc<TablePart>>, StateError> {
        let needs_filter = partitions.len() >= FILTERED_PARTITIONS_MIN;
        let mut parts = Vec::new();
        for partition in partitions {
            parts.push(self.open_part(table, partition, stage, needs_filter).await?);
        }
        Ok(parts)
    }

    async fn open_part(
        &self,
        table: &StageTable,
        partition: i32,
        stage: &Changelog,
        needs_filter: bool,
    ) -> Result<Arc<TablePart>, StateError> {
        let place = self.place_of(table, partition);
        let (mut open, now) = (place.lock().await, self.copies.clock.monotonic());
        if let Some(part) = open.part.upgrade() {
            let copy = Arc::clone(&part.copy);
            if blocking(move || copy.check()).await.is_ok() {
                // Its follower is far behind if this node was suspended.
                if now.saturating_sub(open.complete_at) > COMPLETE_FOR {
                    let bounds = self.copies.changelogs().bounds(&part.copy.of).await?;
                    self.reach(&part, &bounds.topic_id, bounds.end_offset).await?;
                    open.complete_at = now;
                }
                return Ok(part);
            }
        }
        let form = if table.equal_keys.is_some() { Form::IndexedTable } else { Form::Table };
        let (copy, bounds) = self.copies.open_as_it_is(&copy_of(table, partition, stage), form).await?;
        let part = Arc::new(TablePart::start(copy, &self.copies, &self.tasks).await?);
        self.started.lock().insert((Arc::clone(&table.topic), partition), Arc::downgrade(&part));
        self.reach(&part, &bounds.topic_id, bounds.end_offset).await?;
        if needs_filter && part.copy.account.bytes_at_most() >= FILTERED_BYTES_MIN {
            let copy = Arc::clone(&part.copy);
            match blocking(move || copy.build_filter()).await {
                // With a full disk, look-ups are only slower.
                Ok(()) | Err(StateError::Unavailable(_)) => {}
                Err(error) => return Err(error),
            }
        }
        *open = OpenPart { part: Arc::downgrade(&part), complete_at: now };
        Ok(part)
    }

    fn place_of(&self, table: &StageTable, partition: i32) -> Arc<tokio::sync::Mutex<OpenPart>> {
        Arc::clone(self.parts.lock().entry((Arc::clone(&table.topic), partition)).or_default())
    }

    async fn reach(&self, part: &TablePart, topic_id: &str, end: i64) -> Result<(), StateError> {
        let Changelog { topic, partition, .. } = &part.copy.of;
        let wait = Wait { stalls: &self.stalls, key: (Arc::clone(topic), *partition) };
        part.reach(topic_id, end, |reason| drop(wait.stalls.lock().insert(wait.key.clone(), reason))).await
    }
}

/// Removes the reason of a stall when the wait for a copy ends.
struct Wait<'a> {
    stalls: &'a Mutex<BTreeMap<PartKey, String>>,
    key: PartKey,
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.stalls.lock().remove(&self.key);
    }
}

/// Names the copy of a table's partition.
fn copy_of(table: &StageTable, partition: i32, stage: &Changelog) -> Changelog {
    Changelog {
        stage: format!("{}{TABLE_SEPARATOR}{}", stage.stage, table.name),
        topic: Arc::clone(&table.topic),
        partition,
        ..stage.clone()
    }
}

/// All functions block.
impl Table {
    /// Returns the values of these keys, in their order. None if they have more than `bytes_max`.
    pub(super) fn look_up(
        &self,
        keys: &[Vec<u8>],
        bytes_max: usize,
    ) -> Result<Option<Vec<Option<Entry>>>, StateError> {
        if let Some(pinned) = &self.pinned {
            return pinned.look_up(keys, bytes_max);
        }
        self.with_copies(|copies| {
            let truncates = self.truncates();
            let Some(mut rows) = table_rows::look_up(copies, &truncates, keys, bytes_max)? else {
                return Ok(None);
            };
            let mut bytes = 0;
            for (key, row) in keys.iter().zip(&mut rows) {
                if let Some((key, rules)) = key.strip_prefix(QUERY).zip(self.equal_keys.as_deref()) {
                    *row = equal_keys::look_up((copies, &truncates), rules, key)?;
                }
                bytes += row.as_ref().map_or(0, |row| row.bytes.len());
                if bytes > bytes_max {
                    return Ok(None);
                }
            }
            Ok(Some(rows))
        })
    }

    /// Returns an error if the table must be opened again.
    pub(super) fn check(&self) -> Result<(), StateError> {
        self.with_copies(|copies| copies.iter().try_for_each(|copy| copy.check()))
    }

    /// Passes the entries from `start` on and before `end` to `each`, in the order of their keys. `expected` is the number that
    /// it will take.
    pub(super) fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        expected: usize,
        each: &mut dyn FnMut(&[u8], &Entry) -> ControlFlow<()>,
    ) -> Result<(), StateError> {
        if let Some(pinned) = &self.pinned {
            return pinned.scan(start, end, expected, each);
        }
        if let Some(rules) = self.equal_keys.as_deref().filter(|_| start == QUERY) {
            let bytes =
                self.with_copies(|copies| equal_keys::mark_of(copies, rules, self.is_partitioned))?.to_vec();
            let _ = each(QUERY, &Entry { bytes, ..Entry::default() });
            return Ok(());
        }
        let range = start.to_vec()..end.map_or_else(behind_all, <[u8]>::to_vec);
        self.with_copies(|copies| table_rows::scan(copies, &self.truncates(), range, expected, each))
    }

    fn truncates(&self) -> Vec<Origin> {
        self.parts.lock().iter().flat_map(|part| part.truncates.borrow().clone()).collect()
    }

    fn with_copies<T>(&self, read: impl FnOnce(&[&LocalCopy]) -> T) -> T {
        let parts = self.parts.lock().clone();
        read(&parts.iter().map(|part| &*part.copy).collect::<Vec<_>>())
    }
}
