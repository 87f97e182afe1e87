//! The state during one call of a plugin. Its changes are kept apart until the call has succeeded.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use millstream_base::gather::Gather as _;
use millstream_port::{Changelog, StateError};
use parking_lot::Mutex;

use super::changelog::ENTRY_BYTES_MAX;
use super::changes::Changes;
use super::check_store;
use super::entry::Entry;
use super::key::{append_key, is_of_host, range_of, within};
use super::local_store::StoreSize;
use super::lookup::Lookup;
use super::partition::{PartitionState, format_key, put_event_time};
use super::scan::SCAN_BYTES_MAX;
use super::timer::{Timer, TimerClock, timers_of};
use crate::batch::InputBatch;
use crate::limits::PluginLimits;

/// Memory of the changes that one call may make. A unit of the stage has as many, or those of several small calls.
const CALL_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Room in a record of the changelog for what is neither key nor value.
const ENTRY_OVERHEAD_BYTES: usize = 1024;

/// Bytes of the keys that are noted for one table in one call.
pub(super) const LOOKED_UP_BYTES_MAX: usize = 64 * 1024 * 1024;

/// For each table whose look-ups are noted, the bytes of the keys, and the place of each key in them.
type LookedUp = BTreeMap<String, (Vec<u8>, Vec<Range<usize>>)>;

fn has_room(bytes: &[u8], places: &[Range<usize>]) -> bool {
    bytes.len() + size_of_val(places) < LOOKED_UP_BYTES_MAX
}

/// The formats of a store that a version of the plugin can read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StoreFormats {
    /// The format of new values.
    pub(crate) current: u32,
    pub(crate) older: Vec<u32>,
}

/// The formats that a version has stated, by store. Any other store has format 0.
pub(crate) type DeclaredFormats = BTreeMap<String, StoreFormats>;

/// The reason why the host refuses what a plugin asks.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::From)]
pub(crate) enum CallError {
    Invalid(String),
    Full(String),
    /// The call must end: the state can't be read.
    #[from]
    Failed(StateError),
}

/// A change that a plugin asks for: the key, the new value, and the time after which it is deleted.
pub(crate) type WantedChange = (Vec<u8>, Option<Vec<u8>>, Option<u64>);

/// See the module's documentation.
pub(crate) struct StateCall {
    state: Arc<PartitionState>,
    changes: Changes,
    now_ms: i64,
    /// The part of the state that does not count for the limits.
    claims: StoreSize,
    keys_max: u64,
    bytes_max: u64,
    /// Bytes that one answer may have.
    answer_bytes_max: usize,
    late: u64,
    looked_up: Mutex<LookedUp>,
}

/// The changes of a call that has succeeded.
pub(crate) struct StateChanges {
    state: Arc<PartitionState>,
    pub(super) changes: Changes,
    looked_up: LookedUp,
    /// The records that the plugin has reported as late.
    pub(crate) late: u64,
}

impl StateChanges {
    /// Returns changes that write the event time again.
    pub(crate) fn of_event_time(state: Arc<PartitionState>) -> Self {
        let mut changes = Changes::default();
        put_event_time(&mut changes, state.event_time());
        Self::of_host(state, changes)
    }

    /// Returns changes that no plugin has made.
    pub(super) fn of_host(state: Arc<PartitionState>, changes: Changes) -> Self {
        Self { state, changes, late: 0, looked_up: LookedUp::new() }
    }

    pub(super) fn changelog(&self) -> &Changelog {
        self.state.changelog()
    }

    /// Returns the reason why the changes have to wait, if a prefix of the pipeline has no room for them. Blocks.
    pub(crate) fn lack_of_room(&self) -> Result<Option<String>, StateError> {
        self.state.lack_of_room(&self.changes)
    }

