//! A store of values by key.

use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use super::cache::{Cache, Cached, Lifetime};
use super::instance::{Call, Part, Upcoming};
use super::key::{required, shown};
use super::{Entries, Format, Key, Value, dropped, host};
use crate::{Error, Record, Result, log};

/// The number of keys that are read together while the size of the values is unknown.
const KEYS_FIRST: usize = 100;

/// About the most bytes that are read together.
const READ_BYTES: u64 = 4 << 20;

/// About the most bytes that are written together. The host ends a call that passes much more at once.
const WRITE_BYTES: usize = 4 << 20;

/// About the most keys that are prefetched together. They share the cost of a call, and fit the memory even if small values
/// are followed by large ones.
const PREFETCHED_KEYS: usize = 32;
/// A call to the host takes about as long as the search for a field in so many bytes.
const CALL_BYTES: isize = 600;
/// A second look at a record costs about so much, besides its value.
const RECORD_BYTES: usize = 100;
/// Limits how long earlier records decide whether values are prefetched.
const GAIN_MAX: isize = 1 << 20;

/// Values by key: see [the module](super).
///
/// A value is read from the host when it is first used, together with those for the keys of the other records in the
/// batch. All changes are passed on at the end of the batch. So it is fast to use [`Record::key`](crate::Record::key)
/// as the key. For other keys, see [`prefetch`](Self::prefetch).
///
/// A value that can't be read as a `T` stops the stage. So does one that has a field which `T` lacks, and lacks a field
/// of `T`, as after a rename. A field that was only removed is dropped with a warning. If you change `T`, see [`Format`].
pub struct State<T> {
    store: Rc<Store<T>>,
}

pub(super) struct Store<T> {
    name: String,
    format: Format<T>,
    call: Rc<Call>,
    pub(super) cache: RefCell<Cache<T>>,
    /// The number of keys that may be read together, by the size of the values so far.
    keys_max: Cell<usize>,
    /// The work that prefetching would have saved lately, in the unit of `CALL_BYTES`.
    gain: Cell<isize>,
    is_table: OnceCell<bool>,
    /// The dropped fields that the log has named.
    reported: RefCell<Vec<String>>,
}

impl<T: Value> State<T> {
    /// Opens a store, in [`Transform::new`](crate::Transform::new). Its name has 1 to 100 letters, digits, `_`, `-` and
    /// `.`.
    pub fn open(name: &str) -> Result<Self> {
        Self::open_format(name, Format::new(0))
    }

    /// Opens a store whose values have had other formats before.
    pub fn open_format(name: &str, format: Format<T>) -> Result<Self> {
        format.open(name)?;
        let store = Call::attach(|call| Store {
            name: name.to_owned(),
            format,
            call,
            cache: RefCell::default(),
            keys_max: Cell::new(KEYS_FIRST),
            gain: Cell::new(0),
            is_table: OnceCell::new(),
            reported: RefCell::default(),
        })?;
        Ok(Self { store })
    }

    /// Returns the value of a key.
    pub fn get(&self, key: impl Key) -> Result<Option<T>> {
        let mut cache = self.store.cache.borrow_mut();
        let slot = self.store.read(&mut cache, required(&key)?)?;
        Ok(self.store.decoded(&mut cache, slot, &key)?.clone())
    }

