//! The state of all partitions of a stage on this node: those of its tasks, and its standbys.
//!
//! | task | owner | ends when |
//! | --- | --- | --- |
//! | `keep` | the runtime, as the stage's tasks | the stage's tasks have ended, and all copies are closed |
//! | a standby | `StageStates` | a task opens its partition, other nodes come first, or the stage stops |
//! | the follower of a table's partition | `StageStates` | no state and no standby needs it |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use millstream_api::base64_bytes;
pub use millstream_api::state::PartitionState as StatePartition;
use millstream_port::{Changelog, Placement, StateError, on_beat};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::blocking::blocking;
use super::changelog::{BATCH_BYTES_MAX, Form};
use super::check_store;
use super::copies::{Copies, log_unsaved, until_released};
use super::copy::Progress;
use super::entry::Entry;
use super::key::{key_of, range_of, within};
use super::local_store::{StateBackend, StoreSize};
use super::lookup::Lookup;
use super::partition::PartitionState;
use super::standby::{Standby, StateStandby};
use super::table::{StageTable, TableCopy, Tables};
use super::trim::{COMPACTION_LAG, Trim, incomplete};
use crate::clock::SharedClock;

/// The interval at which the local stores of partitions that have moved away are deleted.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// The interval of all other periodic work.
const TICK: Duration = Duration::from_secs(1);
/// Standbys that are restored at the same time. Each takes memory, and disk time that owners need, too.
const STANDBY_RESTORES_MAX: usize = 2;
/// The end of a changelog is looked up after this many bytes of changes, or after this many ticks if there were fewer. A task
/// that opens the partition again reads the changelog from there.
const END_BYTES: usize = 256 * 1024;
const END_TICKS: u64 = 10;
/// The local store of a state without changes is looked after once in this many ticks, because that takes a thread.
const UNCHANGED_TICKS: u64 = 30;
/// The time between two rounds of [trimming](super::trim), and the partitions that are rewritten at the same time.
const TRIM_INTERVAL: Duration = Duration::from_secs(20);
const REWRITES_MAX: usize = 8;
/// While the cluster forbids deletions, the time between rounds doubles up to this.
const FORBIDDEN_INTERVAL_MAX: Duration = Duration::from_secs(600);

/// An entry of a store, as it is committed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateEntry {
    pub partition: i32,
    #[serde(with = "base64_bytes")]
    pub key: Vec<u8>,
    #[serde(with = "base64_bytes")]
    pub value: Vec<u8>,
    pub format: u32,
    /// The time from which it counts as deleted, in milliseconds since the Unix epoch.
    pub expires_ms: Option<i64>,
}

enum Slot {
    Standby(Standby),
    Restoring(Arc<Progress>),
    Open(Arc<PartitionState>),
    Closing,
}

/// See the module's documentation. Each partition belongs to one task at a time.
pub(crate) struct StageStates {
    copies: Arc<Copies>,
    placement: Arc<dyn Placement>,
    /// That of partition 0.
    changelog: Changelog,
    slots: Mutex<BTreeMap<i32, Slot>>,
    tables: Arc<Tables>,
    /// The tasks that follow changelogs and tables.
    followers: TaskTracker,
    /// Limits the standbys that read a whole changelog.
    restores: Arc<Semaphore>,
    /// Notified when a slot is free again.
    freed: Notify,
    /// Notified when the rewrite of a state begins.
    rewrite_begun: Notify,
}

impl StageStates {
    pub(crate) fn new(
        backend: StateBackend,
        clock: SharedClock,
        changelog: Changelog,
        tables: Vec<StageTable>,
    ) -> Self {
        let (placement, followers) = (Arc::clone(&backend.placement), TaskTracker::new());
        let copies = Arc::new(Copies::new(backend, clock));
        let tables = Arc::new(Tables::new(tables, Arc::clone(&copies), followers.clone()));
        Self {
            copies,
            placement,
            changelog,
            slots: Mutex::default(),
            tables,
            followers,
            restores: Arc::new(Semaphore::new(STANDBY_RESTORES_MAX)),
            freed: Notify::new(),
            rewrite_begun: Notify::new(),
        }
    }

