//! A local store, which survives errors of the disk and damage of its file.
//!
//! After one I/O error, redb refuses all calls until the file is closed and opened again: the next call does that. If
//! redb finds its file damaged, it returns an error or panics. Then the file is deleted, and all calls fail until the
//! runtime opens the store again.

use std::any::Any;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millstream_base::caught_panic;
use millstream_runtime::state::{
    EachEntry, EachValue, LocalStore, Saved, SortedChanges, StateError, StoreSize,
};
use rustix::io::Errno;

use super::FULL_DISK_REMEDY;
use super::block::Found;
use super::file::{CopyOf, StoreFile};
use super::files::{Files, Slot, State};
use super::lease::FileLease;

pub(crate) struct Store {
    path: PathBuf,
    copy_of: CopyOf,
    files: Arc<Files>,
    slot: Arc<Slot>,
}

impl Store {
    /// Opens a store. If its file can't be used, an empty one takes its place.
    pub(crate) fn open(
        path: PathBuf,
        copy_of: CopyOf,
        files: &Arc<Files>,
        oldest_ms: i64,
    ) -> Result<Self, StateError> {
        let slot = files.add();
        let open = || {
            open_file(&path, files.lease(&slot), |file| match file.header()? {
                Some(header) => header.check(&copy_of, oldest_ms).map_err(redb::Error::Corrupted),
                None => file.begin(copy_of.clone()),
            })
        };
        let file = match open() {
            Err(StateError::Damaged(reason)) => {
                tracing::warn!(
                    file = %path.display(), reason,
                    "can't use the local store of a partition: building it from the changelog"
                );
                delete(&path)?;
                open()?
            }
            file => file?,
        };
        files.count_call(&slot);
        *slot.state.lock() = State::Open(Arc::new(file));
        Ok(Self { path, copy_of, files: Arc::clone(files), slot })
    }

    fn file(&self) -> Result<Arc<StoreFile>, StateError> {
        self.files.count_call(&self.slot);
        let mut state = self.slot.state.lock();
        match &*state {
            State::Open(file) => return Ok(Arc::clone(file)),
            State::Damaged(reason) => return Err(StateError::Damaged(reason.clone())),
            State::Closed => {}
        }
        let file = open_file(&self.path, self.files.lease(&self.slot), |file| {
            // An empty store in its place would have forgotten everything.
            let gone = || redb::Error::Corrupted("its file was deleted or replaced".to_owned());
            let header = file.header()?.ok_or_else(gone)?;
            header.check_partition(&self.copy_of).map_err(redb::Error::Corrupted)
        });
        let file = file.inspect_err(|error| self.give_up(&mut state, error))?;
        let file = Arc::new(file);
        *state = State::Open(Arc::clone(&file));
        Ok(file)
    }

    fn run<T>(&self, run: impl FnOnce(&StoreFile) -> Result<T, redb::Error>) -> Result<T, StateError> {
        self.run_on(&self.file()?, run)
    }

    fn run_on<T>(
        &self,
        file: &Arc<StoreFile>,
        run: impl FnOnce(&StoreFile) -> Result<T, redb::Error>,
    ) -> Result<T, StateError> {
        caught(&self.path, || run(file)).inspect_err(|error| {
            let mut state = self.slot.state.lock();
            // Another thread may have opened the file again in the meantime.
            if matches!(&*state, State::Open(current) if Arc::ptr_eq(current, file)) {
                self.give_up(&mut state, error);
            }
        })
    }

    /// Closes the file after an error, and deletes it if it is damaged.
    fn give_up(&self, state: &mut State, error: &StateError) {
        *state = match error {
            StateError::Unavailable(_) => State::Closed,
            StateError::Fatal(_) => return,
            StateError::Damaged(reason) => {
                if let Err(error) = delete(&self.path) {
                    // It is checked again when it is opened.
                    tracing::warn!(%error, "can't delete a damaged store");
                }
                State::Damaged(reason.clone())
            }
        };
    }
}

impl Drop for Store {
    /// Closes the file now, even if another thread looks at the slot: the next store may open it at once.
    fn drop(&mut self) {
        *self.slot.state.lock() = State::Closed;
    }
}

impl LocalStore for Store {
    fn saved(&self) -> Result<Option<Saved>, StateError> {
        self.run(|file| Ok(file.header()?.and_then(|header| header.saved())))
    }

    fn get_each(&self, keys: &[&[u8]], each: &mut EachValue<'_>) -> Result<(), StateError> {
        self.run(|file| file.get_each(keys, each))
    }

