//! One segment file: its database, and access to it.

mod piece_file;
mod reader;

use std::cell::Cell;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use millstream_base::caught_panic;
use parking_lot::RwLock;
use redb::{
    Builder, Database, ReadOnlyDatabase, ReadTransaction, ReadableDatabase, TableHandle, TransactionError,
};

use piece_file::PieceFile;
use reader::Pages;
pub(crate) use reader::{BlockPiece, SegmentReader, each_piece};

use super::backend::{AnyBackend, as_reader, failed_read};
use super::config::COMMIT_BYTES_MAX;
use super::disk::{Access, Disk};
use super::error::StorageError;
use super::file_sync::FileSync;
use super::pages::{self, Tables};
use super::places::Places;
use super::schema::{ABORTED, INDEX, SegmentKind};

/// redb's cache for the segment that is being written. A commit and its branch pages must fit into half of it.
/// Otherwise redb writes pages early, reads them back for their checksums, and writes them again.
const WRITE_CACHE_BYTES: usize = 2 * (COMMIT_BYTES_MAX + (512 << 10));
/// redb's cache for a sealed segment: branch pages, and leaves of the index.
const READ_CACHE_BYTES: usize = 1 << 20;

/// Value of `reclaim_basis` before the first rewrite. No segment has so many bytes.
const NEVER_REWRITTEN: u64 = u64::MAX;

/// Identifies a segment in caches. Ids ascend in the order in which this process opens segments. A rewritten segment
/// has a new id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SegmentId(pub(crate) u64);

/// A segment of a log dir.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) number: u32,
    pub(crate) id: SegmentId,
    pub(crate) path: PathBuf,
    /// Bytes of batches, live or dead.
    bytes: AtomicU64,
    /// The number with which the live bytes are compared: all bytes, or after a rewrite, the live bytes at that time.
    reclaim_basis: AtomicU64,
    is_sealed: AtomicBool,
    is_index_checked: AtomicBool,
    kind: OnceLock<SegmentKind>,
    /// Time at which this process created the segment. 0 for a segment that existed before.
    opened_ms: AtomicI64,
    /// Kept when the segment is sealed, until other segments are opened.
    pub(crate) places: Arc<Places>,
    file: RwLock<SegmentFile>,
}

/// The state of the file. Readers hold a shared lock while they read, so nobody reads while another thread replaces
/// it.
enum SegmentFile {
    Writable(Opened<Database>),
    Sealed(Opened<ReadOnlyDatabase>),
    /// Sealed. The next reader opens the file.
    Closed,
    /// Rewritten or removed. A reader that still has this segment must get the log's segments again.
    Retired,
}

impl std::fmt::Debug for SegmentFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Writable(_) => "Writable",
            Self::Sealed(_) => "Sealed",
            Self::Closed => "Closed",
            Self::Retired => "Retired",
        })
    }
}

impl Segment {
    pub(crate) fn writable(number: u32, id: SegmentId, path: PathBuf, database: Opened<Database>) -> Self {
        let places = Arc::clone(&database.pieces.places);
        Self::new(number, id, path, places, SegmentFile::Writable(database))
    }

    pub(crate) fn sealed(number: u32, id: SegmentId, path: PathBuf) -> Self {
        Self::new(number, id, path, Arc::default(), SegmentFile::Closed)
    }

    fn new(number: u32, id: SegmentId, path: PathBuf, places: Arc<Places>, file: SegmentFile) -> Self {
        Self {
            number,
            id,
            path,
            bytes: AtomicU64::new(0),
            reclaim_basis: AtomicU64::new(NEVER_REWRITTEN),
            is_sealed: AtomicBool::new(matches!(file, SegmentFile::Closed)),
            is_index_checked: AtomicBool::new(false),
            kind: OnceLock::new(),
            opened_ms: AtomicI64::new(0),
            places,
            file: RwLock::new(file),
        }
    }

    /// Calls `write` with the database. The segment must be the one that is being written.
    pub(crate) fn write<T>(
        &self,
        write: impl FnOnce(&Database) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        match &*self.file.read() {
            SegmentFile::Writable(database) => no_panic(&self.path, || write(database)),
            other => panic!("segment {} is written while {other:?}", self.number),
        }
    }

    /// Does the same as [`write`](Self::write), but the commit is on disk only when the returned sync is complete.
    pub(crate) fn write_unsynced(
        &self,
        write: impl FnOnce(&Database) -> Result<(), StorageError>,
    ) -> Result<Arc<FileSync>, StorageError> {
        match &*self.file.read() {
            SegmentFile::Writable(opened) => {
                opened.sync.deferring(|| no_panic(&self.path, || write(&opened.database)))?;
                Ok(Arc::clone(&opened.sync))
            }
            other => panic!("segment {} is written while {other:?}", self.number),
        }
    }