    /// Returns the name of the changelog.
    pub(crate) fn topic(&self) -> &Arc<str> {
        &self.changelog.topic
    }

    fn changelog(&self, partition: i32) -> Changelog {
        Changelog { partition, ..self.changelog.clone() }
    }

    /// Opens the state of a partition and the tables of the stage. `positions` are the committed offsets of the stage's input
    /// topics: all commits of the last owner are decided. Waits while another task has the partition.
    pub(crate) async fn open(
        &self,
        partition: i32,
        positions: BTreeMap<Arc<str>, i64>,
    ) -> Result<(), StateError> {
        let progress = Arc::new(Progress::default());
        loop {
            let freed = self.freed.notified();
            if self.take(partition, &progress) {
                break;
            }
            freed.await;
        }
        let mut slot = TakenSlot { states: self, partition, is_open: false };
        let changelog = self.changelog(partition);
        let tables = self.tables.open(&changelog).await?;
        let (copy, bounds) = self.copies.open_as_it_is(&changelog, Form::Changelog).await?;
        copy.read_until(&**self.copies.changelogs(), bounds.end_offset, &progress).await?;
        let is_checked = !self.keeps_history();
        let state = blocking(move || {
            // The group is new, or its offsets have expired.
            let begins_anew = positions.is_empty();
            let state = PartitionState::new(copy, positions, tables)?;
            if !state.adopt_changelog(&bounds)? && is_checked {
                return Err(incomplete(&changelog, bounds.start_offset));
            }
            if begins_anew {
                state.forget()?;
            }
            Ok(state)
        });
        let state = Arc::new(state.await?);
        self.slots.lock().insert(partition, Slot::Open(state));
        slot.is_open = true;
        Ok(())
    }

    /// Opens the tables of a partition, and a state that has nothing of the changelog. Its local store must be new.
    pub(crate) async fn open_empty(&self, partition: i32) -> Result<(), StateError> {
        let changelog = self.changelog(partition);
        let tables = self.tables.open(&changelog).await?;
        let (copy, _) = self.copies.open_as_it_is(&changelog, Form::Changelog).await?;
        self.insert(PartitionState::new(copy, BTreeMap::new(), tables)?);
        Ok(())
    }

    /// Returns the partitions of an input topic and those of the state, if the topic has more, and the state can't follow.
    pub(crate) fn outgrown_by(&self, input: &str) -> Option<(i32, i32)> {
        let (input, state) = (self.placement.partitions(input)?, self.placement.partitions(self.topic())?);
        (input > state && !self.placement.grows_with_input(&self.changelog)).then_some((input, state))
    }

    /// Waits until the tables of these open partitions have everything that is committed to their topics now.
    pub(crate) async fn update_tables(&self, partitions: &BTreeSet<i32>) -> Result<(), StateError> {
        self.tables.update(&self.changelog, partitions).await
    }

    /// Returns this node's copies of the stage's tables. Blocks.
    pub(crate) fn table_copies(&self) -> Vec<TableCopy> {
        self.tables.copies()
    }

    /// Returns the reason why a table that somebody waits for makes no progress.
    pub(crate) fn table_wait(&self) -> Option<String> {
        self.tables.stall()
    }

    /// Returns the reason why the local stores can't be written. Never blocks.
    pub(crate) fn warning(&self) -> Option<String> {
        self.copies.backend.stores.budget().warning(&self.changelog.pipeline, &self.changelog.stage)
    }

    /// Takes the slot of a partition, unless another task has it. That ends a standby, and its copy is continued.
    fn take(&self, partition: i32, progress: &Arc<Progress>) -> bool {
        let mut slots = self.slots.lock();
        let is_free = matches!(slots.get(&partition), None | Some(Slot::Standby(_)));
        if is_free {
            slots.insert(partition, Slot::Restoring(Arc::clone(progress)));
        }
        is_free
    }

    /// Returns the state of a partition that is open.
    pub(crate) fn of(&self, partition: i32) -> Option<Arc<PartitionState>> {
        match self.slots.lock().get(&partition) {
            Some(Slot::Open(state)) => Some(Arc::clone(state)),
            _ => None,
        }
    }