    fn scan(&self, start: &[u8], end: &[u8], each: &mut EachEntry<'_>) -> Result<(), StateError> {
        if start >= end {
            return Ok(());
        }
        let file = self.file()?;
        let (blocks, mut from) = (self.run_on(&file, StoreFile::blocks)?, start.to_vec());
        loop {
            let found = self.run_on(&file, |_| Found::search(&blocks, &from))?;
            let block = self.run_on(&file, |_| found.verify(&from))?;
            let (Ok(first) | Err(first)) = block.find(&from);
            // `each` is called outside of `run_on`, because its panics are no damage.
            let mut entries = (first..block.len()).map(|index| block.entry(index));
            if entries.any(|(key, value)| key >= end || each(key, value).is_break()) || block.covers(end) {
                return Ok(());
            }
            block.end.clone_into(&mut from);
        }
    }

    fn write(&self, changes: &mut SortedChanges<'_, '_>, saved: Saved) -> Result<(), StateError> {
        self.run(|file| file.write(changes, saved))?;
        // A store that is written without a pause is idle only here.
        self.files.resize(&self.slot);
        Ok(())
    }

    fn size(&self) -> Result<StoreSize, StateError> {
        let size = self.run(|file| Ok(file.header()?.map(|header| header.size()).unwrap_or_default()))?;
        self.slot.set_stored_bytes(size.bytes);
        Ok(size)
    }
}

/// Opens or creates a file, and prepares or checks it.
fn open_file(
    path: &Path,
    lease: FileLease,
    prepare: impl FnOnce(&StoreFile) -> Result<(), redb::Error>,
) -> Result<StoreFile, StateError> {
    caught(path, || {
        let file = StoreFile::open(path, lease)?;
        prepare(&file)?;
        Ok(file)
    })
}

pub(crate) fn delete(path: &Path) -> Result<(), StateError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StateError::Unavailable(format!("can't delete {}: {error}", path.display())))
        }
        _ => Ok(()),
    }
}

/// Runs code of redb. A panic means that the file is damaged.
fn caught<T>(path: &Path, run: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, StateError> {
    match caught_panic::catch(run) {
        Ok(outcome) => outcome.map_err(|error| state_error(path, error)),
        Err(panic) => Err(StateError::Damaged(text_of(&*panic))),
    }
}

fn text_of(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("redb has failed").to_owned()
}

fn state_error(path: &Path, error: redb::Error) -> StateError {
    use redb::Error;
    let unavailable = |reason: &dyn std::fmt::Display| {
        StateError::Unavailable(format!("can't use the local store {}: {reason}", path.display()))
    };
    match error {
        Error::Io(error) if is_damage(&error) => StateError::Damaged(error.to_string()),
        Error::Io(error) if is_full_disk(&error) => {
            unavailable(&format_args!("the disk is full: {FULL_DISK_REMEDY}"))
        }
        Error::Io(error) => unavailable(&error),
        Error::PreviousIo | Error::DatabaseClosed => unavailable(&"it is opened again after an error"),
        Error::DatabaseAlreadyOpen => unavailable(&"it is still open"),
        Error::ValueTooLarge(bytes) => {
            StateError::Fatal(format!("a local store can't have {bytes} bytes in one entry"))
        }
        Error::Corrupted(reason) => StateError::Damaged(reason),
        error => StateError::Damaged(error.to_string()),
    }
}

fn is_full_disk(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// True if the file will not be readable later either: a sector is bad, or the file is cut off or no database.
fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData)
        || error.raw_os_error() == Some(Errno::IO.raw_os_error())
}

#[cfg(test)]
mod tests {
    use millstream_runtime::state::StateBudget;

    use super::*;

    /// Regression: somebody deleted the file of an open store. After the next error of the disk, an empty file took its
    /// place, and the plugin saw no key any more.
    #[test]
    fn a_store_is_damaged_if_its_file_is_gone_after_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.redb");
        let copy_of = CopyOf { topic_id: "one".to_owned(), partition: 0 };
        let files = Arc::new(Files::new(Arc::clone(StateBudget::default().caches()), 1));
        let store = Store::open(path.clone(), copy_of, &files, 0).unwrap();
        let mut changes = [(&b"a"[..], Some(&b"1"[..]))].into_iter();
        store.write(&mut changes, Saved { next_offset: 1, saved_ms: 0 }).unwrap();
        let full = StateError::Unavailable("the disk is full".to_owned());
        store.give_up(&mut store.slot.state.lock(), &full);
        assert_eq!(store.get(b"a"), Ok(Some(b"1".to_vec())));
        fs::remove_file(&path).unwrap();
        store.give_up(&mut store.slot.state.lock(), &full);
        assert!(matches!(store.get(b"a"), Err(StateError::Damaged(_))));
    }
}
