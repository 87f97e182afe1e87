//! The state of one partition of a stage's input.
//!
//! | layer | contains | ends |
//! | --- | --- | --- |
//! | gathered | changes of batches that have succeeded | their unit is sent for its commit |
//! | sent | changes of units whose commit is not confirmed | in their order, when it is |
//! | the [copy](super::copy) | everything that is committed | |
//!
//! The plugin sees all layers. Others see only what is committed.

mod rewrite;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{ControlFlow, Range};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use millstream_port::{Changelog, StateError};
use millstream_record::{Compression, RecordBatch};

use self::rewrite::Rewrite;
use super::changelog;
use super::changes::Changes;
use super::copy::LocalCopy;
use super::entry::Entry;
use super::key::{COMPLETE_FROM, EVENT_TIME, FORMATS, begins_store, behind_all, is_of_host, range_of};
use super::key_places::Ledger;
use super::local_store::StoreSize;
use super::lookup::Lookup;
use super::prefix_limit::{growth, lack_of_room};
use super::snapshot::Snapshots;
use super::table::Table;
use super::timer::{Timer, TimerClock};

/// The most stores whose deleted first keys a scan skips. Each change is compared with all of them.
const EMPTIED_STORES_MAX: usize = 8;

/// See the module's documentation.
pub(crate) struct PartitionState {
    copy: Arc<LocalCopy>,
    /// Also locked while the plugin reads the disk, so only threads that may block lock it. It is locked before the copy.
    memory: Mutex<Memory>,
    /// By the names of their stores.
    pub(super) tables: BTreeMap<String, Table>,
    pub(super) snapshots: Snapshots,
    /// It is locked before the memory.
    pub(super) ledger: parking_lot::Mutex<Ledger>,
    /// The number of the last unit whose commit is confirmed.
    confirmed: AtomicU64,
    /// Memory of the changes that were sent since the end of the changelog was last noted.
    sent_bytes: AtomicUsize,
    /// True while a rewrite has keys left.
    has_slices: AtomicBool,
}

#[derive(Default)]
struct Memory {
    gathered: Changes,
    /// With the numbers of their units.
    sent: VecDeque<(u64, Changes)>,
    sent_count: u64,
    end: Option<ChangelogEnd>,
    rewrite: Rewrite,
    event_time: Option<i64>,
    /// The event time that the changes have. It moves in memory alone until a batch or a timer depends on it.
    written_time: Option<i64>,
    /// True if the plugin has asked for the event time.
    is_time_asked: bool,
    /// The formats of the values that stores have had.
    formats: BTreeSet<(String, u32)>,
    /// For each clock, a time before which no timer is due.
    quiet_until: [i64; TimerClock::ALL.len()],
    /// For each clock, a key before which there is no timer. The changes keep the keys of timers that have fired, and a search
    /// from the beginning would pass all of them.
    timers_from: [Vec<u8>; TimerClock::ALL.len()],
    /// The same for stores that the plugin scans from their beginning, as it does with a queue: these ranges have no entry.
    emptied: Vec<Range<Vec<u8>>>,
    /// The next offsets of the stage's input.
    positions: BTreeMap<Arc<str>, i64>,
}

/// An end of the changelog, as it was read while this state was open.
///
/// Another node may have taken over the partition before, and written some of the records, without this one knowing it
/// yet. If a later unit is committed, the group had no other owner until then, and all records are from here.
#[derive(Clone, Copy)]
struct ChangelogEnd {
    offset: i64,
    /// The number of the last unit that was sent before.
    sent: u64,
}

/// Changes that wait for the commit of their unit.
pub(crate) struct SentChanges {
    state: Arc<PartitionState>,
    number: u64,
}

impl SentChanges {
    /// Notes that the commit has succeeded.
    pub(crate) fn confirm(&self) {
        self.state.confirmed.store(self.number, Ordering::Release);
    }
}