    /// Adds the private state of a shadow or a rerun.
    pub(crate) fn insert(&self, state: PartitionState) {
        self.slots.lock().insert(state.partition(), Slot::Open(Arc::new(state)));
    }

    /// Returns all states that are open.
    pub(crate) fn all(&self) -> Vec<Arc<PartitionState>> {
        let open = |slot: &Slot| match slot {
            Slot::Open(state) => Some(Arc::clone(state)),
            Slot::Standby(_) | Slot::Restoring(_) | Slot::Closing => None,
        };
        self.slots.lock().values().filter_map(open).collect()
    }

    /// Writes the local stores from time to time, and keeps the standbys that belong on this node: the partition's owner and
    /// the next `standby` nodes have a copy. When it is told to stop, waits for the stage's `tasks` and closes all copies.
    pub(crate) async fn keep(self: Arc<Self>, standby: u32, tasks: TaskTracker, stop: CancellationToken) {
        let saving = async {
            for tick in 1_u64..=u64::MAX {
                tokio::time::sleep(on_beat(TICK)).await;
                self.save_due(tick.is_multiple_of(UNCHANGED_TICKS)).await;
                self.copies.close_unused().await;
            }
        };
        let placing = async {
            loop {
                tokio::time::sleep(on_beat(TICK)).await;
                self.place_standbys(standby);
            }
        };
        let sweeping = async {
            loop {
                tokio::time::sleep(on_beat(SWEEP_INTERVAL)).await;
                self.remove_moved().await;
            }
        };
        // For timers and standbys. A task with records does this itself, and reports the errors.
        let growing = async {
            loop {
                tokio::time::sleep(on_beat(TICK)).await;
                let _ = self.tables.add_partitions(&self.changelog).await;
            }
        };
        let keeping =
            async { tokio::join!(saving, placing, sweeping, growing, self.read_ends(), self.trim_all()) };
        stop.run_until_cancelled(keeping).await;
        tasks.wait().await;
        self.close_all().await;
    }

    /// Ends the standbys, and closes all copies. No task has a partition any more.
    pub(crate) async fn close_all(&self) {
        self.slots.lock().clear();
        self.followers.close();
        self.followers.wait().await;
        self.copies.close_all().await;
    }

    /// Deletes the local stores of partitions whose changelog has no replica here. This node is unlikely to get them.
    pub(super) async fn remove_moved(&self) {
        let partitions = 0..self.placement.partitions(self.topic()).unwrap_or(0);
        for of in partitions.map(|partition| self.changelog(partition)) {
            if self.placement.rank(&of).is_none()
                && let Err(error) = self.copies.remove(of).await
            {
                tracing::warn!(%error, "can't delete the local store of a partition that has moved");
            }
        }
    }

    /// Starts and ends standbys.
    pub(super) fn place_standbys(&self, standby: u32) {
        if standby == 0 {
            return;
        }
        let partitions = self.placement.partitions(self.topic()).unwrap_or(0);
        let is_wanted = |partition: i32| {
            self.placement.rank(&self.changelog(partition)).is_some_and(|rank| rank <= standby as usize)
        };
        let mut slots = self.slots.lock();
        slots.retain(|partition, slot| !matches!(slot, Slot::Standby(_)) || is_wanted(*partition));
        for partition in (0..partitions).filter(|partition| is_wanted(*partition)) {
            slots.entry(partition).or_insert_with(|| Slot::Standby(self.start_standby(partition)));
        }
    }

    fn start_standby(&self, partition: i32) -> Standby {
        let (copies, restores) = (Arc::clone(&self.copies), Arc::clone(&self.restores));
        Standby::start(copies, restores, self.changelog(partition), Arc::clone(&self.tables), &self.followers)
    }

    /// Saves the states that have many unsaved changes, or old ones. Skips states without changes, unless `is_for_all`.
    async fn save_due(&self, is_for_all: bool) {
        for partition in self.numbers() {
            let Some(state) = self.of(partition).filter(|state| is_for_all || state.has_changes()) else {
                continue;
            };
            // A task that closes the state must not wait for the disk.
            let saved = blocking(move || {
                let copy = Arc::clone(state.committed());
                drop(state);
                copy.save_if_due()
            });
            if let Err(error) = saved.await {
                log_unsaved(&self.changelog(partition), &error);
            }
        }
    }

