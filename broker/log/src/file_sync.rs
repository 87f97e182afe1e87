//! Defers the sync of a redb commit, so that redb can prepare its next commit while another thread syncs.
//!
//! **Invariant**: no write or resize passes a deferred sync. Each calls [`FileSync::complete`] first, which runs the
//! sync or waits for the thread that runs it. So the disk gets redb's operations in redb's order.
//! **Invariant**: after a failed sync, the file gets no more operations from redb, which may not know of the failure.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use redb::StorageBackend;

/// The syncs of one file.
#[derive(Debug)]
pub(crate) struct FileSync {
    file: Arc<dyn StorageBackend>,
    is_deferring: AtomicBool,
    /// True if redb has requested a sync that has not run. Locked while it runs.
    is_due: Mutex<bool>,
    /// The message of the sync that failed.
    failure: OnceLock<String>,
}

impl FileSync {
    pub(crate) fn new(file: Arc<dyn StorageBackend>) -> Self {
        Self {
            file,
            is_deferring: AtomicBool::new(false),
            is_due: Mutex::new(false),
            failure: OnceLock::new(),
        }
    }

    /// Runs `write`, which must not panic. Its commit is on disk only after [`complete`](Self::complete).
    pub(crate) fn deferring<T>(&self, write: impl FnOnce() -> T) -> T {
        self.is_deferring.store(true, Ordering::SeqCst);
        let result = write();
        self.is_deferring.store(false, Ordering::SeqCst);
        result
    }

    /// Syncs the file for redb, or defers the sync.
    pub(crate) fn request(&self) -> io::Result<()> {
        *self.is_due.lock() = true;
        if self.is_deferring.load(Ordering::SeqCst) { Ok(()) } else { self.complete() }
    }

    /// Returns `Ok` when all requested syncs have succeeded. Blocks.
    pub(crate) fn complete(&self) -> io::Result<()> {
        let mut is_due = self.is_due.lock();
        self.check()?;
        if *is_due && let Err(error) = self.file.sync_data() {
            let error = io::Error::from(error);
            self.failure.get_or_init(|| error.to_string());
            return Err(error);
        }
        *is_due = false;
        Ok(())
    }

    /// Fails if a sync has failed. Doesn't wait for a running sync.
    pub(crate) fn check(&self) -> io::Result<()> {
        match self.failure.get() {
            Some(message) => Err(io::Error::other(format!("an earlier sync has failed: {message}"))),
            None => Ok(()),
        }
    }
}