    /// Reads the values that the next records will use, in one call to the host. Call it for each record. `keys_of` gets
    /// this record and those behind it, and passes on their keys in this store.
    ///
    /// While keys repeat often or records are large, it does nothing. Pass on only keys that will be used: in a
    /// `partitioned` table, a key of another partition stops the stage.
    ///
    /// ```
    /// use millstream_sdk::prelude::*;
    ///
    /// #[transform]
    /// fn count_words(record: Record, out: &mut Output, counts: &mut State<u64>) -> Result<()> {
    ///     counts.prefetch(&record, |next, read| next.value.into_iter().for_each(read))?;
    ///     let count = counts.update(record.value(), |count| count.unwrap_or(0) + 1)?;
    ///     out.record(&record).json(&count).emit()
    /// }
    /// # let mut harness = millstream_sdk::testing::Harness::<count_words>::new("null").unwrap();
    /// # harness.run(["a", "b"]).unwrap();
    /// # let outputs = harness.run(["c", "b", "c", "b"]).unwrap().outputs;
    /// # assert_eq!(Vec::from_iter(outputs.iter().map(|output| output.text())), ["1", "2", "2", "3"]);
    /// ```
    pub fn prefetch(
        &self,
        record: &Record<'_>,
        keys_of: impl FnMut(Upcoming<'_>, &mut dyn FnMut(&[u8])),
    ) -> Result<()> {
        let cost = RECORD_BYTES + record.value().map_or(0, <[u8]>::len);
        let gain = self.store.gain.get().saturating_sub_unsigned(cost).max(-GAIN_MAX);
        self.store.gain.set(gain);
        if gain > 0 {
            self.store.read_ahead(record.key(), record.timestamp(), PREFETCHED_KEYS, keys_of)
        } else {
            Ok(())
        }
    }

    /// Reads the values of these keys in one call to the host, so that [`get`](Self::get) needs none. Use it when one
    /// record or timer needs many keys. Their values must fit the plugin's memory together.
    pub fn prefetch_keys(&self, keys: impl IntoIterator<Item = impl Key>) -> Result<()> {
        self.store.call.record()?;
        // The iterator may read this store, so the cache is not borrowed meanwhile.
        let keys: Vec<_> = keys.into_iter().collect();
        let mut cache = self.store.cache.borrow_mut();
        let first = cache.keys().len();
        for key in keys.iter().filter_map(Key::key_bytes) {
            cache.reserve(key);
        }
        let slots = first..cache.keys().len();
        match self.store.load(&mut cache, slots) {
            // Each value is read alone then.
            Err(Error::Reject(_)) => Ok(()),
            loaded => loaded,
        }
    }

    /// Sets the value of a key.
    pub fn put(&mut self, key: impl Key, value: T) -> Result<()> {
        self.store.change(&key, Some(value), Lifetime { ms: None })
    }

    /// Sets the value of a key, and deletes it when this time has passed. A later change without a lifetime lets the
    /// value stay.
    ///
    /// ```
    /// use std::time::Duration;
    /// use millstream_sdk::prelude::*;
    ///
    /// /// Drops records that were seen in the last hour.
    /// #[transform]
    /// fn deduplicate(record: Record, out: &mut Output, seen: &mut State<bool>) -> Result<()> {
    ///     if seen.get(record.value())?.is_none() {
    ///         seen.put_for(record.value(), true, Duration::from_secs(3600))?;
    ///         out.keep(&record);
    ///     }
    ///     Ok(())
    /// }
    /// # let mut harness = millstream_sdk::testing::Harness::<deduplicate>::new("null").unwrap();
    /// # assert_eq!(harness.run(["a", "a"]).unwrap().outputs.len(), 1);
    /// # harness.advance_clock(Duration::from_secs(3600)).unwrap();
    /// # assert_eq!(harness.run(["a"]).unwrap().outputs.len(), 1);
    /// ```
    pub fn put_for(&mut self, key: impl Key, value: T, lifetime: Duration) -> Result<()> {
        let ms = u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX);
        self.store.change(&key, Some(value), Lifetime { ms: Some(ms) })
    }

    /// Sets the value of a key to what `change` makes of the present one, and returns the new value.
    pub fn update(&mut self, key: impl Key, change: impl FnOnce(Option<T>) -> T) -> Result<T> {
        self.modify(key, |value| {
            let new = change(value.take());
            value.insert(new).clone()
        })
    }