    fn keeps_history(&self) -> bool {
        self.placement.config(self.topic(), COMPACTION_LAG).is_some_and(|lag| lag != "0")
    }

    /// True if the changelog may refuse a slice, although it accepts the small batches of a slow stage.
    fn has_low_batch_limit(&self) -> bool {
        let limit = self.placement.config(self.topic(), "max.message.bytes");
        limit.and_then(|limit| limit.parse::<usize>().ok()).is_some_and(|limit| limit < BATCH_BYTES_MAX)
    }

    async fn trim_all(&self) {
        let mut interval = TRIM_INTERVAL;
        loop {
            tokio::time::sleep(on_beat(interval)).await;
            if self.keeps_history() || self.has_low_batch_limit() {
                continue;
            }
            let Some(reason) = self.trim_each().await else {
                interval = TRIM_INTERVAL;
                continue;
            };
            if interval == TRIM_INTERVAL {
                tracing::warn!(
                    topic = %self.topic(), reason,
                    "can't delete old records of a changelog: that needs cluster level 4, and permission to delete"
                );
            }
            interval = FORBIDDEN_INTERVAL_MAX.min(interval * 2);
        }
    }

    /// Runs a round for each partition. Ends early with the reason if the cluster forbids deletions.
    async fn trim_each(&self) -> Option<String> {
        for partitions in self.numbers().chunks(REWRITES_MAX) {
            let rounds: Vec<_> = partitions.iter().map(|partition| self.trim(*partition)).collect();
            for outcome in join_all(rounds).await {
                match outcome {
                    Ok(()) => {}
                    Err(StateError::Fatal(reason)) => return Some(reason),
                    Err(error) => {
                        tracing::debug!(topic = %self.topic(), %error, "can't trim a changelog now")
                    }
                }
            }
        }
        None
    }

    /// Runs a round of [trimming](super::trim), if the partition is open.
    pub(super) async fn trim(&self, partition: i32) -> Result<(), StateError> {
        let Some(state) = self.of(partition).map(|state| Arc::downgrade(&state)) else { return Ok(()) };
        let changelogs = &**self.copies.changelogs();
        Trim { changelogs, of: self.changelog(partition), state, begun: &self.rewrite_begun }.run().await
    }

    /// Waits until one of these states has slices to rewrite. Never blocks.
    pub(crate) async fn until_slices(&self, states: &[Weak<PartitionState>]) {
        loop {
            let begun = self.rewrite_begun.notified();
            if states.iter().filter_map(Weak::upgrade).any(|state| state.has_slices()) {
                return;
            }
            begun.await;
        }
    }

    async fn read_ends(&self) {
        for tick in 1..=u64::MAX {
            tokio::time::sleep(on_beat(TICK)).await;
            let bytes_min = if tick % END_TICKS == 0 { 1 } else { END_BYTES };
            for partition in self.numbers() {
                if self.of(partition).is_some_and(|state| state.sent_bytes() >= bytes_min)
                    && let Err(error) = self.read_end(partition).await
                {
                    tracing::debug!(topic = %self.topic(), partition, %error, "can't look up the end of a changelog");
                }
            }
        }
    }

    /// Looks up the end of a partition's changelog. That may take long, so the state may be closed meanwhile.
    pub(super) async fn read_end(&self, partition: i32) -> Result<(), StateError> {
        let Some(before) = self.of(partition).map(|state| Arc::downgrade(&state)) else { return Ok(()) };
        let end = self.copies.changelogs().bounds(&self.changelog(partition)).await?.stable_offset;
        let Some(state) = before.upgrade() else { return Ok(()) };
        blocking(move || {
            state.set_end(end);
            Ok(())
        })
        .await
    }

