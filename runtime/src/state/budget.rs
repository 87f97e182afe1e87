//! The memory that all state of a node shares, and an account for each local store.
//!
//! | share | for | when it is used up |
//! | --- | --- | --- |
//! | 2/8 | the caches of local stores | each store gets a smaller cache |
//! | 1/8 | rows of tables that were looked up | a copy forgets its rows |
//! | 3/8 | committed changes that local stores don't have yet | whoever adds changes writes the fullest copy first |
//! | 1/8 | Bloom filters | filters get smaller, and then stores get none |
//! | 1/8 | records that are being read, writes in progress, and the allocator's overhead | |

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use millstream_port::{Changelog, TABLE_SEPARATOR};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::copy::LocalCopy;
use super::local_store::StoreSize;
use super::pool::MemoryPool;

/// Memory of the changes of one copy after which they are written, however large the budget is.
const COPY_UNSAVED_BYTES_MAX: u64 = 32 << 20;
/// One reader of a backlog is allowed for this much of the budget. Each holds a fetch and its decoded changes.
const BYTES_PER_READER: u64 = 32 << 20;
const READERS_MIN: u64 = 2;
const READERS_MAX: u64 = 16;
/// A commit has this fraction (1/64) of the budget, within the next two limits.
const COMMIT_DIVISOR: u64 = 64;
const COMMIT_BYTES_MIN: u64 = 2 << 20;
pub(crate) const COMMIT_BYTES_MAX: usize = 8 << 20;

/// See the module's documentation.
pub struct StateBudget {
    bytes_max: u64,
    caches: Arc<MemoryPool>,
    rows: Arc<MemoryPool>,
    filters: Arc<MemoryPool>,
    /// The sum of all accounts.
    unsaved: AtomicU64,
    /// The number of open copies.
    copies: AtomicU64,
    readers: Arc<Semaphore>,
    /// By pipeline, stage and partition. The account of a closed store stays as long as its file does.
    accounts: Mutex<BTreeMap<(String, String, i32), Arc<Account>>>,
    /// The most bytes of state for each prefix of pipeline names.
    limits: Mutex<BTreeMap<String, u64>>,
    disk_problem: Mutex<Option<String>>,
}

/// The numbers of one local store. Reading them never blocks.
#[derive(Default)]
struct Account {
    copy: Mutex<Weak<LocalCopy>>,
    stored: Mutex<StoreSize>,
    /// Memory of the committed changes that the store lacks.
    unsaved: AtomicU64,
    /// Memory of the changes that wait for their commit.
    uncommitted: AtomicU64,
    /// The error of the last write, if it has failed.
    write_error: Mutex<Option<String>>,
}

/// The account of an open copy.
pub(super) struct OpenAccount {
    pub(super) budget: Arc<StateBudget>,
    account: Arc<Account>,
}

impl Default for StateBudget {
    /// Returns a budget without a limit.
    fn default() -> Self {
        Self::new(u64::MAX)
    }
}

impl StateBudget {
    pub fn new(bytes_max: u64) -> Self {
        let readers = (bytes_max / BYTES_PER_READER).clamp(READERS_MIN, READERS_MAX);
        Self {
            bytes_max,
            caches: MemoryPool::new(bytes_max / 8 * 2),
            rows: MemoryPool::new(bytes_max / 8),
            filters: MemoryPool::new(bytes_max / 8),
            unsaved: AtomicU64::new(0),
            copies: AtomicU64::new(0),
            readers: Arc::new(Semaphore::new(usize::try_from(readers).expect("it is small"))),
            accounts: Mutex::default(),
            limits: Mutex::default(),
            disk_problem: Mutex::default(),
        }
    }

    pub fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// Returns the bytes, read or written, after which a task commits. Each task holds several commits and fetches, which would
    /// outweigh a small budget.
    pub(crate) fn commit_bytes_max(&self) -> usize {
        (self.bytes_max / COMMIT_DIVISOR).clamp(COMMIT_BYTES_MIN, COMMIT_BYTES_MAX as u64) as usize
    }

    /// Returns the share of the local stores' caches.
    pub fn caches(&self) -> &Arc<MemoryPool> {
        &self.caches
    }

    /// Returns the share of the rows of tables, and the most that one copy may take of it.
    pub(super) fn rows(&self) -> (&Arc<MemoryPool>, u64) {
        (&self.rows, self.rows.bytes_max() / self.copies.load(Ordering::Relaxed).max(1))
    }

