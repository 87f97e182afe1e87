//! The stores and timers of one instance, and the call that they are used in.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use millstream_record::RecordIter;

use crate::{Error, Message, Result};

/// The bytes of cached values after which all changes are passed to the host, even if the batch has more records.
const CACHED_BYTES_MAX: usize = 8 << 20;

thread_local! {
    /// The stores and timers that the running `new` of a transform opens.
    static OPENING: RefCell<Option<InstanceState>> = const { RefCell::new(None) };
}

/// A store or the timers of an instance. It collects changes during a call.
pub(super) trait Part {
    /// Returns the name of the store, or `None` for timers.
    fn store(&self) -> Option<&str> {
        None
    }

    /// Passes the changes to the host, and clears the cache.
    fn write(&self) -> Result<()>;

    /// Clears the cache and the changes.
    fn clear(&self);

    /// Rolls back the changes of the current record.
    fn undo(&self);
}

/// The stores and timers of one instance. Without any, all functions return at once.
#[derive(Default)]
pub(crate) struct InstanceState {
    call: Rc<Call>,
    parts: Vec<Rc<dyn Part>>,
}

/// The present call.
#[derive(Default)]
pub(super) struct Call {
    records: RefCell<Records>,
    /// The position of the current record in `records`.
    position: Cell<usize>,
    /// Counts the records of all calls, so that changes of earlier records are told from those of the current one.
    record: Cell<u64>,
    /// Counts the calls.
    pub(super) number: Cell<u64>,
    cached_bytes: Cell<usize>,
}

/// The records of a batch, for their keys.
#[derive(Clone, Default)]
pub(crate) enum Records {
    /// No call is running.
    #[default]
    None,
    /// Positions are offsets of bytes.
    Packed(Rc<Vec<u8>>),
    /// Positions are indices.
    Typed(Rc<Vec<Message>>),
}

impl InstanceState {
    /// Returns what `make` returns, and the state that it has opened.
    pub(crate) fn opened_by<T>(make: impl FnOnce() -> T) -> (T, Self) {
        OPENING.set(Some(Self::default()));
        let made = make();
        (made, OPENING.take().unwrap_or_default())
    }

    pub(crate) fn begin_call(&self, records: impl FnOnce() -> Records) {
        if !self.parts.is_empty() {
            self.call.records.replace(records());
            self.call.number.set(self.call.number.get() + 1);
        }
    }

    /// Passes all changes to the host if the call was successful.
    pub(crate) fn end_call<R>(&self, result: Result<R>) -> Result<R> {
        if self.parts.is_empty() {
            return result;
        }
        let result = result.and_then(|done| self.write().map(|()| done));
        for part in &self.parts {
            part.clear();
        }
        self.call.records.take();
        result
    }

    #[inline]
    pub(crate) fn begin_record(&self, position: usize) {
        if !self.parts.is_empty() {
            self.call.position.set(position);
            self.call.record.set(self.call.record.get() + 1);
        }
    }

    /// Rolls back the changes of the current record.
    pub(crate) fn undo_record(&self) {
        for part in &self.parts {
            part.undo();
        }
    }

    /// Limits the memory of the caches.
    #[inline]
    pub(crate) fn end_record(&self) -> Result<()> {
        if self.call.is_cache_full() { self.write() } else { Ok(()) }
    }

    fn write(&self) -> Result<()> {
        self.call.cached_bytes.set(0);
        self.parts.iter().try_for_each(|part| part.write())
    }
}

impl Call {
    /// Adds a store or timers to the instance that is being made.
    pub(super) fn attach<P: Part + 'static>(make: impl FnOnce(Rc<Self>) -> P) -> Result<Rc<P>> {
        OPENING.with_borrow_mut(|opening| {
            let Some(state) = opening else {
                return Err(Error::stop("state can be opened only in a transform's `new`"));
            };
            let part = Rc::new(make(Rc::clone(&state.call)));
            if let Some(name) = part.store()
                && state.parts.iter().any(|other| other.store() == Some(name))
            {
                return Err(Error::stop(format!("the store {name:?} is opened twice: open it once")));
            }
            state.parts.push(Rc::clone(&part) as Rc<dyn Part>);
            Ok(part)
        })
    }

    /// Returns the number of the current record. Fails outside of a call, because there is no partition then.
    pub(super) fn record(&self) -> Result<u64> {
        match &*self.records.borrow() {
            Records::None => {
                Err(Error::stop("state can be used only for a record: `new` can't read or change it"))
            }
            Records::Packed(_) | Records::Typed(_) => Ok(self.record.get()),
        }
    }

    pub(super) fn is_of_current_record(&self, record: u64) -> bool {
        self.record.get() == record
    }

    pub(super) fn is_cache_full(&self) -> bool {
        self.cached_bytes.get() > CACHED_BYTES_MAX
    }

    pub(super) fn cached(&self, bytes: usize) {
        self.cached_bytes.set(self.cached_bytes.get().saturating_add(bytes));
    }

    /// Returns the records, and the position of the current one.
    pub(super) fn rest(&self) -> (Records, usize) {
        (self.records.borrow().clone(), self.position.get())
    }
}

/// A record of the present batch: see [`State::prefetch`](super::State::prefetch).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Upcoming<'a> {
    /// The record's key.
    pub key: Option<&'a [u8]>,
    /// The record's value.
    pub value: Option<&'a [u8]>,
    /// The record's time, in milliseconds since the Unix epoch.
    pub timestamp: i64,
}

impl Records {
    /// Returns the records from `position` on. Their times count from any point.
    pub(super) fn upcoming(&self, position: usize) -> Box<dyn Iterator<Item = Upcoming<'_>> + '_> {
        match self {
            Self::None => Box::new(std::iter::empty()),
            Self::Packed(records) => {
                let records =
                    RecordIter::new(records.get(position..).unwrap_or_default()).map_while(Result::ok);
                Box::new(records.map(|of| Upcoming {
                    key: of.key,
                    value: of.value,
                    timestamp: of.timestamp_delta,
                }))
            }
            Self::Typed(messages) => Box::new(messages.iter().skip(position).map(|of| Upcoming {
                key: of.key.as_deref(),
                value: of.value.as_deref(),
                timestamp: of.timestamp,
            })),
        }
    }
}