    /// Calls `read` with a snapshot of the segment. `None` if the segment is retired. Opens a closed file. If it did,
    /// the caller must report that to `DirShared::opened`.
    pub(crate) fn read<T>(
        &self,
        disk: &dyn Disk,
        read: impl FnOnce(&SegmentReader<'_>) -> Result<T, StorageError>,
    ) -> Result<Option<(T, WasOpened)>, StorageError> {
        let mut was_opened = WasOpened(false);
        loop {
            let file = self.file.read();
            match &*file {
                SegmentFile::Writable(_) | SegmentFile::Sealed(_) => {}
                SegmentFile::Retired => return Ok(None),
                SegmentFile::Closed => {
                    drop(file);
                    self.open_closed(disk)?;
                    was_opened = WasOpened(true);
                    continue;
                }
            }
            let read = |transaction: Result<ReadTransaction, TransactionError>, pieces, pages| {
                let transaction = transaction.map_err(StorageError::segment(&self.path))?;
                read(&SegmentReader::new(&self.path, transaction, pieces, pages))
            };
            let value = no_panic(&self.path, || match &*file {
                SegmentFile::Writable(database) => {
                    as_reader(|| read(database.begin_read(), &database.pieces, Pages::Replaced))
                }
                SegmentFile::Sealed(database) => read(database.begin_read(), &database.pieces, Pages::Kept),
                SegmentFile::Closed | SegmentFile::Retired => unreachable!("it was open above"),
            })?;
            return Ok(Some((value, was_opened)));
        }
    }

    /// Verifies the pages of a sealed segment's index, unless that was done. A wrong key there would silently hide
    /// batches or aborted transactions. Must be called within [`read`](Self::read), so that the file isn't replaced.
    pub(crate) fn check_index(&self, disk: &dyn Disk) -> Result<(), StorageError> {
        if !self.is_index_checked.load(Ordering::Relaxed) {
            match pages::check(disk, &self.path, Tables::Named(&[INDEX.name(), ABORTED.name()])) {
                // An unreadable page hides nothing, and fails only the reads that need it.
                Ok(()) | Err(StorageError::Io { .. }) => self.is_index_checked.store(true, Ordering::Relaxed),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    pub(crate) fn forget_index_check(&self) {
        self.is_index_checked.store(false, Ordering::Relaxed);
    }

    /// Closes the file of a sealed segment, and forgets the places of its pieces. The next reader opens it again.
    /// Returns false, and changes nothing, if the segment is being read.
    pub(crate) fn try_close(&self) -> bool {
        match self.file.try_write() {
            Some(mut file) => {
                if matches!(*file, SegmentFile::Sealed(_)) {
                    *file = SegmentFile::Closed;
                }
                // A segment that nobody has read since its seal has places, too.
                self.places.clear();
                true
            }
            None => false,
        }
    }

    /// Closes the database of the segment that was written, so that the next open needs no repair.
    pub(crate) fn close_writable(&self) -> Result<(), StorageError> {
        let mut file = self.file.write();
        match std::mem::replace(&mut *file, SegmentFile::Closed) {
            SegmentFile::Writable(opened) => {
                no_panic(&self.path, || opened.database.close().map_err(StorageError::segment(&self.path)))
            }
            other => {
                *file = other;
                Ok(())
            }
        }
    }

    /// Calls `replace` while nobody reads the segment, and then retires it. Later reads of this segment return
    /// `None`.
    pub(crate) fn retire<T>(
        &self,
        replace: impl FnOnce() -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let mut file = self.file.write();
        let replaced = replace()?;
        *file = SegmentFile::Retired;
        Ok(replaced)
    }

    /// Returns the bytes of the segment's batches, live or dead.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Acquire)
    }

    pub(crate) fn set_bytes(&self, bytes: u64) {
        self.bytes.store(bytes, Ordering::Release);
    }

    /// Returns true if less than `percent` of the segment is live. `live_bytes` is an estimate. After a rewrite, it
    /// is compared with the estimate at that time. So a wrong estimate causes one rewrite, not endless ones.
    pub(crate) fn has_live_percent_below(&self, percent: u64, live_bytes: u64) -> bool {
        let basis = match self.reclaim_basis.load(Ordering::Acquire) {
            NEVER_REWRITTEN => self.bytes(),
            basis => basis,
        };
        live_bytes * 100 < basis * percent
    }

    /// Sets the live bytes of a segment that was just rewritten.
    pub(crate) fn set_reclaim_basis(&self, live_bytes: u64) {
        self.reclaim_basis.store(live_bytes, Ordering::Release);
    }

    /// Returns true if the index is only on disk, and not in memory.
    pub(crate) fn is_sealed(&self) -> bool {
        self.is_sealed.load(Ordering::Acquire)
    }

    pub(crate) fn opened_ms(&self) -> i64 {
        self.opened_ms.load(Ordering::Acquire)
    }

    pub(crate) fn set_opened_ms(&self, now_ms: i64) {
        self.opened_ms.store(now_ms, Ordering::Release);
    }

    /// Returns the kind from the segment's header. A segment that is being written is always `Appended`.
    pub(crate) fn kind(&self) -> SegmentKind {
        self.kind.get().copied().unwrap_or(SegmentKind::Appended)
    }

    pub(crate) fn set_kind(&self, kind: SegmentKind) {
        let known = *self.kind.get_or_init(|| kind);
        assert_eq!(known, kind, "a segment is of one kind");
    }

    pub(crate) fn mark_sealed(&self) {
        self.is_sealed.store(true, Ordering::Release);
    }

    fn open_closed(&self, disk: &dyn Disk) -> Result<(), StorageError> {
        let mut file = self.file.write();
        if matches!(*file, SegmentFile::Closed) {
            *file = SegmentFile::Sealed(open_read_only(disk, &self.path, Arc::clone(&self.places))?);
        }
        Ok(())
    }
}

impl Drop for Segment {
    fn drop(&mut self) {
        // redb may panic when it closes a damaged file, as when it opens one.
        let file = self.file.get_mut();
        let file = std::mem::replace(file, SegmentFile::Closed);
        let closed = no_panic(&self.path, || {
            drop(file);
            Ok(())
        });
        if let Err(error) = closed {
            tracing::warn!(target: crate::TARGET, %error, "can't close a segment");
        }
    }
}

/// True if a read had to open the segment's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WasOpened(pub(crate) bool);

/// True if a crash had left the file open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WasRepaired(pub(crate) bool);

/// An open database, and its pieces.
pub(crate) struct Opened<D> {
    pub(crate) database: D,
    pieces: PieceFile,
    sync: Arc<FileSync>,
}

impl<D> Deref for Opened<D> {
    type Target = D;

    fn deref(&self) -> &D {
        &self.database
    }
}

/// Opens a file for writing, and repairs it after a crash. Creates it if `access` says so.
pub(crate) fn open_writable(
    disk: &dyn Disk,
    path: &Path,
    access: Access,
) -> Result<Opened<Database>, StorageError> {
    open_and_repair(disk, path, access).map(|(database, _)| database)
}

/// Does the same as [`open_writable`], and also returns whether the file was repaired.
pub(crate) fn open_and_repair(
    disk: &dyn Disk,
    path: &Path,
    access: Access,
) -> Result<(Opened<Database>, WasRepaired), StorageError> {
    let file = disk.open(path, access).map_err(StorageError::io("open", path))?;
    no_panic(path, || {
        let was_repaired = Rc::new(Cell::new(false));
        let repairing = Rc::clone(&was_repaired);
        let mut builder = Builder::new();
        builder.set_cache_size(WRITE_CACHE_BYTES).set_repair_callback(move |_| repairing.set(true));
        let places = Arc::<Places>::default();
        let system_file = file.system_file().cloned();
        let backend = AnyBackend::writable(file).noting(Arc::clone(&places));
        let pieces = PieceFile { file: Arc::clone(&backend.file), system_file, places };
        let sync = Arc::clone(&backend.sync);
        let database = builder.create_with_backend(backend).map_err(StorageError::segment(path))?;
        // After a crash, redb reads the last commit before it decides whether to undo it.
        pieces.places.clear();
        Ok((Opened { database, pieces, sync }, WasRepaired(was_repaired.get())))
    })
}

/// Opens a file that was closed cleanly. Notes the places of its pieces in `places`.
pub(crate) fn open_read_only(
    disk: &dyn Disk,
    path: &Path,
    places: Arc<Places>,
) -> Result<Opened<ReadOnlyDatabase>, StorageError> {
    let file = disk.open(path, Access::Read).map_err(StorageError::io("open", path))?;
    no_panic(path, || {
        let system_file = file.system_file().cloned();
        let backend = AnyBackend::read_only(file).noting(Arc::clone(&places));
        let pieces = PieceFile { file: Arc::clone(&backend.file), system_file, places };
        let mut builder = Builder::new();
        builder.set_cache_size(READ_CACHE_BYTES);
        let sync = Arc::clone(&backend.sync);
        let database = builder.open_read_only_with_backend(backend).map_err(StorageError::segment(path))?;
        Ok(Opened { database, pieces, sync })
    })
}

/// Runs code that uses redb's pages, and turns a panic into an error. redb has assertions that fail on some damaged
/// files. That is a failure of the disk, and must not stop the process. A reader's failed read unwinds, too.
fn no_panic<T>(path: &Path, run: impl FnOnce() -> Result<T, StorageError>) -> Result<T, StorageError> {
    caught_panic::catch(run).unwrap_or_else(|panic| {
        let panic = match failed_read(panic) {
            Ok(error) => return Err(StorageError::segment(path)(redb::StorageError::Io(error))),
            Err(panic) => panic,
        };
        let message = panic
            .downcast_ref::<&str>()
            .map(|message| (*message).to_owned())
            .or_else(|| panic.downcast_ref::<String>().cloned())
            .unwrap_or_else(|| "no message".to_owned());
        Err(StorageError::Damaged { path: path.to_owned(), message })
    })
}
