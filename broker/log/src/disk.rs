//! The disk interface of storage. Tests replace the disk with one that fails.

use std::fmt::Debug;
use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use redb::{BackendError, StorageBackend};

/// Mode in which a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Creates the file. Empties it if it exists.
    Create,
    Write,
    Read,
}

/// Held while a log dir is open.
pub trait DirLock: Send + Sync + Debug {}

/// An open file.
pub trait DiskFile: StorageBackend {
    /// Returns the operating system's file, if it is one. The kernel can send parts of it to a socket.
    fn system_file(&self) -> Option<&Arc<File>> {
        None
    }
}

/// Files and directories. The caller must make changes durable: a file's bytes with `sync_data`, its name with
/// [`Disk::sync_dir`].
pub trait Disk: Send + Sync + Debug + 'static {
    /// Creates a directory and its parents. They are durable when this returns.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Locks the directory against other processes. `None` if another process has locked it.
    fn lock(&self, dir: &Path) -> io::Result<Option<Box<dyn DirLock>>>;
    /// Returns the names of the directory's files.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn DiskFile>>;
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Removes a file from the page cache, so that the next reads come from the disk. After a failed sync, Linux may
    /// keep data in the page cache that never reached the disk.
    fn drop_page_cache(&self, path: &Path) -> io::Result<()>;
    /// Returns the size of the file.
    fn file_bytes(&self, path: &Path) -> io::Result<u64>;
    /// Returns the time of the last write, in milliseconds since the Unix epoch. `None` if it isn't known.
    fn written_ms(&self, _path: &Path) -> Option<i64> {
        None
    }
    /// Returns the size and the free space of the directory's file system.
    fn space(&self, dir: &Path) -> io::Result<Space>;
}

/// Size and free space of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    pub bytes: u64,
    /// Bytes that this process can still use.
    pub free_bytes: u64,
}

/// The operating system's files.
#[derive(Debug, Clone, Copy, Default)]
pub struct FileDisk;

const LOCK_FILE_NAME: &str = ".lock";

/// The lock ends when the file is closed, so also when the process dies.
impl DirLock for File {}

impl Disk for FileDisk {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        millstream_base::durable_dir::create(dir)
    }

    fn lock(&self, dir: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        let path = dir.join(LOCK_FILE_NAME);
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(Box::new(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(dir)? {
            // Storage creates only names in UTF-8.
            names.extend(entry?.file_name().into_string());
        }
        Ok(names)
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true);
        match access {
            Access::Create => options.write(true).create(true).truncate(true),
            Access::Write => options.write(true),
            Access::Read => &mut options,
        };
        Ok(Box::new(FileBackend { file: Arc::new(options.open(path)?) }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn drop_page_cache(&self, path: &Path) -> io::Result<()> {
        let file = File::open(path)?;
        // Linux removes only synced data from the page cache. The first sync may report an earlier write that failed.
        // The next reads show what reached the disk.
        file.sync_data().or_else(|_| file.sync_data())?;
        millstream_os::file::drop_page_cache(&file)
    }

    fn file_bytes(&self, path: &Path) -> io::Result<u64> {
        Ok(std::fs::metadata(path)?.len())
    }

    fn written_ms(&self, path: &Path) -> Option<i64> {
        let written = std::fs::metadata(path).ok()?.modified().ok()?;
        i64::try_from(written.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
    }

    fn space(&self, dir: &Path) -> io::Result<Space> {
        let statistics = rustix::fs::statvfs(dir)?;
        let of_blocks = |blocks: u64| blocks.saturating_mul(statistics.f_frsize);
        Ok(Space { bytes: of_blocks(statistics.f_blocks), free_bytes: of_blocks(statistics.f_bavail) })
    }
}

/// One file. It has no lock of its own: the directory's lock covers it.
#[derive(Debug)]
struct FileBackend {
    file: Arc<File>,
}

impl DiskFile for FileBackend {
    fn system_file(&self) -> Option<&Arc<File>> {
        Some(&self.file)
    }
}

impl StorageBackend for FileBackend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file.read_exact_at(out, offset)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.file.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.file.write_all_at(data, offset)?)
    }
}
