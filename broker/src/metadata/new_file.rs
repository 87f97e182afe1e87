//! Creates `meta.redb`.
//!
//! The content is built in memory, written and synced under another name, and renamed. So a file named `meta.redb` is
//! always complete, even after a crash. This takes two syncs, where redb alone takes four.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

use super::raft::{Identity, Origin};
use super::store::{FILE_NAME, OpenError, StoreError, damaged, format};
use crate::durable_dir;

pub(super) const NEW_FILE_NAME: &str = "meta.redb.new";

/// Creates `meta.redb` in `dir`, unless another process has created it at the same time.
pub(super) fn create(dir: &Path, identity: Identity, origin: Origin) -> Result<(), OpenError> {
    let io = |path: &Path| {
        let path = path.display().to_string();
        move |error| OpenError::Io { path, error }
    };
    durable_dir::create(dir).map_err(io(dir))?;
    let (path, new) = (dir.join(FILE_NAME), dir.join(NEW_FILE_NAME));
    // This overwrites what a process has left that crashed here.
    let opened = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&new);
    let mut file = opened.map_err(io(&new))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(OpenError::InUse { path: new.display().to_string() }),
        Err(TryLockError::Error(error)) => return Err(io(&new)(error)),
    }
    // Two processes may have started at once. The other one may have renamed its locked file before this one created
    // a new file.
    if path.exists() {
        return std::fs::remove_file(&new).map_err(io(&new));
    }
    let bytes = content(identity, origin).map_err(|error| damaged(&new, &error))?;
    let written = file.set_len(0).and_then(|()| file.write_all(&bytes)).and_then(|()| file.sync_all());
    written.map_err(io(&new))?;
    std::fs::rename(&new, &path).map_err(io(&path))?;
    // Closing it is not enough: a child process that another thread starts now shares the file until its `exec`.
    file.unlock().map_err(io(&path))?;
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(io(dir))
}

/// Returns the content of a new file.
pub(super) fn content(identity: Identity, origin: Origin) -> Result<Vec<u8>, StoreError> {
    let memory = Memory::default();
    let db = redb::Builder::new().create_with_backend(memory.clone())?;
    format(&db, identity, origin)?;
    db.close()?;
    Ok(std::mem::take(&mut *memory.0.lock()))
}

/// A storage backend in memory.
#[derive(Debug, Clone, Default)]
struct Memory(Arc<Mutex<Vec<u8>>>);

fn past_the_end() -> io::Error {
    io::ErrorKind::UnexpectedEof.into()
}

impl StorageBackend for Memory {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let bytes = self.0.lock();
        let found = bytes.get(offset as usize..).and_then(|rest| rest.get(..out.len()));
        out.copy_from_slice(found.ok_or_else(past_the_end)?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.lock().resize(len as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut bytes = self.0.lock();
        let place = bytes.get_mut(offset as usize..).and_then(|rest| rest.get_mut(..data.len()));
        place.ok_or_else(past_the_end)?.copy_from_slice(data);
        Ok(())
    }
}
