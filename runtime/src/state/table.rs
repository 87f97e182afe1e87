//! Tables: compacted topics in which plugins look values up by key. This node has a copy of each partition that its stages
//! need, and follows the topic.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::blocking::blocking;
use super::changelog::Form;
use super::copies::Copies;
use super::copy::{LocalCopy, Progress};
use super::entry::Entry;
use super::key::behind_all;
use super::lookup::Lookup;
use super::port::{Changelog, Changelogs, Placement, StateError};
use super::scan::SCAN_BYTES_MAX;
use crate::clock::SharedClock;
use crate::partitioner::partition_of_key;

/// A copy that was complete this recently is not compared with its topic again. A rebalance opens it for each partition of the
/// stage.
const COMPLETE_FOR: Duration = Duration::from_millis(500);
/// The wait before it is checked again whether a copy has caught up.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(2);
/// The wait after the topic could not be read.
const RETRY_WAIT: Duration = Duration::from_secs(1);

/// A topic in which the plugins of a stage look values up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StageTable {
    /// The name of the store that plugins read.
    pub name: String,
    pub topic: Arc<str>,
    /// True if the topic has the partitions of the stage's input, by the same keys. Then each partition of the input needs
    /// only the one with its number.
    pub is_partitioned: bool,
}

/// A table as the plugin sees it from one partition of the stage's input.
pub(super) struct Table {
    /// One partition, if the table is partitioned like the input. Otherwise all of them, in their order.
    parts: Vec<Arc<TablePart>>,
}

/// The copy of a partition. It is followed until this is dropped.
struct TablePart {
    copy: Arc<LocalCopy>,
    _following: DropGuard,
}

/// The tables of a stage. Its partitions share the copies.
pub(super) struct Tables {
    declared: Vec<StageTable>,
    copies: Arc<Copies>,
    placement: Arc<dyn Placement>,
    /// By topic and partition.
    parts: Mutex<BTreeMap<PartKey, Arc<tokio::sync::Mutex<OpenPart>>>>,
    clock: SharedClock,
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
    pub(super) fn new(
        declared: Vec<StageTable>,
        copies: Arc<Copies>,
        placement: Arc<dyn Placement>,
        clock: SharedClock,
        tasks: TaskTracker,
    ) -> Self {
        Self { declared, copies, placement, parts: Mutex::default(), clock, tasks }
    }

    /// Opens all tables for a partition of the stage, by their names. Returns when the copies have everything that their topics
    /// have now.
    pub(super) async fn open(&self, stage: &Changelog) -> Result<BTreeMap<String, Table>, StateError> {
        let mut tables = BTreeMap::new();
        for table in &self.declared {
            let mut parts = Vec::new();
            for partition in self.partitions_of(table, stage)? {
                parts.push(self.open_part(table, partition, stage).await?);
            }
            tables.insert(table.name.clone(), Table { parts });
        }
        Ok(tables)
    }

