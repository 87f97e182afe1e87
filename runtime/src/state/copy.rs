//! This node's copy of a partition of a changelog or of a table: a local store, and the changes that it does not have yet.
//! A copy contains only what is committed.
//!
//! All functions but the async ones may block.

use std::ops::{ControlFlow, Range};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use millstream_port::{Changelog, ChangelogBounds, ChangelogPart, Changelogs, StateError};
use millstream_record::RecordBatch;
use tokio::sync::OwnedSemaphorePermit;

use super::blocking::blocking;
use super::budget::{OpenAccount, StateBudget};
use super::changelog::{Form, decode};
use super::changes::Changes;
use super::entry::Entry;
use super::freshness::Freshness;
use super::key::is_of_host;
use super::key_filter::KeyFilter;
use super::local_store::{LocalStore, LocalStores, Saved, StoreSize};
use super::lookup::Lookup;
use super::prefix_limit::{growth, lack_of_room};
use super::row_cache::RowCache;
use super::scan::scan;
use crate::clock::SharedClock;

/// The age of changes after which they are written to the local store.
const UNSAVED_MS_MAX: i64 = 10_000;
/// Few changes wait longer: a write costs many pages, and a restart reads them from the topic in a moment.
const FEW_UNSAVED_MS_MAX: i64 = 60_000;
const FEW_UNSAVED_BYTES_MAX: u64 = 512 * 1024;
const FEW_UNSAVED_RECORDS_MAX: i64 = 20_000;
/// A part of a topic with this many bytes is a sign of a backlog.
const BACKLOG_BYTES: usize = 256 * 1024;
/// A read that takes longer waits for new records, and lets another reader have its turn.
const BACKLOG_READ_TIME_MAX: Duration = Duration::from_millis(100);
/// The number of unsaved changes up to which the reported size includes them. Each costs a look-up.
const MEASURED_CHANGES_MAX: usize = 4096;
/// A reader of the size waits for a small write this often, and this long each time.
const WRITE_WAITS_MAX: u32 = 200;
const WRITE_WAIT: Duration = Duration::from_millis(5);
/// A local store is written at this interval even without changes, because an old one is not continued.
const IDLE_SAVE_MS: i64 = 60 * 60 * 1000;

/// See the module's documentation.
pub(super) struct LocalCopy {
    pub(super) of: Changelog,
    topic_id: String,
    pub(super) form: Form,
    store: Box<dyn LocalStore>,
    clock: SharedClock,
    /// Also locked while a scan reads the disk.
    memory: Mutex<Memory>,
    pub(super) account: OpenAccount,
    /// True if the last part that was read was large.
    has_backlog: AtomicBool,
    /// The reason why the last part of a table was not added.
    pub(super) held_back: parking_lot::Mutex<Option<String>>,
    /// Only used for a table.
    pub(super) freshness: parking_lot::Mutex<Freshness>,
    /// The size of the plugin's keys in the local store; none until it is asked for. Changes only while `writing` is held.
    plugin_size: parking_lot::Mutex<Option<StoreSize>>,
    filter: KeyFilter,
    /// Held while the local store is written, or its filter is built.
    writing: Mutex<()>,
}

#[derive(Default)]
struct Memory {
    /// Changes that the local store does not have.
    recent: Changes,
    /// Older changes, which are being written to it.
    saving: Arc<Changes>,
    /// Empty unless this is the copy of a table.
    rows: RowCache,
    /// None if the local store was never written.
    saved: Option<Saved>,
    /// The copy contains all records before this offset. It may contain later ones: reading them again does no harm.
    next_offset: i64,
    /// Set if the copy must be built again.
    failure: Option<StateError>,
}

/// The part of a topic that is read, in thousandths.
#[derive(Debug, Default)]
pub(super) struct Progress(AtomicU32);

impl Progress {
    pub(super) fn share(&self) -> f64 {
        f64::from(self.0.load(Ordering::Relaxed)) / 1000.0
    }

    fn set(&self, read: i64, whole: i64) {
        let thousandths = read.saturating_mul(1000).checked_div(whole).unwrap_or(1000).clamp(0, 1000);
        self.0.store(u32::try_from(thousandths).unwrap_or(1000), Ordering::Relaxed);
    }
}

