//! Ends the waits of many records with one timer.
//!
//! A *sweep* runs about once in a slice of time. It deletes the pages whose records have all expired, and their keys.
//! With `unmatched`, it also *checks* the pages that expire next: a key whose record still has no partner gets a timer for
//! the exact time.
//!
//! Any timer begins the sweep that is due at its time. All timers have keys of the partition's records, because the host
//! takes them as such when it checks that equal keys meet. None is later than the end of a record's wait, because a flush
//! moves event time to the last timer.

use std::collections::BTreeSet;

use millstream_sdk::prelude::*;
use millstream_sdk::state::Format;
use serde::{Deserialize, Serialize};

use super::Window;
use crate::pages::{Address, Page, PageId};

/// The name of a store, and its only key.
const SWEEP: &str = "sweep";
/// The pages that a call deletes, and those that it checks. With the page behind them, they fill two scans of the SDK.
const STEP_PAGES: usize = 95;
/// About the most bytes of queues that a call reads for either.
const STEP_QUEUE_BYTES: usize = 4 << 20;
/// A step remembers the keys with larger queues, and reads each of them once.
const HOT_BYTES: usize = 256;
/// Most pages that are searched for expired records. The records of further pages still wait.
const EXPIRED_PAGES_MAX: usize = 223;

/// The progress of a partition's sweeps.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sweep {
    /// The time of the next sweep. `None` without pages.
    due: Option<i64>,
    /// The end of the latest slice that has a timer.
    sliced_until: i64,
    /// All deleted pages had lower numbers.
    free_number: u64,
    /// The pages before this one are checked for the topics of `unmatched`.
    unchecked: PageId,
    unmatched: Vec<String>,
}

/// The time and the key of a timer.
type NextTimer = Option<(i64, Vec<u8>)>;

/// The queues that a step has read.
#[derive(Default)]
struct Step {
    bytes: usize,
    hot_keys: BTreeSet<Vec<u8>>,
}

impl Step {
    fn count(&mut self, key: &[u8], bytes: usize) {
        self.bytes += bytes;
        if bytes > HOT_BYTES {
            self.hot_keys.insert(key.to_vec());
        }
    }
}

impl Sweep {
    /// Opens the store. A release without pages refuses its format, and so does not misread the other stores.
    pub(crate) fn open() -> Result<State<Self>> {
        State::open_format(SWEEP, Format::new(1))
    }
}

impl Window {
    /// Lets a sweep check all pages again if `unmatched` has changed. Always leaves a value in the store, so that the
    /// host knows its format.
    pub(super) fn read_sweep(&mut self, key: &[u8]) -> Result<Sweep> {
        let stored = self.sweep.get(SWEEP)?;
        let is_new = stored.is_none();
        let mut sweep = stored.unwrap_or_default();
        let unmatched = self.plan.sides.iter().filter(|side| side.writes_unmatched).map(|side| &side.topic);
        if is_new || !unmatched.clone().eq(&sweep.unmatched) {
            sweep.unmatched = unmatched.cloned().collect();
            sweep.unchecked = PageId::default();
            if sweep.due.is_some() {
                sweep.due = Some(0);
                self.timers.set(Clock::Event, key, 0)?;
            }
            self.sweep.put(SWEEP, sweep.clone())?;
        }
        Ok(sweep)
    }

    /// Begins a page with a record, and ensures that a sweep comes for the page.
    pub(super) fn add_page(&mut self, topic: &str, at: i64, key: &[u8], value: &str) -> Result<Address> {
        let before = self.read_sweep(key)?;
        let mut sweep = before.clone();
        self.call.unchecked = sweep.unchecked;
        let address = self.pages.add(PageId { from: at, number: sweep.free_number }, topic, key, value)?;
        let is_to_check = self.plan.writes_unmatched(topic) && address.page >= sweep.unchecked;
        let due = if is_to_check { self.check_time(address.page) } else { self.plan.end_of_wait(at) };
        let latest = due.saturating_add(if is_to_check { 0 } else { self.plan.slice_ms() });
        if sweep.due.is_none_or(|due| due > latest) {
            sweep.due = Some(due);
        }
        // Sweeps set their next timers. That of a slice shows a flush how far it must go.
        if at >= sweep.sliced_until {
            sweep.sliced_until = at.saturating_add(self.plan.slice_ms());
        }
        if sweep != before {
            self.timers.set(Clock::Event, key, due)?;
            self.sweep.put(SWEEP, sweep)?;
        }
        Ok(address)
    }

    /// Returns the time behind the latest expired record of a topic that is still in a page, or 0.
    pub(super) fn expired_before(&self, topic: &str, waits_from: i64) -> Result<i64> {
        let (pages, _) = self.pages.before(PageId::default(), waits_from, EXPIRED_PAGES_MAX)?;
        let records = pages.iter().filter(|page| page.topic == topic).flat_map(|page| &page.records);
        Ok(records.map(|(at, _)| *at).filter(|at| *at < waits_from).max().map_or(0, |at| at + 1))
    }