    /// Closes the states of these partitions. Waits until their units are committed or lost. Another task may open them then.
    pub(crate) async fn close(&self, partitions: impl IntoIterator<Item = i32>) {
        for partition in partitions {
            let Some(state) = self.of(partition) else { continue };
            // A plugin may be handling timers. Its results need the state until they are committed.
            until_released(&state, 2).await;
            self.slots.lock().insert(partition, Slot::Closing);
            let slot = TakenSlot { states: self, partition, is_open: false };
            // Readers from outside have it for moments only.
            until_released(&state, 1).await;
            let closed = blocking(move || {
                state.settle();
                Ok(())
            });
            // This fails only if the node is stopping.
            let _ = closed.await;
            drop(slot);
        }
    }

    fn numbers(&self) -> Vec<i32> {
        self.slots.lock().keys().copied().collect()
    }

    /// Returns the partitions with the sizes of the plugin's committed keys. Blocks.
    pub(crate) fn partitions(&self) -> Vec<StatePartition> {
        let find = |(partition, slot): (&i32, &Slot)| match slot {
            Slot::Open(state) => Some((*partition, Some(Arc::clone(state)), None)),
            Slot::Restoring(progress) => Some((*partition, None, Some(progress.share()))),
            Slot::Standby(_) | Slot::Closing => None,
        };
        let found: Vec<_> = self.slots.lock().iter().filter_map(find).collect();
        let describe = |(partition, state, restoring): (i32, Option<Arc<PartitionState>>, _)| {
            // The stage reports a store that can't be read. Until then, its last known size stands in.
            let size =
                state.map(|state| state.committed().plugin_size().unwrap_or_else(|_| state.saved_size()));
            let StoreSize { keys, bytes } = size.unwrap_or_default();
            StatePartition { broker: None, partition, keys, bytes, restoring }
        };
        found.into_iter().map(describe).collect()
    }

    /// Returns the number of records that the plugin holds back, if it counts them. Blocks.
    pub(crate) fn records_waiting(&self) -> u64 {
        let key = key_of(millstream_description::WAITING_STORE, b"count");
        // A scan would sort all changes of the partition.
        let count = |partition| {
            let mut lookup = Lookup::new(vec![&key], usize::MAX);
            self.of(partition)?.committed().look_up(&mut lookup, vec![0]).ok()?;
            let entry =
                lookup.into_values()?.pop()?.filter(|entry| entry.is_alive(self.copies.clock.wall_ms()))?;
            serde_json::from_slice(&entry.bytes).ok()
        };
        self.numbers().into_iter().filter_map(count).fold(0, u64::saturating_add)
    }

    /// Returns the copies of partitions that other nodes work on.
    pub(crate) fn standbys(&self) -> Vec<StateStandby> {
        let describe = |(partition, slot): (&i32, &Slot)| match slot {
            Slot::Standby(standby) => Some(standby.describe(*partition)),
            Slot::Restoring(_) | Slot::Open(_) | Slot::Closing => None,
        };
        self.slots.lock().iter().filter_map(describe).collect()
    }

    /// Returns committed entries of a partition from `start` on, in the order of their keys. None if this node does not have
    /// the partition. Blocks.
    pub(crate) fn scan(
        &self,
        store: &str,
        partition: i32,
        start: &[u8],
        at_most: usize,
    ) -> Result<Option<Vec<StateEntry>>, StateError> {
        check_store(store).map_err(StateError::Fatal)?;
        let Some(state) = self.of(partition) else { return Ok(None) };
        let (mut found, now_ms) = (Vec::new(), self.copies.clock.wall_ms());
        state.committed().scan(&[], range_of(store, start, None), &mut |key, entry| {
            if found.len() >= at_most {
                return ControlFlow::Break(());
            }
            if entry.is_alive(now_ms) {
                let Entry { bytes: value, format, expires_ms } = entry.clone();
                found.push(StateEntry { partition, key: within(store, key), value, format, expires_ms });
            }
            ControlFlow::Continue(())
        })?;
        Ok(Some(found))
    }
}

/// Frees the slot of a partition, unless its state is open.
struct TakenSlot<'a> {
    states: &'a StageStates,
    partition: i32,
    is_open: bool,
}

impl Drop for TakenSlot<'_> {
    fn drop(&mut self) {
        if !self.is_open {
            self.states.slots.lock().remove(&self.partition);
            self.states.freed.notify_waiters();
        }
    }
}
