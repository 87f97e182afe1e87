//! The file interface that redb uses, and the handling of failed reads.
//!
//! After one I/O error, redb refuses every call until the database is closed and opened again. Opening the newest
//! segment again reads all of its pages, including the unreadable one. So one bad sector would take a sealed segment
//! from all of its partitions, and the newest segment from the writer. Therefore:
//!
//! - A failed read is retried once, immediately.
//! - If a reader's read fails again, its error unwinds past redb, which is built for readers that panic. The database
//!   stays usable for everybody else. If a writer's read fails again, the error returns through redb: the writer
//!   can't continue without that page.

use std::any::Any;
use std::cell::Cell;
use std::io;
use std::ops::Bound;
use std::panic::resume_unwind;
use std::sync::Arc;

use redb::{BackendError, StorageBackend};

use super::file_sync::FileSync;
use super::places::Places;

thread_local! {
    /// True while this thread only reads from a file that another thread writes.
    static IS_READER: Cell<bool> = const { Cell::new(false) };
}

/// Panic payload: the error of a failed read.
struct FailedRead(io::Error);

/// Runs `read`, which only reads from a writable file. Its failed reads unwind.
pub(crate) fn as_reader<T>(read: impl FnOnce() -> T) -> T {
    struct Reset(bool);
    impl Drop for Reset {
        fn drop(&mut self) {
            IS_READER.set(self.0);
        }
    }
    let _reset = Reset(IS_READER.replace(true));
    read()
}

/// Returns the error of a failed read that has unwound. Any other panic is returned as `Err`.
pub(crate) fn failed_read(panic: Box<dyn Any + Send>) -> Result<io::Error, Box<dyn Any + Send>> {
    panic.downcast::<FailedRead>().map(|failed| failed.0)
}

/// Adapts the file of any disk to redb.
#[derive(Debug)]
pub struct AnyBackend {
    /// Also for reads without redb.
    pub(crate) file: Arc<dyn StorageBackend>,
    pub(crate) sync: Arc<FileSync>,
    /// The places of the pieces that redb reads or writes. `None` if the file has no pieces.
    places: Option<Arc<Places>>,
    is_read_only: bool,
    /// True if the lock of the directory covers this file.
    is_covered: bool,
}

impl AnyBackend {
    pub fn writable(file: Box<dyn StorageBackend>) -> Self {
        let file: Arc<dyn StorageBackend> = file.into();
        let sync = Arc::new(FileSync::new(Arc::clone(&file)));
        Self { file, sync, places: None, is_read_only: false, is_covered: true }
    }

    pub(crate) fn read_only(file: Box<dyn StorageBackend>) -> Self {
        Self { is_read_only: true, ..Self::writable(file) }
    }

    /// Returns a writable file that redb has to lock.
    pub fn with_lock(file: Box<dyn StorageBackend>) -> Self {
        Self { is_covered: false, ..Self::writable(file) }
    }

    /// Notes the places of pieces in `places`.
    pub(crate) fn noting(self, places: Arc<Places>) -> Self {
        Self { places: Some(places), ..self }
    }

    fn observe(&self, offset: u64, page: &[u8]) {
        if let Some(places) = &self.places {
            places.observe(offset, page);
        }
    }

    /// Returns `covered` if the file doesn't support locks but the directory's lock covers it. With the "unsupported"
    /// error, redb would log a warning at every open.
    fn or_covered<T>(&self, answer: Result<T, BackendError>, covered: T) -> Result<T, BackendError> {
        match answer {
            Err(BackendError::Unsupported) if self.is_covered => Ok(covered),
            answer => answer,
        }
    }
}

impl StorageBackend for AnyBackend {
    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.sync.check()?;
        match self.file.read(offset, out).or_else(|_| self.file.read(offset, out)) {
            Err(error) if self.is_read_only || IS_READER.get() => {
                resume_unwind(Box::new(FailedRead(error.into())))
            }
            Err(error) => Err(error),
            Ok(()) => {
                self.observe(offset, out);
                Ok(())
            }
        }
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.sync.complete()?;
        self.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.sync.request()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.sync.complete()?;
        self.file.write(offset, data)?;
        self.observe(offset, data);
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.or_covered(self.file.try_lock_range(start, end), true)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.or_covered(self.file.try_lock_shared_range(start, end), true)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.or_covered(self.file.unlock_range(start, end), ())
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.or_covered(self.file.query_lock_range(start, end), false)
    }
}