    /// Changes the value of a key in place. `None` stands for no value, and deletes it. Returns what `change` returns.
    ///
    /// ```
    /// use millstream_sdk::prelude::*;
    ///
    /// /// Joins two lines into one.
    /// #[transform]
    /// fn pair(record: Record, out: &mut Output, firsts: &mut State<String>) -> Result<()> {
    ///     let second = record.text()?;
    ///     let first = firsts.modify(record.key(), |first| match first.take() {
    ///         Some(first) => Some(first),
    ///         None => { *first = Some(second.to_owned()); None }
    ///     })?;
    ///     match first {
    ///         Some(first) => out.record(&record).value(format!("{first} {second}")).emit(),
    ///         None => Ok(()),
    ///     }
    /// }
    /// # use millstream_sdk::testing::{Harness, Input};
    /// # let mut harness = Harness::<pair>::new("null").unwrap();
    /// # let outcome = harness.run(["a", "b", "c"].map(|line| Input::value(line).key("k"))).unwrap();
    /// # assert_eq!(outcome.outputs[0].text(), "a b");
    /// # assert_eq!(harness.state("firsts")["k"], r#""c""#);
    /// ```
    pub fn modify<R>(&mut self, key: impl Key, change: impl FnOnce(&mut Option<T>) -> R) -> Result<R> {
        let record = self.store.call.record()?;
        let mut cache = self.store.cache.borrow_mut();
        let slot = self.store.read(&mut cache, required(&key)?)?;
        // The value before is kept, in case that the record is rejected.
        let mut value = self.store.decoded(&mut cache, slot, &key)?.clone();
        let result = change(&mut value);
        cache.change(slot, value, Lifetime { ms: None }, record);
        Ok(result)
    }

    /// Deletes the value of a key.
    pub fn delete(&mut self, key: impl Key) -> Result<()> {
        self.store.change(&key, None, Lifetime { ms: None })
    }

    /// Returns the entries whose keys begin with `prefix`, in the order of their keys. With `""`, returns all of this
    /// partition.
    ///
    /// ```
    /// use millstream_sdk::prelude::*;
    ///
    /// #[transform]
    /// fn basket(record: Record, out: &mut Output, items: &mut State<u64>) -> Result<()> {
    ///     let (customer, item) = record.text()?.split_once('/').ok_or("no customer")?;
    ///     items.update(record.value(), |count| count.unwrap_or(0) + 1)?;
    ///     let mut total = 0;
    ///     for entry in items.scan(format!("{customer}/"))? {
    ///         let (_, count) = entry?;
    ///         total += count;
    ///     }
    ///     out.record(&record).value(format!("{customer} has {total}")).emit()
    /// }
    /// # let mut harness = millstream_sdk::testing::Harness::<basket>::new("null").unwrap();
    /// # let outcome = harness.run(["ann/pen", "bob/pen", "ann/ink"]).unwrap();
    /// # assert_eq!(outcome.outputs[2].text(), "ann has 2");
    /// ```
    pub fn scan(&self, prefix: impl Key) -> Result<Entries<'_, T>> {
        let start = required(&prefix)?;
        Ok(Entries::new(&self.store, start, end_of_prefix(start)))
    }

    /// Returns the entries with keys from `start` on and before `end`, in the order of their keys.
    pub fn range(&self, start: impl Key, end: impl Key) -> Result<Entries<'_, T>> {
        Ok(Entries::new(&self.store, required(&start)?, Some(required(&end)?.to_vec())))
    }

    /// Returns a number that is another one for each batch. Use it to look at a table once in a batch, and not for each record.
    #[must_use]
    pub fn call_number(&self) -> u64 {
        self.store.call.number.get()
    }
}

// For windows, whose entries have keys of their own.
impl<T: Value> State<T> {
    /// Reads the values that this record and those behind it are about to use, if `key` is this record's key.
    /// `keys_of` gets a record's key and time, and passes on the keys of its values. This record's time is `time`.
    pub(crate) fn read_ahead(
        &self,
        key: &[u8],
        time: i64,
        mut keys_of: impl FnMut(&[u8], i64, &mut dyn FnMut(&[u8])),
    ) -> Result<()> {
        self.store.read_ahead(Some(key), time, usize::MAX, |next, read| {
            if let Some(key) = next.key {
                keys_of(key, next.timestamp, read);
            }
        })
    }

    /// Returns the entries with keys from `start` on.
    pub(crate) fn entries_from(&self, start: &[u8]) -> Entries<'_, T> {
        Entries::new(&self.store, start, None)
    }

    /// True if the current record should read no more than it needs.
    pub(crate) fn is_cache_full(&self) -> bool {
        self.store.call.is_cache_full()
    }
}

/// Returns the first key behind all keys with this prefix.
fn end_of_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

impl<T: Value> Store<T> {
    fn change(&self, key: &impl Key, value: Option<T>, lifetime: Lifetime) -> Result<()> {
        let (key, record) = (required(key)?, self.call.record()?);
        let mut cache = self.cache.borrow_mut();
        let slot = cache.slot(key);
        cache.change(slot, value, lifetime, record);
        Ok(())
    }