impl PartitionState {
    /// Creates the state from a copy that contains the whole changelog.
    pub(super) fn new(
        copy: Arc<LocalCopy>,
        positions: BTreeMap<Arc<str>, i64>,
        tables: BTreeMap<String, Table>,
    ) -> Result<Self, StateError> {
        let mut formats = BTreeSet::new();
        copy.scan(&[], range_of(FORMATS, b"", None), &mut |key, _| {
            formats.extend(format_of(key));
            ControlFlow::Continue(())
        })?;
        let memory = Mutex::new(Memory {
            formats,
            quiet_until: [i64::MIN; TimerClock::ALL.len()],
            timers_from: TimerClock::ALL.map(|clock| clock.keys(0, None).start),
            positions,
            ..Memory::default()
        });
        let state = Self {
            copy,
            memory,
            tables,
            snapshots: Snapshots::default(),
            ledger: parking_lot::Mutex::default(),
            confirmed: AtomicU64::new(0),
            sent_bytes: AtomicUsize::new(0),
            has_slices: AtomicBool::new(false),
        };
        let event_time = state.get(EVENT_TIME)?;
        state.lock().event_time =
            event_time.and_then(|entry| str::from_utf8(&entry.bytes).ok()?.parse().ok());
        Ok(state)
    }

    /// Adds a batch of a changelog to what is committed. Nothing may have read the state yet. Blocks.
    pub(crate) fn restore(&self, batch: &RecordBatch<'_>) -> Result<(), StateError> {
        let mut changes = Changes::default();
        changelog::decode(batch, 0, changelog::Form::Changelog, &mut changes)?;
        self.copy.extend(changes);
        self.make_room()
    }

    /// Deletes everything with the next unit. The stage reads its input from the beginning, so what the state knows of it would
    /// count twice. Blocks.
    pub(super) fn forget(&self) -> Result<(), StateError> {
        let mut memory = self.lock();
        let mut forgotten = Changes::default();
        let every = Vec::new()..behind_all();
        self.copy.scan(&[], every, &mut |key, _| {
            if key != COMPLETE_FROM {
                forgotten.delete(key);
            }
            ControlFlow::Continue(())
        })?;
        memory.gathered.extend(forgotten);
        (memory.event_time, memory.formats) = (None, BTreeSet::new());
        Ok(())
    }

    pub(super) fn changelog(&self) -> &Changelog {
        &self.copy.of
    }

    pub(crate) fn partition(&self) -> i32 {
        self.changelog().partition
    }

    pub(crate) fn topic(&self) -> &Arc<str> {
        &self.changelog().topic
    }

    pub(super) fn table(&self, store: &str) -> Option<&Table> {
        self.tables.get(store)
    }