    /// Returns the keys that the call has looked up in a table that [`StateCall::noting`] has named.
    pub(super) fn looked_up(&self, table: &str) -> impl Iterator<Item = &[u8]> + use<'_> {
        let noted = self.looked_up.get(table).into_iter();
        noted.flat_map(|(bytes, places)| places.iter().map(move |place| &bytes[place.clone()]))
    }

    /// False if the call has looked up too many keys in this table.
    pub(super) fn has_noted_all(&self, table: &str) -> bool {
        self.looked_up.get(table).is_none_or(|(bytes, places)| has_room(bytes, places))
    }

    /// True if the call has changed one of these keys in any store.
    pub(super) fn changes_any<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) -> bool {
        if self.changes.is_empty() {
            return false;
        }
        let keys: HashSet<&[u8], foldhash::fast::RandomState> = keys.collect();
        let changed = self.changes.iter().filter(|(whole, _)| !is_of_host(whole));
        changed
            .filter_map(|(whole, _)| whole.splitn(2, |byte| *byte == b'/').nth(1))
            .any(|key| keys.contains(key))
    }

    /// Returns changes that delete the timers of a batch.
    pub(crate) fn without_timers(state: Arc<PartitionState>, part: &InputBatch) -> Self {
        let mut changes = Changes::default();
        for timer in timers_of(part).unwrap_or_default() {
            changes.delete(&timer.to_key());
        }
        Self { state, changes, late: 0, looked_up: LookedUp::new() }
    }

    /// Returns changes that delete the values whose life has ended. `due` are the timers that say so. If a value lives longer
    /// now, its timer is set again.
    pub(crate) fn expired(
        state: Arc<PartitionState>,
        due: &[Timer],
        now_ms: i64,
    ) -> Result<Self, StateError> {
        let mut changes = Changes::default();
        for timer in due {
            changes.delete(&timer.to_key());
            let Some(entry) = state.get(&timer.key)? else { continue };
            match entry.expires_ms {
                Some(at) if entry.is_alive(now_ms) => {
                    let later = Timer { at, ..timer.clone() };
                    changes.put(&later.to_key(), &Entry::default());
                }
                Some(_) => changes.delete(&timer.key),
                None => {}
            }
        }
        Ok(Self { state, changes, late: 0, looked_up: LookedUp::new() })
    }

    /// Adds the changes to those of the partition's next unit. Returns the partition's state, and the memory that they take.
    pub(crate) fn apply(self, event_time: Option<i64>) -> (Arc<PartitionState>, usize) {
        let Self { state, changes, .. } = self;
        let bytes = changes.bytes();
        state.apply(changes, event_time);
        (state, bytes)
    }
}

impl StateCall {
    /// Begins a call with this batch. If it consists of timers, they are gone when the call has succeeded.
    pub(crate) fn begin(
        state: Arc<PartitionState>,
        input: &InputBatch,
        limits: &PluginLimits,
        now_ms: i64,
    ) -> Self {
        let StateChanges { state, changes, .. } = StateChanges::without_timers(state, input);
        let claims = state.ledger.lock().size;
        Self {
            state,
            changes,
            now_ms,
            claims,
            keys_max: limits.state_keys_max,
            bytes_max: limits.state_bytes_max,
            answer_bytes_max: usize::try_from(limits.memory_bytes_max).unwrap_or(usize::MAX),
            late: 0,
            looked_up: Mutex::default(),
        }
    }