    /// Returns the memory that is in use, without that of readers and writes.
    pub fn taken(&self) -> u64 {
        self.caches.taken() + self.rows.taken() + self.unsaved_bytes() + self.filters.taken()
    }

    /// Estimates the memory of all state, for local stores that lie in memory.
    pub fn bytes_if_in_memory(&self) -> u64 {
        const ENTRY_OVERHEAD: u64 = 128;
        let bytes = |account: &Arc<Account>| {
            let keys = account.stored.lock().keys;
            account.bytes_at_most() + keys * ENTRY_OVERHEAD
        };
        self.accounts.lock().values().map(bytes).sum()
    }

    /// Returns the share of the Bloom filters.
    pub fn filters(&self) -> &Arc<MemoryPool> {
        &self.filters
    }

    /// Returns the memory of the committed changes that local stores don't have yet.
    pub fn unsaved_bytes(&self) -> u64 {
        self.unsaved.load(Ordering::Relaxed)
    }

    /// Sets a warning for the status of all stages with state. `None` removes it.
    pub fn set_disk_problem(&self, problem: Option<String>) {
        *self.disk_problem.lock() = problem;
    }

    /// Forgets the sizes of deleted stores. `is_deleted` gets the names of the pipeline and of the stage.
    pub fn forget_stages(&self, is_deleted: impl Fn(&str, &str) -> bool) {
        self.accounts.lock().retain(|(pipeline, store, _), _| !is_deleted(pipeline, stage_of(store)));
    }

    /// Forgets the size of a deleted store.
    pub(super) fn forget(&self, of: &Changelog) {
        self.accounts.lock().remove(&(of.pipeline.clone(), of.stage.clone(), of.partition));
    }

    pub(super) fn open_account(self: &Arc<Self>, of: &Changelog, stored: StoreSize) -> OpenAccount {
        let account = Arc::new(Account { stored: Mutex::new(stored), ..Account::default() });
        let key = (of.pipeline.clone(), of.stage.clone(), of.partition);
        self.accounts.lock().insert(key, Arc::clone(&account));
        self.copies.fetch_add(1, Ordering::Relaxed);
        OpenAccount { budget: Arc::clone(self), account }
    }

    fn unsaved_bytes_max(&self) -> u64 {
        self.bytes_max / 8 * 3
    }

    /// Returns the memory of one copy's changes after which they are written.
    pub(super) fn copy_unsaved_bytes_max(&self) -> u64 {
        COPY_UNSAVED_BYTES_MAX.min(self.unsaved_bytes_max() / 4)
    }

    /// True if a copy with this much unsaved should be written soon, so that nobody has to wait for room later.
    pub(super) fn is_worth_saving(&self, bytes: u64) -> bool {
        let all = self.unsaved_bytes();
        let average = all / self.copies.load(Ordering::Relaxed).max(1);
        bytes >= self.copy_unsaved_bytes_max() || (all > self.unsaved_bytes_max() / 2 && bytes > average)
    }

    /// True if the unsaved changes have used up their share.
    pub(super) fn is_full(&self) -> bool {
        self.unsaved_bytes() > self.unsaved_bytes_max()
    }

    /// Returns the copy with the most unsaved changes.
    pub(super) fn fullest(&self) -> Option<Arc<LocalCopy>> {
        let accounts = self.accounts.lock();
        accounts.values().max_by_key(|account| account.unsaved.load(Ordering::Relaxed))?.unsaved_copy()
    }

