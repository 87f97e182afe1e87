//! Ends the waits of many records with one timer.
//!
//! A *sweep* runs when event time has passed the end of any record's wait. It [notes](crate::deleted) the latest expired
//! record of each topic, so results don't depend on which records share a page. It deletes the pages whose records have all
//! expired, and their keys. With `unmatched`, it also *checks* the pages that expire next: a key whose record still has no
//! partner gets a timer for the exact time.
//!
//! Any timer begins the sweep that is due at its time. All timers have keys of the partition's records, because the host
//! takes them as such when it checks that equal keys meet. None is later than the end of a record's wait, because a flush
//! moves event time to the last timer.

use std::collections::{BTreeMap, BTreeSet};

use millstream_sdk::prelude::*;
use millstream_sdk::state::Format;
use serde::{Deserialize, Serialize};

use super::Window;
use crate::pages::{Address, Page, PageId};

/// The only key of the stores `sweep` and `latest`. If a record had it, the host would find that key in all partitions.
const KEY: &str = "millstream.join";
/// The pages that a call deletes, and those that it checks. With the page behind them, they fill five scans of the SDK.
const STEP_PAGES: usize = 92;
/// About the most bytes of queues that a call reads for either.
const STEP_QUEUE_BYTES: usize = 4 << 20;
/// A step remembers the keys with larger queues, and reads each of them once.
const HOT_BYTES: usize = 256;

/// The progress of a partition's sweeps.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Sweep {
    /// The time of the next sweep. `None` without pages.
    due: Option<i64>,
    /// The time of the timer that shows a flush how far it must go.
    last_timer: i64,
    /// All deleted pages had lower numbers.
    free_number: u64,
    /// The pages before this one are checked for this wait and these topics.
    unchecked: PageId,
    wait_ms: i64,
    /// The topics of `unmatched`. Their records from before these times had expired when they were added.
    unmatched: BTreeMap<String, i64>,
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
        State::open_format("sweep", Format::new(1))
    }
}

impl Window {
    /// Reads the settings, and repeats the timer of an overdue sweep: `on_error` may have skipped that timer.
    pub(super) fn begin_call(&mut self, key: &[u8], is_timer: bool) -> Result {
        let now = self.timers.event_time()?;
        let overdue = self.read_sweep(key)?.due.filter(|due| !is_timer && Some(*due) <= now);
        overdue.map_or(Ok(()), |due| self.timers.set(Clock::Event, key, due))
    }

    /// Lets a sweep check all pages again if `unmatched` or the wait has changed. Always leaves a value in the store, so
    /// that the host knows its format.
    fn read_sweep(&mut self, key: &[u8]) -> Result<Sweep> {
        let stored = self.sweep.get(KEY)?;
        let is_new = stored.is_none();
        let mut sweep = stored.unwrap_or_default();
        let mut unmatched = BTreeMap::new();
        for (index, side) in self.plan.sides.iter().enumerate().filter(|(_, side)| side.writes_unmatched) {
            let from = match sweep.unmatched.get(&side.topic) {
                Some(from) => *from,
                // Older releases have kept no expired record, unless its timer was due.
                None if is_new => 0,
                None => self.deleted.noted(&side.topic)?.unwrap_or(0),
            };
            self.call.unmatched_from[index] = Some(from);
            unmatched.insert(side.topic.clone(), from);
        }
        if is_new || unmatched != sweep.unmatched || self.plan.wait_ms != sweep.wait_ms {
            sweep = Sweep { unchecked: PageId::default(), wait_ms: self.plan.wait_ms, unmatched, ..sweep };
            if sweep.due.is_some() {
                sweep.due = Some(0);
                self.timers.set(Clock::Event, key, 0)?;
            }
            self.sweep.put(KEY, sweep.clone())?;
        }
        Ok(sweep)
    }

    /// Begins a page with a record, and ensures that a sweep comes for the page.
    pub(super) fn add_page(&mut self, topic: &str, at: i64, key: &[u8], value: &str) -> Result<Address> {
        let mut sweep = self.read_sweep(key)?;
        self.call.unchecked = sweep.unchecked;
        let address = self.pages.add(PageId { from: at, number: sweep.free_number }, topic, key, value)?;
        let is_to_check = self.plan.writes_unmatched(topic) && address.page >= sweep.unchecked;
        let due = if is_to_check { self.check_time(address.page) } else { self.plan.end_of_wait(at) };
        if sweep.due.is_none_or(|next| next > due) {
            sweep.due = Some(due);
            self.timers.set(Clock::Event, key, due)?;
            self.sweep.put(KEY, sweep)?;
        }
        Ok(address)
    }

    pub(super) fn note_latest(&mut self, at: i64) -> Result {
        if self.latest.get(KEY)? < Some(at) { self.latest.put(KEY, at) } else { Ok(()) }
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
        let now = self.timers.event_time()?.unwrap_or(time);
        if sweep.due.is_some() && sweep.last_timer <= now {
            // The first round of a flush runs a sweep, and the second one goes to this timer.
            sweep.last_timer = self.plan.end_of_wait(self.latest.get(KEY)?.unwrap_or(0));
            self.timers.set(Clock::Event, key, sweep.last_timer)?;
        }
        self.sweep.put(KEY, sweep)?;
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
        let (pages, behind) = self.pages.before(PageId::default(), waits_from, STEP_PAGES)?;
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
        let mut next = behind.as_ref().map(|page| (page.id.from, page.first_key()));
        if let Some((from, _)) = &mut next
            && *from < waits_from
            && expired.is_empty()
        {
            // No step reaches the further pages yet, so any record may have expired.
            for side in &self.plan.sides {
                self.deleted.note(&side.topic, waits_from - 1, waits_from)?;
            }
            *from = waits_from;
        }
        for page in &left {
            let records = || page.records.iter().map(|(at, key)| (*at, &key[..]));
            let latest = records().map(|(at, _)| at).filter(|at| *at < waits_from).fold(0, i64::max);
            self.deleted.note(&page.topic, latest, waits_from)?;
            next = records().filter(|(at, _)| *at >= waits_from).chain(next).min();
        }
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
