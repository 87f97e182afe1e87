//! The operations on a granted directory. A [`Resolver`] keeps each path below the configured directory, and refuses
//! symbolic links. So nobody who can write to the directory can redirect a path, not even between a check and its use.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use millstream_os::beneath::{Links, Resolver};
use millstream_os::file::{self, FileStatus};
use rustix::fs::{self, AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

const PATH_BYTES_MAX: usize = 1024;
const PATH_PARTS_MAX: usize = 32;
const ENTRIES_MAX: usize = 100_000;
const SYNC_PATHS_MAX: usize = 1000;

type Result<T = ()> = std::result::Result<T, DirectoryError>;

/// A granted directory, which may not exist yet. It keeps nothing open.
#[derive(Debug)]
pub(crate) struct Directory {
    /// The configured directory, without links.
    configured: PathBuf,
    /// The path of the granted directory below it.
    below: PathBuf,
    /// The node's own paths.
    private: Vec<PathBuf>,
    resolver: Resolver,
}

/// The reason why an operation failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DirectoryError {
    #[error(
        "a path has up to {PATH_BYTES_MAX} bytes and {PATH_PARTS_MAX} parts with \"/\" between them; no part is empty, \
         \".\" or \"..\", or has a NUL or more than 255 bytes"
    )]
    Path,
    #[error("it belongs to the node, which keeps its data, plugins or secrets there")]
    Private,
    #[error("the path has a symbolic link, and plugins follow none")]
    Link,
    #[error("it is not a regular file, or a part of its path is not a directory")]
    Kind,
    #[error("it has more than {ENTRIES_MAX} entries: move some into other directories")]
    Entries,
    #[error("one call syncs up to {SYNC_PATHS_MAX} files")]
    SyncPaths,
    #[error("it does not exist")]
    NotFound,
    #[error("it exists already")]
    Exists,
    #[error("the disk is full: free some space, or move finished files away")]
    Full,
    #[error("permission denied: give the node's user access to it")]
    Denied,
    #[error(transparent)]
    Other(io::Error),
}

impl From<Errno> for DirectoryError {
    fn from(errno: Errno) -> Self {
        match errno {
            Errno::NAMETOOLONG => Self::Path,
            Errno::LOOP => Self::Link,
            Errno::NOTDIR | Errno::ISDIR | Errno::NXIO => Self::Kind,
            Errno::NOENT => Self::NotFound,
            Errno::EXIST | Errno::NOTEMPTY => Self::Exists,
            Errno::NOSPC | Errno::DQUOT => Self::Full,
            Errno::ACCESS => Self::Denied,
            other => Self::Other(other.into()),
        }
    }
}

impl From<io::Error> for DirectoryError {
    fn from(error: io::Error) -> Self {
        Errno::from_io_error(&error).map_or(Self::Other(error), Self::from)
    }
}

impl Directory {
    pub(super) fn new(configured: PathBuf, below: PathBuf, private: Vec<PathBuf>) -> Self {
        Self { configured, below, private, resolver: Resolver::NATIVE }
    }

    /// Checks that the directory can be listed.
    pub(super) fn check(&self) -> Result {
        self.open_dir(&self.allowed(self.below.clone())?).map(drop)
    }