    /// Waits until another reader may hold a part of a backlog.
    pub(super) async fn reader_turn(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.readers).acquire_owned().await.ok()
    }

    /// Returns a turn if that needs no wait.
    pub(super) fn free_reader_turn(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.readers).try_acquire_owned().ok()
    }

    /// Returns the bytes of the filters' share that a store with this many keys is due.
    pub(super) fn filter_share(&self, keys: u64) -> u64 {
        let accounts = self.accounts.lock();
        let open = accounts.values().filter(|account| account.copy.lock().strong_count() > 0);
        let all: u64 = open.map(|account| account.stored.lock().keys).sum();
        let share =
            u128::from(self.filters.bytes_max()) * u128::from(keys) / u128::from(all.max(keys).max(1));
        u64::try_from(share).unwrap_or(u64::MAX)
    }

    /// Returns the reason why the local stores of a stage can't be written.
    pub(super) fn warning(&self, pipeline: &str, stage: &str) -> Option<String> {
        let disk_problem = self.disk_problem.lock().clone();
        disk_problem.or_else(|| {
            let accounts = self.accounts.lock();
            let mut own =
                accounts.iter().filter(|((of, store, _), _)| of == pipeline && stage_of(store) == stage);
            own.find_map(|(_, account)| account.write_error.lock().clone())
        })
    }

    /// Sets the most bytes of state for each prefix of pipeline names.
    pub(crate) fn set_limits(&self, limits: BTreeMap<String, u64>) {
        *self.limits.lock() = limits;
    }

    /// Returns a prefix of the pipeline's name, and its limit, if `more` bytes of state may exceed that. A changed key counts
    /// twice until its store is written.
    pub(super) fn exceeded_limit(&self, pipeline: &str, more: u64) -> Option<(String, u64)> {
        let limits = self.limits.lock();
        let mut own = limits.iter().filter(|(prefix, _)| pipeline.starts_with(prefix.as_str()));
        let exceeded = own.find(|(prefix, bytes_max)| {
            let bytes: u64 = self.accounts_of(prefix).iter().map(|account| account.bytes_at_most()).sum();
            bytes.saturating_add(more) > **bytes_max
        });
        exceeded.map(|(prefix, bytes_max)| (prefix.clone(), *bytes_max))
    }

    /// Returns the copies with unsaved changes whose pipelines begin with a prefix.
    pub(super) fn unsaved_copies_of(&self, prefix: &str) -> impl Iterator<Item = Arc<LocalCopy>> + use<> {
        self.accounts_of(prefix).into_iter().filter_map(|account| account.unsaved_copy())
    }

    fn accounts_of(&self, prefix: &str) -> Vec<Arc<Account>> {
        let accounts = self.accounts.lock();
        let own = accounts.iter().filter(|((pipeline, ..), _)| pipeline.starts_with(prefix));
        own.map(|(_, account)| Arc::clone(account)).collect()
    }
}

impl Account {
    fn bytes_at_most(&self) -> u64 {
        let changes = self.uncommitted.load(Ordering::Relaxed) + self.unsaved.load(Ordering::Relaxed);
        changes + self.stored.lock().bytes
    }

    /// Returns the copy, if it is open and has unsaved changes.
    fn unsaved_copy(&self) -> Option<Arc<LocalCopy>> {
        if self.unsaved.load(Ordering::Relaxed) > 0 { self.copy.lock().upgrade() } else { None }
    }
}

impl OpenAccount {
    /// Lets others write the copy when they need room.
    pub(super) fn set_copy(&self, copy: &Arc<LocalCopy>) {
        *self.account.copy.lock() = Arc::downgrade(copy);
    }

    pub(super) fn stored(&self) -> StoreSize {
        *self.account.stored.lock()
    }

    /// Returns the bytes of the local store and of the changes that it lacks.
    pub(super) fn bytes_at_most(&self) -> u64 {
        self.account.bytes_at_most()
    }

    pub(super) fn set_stored(&self, size: StoreSize) {
        *self.account.stored.lock() = size;
    }

    /// Only one thread at a time may call this.
    pub(super) fn set_unsaved(&self, bytes: u64) {
        let before = self.account.unsaved.swap(bytes, Ordering::Relaxed);
        // The addition wraps around if the changes have become fewer.
        self.budget.unsaved.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
    }

    pub(super) fn has_changes(&self) -> bool {
        self.account.uncommitted.load(Ordering::Relaxed) > 0
            || self.account.unsaved.load(Ordering::Relaxed) > 0
    }

    pub(super) fn set_uncommitted(&self, bytes: u64) {
        self.account.uncommitted.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn set_write_error(&self, error: Option<String>) {
        *self.account.write_error.lock() = error;
    }
}

impl Drop for OpenAccount {
    fn drop(&mut self) {
        self.set_unsaved(0);
        self.set_write_error(None);
        self.budget.copies.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns the stage that a store belongs to. The copies of its tables have its name, too.
fn stage_of(store: &str) -> &str {
    store.split(TABLE_SEPARATOR).next().unwrap_or(store)
}