    /// Lets the call note the keys that it looks up in these tables.
    pub(crate) fn noting<'a>(self, tables: impl Iterator<Item = &'a str>) -> Self {
        Self {
            looked_up: Mutex::new(tables.map(|table| (table.to_owned(), Default::default())).gather()),
            ..self
        }
    }

    /// The question for any equal key is noted whole if it has found no row.
    fn note(&self, store: &str, keys: &[Vec<u8>], found: &[Option<Entry>]) {
        let mut looked_up = self.looked_up.lock();
        if let Some((bytes, places)) = looked_up.get_mut(store)
            && has_room(bytes, places)
        {
            for (key, row) in keys.iter().zip(found) {
                let Some(key) = row.as_ref().map_or(Some(&key[..]), |_| super::equal_keys::placed(key))
                else {
                    continue;
                };
                places.push(bytes.len()..bytes.len() + key.len());
                bytes.extend_from_slice(key);
            }
        }
    }

    pub(crate) fn end(self) -> StateChanges {
        let looked_up = self.looked_up.into_inner();
        StateChanges { state: self.state, changes: self.changes, late: self.late, looked_up }
    }

    pub(crate) fn count_late(&mut self, records: u64) {
        self.late = self.late.saturating_add(records);
    }

    /// Returns the values of these keys, in their order.
    pub(crate) fn get(&self, store: &str, keys: &[Vec<u8>]) -> Result<Vec<Option<Entry>>, CallError> {
        check_store(store).map_err(CallError::Invalid)?;
        let found = match self.state.table(store) {
            Some(table) => table.look_up(keys, self.answer_bytes_max)?,
            None => {
                let (mut buffer, mut places) = (Vec::new(), Vec::with_capacity(keys.len()));
                for key in keys {
                    let start = buffer.len();
                    append_key(&mut buffer, store, key);
                    places.push(start..buffer.len());
                }
                let whole = places.into_iter().map(|place| &buffer[place]);
                let mut lookup = Lookup::new(whole.collect(), self.answer_bytes_max);
                self.state.look_up(&self.changes, &mut lookup)?;
                lookup.into_values()
            }
        };
        let Some(found) = found else {
            return Err(CallError::Invalid(format!(
                "the values of {} keys of store {store:?} don't fit the plugin's memory: ask for fewer",
                keys.len()
            )));
        };
        self.note(store, keys, &found);
        Ok(found.into_iter().map(|entry| entry.filter(|entry| entry.is_alive(self.now_ms))).collect())
    }

    /// Returns the entries from `start` on and before `end`, in the order of their keys.
    pub(crate) fn scan(
        &self,
        store: &str,
        start: &[u8],
        end: Option<&[u8]>,
        at_most: u32,
    ) -> Result<Vec<(Vec<u8>, Entry)>, CallError> {
        check_store(store).map_err(CallError::Invalid)?;
        let (mut found, mut bytes) = (Vec::new(), 0);
        if at_most == 0 {
            return Ok(found);
        }
        let mut take = |key: Vec<u8>, entry: &Entry| {
            bytes += key.len() + entry.bytes.len();
            if !found.is_empty() && bytes > SCAN_BYTES_MAX {
                return ControlFlow::Break(());
            }
            found.push((key, entry.clone()));
            if found.len() < at_most as usize { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        if let Some(table) = self.state.table(store) {
            table.scan(start, end, at_most as usize, &mut |key, entry| take(key.to_vec(), entry))?;
            return Ok(found);
        }
        self.state.scan(&self.changes, range_of(store, start, end), &mut |key, entry| {
            if entry.is_alive(self.now_ms) {
                take(within(store, key), entry)
            } else {
                ControlFlow::Continue(())
            }
        })?;
        Ok(found)
    }

    /// Changes keys. New values get this format.
    pub(crate) fn write(
        &mut self,
        store: &str,
        format: u32,
        wanted: Vec<WantedChange>,
    ) -> Result<(), CallError> {
        check_store(store).map_err(CallError::Invalid)?;
        if self.state.table(store).is_some() {
            return Err(CallError::Invalid(format!(
                "{store:?} is a table of the pipeline, and can only be read"
            )));
        }
        let has_values = wanted.iter().any(|(_, value, _)| value.is_some());
        let (mut changes, mut whole) = (Changes::with_capacity(wanted.len()), Vec::new());
        for (key, value, lifetime_ms) in wanted {
            let bytes = store.len() + key.len() + value.as_ref().map_or(0, Vec::len);
            if bytes > ENTRY_BYTES_MAX - ENTRY_OVERHEAD_BYTES {
                let max = ENTRY_BYTES_MAX - ENTRY_OVERHEAD_BYTES;
                let message = format!(
                    "a key of store {store:?} and its value have {bytes} bytes together, and the limit is {max}"
                );
                return Err(CallError::Invalid(message));
            }
            whole.clear();
            append_key(&mut whole, store, &key);
            let expires_ms = lifetime_ms
                .map(|lifetime| self.now_ms.saturating_add(i64::try_from(lifetime).unwrap_or(i64::MAX)));
            if let (Some(_), Some(at)) = (&value, expires_ms)
                // A value that expires has a timer, which is set again when it is due too early.
                && self.find(&whole)?.is_none_or(|before| before.expires_ms.is_none())
            {
                let timer = Timer { clock: TimerClock::Expiry, at, key: whole.clone() };
                changes.put(&timer.to_key(), &Entry::default());
            }
            match value {
                Some(bytes) => changes.put(&whole, &Entry { bytes, format, expires_ms }),
                None => changes.delete(&whole),
            }
        }
        if has_values && !self.state.has_format(store, format) {
            changes.put(&format_key(store, format), &Entry::default());
        }
        self.check_size(store, &changes)?;
        self.changes.extend(changes);
        Ok(())
    }

    pub(crate) fn set_timers(&mut self, timers: &[Timer]) -> Result<(), CallError> {
        let mut changes = Changes::with_capacity(timers.len());
        for timer in timers {
            if timer.at < 0 || timer.key.len() > ENTRY_BYTES_MAX - ENTRY_OVERHEAD_BYTES {
                let (at, bytes) = (timer.at, timer.key.len());
                let message = format!("no timer can have the time {at} and a key of {bytes} bytes");
                return Err(CallError::Invalid(message));
            }
            changes.put(&timer.to_key(), &Entry::default());
        }
        self.check_size("timers", &changes)?;
        self.changes.extend(changes);
        Ok(())
    }

    pub(crate) fn cancel_timers(&mut self, timers: &[Timer]) -> Result<(), CallError> {
        let mut changes = Changes::with_capacity(timers.len());
        for timer in timers {
            changes.delete(&timer.to_key());
        }
        self.check_memory(&changes)?;
        self.changes.extend(changes);
        Ok(())
    }

    pub(crate) fn event_time(&self) -> Option<i64> {
        self.state.ask_event_time()
    }

    fn find(&self, key: &[u8]) -> Result<Option<Entry>, StateError> {
        match self.changes.get(key) {
            Some(value) => value.map(Entry::decode).transpose(),
            None => self.state.get(key),
        }
    }

    /// Returns an error if this call would have too many changes.
    fn check_memory(&self, changes: &Changes) -> Result<(), CallError> {
        if self.changes.bytes() + changes.bytes() <= CALL_BYTES_MAX {
            return Ok(());
        }
        Err(CallError::Full(format!("one call can change {CALL_BYTES_MAX} bytes of state at most")))
    }

    /// Returns an error if the state would exceed the plugin's limits.
    fn check_size(&self, store: &str, changes: &Changes) -> Result<(), CallError> {
        self.check_memory(changes)?;
        // The state may be too large already, if the limit was lowered.
        if changes.iter().all(|(_, entry)| entry.is_none()) {
            return Ok(());
        }
        let layers = [changes, &self.changes];
        let most = self.state.size_at_most(&layers)?.without(self.claims);
        if most.keys <= self.keys_max && most.bytes <= self.bytes_max {
            return Ok(());
        }
        let size = self.state.size_with(&layers)?.without(self.claims);
        let full = |what: &str, max: u64, limit: &str| {
            Err(CallError::Full(format!(
                "no room in store {store:?}: the state of a partition has {max} {what} at most ({limit})"
            )))
        };
        if size.keys > self.keys_max {
            return full("keys", self.keys_max, "state_keys_max");
        }
        if size.bytes > self.bytes_max {
            return full("bytes", self.bytes_max, "state_bytes_max");
        }
        Ok(())
    }
}

/// The formats of the values that stores have had, with the names of the stores.
pub type UsedFormats = BTreeSet<(String, u32)>;

/// Part of each error of `check_formats`.
pub const OTHER_FORMAT: &str = "has values of format";

/// Returns an error if a version of the plugin can't read values of these formats.
pub(crate) fn check_formats(used: &UsedFormats, declared: &DeclaredFormats) -> Result<(), String> {
    let default = StoreFormats::default();
    for (store, format) in used {
        let StoreFormats { current, older } = declared.get(store).unwrap_or(&default);
        if current != format && !older.contains(format) {
            return Err(format!(
                "store {store:?} {OTHER_FORMAT} {format}, and this version of the plugin reads only {}",
                older.iter().chain([current]).map(u32::to_string).collect::<Vec<_>>().join(", ")
            ));
        }
    }
    Ok(())
}