    /// Returns the slot of a key whose value is known. If it is not yet, reads it.
    fn read(&self, cache: &mut Cache<T>, key: &[u8]) -> Result<usize> {
        let slot = cache.slot(key);
        if matches!(cache.value(slot), Cached::Unread) {
            self.read_first(cache, slot, key)?;
        }
        Ok(slot)
    }

    /// Reads the value of a key. If it is the current record's, also reads those for the keys of the records behind it:
    /// they are about to be used.
    #[inline(never)]
    fn read_first(&self, cache: &mut Cache<T>, slot: usize, key: &[u8]) -> Result<()> {
        self.call.record()?;
        let (records, position) = self.call.rest();
        let mut rest = records.upcoming(position).map(|next| next.key);
        if slot + 1 == cache.keys().len() && rest.next() == Some(Some(key)) {
            for key in rest.flatten() {
                if cache.keys().len() - slot >= self.keys_max.get() {
                    break;
                }
                cache.reserve(key);
            }
            match self.load(cache, slot..cache.keys().len()) {
                // The key of another record may be the invalid one.
                Err(Error::Reject(_)) => {}
                loaded => return loaded,
            }
        }
        self.load(cache, slot..slot + 1)
    }

    /// Reads the values of the keys that `keys_of` passes on, if `key` is that of the current record, whose time is `time`.
    fn read_ahead(
        &self,
        key: Option<&[u8]>,
        time: i64,
        keys_max: usize,
        mut keys_of: impl FnMut(Upcoming<'_>, &mut dyn FnMut(&[u8])),
    ) -> Result<()> {
        let record = self.call.record()?;
        if record < self.cache.borrow().read_until {
            return Ok(());
        }
        self.cache.borrow_mut().read_until = u64::MAX;
        let (records, position) = self.call.rest();
        let mut rest = records.upcoming(position).peekable();
        let Some(&current) = rest.peek().filter(|current| current.key == key) else { return Ok(()) };
        // `keys_of` may read this store, so the cache is not borrowed meanwhile.
        let end = || self.cache.borrow().keys().len();
        let (first, mut read_until) = (end(), record);
        for next in rest.take_while(|_| end() - first < keys_max.min(self.keys_max.get())) {
            read_until += 1;
            let timestamp = time.saturating_add(next.timestamp.saturating_sub(current.timestamp));
            keys_of(Upcoming { timestamp, ..next }, &mut |key| _ = self.cache.borrow_mut().reserve(key));
        }
        let slots = first..end();
        let mut cache = self.cache.borrow_mut();
        cache.read_until = read_until;
        match self.load(&mut cache, slots) {
            // Each record reads its values alone then, and only the one with the invalid key is rejected.
            Err(Error::Reject(_)) => Ok(()),
            loaded => loaded,
        }
    }

    /// Asks the host for the values of some slots.
    fn load(&self, cache: &mut Cache<T>, slots: Range<usize>) -> Result<()> {
        let keys = &cache.keys()[slots.clone()];
        if keys.is_empty() {
            return Ok(());
        }
        let values = host::get(&self.name, keys).map_err(|error| self.failed(error))?;
        if values.len() < keys.len() {
            return Err(Error::stop("the host returned fewer values than keys"));
        }
        let bytes: usize = values.iter().flatten().map(|value| value.bytes.len()).sum();
        self.adapt(keys.len(), bytes);
        let saved = CALL_BYTES.saturating_mul(keys.len().cast_signed());
        self.gain.set(self.gain.get().saturating_add(saved).min(GAIN_MAX));
        self.call.cached(bytes + keys.iter().map(Vec::len).sum::<usize>());
        for (slot, value) in slots.zip(values) {
            *cache.value(slot) = value.map_or(Cached::Decoded(None), Cached::Encoded);
        }
        Ok(())
    }

    /// Sets how many keys are read together next time, after so many keys had values of so many bytes.
    fn adapt(&self, keys: usize, bytes: usize) {
        let growth_max = self.keys_max.get().max(keys.saturating_mul(100));
        let affordable = keys as u64 * READ_BYTES / (bytes as u64).max(1);
        self.keys_max.set(usize::try_from(affordable).unwrap_or(usize::MAX).clamp(1, growth_max));
    }

    fn decoded<'c>(&self, cache: &'c mut Cache<T>, slot: usize, key: &impl Key) -> Result<&'c Option<T>> {
        let value = cache.value(slot);
        if let Cached::Encoded(encoded) = value {
            let decoded = self.decode(key.key_bytes().unwrap_or_default(), encoded)?;
            *value = Cached::Decoded(Some(decoded));
        }
        match value {
            Cached::Decoded(value) => Ok(value),
            Cached::Unread | Cached::Encoded(_) => unreachable!("the value was read and decoded"),
        }
    }

    pub(super) fn decode(&self, key: &[u8], value: &host::Value) -> Result<T> {
        let unreadable = |error: String| {
            let (store, key) = (&self.name, shown(key));
            Error::stop(format!("store {store:?}, key {key}: the value can't be read: {error}"))
        };
        let mut ignored = Vec::new();
        let decoded = self.format.decode(value, &mut ignored).map_err(|error| {
            unreadable(format!("{error} (if its type has changed, see `Format` in the SDK)"))
        })?;
        if !ignored.is_empty() {
            self.check_dropped(&value.bytes, &decoded, &ignored).map_err(unreadable)?;
        }
        Ok(decoded)
    }

    /// Warns of the stored fields that `decoded` lacks, or fails if one of them may have been renamed.
    #[cold]
    fn check_dropped(&self, stored: &[u8], decoded: &T, ignored: &[&[u8]]) -> Result<(), String> {
        // A type may take any part of a table's rows. Only a table refuses a write without changes.
        if *self.is_table.get_or_init(|| host::write(&self.name, &[]).is_err()) {
            return Ok(());
        }
        let mut reported = self.reported.borrow_mut();
        for field in dropped::fields(stored, &decoded.encode()?, ignored)? {
            if !reported.contains(&field) {
                let store = &self.name;
                log::warn(format!(
                    "store {store:?}: the type lacks the stored field {field:?}, so writes drop it"
                ));
                reported.push(field);
            }
        }
        Ok(())
    }

    pub(super) fn scan(&self, start: &[u8], end: Option<&[u8]>, at_most: u32) -> Result<Vec<host::Entry>> {
        self.call.record()?;
        host::scan(&self.name, start, end, at_most).map_err(|error| self.failed(error))
    }

    /// Names the store in an error of the host.
    fn failed(&self, error: Error) -> Error {
        let reason = format!("store {:?}: {}", self.name, error.reason());
        if matches!(error, Error::Reject(_)) { Error::Reject(reason) } else { Error::Stop(reason) }
    }
}