    /// Returns the value that the plugin sees.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Entry>, StateError> {
        let mut lookup = Lookup::new(vec![key], usize::MAX);
        self.look_up(&Changes::default(), &mut lookup)?;
        Ok(lookup.into_values().and_then(|mut values| values.pop()).flatten())
    }

    /// Finds the values that the plugin sees. `changes` are those of its call.
    pub(super) fn look_up(&self, changes: &Changes, lookup: &mut Lookup<'_>) -> Result<(), StateError> {
        let mut wanted = lookup.all();
        for layer in self.lock().layers(&[changes]) {
            lookup.in_layer(layer, &mut wanted);
        }
        // A change leaves the layers only after the copy has it.
        self.copy.look_up(lookup, wanted)
    }

    /// Passes the entries that the plugin sees to `each`, in the order of their keys. `changes` are those of its call.
    pub(super) fn scan(
        &self,
        changes: &Changes,
        range: Range<Vec<u8>>,
        each: &mut dyn FnMut(&[u8], &Entry) -> ControlFlow<()>,
    ) -> Result<(), StateError> {
        let mut memory = self.lock();
        let known = memory.emptied.iter().position(|emptied| emptied.start == range.start);
        let is_noted =
            known.is_some() || (begins_store(&range.start) && memory.emptied.len() < EMPTIED_STORES_MAX);
        // The changes of a call may still be discarded.
        if !is_noted || changes.range(&range.start..&range.end).next().is_some() {
            return self.copy.scan(&memory.layers(&[changes]), range, each);
        }
        let start = known.map_or_else(|| range.start.clone(), |at| memory.emptied.swap_remove(at).end);
        let mut first = None;
        self.copy.scan(&memory.layers(&[]), start.clone()..range.end.clone(), &mut |key, entry| {
            first.get_or_insert_with(|| key.to_vec());
            each(key, entry)
        })?;
        memory.emptied.push(range.start..first.unwrap_or(range.end).max(start));
        Ok(())
    }

    /// Adds the changes of a batch to those of the next unit. `event_time` is the event time after it, if that has moved.
    pub(super) fn apply(&self, changes: Changes, event_time: Option<i64>) {
        self.snapshots.preserve(self, &changes);
        self.settle();
        let mut memory = self.lock();
        for (key, _) in changes.iter().filter(|(key, value)| is_of_host(key) && value.is_some()) {
            for (at, clock) in TimerClock::ALL.into_iter().enumerate() {
                let Some(timer) = Timer::of_key(clock, key) else { continue };
                memory.quiet_until[at] = memory.quiet_until[at].min(timer.at);
                if key < memory.timers_from[at].as_slice() {
                    key.clone_into(&mut memory.timers_from[at]);
                }
            }
            memory.formats.extend(format_of(key));
        }
        for emptied in &mut memory.emptied {
            for (key, _) in changes.iter().filter(|(_, value)| value.is_some()) {
                // The first byte decides for most keys of other stores.
                if key.first() == emptied.start.first()
                    && (&emptied.start[..]..&emptied.end[..]).contains(&key)
                {
                    key.clone_into(&mut emptied.end);
                }
            }
        }
        memory.gathered.extend(changes);
        let event_time = event_time.max(memory.event_time);
        if event_time > memory.written_time {
            (memory.event_time, memory.written_time) = (event_time, event_time);
            put_event_time(&mut memory.gathered, event_time);
        }
        self.count_uncommitted(&memory);
    }

    fn count_uncommitted(&self, memory: &Memory) {
        let sent: usize = memory.sent.iter().map(|(_, changes)| changes.bytes()).sum();
        self.copy.account.set_uncommitted((sent + memory.gathered.bytes()) as u64);
    }

    /// Returns the reason why the changes of a batch have to wait, if a prefix of the pipeline has no room for them. Blocks.
    pub(super) fn lack_of_room(&self, changes: &Changes) -> Result<Option<String>, StateError> {
        lack_of_room(&self.copy, changes, || {
            self.copy.with_layers(&self.lock().layers(&[]), |layers, store| growth(changes, layers, store))
        })
    }

    /// Moves the event time. It never goes back.
    pub(crate) fn advance(&self, event_time: Option<i64>) {
        let mut memory = self.lock();
        memory.event_time = memory.event_time.max(event_time);
    }

    /// Returns a time before which no timer of event time is due; none without such timers.
    pub(crate) fn first_event_timer(&self) -> Option<i64> {
        Some(self.quiet_until(TimerClock::Event)).filter(|until| *until < i64::MAX)
    }

    /// Returns a time before which no timer of this clock is due.
    pub(super) fn quiet_until(&self, clock: TimerClock) -> i64 {
        let mut clocks = TimerClock::ALL.into_iter().zip(self.lock().quiet_until);
        clocks.find_map(|(each, until)| (each == clock).then_some(until)).expect("all clocks are listed")
    }

    /// Returns the time of the last timer of event time. Reads all of them.
    pub(crate) fn last_event_timer(&self) -> Result<Option<i64>, StateError> {
        let mut last = None;
        self.scan(&Changes::default(), TimerClock::Event.keys(0, None), &mut |key, _| {
            last = Timer::of_key(TimerClock::Event, key).map(|timer| timer.at).max(last);
            ControlFlow::Continue(())
        })?;
        Ok(last)
    }

    /// Returns the event time for the plugin.
    pub(super) fn ask_event_time(&self) -> Option<i64> {
        let mut memory = self.lock();
        memory.is_time_asked = true;
        memory.event_time
    }

    /// True if the plugin has asked for the event time, or has timers that wait for it.
    pub(crate) fn uses_event_time(&self) -> bool {
        self.first_event_timer().is_some_and(|at| at > i64::MIN) || self.lock().is_time_asked
    }

    /// Returns the gathered changes as batches for the changelog, with the number of records in each. The caller commits
    /// them, and confirms that. None if there are no changes.
    pub(crate) fn send(
        self: &Arc<Self>,
        compression: Compression,
        now_ms: i64,
    ) -> Option<(SentChanges, Vec<(u32, Bytes)>)> {
        let mut memory = self.lock();
        if memory.gathered.is_empty() {
            return None;
        }
        let gathered = std::mem::take(&mut memory.gathered);
        let batches = changelog::encode(&gathered, compression, now_ms);
        self.sent_bytes.fetch_add(gathered.bytes(), Ordering::Relaxed);
        memory.rewrite.count_unit(&gathered);
        memory.sent_count += 1;
        let number = memory.sent_count;
        memory.sent.push_back((number, gathered));
        Some((SentChanges { state: Arc::clone(self), number }, batches))
    }

    /// Returns due timers in the order of their times, not more than `at_most`.
    pub(crate) fn due(&self, clock: TimerClock, now: i64, at_most: usize) -> Result<Vec<Timer>, StateError> {
        let at = TimerClock::ALL.into_iter().position(|each| each == clock).expect("all clocks are listed");
        let mut memory = self.lock();
        if now < memory.quiet_until[at] {
            return Ok(Vec::new());
        }
        let mut due = Vec::new();
        let (mut next, mut first, end) = (i64::MAX, None, clock.keys(0, None).end);
        self.copy.scan(&memory.layers(&[]), memory.timers_from[at].clone()..end.clone(), &mut |key, _| {
            first.get_or_insert_with(|| key.to_vec());
            let Some(timer) = Timer::of_key(clock, key) else { return ControlFlow::Continue(()) };
            if timer.at > now || due.len() == at_most {
                next = timer.at;
                return ControlFlow::Break(());
            }
            due.push(timer);
            ControlFlow::Continue(())
        })?;
        memory.timers_from[at] = first.unwrap_or(end);
        if due.is_empty() {
            memory.quiet_until[at] = next;
        }
        Ok(due)
    }

    /// Returns a time of the node's clock before which no timer is due, and no slice of a rewrite.
    pub(crate) fn next_timer(&self) -> i64 {
        let memory = self.lock();
        if memory.is_slice_due() {
            return i64::MIN;
        }
        let next = TimerClock::ALL.into_iter().zip(memory.quiet_until).map(|(clock, until)| match clock {
            // Such a timer is due at once, or waits for the event time.
            TimerClock::Event if until < i64::MAX && memory.event_time >= Some(until) => i64::MIN,
            TimerClock::Event => i64::MAX,
            TimerClock::Wall | TimerClock::Expiry => until,
        });
        next.min().unwrap_or(i64::MAX)
    }

    pub(crate) fn event_time(&self) -> Option<i64> {
        self.lock().event_time
    }

    /// True if a store has had values of this format.
    pub(super) fn has_format(&self, store: &str, format: u32) -> bool {
        self.lock().formats.contains(&(store.to_owned(), format))
    }

    /// Returns the formats of the values that stores have had.
    pub(crate) fn formats(&self) -> BTreeSet<(String, u32)> {
        self.lock().formats.clone()
    }

    /// Writes local stores now if this one has fallen far behind, or if the node has no room for more changes. Blocks.
    pub(crate) fn make_room(&self) -> Result<(), StateError> {
        // Another thread usually writes the store meanwhile.
        self.committed().make_room(2)
    }

    /// Returns the next offset of each topic of the stage's input.
    pub(crate) fn positions(&self) -> Vec<(Arc<str>, i64)> {
        self.lock().positions.iter().map(|(topic, offset)| (Arc::clone(topic), *offset)).collect()
    }

    pub(crate) fn move_to(&self, topic: &Arc<str>, next_offset: i64) {
        self.lock().positions.insert(Arc::clone(topic), next_offset);
    }

    /// Returns the size that the state has at most, with these changes: a key that several layers have counts several times.
    pub(super) fn size_at_most(&self, changes: &[&Changes]) -> Result<StoreSize, StateError> {
        self.copy.with_layers(&self.lock().layers(changes), |layers, _| {
            let mut size = self.saved_size();
            for layer in layers {
                size.keys += layer.len() as u64;
                size.bytes += layer.bytes() as u64;
            }
            Ok(size)
        })
    }

    /// Returns the size of the state with these changes, the latest first. Looks up each changed key.
    pub(super) fn size_with(&self, changes: &[&Changes]) -> Result<StoreSize, StateError> {
        self.copy.with_layers(&self.lock().layers(changes), |layers, store| {
            store.size()?.after(layers, store, |_| true)
        })
    }

    /// Returns the size of what is committed, without the changes that the local store does not have yet.
    pub(super) fn saved_size(&self) -> StoreSize {
        self.copy.account.stored()
    }

    /// True if there are changes that the local store does not have. Never blocks.
    pub(super) fn has_changes(&self) -> bool {
        self.copy.account.has_changes()
    }

    /// Returns the memory of the changes that were sent since the end of the changelog was last noted.
    pub(super) fn sent_bytes(&self) -> usize {
        self.sent_bytes.load(Ordering::Relaxed)
    }

    /// Notes the present end of the changelog. The copy contains it when a later unit is committed. Blocks.
    pub(super) fn set_end(&self, offset: i64) {
        self.settle();
        let mut memory = self.lock();
        let sent = memory.sent_count;
        // If commits are slow, newer and newer ends would never be followed by one.
        if memory.end.is_none_or(|end| end.sent == sent) {
            memory.end = Some(ChangelogEnd { offset, sent });
            self.sent_bytes.store(0, Ordering::Relaxed);
        }
    }

    /// Moves the changes of confirmed units to the copy. Blocks.
    pub(crate) fn settle(&self) {
        let (mut memory, confirmed) = (self.lock(), self.confirmed.load(Ordering::Acquire));
        while let Some((_, changes)) = memory.sent.pop_front_if(|(number, _)| *number <= confirmed) {
            self.copy.extend(changes);
            self.count_uncommitted(&memory);
        }
        if let Some(end) = memory.end.take_if(|end| end.sent < confirmed) {
            self.copy.advance(end.offset);
        }
    }

    /// Returns the copy with everything that is committed. Blocks.
    pub(super) fn committed(&self) -> &Arc<LocalCopy> {
        self.settle();
        &self.copy
    }

    /// After a panic the lock stays poisoned: changes may be lost, so no later offset may be saved.
    fn lock(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().expect("no code panics while it holds this lock")
    }
}