impl LocalCopy {
    /// Opens the local store. One that can't be continued is replaced by an empty one.
    pub(super) fn open(
        stores: &dyn LocalStores,
        of: &Changelog,
        form: Form,
        bounds: &ChangelogBounds,
        clock: &SharedClock,
    ) -> Result<Self, StateError> {
        // Earlier releases have stored tables without origins. Neither they nor this one continue the other's stores.
        let suffix = match form {
            Form::Changelog => "",
            Form::Table => "/origins",
            Form::IndexedTable => "/indexed",
        };
        let id = format!("{}{suffix}", bounds.topic_id);
        let open = || Self::new(of.clone(), form, bounds, stores.open(of, &id)?, stores.budget(), clock);
        match open() {
            Ok(copy) if copy.can_continue(bounds) => return Ok(copy),
            Ok(_) | Err(StateError::Damaged(_)) => {}
            Err(error) => return Err(error),
        }
        stores.remove(of)?;
        open()
    }

    pub(super) fn new(
        of: Changelog,
        form: Form,
        bounds: &ChangelogBounds,
        store: Box<dyn LocalStore>,
        budget: &Arc<StateBudget>,
        clock: &SharedClock,
    ) -> Result<Self, StateError> {
        let saved = store.saved()?;
        let account = budget.open_account(&of, store.size()?);
        let next_offset = saved.map_or(bounds.start_offset, |saved| saved.next_offset);
        let memory = Mutex::new(Memory { saved, next_offset, ..Memory::default() });
        let freshness = Freshness::new(saved.map(|saved| saved.saved_ms), clock.wall_ms(), bounds.end_offset);
        let (topic_id, clock) = (bounds.topic_id.clone(), Arc::clone(clock));
        Ok(Self {
            of,
            topic_id,
            form,
            store,
            clock,
            memory,
            account,
            has_backlog: AtomicBool::new(false),
            held_back: parking_lot::Mutex::default(),
            freshness: parking_lot::Mutex::new(freshness),
            plugin_size: parking_lot::Mutex::default(),
            filter: KeyFilter::default(),
            writing: Mutex::default(),
        })
    }

    /// True unless the topic was created again. Never blocks.
    pub(super) fn is_of(&self, topic_id: &str) -> bool {
        self.topic_id == topic_id
    }

    /// True if the rest of a partition with these bounds completes this copy.
    pub(super) fn can_continue(&self, bounds: &ChangelogBounds) -> bool {
        let (is_intact, memory) = (self.check().is_ok(), self.lock());
        self.is_of(&bounds.topic_id)
            && is_intact
            && (bounds.start_offset..=bounds.end_offset).contains(&memory.next_offset)
    }

    /// Makes all later reads fail with this error, and keeps the copy from being written. An earlier failure stays.
    /// Returns the failure that reads get.
    pub(super) fn fail(&self, error: StateError) -> StateError {
        let mut memory = self.lock();
        let failure = memory.failure.get_or_insert(error).clone();
        self.count_unsaved(&memory);
        failure
    }