    /// Returns the partitions of a table that a partition of the stage needs.
    fn partitions_of(
        &self,
        table: &StageTable,
        stage: &Changelog,
    ) -> Result<std::ops::Range<i32>, StateError> {
        let count = |topic: &str| {
            let missing = || StateError::Unavailable(format!("topic {topic:?} does not exist"));
            self.placement.partitions(topic).ok_or_else(missing)
        };
        let StageTable { name, topic, is_partitioned } = table;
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

    async fn open_part(
        &self,
        table: &StageTable,
        partition: i32,
        stage: &Changelog,
    ) -> Result<Arc<TablePart>, StateError> {
        let key = (Arc::clone(&table.topic), partition);
        let open = Arc::clone(
            self.parts.lock().expect("no code panics while it holds this lock").entry(key).or_default(),
        );
        let (mut open, now) = (open.lock().await, self.clock.monotonic());
        if let Some(part) = open.part.upgrade() {
            let copy = Arc::clone(&part.copy);
            if blocking(move || copy.check()).await.is_ok() {
                // Its follower is far behind if this node was suspended.
                if now.saturating_sub(open.complete_at) > COMPLETE_FOR {
                    self.until_complete(&part.copy).await?;
                    open.complete_at = now;
                }
                return Ok(part);
            }
        }
        let of = Changelog {
            stage: format!("{}{TABLE_SEPARATOR}{}", stage.stage, table.name),
            topic: Arc::clone(&table.topic),
            partition,
            ..stage.clone()
        };
        let copy = self.copies.open(&of, Form::Table, &Progress::default()).await?;
        let (stop, following) =
            (CancellationToken::new(), follow(Arc::clone(self.copies.changelogs()), Arc::clone(&copy)));
        self.tasks.spawn(stop.clone().run_until_cancelled_owned(following));
        let part = Arc::new(TablePart { copy, _following: stop.drop_guard() });
        *open = OpenPart { part: Arc::downgrade(&part), complete_at: now };
        Ok(part)
    }

    /// Waits until the follower of a copy has read everything that its topic has now.
    async fn until_complete(&self, copy: &Arc<LocalCopy>) -> Result<(), StateError> {
        let bounds = self.copies.changelogs().bounds(copy.of()).await?;
        if !copy.is_of(&bounds) {
            let error =
                StateError::Damaged(format!("topic {} was deleted and created again", copy.of().topic));
            return Err(fail(Arc::clone(copy), error).await);
        }
        while copy.next_offset().await? < bounds.end_offset {
            tokio::time::sleep(CATCH_UP_INTERVAL).await;
        }
        Ok(())
    }
}

/// Separates the names of a stage and of its table where local stores are named. No stage has it in its name.
pub const TABLE_SEPARATOR: char = '@';

impl Table {
    pub(super) fn look_up(&self, lookup: &mut Lookup<'_>) -> Result<(), StateError> {
        let count = i32::try_from(self.parts.len()).expect("partitions are counted by an i32");
        let mut by_partition: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for at in lookup.all() {
            let likely = partition_of_key(lookup.key(at), count).unsigned_abs() as usize;
            by_partition.entry(likely).or_default().push(at);
        }
        for (likely, mut wanted) in by_partition {
            // Only a producer with a partitioner of its own puts a key elsewhere.
            let (before, from_likely) = self.parts.split_at(likely);
            for part in from_likely.iter().chain(before) {
                part.copy.look_up(lookup, wanted.clone())?;
                wanted.retain(|at| !lookup.has_value(*at));
                if wanted.is_empty() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns an error if the table must be opened again. Blocks.
    pub(super) fn check(&self) -> Result<(), StateError> {
        self.parts.iter().try_for_each(|part| part.copy.check())
    }

    /// Passes the entries from `start` on and before `end` to `each`, in the order of their keys, not more than `at_most`. Of
    /// large ones, it passes fewer, but at least one.
    pub(super) fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        at_most: usize,
        each: &mut dyn FnMut(&[u8], &Entry) -> ControlFlow<()>,
    ) -> Result<(), StateError> {
        let (mut found, mut bytes) = (BTreeMap::<Vec<u8>, Entry>::new(), 0);
        // Set when there is no room for more: only keys before this one count.
        let mut before: Option<Vec<u8>> = None;
        let range = start.to_vec()..end.map_or_else(behind_all, <[u8]>::to_vec);
        for part in &self.parts {
            part.copy.scan(&[], range.clone(), &mut |key, entry| {
                if before.as_deref().is_some_and(|before| key >= before) {
                    return ControlFlow::Break(());
                }
                bytes += key.len() + entry.bytes.len();
                if let Some(other) = found.insert(key.to_vec(), entry.clone()) {
                    bytes -= key.len() + other.bytes.len();
                }
                while found.len() > 1
                    && (found.len() > at_most || bytes > SCAN_BYTES_MAX)
                    && let Some((last, entry)) = found.pop_last()
                {
                    bytes -= last.len() + entry.bytes.len();
                    before = Some(last);
                }
                ControlFlow::Continue(())
            })?;
        }
        let _ = found.iter().try_for_each(|(key, entry)| each(key, entry));
        Ok(())
    }
}

/// Adds new records to the copy, until they can't be read any more.
async fn follow(changelogs: Arc<dyn Changelogs>, copy: Arc<LocalCopy>) {
    let error = loop {
        match read_on(&*changelogs, &copy).await {
            // If the copy has failed with such an error, this goes on until its users have dropped it.
            Err(StateError::Unavailable(reason)) => {
                tracing::debug!(topic = %copy.of().topic, reason, "a table can't be followed now");
                tokio::time::sleep(RETRY_WAIT).await;
            }
            Err(error) => break error,
        }
    };
    fail(copy, error).await;
}

/// Lets the next call of the plugin end with this error. Then the stage opens the table again.
async fn fail(copy: Arc<LocalCopy>, error: StateError) -> StateError {
    let Err(error) = blocking(move || {
        copy.fail(error.clone());
        Err::<Infallible, _>(error)
    })
    .await;
    error
}

async fn read_on(changelogs: &dyn Changelogs, copy: &Arc<LocalCopy>) -> Result<Infallible, StateError> {
    let mut from = copy.next_offset().await?;
    loop {
        from = copy.follow_from(changelogs, from).await?;
    }
}