impl Drop for PartitionState {
    fn drop(&mut self) {
        self.copy.account.set_uncommitted(0);
    }
}

impl Memory {
    /// Returns `above`, and then the layers above the copy, the latest first.
    fn layers<'a>(&'a self, above: &[&'a Changes]) -> Vec<&'a Changes> {
        let sent = self.sent.iter().rev().map(|(_, changes)| changes);
        above.iter().copied().chain([&self.gathered]).chain(sent).collect()
    }
}

pub(super) fn put_event_time(changes: &mut Changes, event_time: Option<i64>) {
    let bytes = event_time.map(|time| time.to_string()).unwrap_or_default().into_bytes();
    changes.put(EVENT_TIME, &Entry { bytes, ..Entry::default() });
}

/// Returns the store and the format that a key names; none if it is no key of [`FORMATS`].
fn format_of(key: &[u8]) -> Option<(String, u32)> {
    let key = str::from_utf8(key.strip_prefix(FORMATS.as_bytes())?.strip_prefix(b"/")?).ok()?;
    let (store, format) = key.rsplit_once('/')?;
    Some((store.to_owned(), format.parse().ok()?))
}

/// Returns the key that notes a format of a store.
pub(super) fn format_key(store: &str, format: u32) -> Vec<u8> {
    super::key::key_of(FORMATS, format!("{store}/{format}").as_bytes())
}