    /// Returns the reason why the copy must be built again.
    pub(super) fn check(&self) -> Result<(), StateError> {
        self.usable().map(drop)?;
        match self.store.saved() {
            Err(damaged @ StateError::Damaged(_)) => Err(damaged),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Reads the topic up to `end`.
    pub(super) async fn read_until(
        self: &Arc<Self>,
        changelogs: &dyn Changelogs,
        end: i64,
        progress: &Progress,
    ) -> Result<(), StateError> {
        let first = self.next_offset().await?;
        let mut at = first;
        while at < end {
            at = self.read_from(changelogs, at).await?;
            progress.set(at - first, end - first);
        }
        Ok(())
    }

    pub(super) async fn next_offset(self: &Arc<Self>) -> Result<i64, StateError> {
        let copy = Arc::clone(self);
        blocking(move || Ok(copy.usable()?.next_offset)).await
    }

    /// Writes the local store if that is due, and if it is possible now.
    pub(super) async fn save_in_time(self: &Arc<Self>) -> Result<(), StateError> {
        let copy = Arc::clone(self);
        blocking(move || match copy.save_if_due() {
            // The changes wait in memory, up to their limit.
            Err(StateError::Unavailable(reason)) => {
                tracing::debug!(topic = %copy.of.topic, reason, "can't write a local store");
                Ok(())
            }
            saved => saved,
        })
        .await
    }

    /// Adds the next records of the topic. Waits a while if there are none. Returns the offset from which to read on.
    pub(super) async fn read_from(
        self: &Arc<Self>,
        changelogs: &dyn Changelogs,
        from: i64,
    ) -> Result<i64, StateError> {
        let (part, turn) = self.read_in_turn(changelogs, from).await;
        let copy = Arc::clone(self);
        blocking(move || {
            let _turn = turn;
            let part = part.and_then(|part| copy.check_gaps(&part).map(|()| part));
            if let Err(damaged @ StateError::Damaged(_)) = &part {
                copy.fail(damaged.clone());
            }
            let part = part?;
            if !part.batches.is_empty() {
                // Plugins must not go on with a table that has stopped.
                copy.make_room(1).inspect_err(|error| {
                    if copy.form.is_table() {
                        copy.fail(error.clone());
                    }
                })?;
            }
            copy.add(&part, from)
        })
        .await
    }

    /// Returns an error if a gap in the part of a table may have had a tombstone. The local stores know how long
    /// changelogs keep theirs.
    fn check_gaps(&self, part: &ChangelogPart) -> Result<(), StateError> {
        let may_lack_deletes = self.form.is_table()
            && part.has_gaps
            && self.freshness.lock().may_miss_tombstones(self.clock.wall_ms());
        if !may_lack_deletes {
            return Ok(());
        }
        Err(StateError::Damaged(format!(
            "topic {} may have lost tombstones that were not read yet; if this repeats, raise its `delete.retention.ms`",
            self.of.topic
        )))
    }

    /// Reads the next part. Hundreds of copies may have a backlog, so they take turns: each part waits in memory until there is
    /// room for its changes.
    async fn read_in_turn(
        &self,
        changelogs: &dyn Changelogs,
        from: i64,
    ) -> (Result<ChangelogPart, StateError>, Option<OwnedSemaphorePermit>) {
        let budget = &self.account.budget;
        let mut turn =
            if self.has_backlog.load(Ordering::Relaxed) { budget.reader_turn().await } else { None };
        let mut read = pin!(changelogs.read(&self.of, from));
        let part = tokio::select! {
            biased;
            part = &mut read => part,
            () = tokio::time::sleep(BACKLOG_READ_TIME_MAX), if turn.is_some() => {
                turn = None;
                read.await
            }
        };
        let is_large = part.as_ref().is_ok_and(|part| part.batches.len() >= BACKLOG_BYTES);
        self.has_backlog.store(is_large, Ordering::Relaxed);
        turn = turn.or_else(|| is_large.then(|| budget.free_reader_turn()).flatten());
        if turn.is_some() || !is_large {
            return (part, turn);
        }
        // All partitions of a table may get large parts at once. They are read again, so that they don't wait in memory.
        drop(part);
        let turn = budget.reader_turn().await;
        (changelogs.read(&self.of, from).await, turn)
    }

    /// Writes local stores until more changes fit into memory, so that a slow disk slows their writer down. This copy may keep
    /// `saves` times the changes after which it is written.
    pub(super) fn make_room(&self, saves: u64) -> Result<(), StateError> {
        let budget = &self.account.budget;
        let unsaved = self.lock().recent.held_bytes();
        if unsaved >= saves * budget.copy_unsaved_bytes_max() {
            self.save_if_due()?;
        }
        while budget.is_full()
            && let Some(fullest) = budget.fullest()
        {
            match fullest.save_if(|_| budget.is_full()) {
                Ok(()) => {}
                Err(damaged @ StateError::Damaged(_)) => drop(fullest.fail(damaged)),
                // The error may be that of another stage.
                Err(_) => return self.save(),
            }
        }
        Ok(())
    }

    fn add(&self, part: &ChangelogPart, from: i64) -> Result<i64, StateError> {
        let mut changes = Changes::default();
        for batch in RecordBatch::batches(&part.batches) {
            let unreadable = |error| StateError::Fatal(format!("the changelog can't be read: {error}"));
            decode(&batch.map_err(unreadable)?, from, self.form, &mut changes)?;
        }
        // A changelog has only state that its stage was allowed to write.
        if self.form.is_table() {
            let added = || self.with_layers(&[], |layers, store| growth(&changes, layers, store));
            let lack = lack_of_room(self, &changes, added)?;
            self.held_back.lock().clone_from(&lack);
            if let Some(reason) = lack {
                return Err(StateError::Unavailable(reason));
            }
        }
        let mut memory = self.usable()?;
        // A reader that was cancelled may add its last part after the next reader has begun.
        if memory.next_offset == from {
            memory.recent.extend(changes);
            memory.next_offset = part.next_offset.max(from);
            self.count_unsaved(&memory);
        }
        Ok(memory.next_offset)
    }

    /// Adds changes that this node has committed.
    pub(super) fn extend(&self, changes: Changes) {
        let mut memory = self.lock();
        memory.recent.extend(changes);
        self.count_unsaved(&memory);
    }

    /// A copy that has failed counts for nothing: no write can free its memory, and it is dropped soon.
    fn count_unsaved(&self, memory: &Memory) {
        let bytes = memory.layers().iter().map(|layer| layer.held_bytes()).sum();
        self.account.set_unsaved(if memory.failure.is_some() { 0 } else { bytes });
    }

    /// Notes that this node has written all records from the copy's offset up to this one, and added their changes.
    pub(super) fn advance(&self, next_offset: i64) {
        let mut memory = self.lock();
        memory.next_offset = memory.next_offset.max(next_offset);
    }

    /// Looks up the keys with these indexes.
    pub(super) fn look_up(&self, lookup: &mut Lookup<'_>, mut wanted: Vec<usize>) -> Result<(), StateError> {
        let writes = {
            let memory = self.usable()?;
            memory.layers().into_iter().for_each(|layer| lookup.in_layer(layer, &mut wanted));
            memory.rows.look_up(lookup, &mut wanted)
        };
        // A change leaves the layers only after the filter and the store have it.
        let may_have = self.filter.may_have();
        wanted.retain(|at| may_have(lookup.key(*at)));
        lookup.in_store(&*self.store, &wanted)?;
        let misses = wanted.iter().filter(|at| lookup.value(**at).is_none()).count();
        self.filter.count_misses(misses);
        if self.form.is_table() && misses < wanted.len() {
            self.lock().rows.add(lookup, &wanted, writes, &self.account.budget);
        }
        Ok(())
    }

    /// Passes the entries of a range to `each`, in the order of their keys. `above` are later changes, the latest first.
    pub(super) fn scan(
        &self,
        above: &[&Changes],
        range: Range<Vec<u8>>,
        each: &mut dyn FnMut(&[u8], &Entry) -> ControlFlow<()>,
    ) -> Result<(), StateError> {
        self.with_layers(above, |layers, store| scan(layers, store, range, each))
    }

    /// Calls `read` with `above` and the changes that the local store lacks, the latest first, and with the local store.
    pub(super) fn with_layers<T>(
        &self,
        above: &[&Changes],
        read: impl FnOnce(&[&Changes], &dyn LocalStore) -> Result<T, StateError>,
    ) -> Result<T, StateError> {
        let memory = self.usable()?;
        read(&[above, &memory.layers()].concat(), &*self.store)
    }

    /// Returns the size of the plugin's keys, without the host's own. If many changes wait for the local store, they are
    /// left out, so that a reader does not hold up a busy stage. During a long write, this returns the last known size.
    pub(super) fn plugin_size(&self) -> Result<StoreSize, StateError> {
        let mut attempts = 0;
        let _writing = loop {
            let unsaved: usize = self.usable()?.layers().iter().map(|layer| layer.len()).sum();
            let (known, is_busy) = (*self.plugin_size.lock(), unsaved > MEASURED_CHANGES_MAX);
            attempts += 1;
            match (known.filter(|_| is_busy), self.writing.try_lock().ok()) {
                (Some(saved), _) => return Ok(saved),
                (None, Some(writing)) => break writing,
                (None, None) if is_busy || attempts > WRITE_WAITS_MAX => {
                    return Ok(known.unwrap_or_else(|| self.account.stored()));
                }
                (None, None) => std::thread::sleep(WRITE_WAIT),
            }
        };
        let known = *self.plugin_size.lock();
        let saved = match known {
            Some(saved) => saved,
            None => self.store.size()?.without(StoreSize::of_host(&*self.store)?),
        };
        *self.plugin_size.lock() = Some(saved);
        let memory = self.usable()?;
        if memory.recent.len() > MEASURED_CHANGES_MAX {
            return Ok(saved);
        }
        saved.after(&[&memory.recent], &*self.store, |key| !is_of_host(key))
    }

    /// Returns the size of all keys. Unsaved changes are included if they are few, and if no write is under way.
    pub(super) fn whole_size(&self) -> StoreSize {
        let writing = self.writing.try_lock().ok();
        let saved = self.account.stored();
        match self.usable() {
            Ok(memory) if writing.is_some() && memory.recent.len() <= MEASURED_CHANGES_MAX => {
                saved.after(&[&memory.recent], &*self.store, |_| true).unwrap_or(saved)
            }
            Ok(_) | Err(_) => saved,
        }
    }

    /// Writes the local store if there are many changes, or old ones. Builds its filter if that is due.
    pub(super) fn save_if_due(&self) -> Result<(), StateError> {
        let is_due = |memory: &Memory| {
            let age = |saved: Saved| self.clock.wall_ms().saturating_sub(saved.saved_ms);
            let age_ms = memory.saved.map_or(UNSAVED_MS_MAX, age);
            let unsaved_ms_max = if memory.has_few_changes() { FEW_UNSAVED_MS_MAX } else { UNSAVED_MS_MAX };
            self.account.budget.is_worth_saving(memory.recent.held_bytes())
                || (memory.has_news() && age_ms >= unsaved_ms_max)
                || age_ms >= IDLE_SAVE_MS
        };
        // Checked before the wait for another thread that writes.
        let is_wanted = is_due(&*self.usable()?);
        if self.filter.is_due(self.account.stored())
            && let Ok(_writing) = self.writing.try_lock()
        {
            self.filter.build(&*self.store, &self.account.budget)?;
        }
        if is_wanted { self.save_if(is_due) } else { Ok(()) }
    }

    /// Writes the local store, and builds its filter without waiting for look-ups in vain.
    pub(super) fn build_filter(&self) -> Result<(), StateError> {
        self.save()?;
        let _writing = self.writing.lock().expect("no code panics while it holds this lock");
        self.filter.build(&*self.store, &self.account.budget)
    }

    /// Writes the local store, unless it has everything.
    pub(super) fn save(&self) -> Result<(), StateError> {
        self.save_if(Memory::has_news)
    }

    fn save_if(&self, is_due: impl Fn(&Memory) -> bool) -> Result<(), StateError> {
        let _writing = self.writing.lock().expect("no code panics while it holds this lock");
        let (saving, saved) = {
            let mut memory = self.usable()?;
            if !is_due(&memory) {
                return Ok(());
            }
            memory.saving = Arc::new(std::mem::take(&mut memory.recent));
            let saved = Saved { next_offset: memory.next_offset, saved_ms: self.clock.wall_ms() };
            (Arc::clone(&memory.saving), saved)
        };
        let written = self.write(&saving, saved);
        let mut memory = self.lock();
        memory.saving = Arc::default();
        if !saving.is_empty() {
            memory.rows.note_write();
        }
        match &written {
            Ok(size) => {
                memory.saved = Some(saved);
                self.account.set_stored(*size);
                self.account.set_write_error(None);
            }
            Err(error) => {
                // The store may have the changes nevertheless.
                *self.plugin_size.lock() = None;
                let earlier = Arc::into_inner(saving).expect("only this function has it");
                let later = std::mem::replace(&mut memory.recent, earlier);
                memory.recent.extend(later);
                let warning = format!("{error}; the stage waits when its changes no longer fit into memory");
                self.account.set_write_error(Some(warning));
            }
        }
        self.count_unsaved(&memory);
        written.map(drop)
    }

    fn write(&self, changes: &Changes, saved: Saved) -> Result<StoreSize, StateError> {
        self.filter.add(changes);
        let of_host =
            |of_plugin| self.store.size()?.without(of_plugin).after(&[changes], &*self.store, is_of_host);
        let of_plugin = *self.plugin_size.lock();
        let of_host = of_plugin.map(of_host).transpose()?;
        // A table's copy that lags is as old as its oldest unread record, however often it is written.
        let saved_ms =
            if self.form.is_table() { self.freshness.lock().complete_ms() } else { saved.saved_ms };
        self.store.write(&mut changes.sorted(), Saved { saved_ms, ..saved })?;
        let size = self.store.size()?;
        *self.plugin_size.lock() = of_host.map(|of_host| size.without(of_host));
        Ok(size)
    }

    fn usable(&self) -> Result<MutexGuard<'_, Memory>, StateError> {
        let memory = self.lock();
        memory.failure.clone().map_or(Ok(memory), Err)
    }

    /// After a panic the lock stays poisoned: changes may be lost, so no later offset may be saved.
    fn lock(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().expect("no code panics while it holds this lock")
    }
}

impl Memory {
    /// Returns the layers above the local store, the latest first.
    fn layers(&self) -> [&Changes; 2] {
        [&self.recent, &self.saving]
    }

    fn has_few_changes(&self) -> bool {
        self.recent.len() <= MEASURED_CHANGES_MAX
            && self.recent.held_bytes() <= FEW_UNSAVED_BYTES_MAX
            && self.saved.is_some_and(|saved| self.next_offset - saved.next_offset <= FEW_UNSAVED_RECORDS_MAX)
    }

    /// True if a write would change the local store.
    fn has_news(&self) -> bool {
        !self.recent.is_empty() || self.saved.is_none_or(|saved| saved.next_offset != self.next_offset)
    }
}