    /// Returns the entries of a directory, sorted by name.
    pub(crate) fn entries(&self, path: &str) -> Result<Vec<(Vec<u8>, FileStatus)>> {
        let path = if path.is_empty() { self.below.clone() } else { self.resolve(path)? };
        let dir = self.open_dir(&path)?;
        let mut entries = Vec::new();
        for entry in fs::Dir::read_from(&dir)? {
            let entry = entry?;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if name == "." || name == ".." || self.allowed(path.join(name)).is_err() {
                continue;
            }
            if entries.len() == ENTRIES_MAX {
                return Err(DirectoryError::Entries);
            }
            match FileStatus::of(&dir, name) {
                Ok(stat) => entries.push((name.as_bytes().to_vec(), stat)),
                Err(Errno::NOENT) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        entries.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        Ok(entries)
    }

    pub(crate) fn open(&self, path: &str) -> Result<File> {
        self.open_file(&self.resolve(path)?, OFlags::RDONLY)
    }

    pub(crate) fn create(&self, path: &str) -> Result {
        let path = self.resolve_to_move(path)?;
        let (parent, name) = split(&path);
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        fs::openat(self.make_dir(parent)?, name, flags, Mode::from_raw_mode(0o666))?;
        Ok(())
    }

    pub(crate) fn append(&self, path: &str, bytes: &[u8]) -> Result {
        Ok(self.open_file(&self.resolve(path)?, OFlags::WRONLY | OFlags::APPEND)?.write_all(bytes)?)
    }

    pub(crate) fn truncate(&self, path: &str, size: u64) -> Result {
        let file = self.open_file(&self.resolve(path)?, OFlags::WRONLY)?;
        if file.metadata()?.len() > size {
            file.set_len(size)?;
        }
        Ok(())
    }

    /// Syncs files or directories, and then each directory above them once.
    pub(crate) fn sync(&self, paths: &[String]) -> Result {
        if paths.len() > SYNC_PATHS_MAX {
            return Err(DirectoryError::SyncPaths);
        }
        let paths = paths.iter().map(|path| self.resolve(path)).collect::<Result<Vec<_>>>()?;
        for path in &paths {
            self.open_any(path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY)?.sync_all()?;
        }
        let parents: BTreeSet<&Path> = paths.iter().map(|path| split(path).0).collect();
        parents.into_iter().try_for_each(|parent| Ok(self.open_dir(parent)?.sync_all()?))
    }

    pub(crate) fn rename(&self, path: &str, new_path: &str) -> Result {
        let (path, new_path) = (self.resolve_to_move(path)?, self.resolve_to_move(new_path)?);
        let ((parent, name), (new_parent, new_name)) = (split(&path), split(&new_path));
        let parent = self.open_dir(parent)?;
        // No directory is created for a file that does not exist.
        fs::statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
        self.resolver.check_spelling(&parent, name)?;
        let new_parent = self.make_dir(new_parent)?;
        Ok(file::rename_new(parent, name, new_parent, new_name)?)
    }

    pub(crate) fn remove(&self, path: &str) -> Result {
        let path = self.resolve_to_move(path)?;
        let (parent, name) = split(&path);
        let parent = self.open_dir(parent)?;
        self.resolver.check_spelling(&parent, name)?;
        Ok(file::remove(parent, name)?)
    }

    /// Checks a plugin's path, and returns its path below the configured directory.
    fn resolve(&self, path: &str) -> Result<PathBuf> {
        let is_legal = |part: &str| !["", ".", ".."].contains(&part) && !part.contains('\0');
        if path.len() > PATH_BYTES_MAX
            || path.split('/').count() > PATH_PARTS_MAX
            || !path.split('/').all(is_legal)
        {
            return Err(DirectoryError::Path);
        }
        self.allowed(self.below.join(path))
    }

    /// The same for a path that appears or disappears, which must not be above one of the node's own paths either.
    fn resolve_to_move(&self, path: &str) -> Result<PathBuf> {
        let path = self.resolve(path)?;
        let real = self.configured.join(&path);
        match self.private.iter().any(|private| self.resolver.is_within(private, &real)) {
            true => Err(DirectoryError::Private),
            false => Ok(path),
        }
    }

    fn allowed(&self, path: PathBuf) -> Result<PathBuf> {
        let real = self.configured.join(&path);
        match self.private.iter().any(|private| self.resolver.is_within(&real, private)) {
            true => Err(DirectoryError::Private),
            false => Ok(path),
        }
    }

    fn open_any(&self, path: &Path, flags: OFlags) -> Result<File> {
        Ok(self.resolver.open(&self.configured, &Path::new(".").join(path), flags, Links::Refuse)?)
    }

    fn open_dir(&self, path: &Path) -> Result<File> {
        self.open_any(path, OFlags::RDONLY | OFlags::DIRECTORY)
    }

    fn open_file(&self, path: &Path, flags: OFlags) -> Result<File> {
        // Without `NONBLOCK`, opening a named pipe would wait for its other end.
        let file = self.open_any(path, flags | OFlags::NONBLOCK | OFlags::NOCTTY)?;
        match FileType::from_raw_mode(fs::fstat(&file)?.st_mode) {
            FileType::RegularFile => Ok(file),
            _ => Err(DirectoryError::Kind),
        }
    }

    /// Opens a directory. If it is missing, it is created first, with those above it, and is on disk then.
    fn make_dir(&self, path: &Path) -> Result<File> {
        match self.open_dir(path) {
            Err(DirectoryError::NotFound) if path.file_name().is_some() => {}
            opened => return opened,
        }
        let (parent, name) = split(path);
        let parent = self.make_dir(parent)?;
        match fs::mkdirat(&parent, name, Mode::from_raw_mode(0o777)) {
            Ok(()) | Err(Errno::EXIST) => parent.sync_all()?,
            Err(errno) => return Err(errno.into()),
        }
        self.open_dir(path)
    }
}

/// Returns the directory and the name of a path.
fn split(path: &Path) -> (&Path, &OsStr) {
    (path.parent().unwrap_or(path), path.file_name().unwrap_or_default())
}

#[cfg(test)]
mod tests;