    /// Runs a step of the sweep, if it is due at the time of a timer. A call has one step at most.
    pub(super) fn sweep_if_due(&mut self, key: &[u8], time: i64) -> Result {
        if self.call.checked_until.is_some() {
            return Ok(());
        }
        let mut sweep = self.read_sweep(key)?;
        if sweep.due.is_none_or(|due| due > time) {
            return Ok(());
        }
        self.call.checked_until = Some(i64::MAX);
        let next_check = if sweep.unmatched.is_empty() { None } else { self.check_pages(&mut sweep)? };
        let next = self.delete_pages(&mut sweep)?.into_iter().chain(next_check).min();
        sweep.due = next.as_ref().map(|(at, _)| *at);
        self.sweep.put(SWEEP, sweep)?;
        next.map_or(Ok(()), |(at, key)| self.timers.set(Clock::Event, key, at))
    }

    /// Returns the last time for the check of a page. It comes before the timers of the page's keys.
    fn check_time(&self, page: PageId) -> i64 {
        self.plan.end_of_wait(page.from) - 1
    }

    fn check_pages(&mut self, sweep: &mut Sweep) -> Result<NextTimer> {
        let until = self.waits_from()?.saturating_add(self.plan.slice_ms());
        let (pages, behind) = self.pages.before(sweep.unchecked, until, STEP_PAGES)?;
        if let Some(first) = pages.first() {
            self.call.checked_until = Some(self.check_time(first.id));
        }
        let mut pages = pages.into_iter();
        let mut step = Step::default();
        while step.bytes < STEP_QUEUE_BYTES
            && let Some(page) = pages.next()
        {
            sweep.unchecked = PageId { number: page.id.number + 1, ..page.id };
            if self.plan.writes_unmatched(&page.topic) {
                self.waiting.prefetch(page.keys())?;
                for key in page.keys() {
                    if step.hot_keys.contains(key) {
                        continue;
                    }
                    let queues = self.queues(key)?;
                    step.count(key, queues.bytes(0));
                    self.set_timer(&queues)?;
                }
            }
        }
        Ok(pages.next().or(behind).map(|page| (self.check_time(page.id), page.first_key().to_vec())))
    }

    fn delete_pages(&mut self, sweep: &mut Sweep) -> Result<NextTimer> {
        let waits_from = self.waits_from()?;
        let until = waits_from.saturating_add(self.plan.slice_ms());
        let (pages, behind) = self.pages.before(PageId::default(), until, STEP_PAGES)?;
        let (expired, left): (Vec<Page>, Vec<Page>) =
            pages.into_iter().partition(|page| page.to < waits_from);
        let mut step = Step::default();
        for page in &expired {
            if step.bytes >= STEP_QUEUE_BYTES {
                return Ok(Some((self.plan.end_of_wait(page.to), page.first_key().to_vec())));
            }
            self.waiting.prefetch(page.keys())?;
            for key in page.keys() {
                if step.hot_keys.contains(key) {
                    continue;
                }
                if let Some(at) = self.release(key, waits_from, &mut step)? {
                    return Ok(Some((at, key.to_vec())));
                }
            }
            self.deleted.note(&page.topic, page.to, waits_from)?;
            self.pages.delete(page.id)?;
            sweep.free_number = sweep.free_number.max(page.id.number + 1);
        }
        let ends = || left.iter().map(|page| (page.to, page.first_key()));
        let last_of_slice = ends().filter(|(to, _)| *to < until).max();
        // If this step has deleted nothing, another one would not reach the page behind it either.
        let behind = behind.as_ref().filter(|page| page.id.from >= waits_from || !expired.is_empty());
        let behind = behind.map(|page| (page.id.from, page.first_key()));
        let next = last_of_slice.or_else(|| ends().min()).into_iter().chain(behind).min();
        Ok(next.map(|(at, key)| (self.plan.end_of_wait(at), key.to_vec())))
    }

    /// Deletes the expired records of a key. If it still needs their pages, returns the time of a timer that is due.
    fn release(&mut self, key: &[u8], waits_from: i64, step: &mut Step) -> Result<Option<i64>> {
        let mut queues = self.queues(key)?;
        step.count(key, queues.bytes(waits_from));
        if queues.has_unfinished() {
            return Ok(Some(0));
        }
        let mut needed = queues.earliest_with_timer(&self.plan).filter(|at| *at < waits_from);
        if needed.is_none() && queues.is_worth_trimming(waits_from) {
            self.end_waits(&mut queues, None)?;
            needed = queues.earliest().filter(|at| *at < waits_from);
            self.waiting.put(queues)?;
        }
        Ok(needed.map(|at| self.plan.end_of_wait(at)))
    }
}