/// Returns how many of these changes are written together: at least one.
fn written_together(changes: &[host::Change]) -> usize {
    let mut bytes = 0;
    let fits = |change: &&host::Change| {
        bytes += change.key.len() + change.value.as_ref().map_or(0, Vec::len);
        bytes <= WRITE_BYTES
    };
    changes.iter().take_while(fits).count().max(1)
}

impl<T: Value> Part for Store<T> {
    fn store(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn write(&self) -> Result<()> {
        let mut changes = Vec::new();
        for (key, value, lifetime) in self.cache.borrow_mut().take_changes() {
            let value = value.map(|value| value.encode()).transpose().map_err(|error| {
                let (store, key) = (&self.name, shown(&key));
                Error::stop(format!("store {store:?}, key {key}: the value can't be written: {error}"))
            })?;
            changes.push(host::Change { key, value, lifetime_ms: lifetime.ms });
        }
        if changes.is_empty() {
            return Ok(());
        }
        self.adapt(
            changes.len(),
            changes.iter().filter_map(|change| change.value.as_ref()).map(Vec::len).sum(),
        );
        let mut rest = changes.as_slice();
        while !rest.is_empty() {
            let (together, later) = rest.split_at(written_together(rest));
            host::write(&self.name, together).map_err(|error| self.failed(error))?;
            rest = later;
        }
        Ok(())
    }

    fn clear(&self) {
        self.cache.borrow_mut().clear();
    }

    fn undo(&self) {
        let mut cache = self.cache.borrow_mut();
        if self.call.is_of_current_record(cache.changed_by) {
            cache.undo();
        }
    }
}
