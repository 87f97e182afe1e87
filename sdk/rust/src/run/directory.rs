//! Directories that the pipeline grants: `grants: {read: {NAME: PATH}}` or `grants: {write: {NAME: PATH}}`.
//!
//! ```
//! use millstream_sdk::prelude::*;
//! use millstream_sdk::run::directory::Directory;
//!
//! fn publish(report: &[u8]) -> Result<()> {
//!     let out = Directory::to_write(Some("out"))?;
//!     out.create(".report.part")?;
//!     out.append(".report.part", report)?;
//!     out.sync(&[".report.part"])?;
//!     out.rename(".report.part", "2026/report.txt")?;
//!     Ok(out.sync(&["2026/report.txt"])?)
//! }
//! ```
//!
//! Paths are relative to the directory, with `/` between their parts. They have no `.` or `..`, and symbolic links are
//! never followed.

use super::host::directories as host;
use crate::Error;

/// The most bytes of one call of the host.
const APPEND_BYTES_MAX: usize = 1024 * 1024;
/// The most paths of one call of the host.
const SYNC_PATHS_MAX: usize = 1000;

/// The result of a call on a directory.
pub type DirectoryResult<T = ()> = Result<T, DirectoryError>;

/// The reason why a call failed. `?` converts it to [`Error::Stop`] if another attempt can't help, and otherwise to
/// [`Error::Retry`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectoryError {
    /// The pipeline does not grant the directory, or only to read it; or the path belongs to the node.
    NotGranted(String),
    /// The path is malformed, has a symbolic link, or names the wrong kind of entry; or a limit is exceeded.
    Invalid(String),
    /// Nothing has this path.
    NotFound(String),
    /// Something has this path already.
    Exists(String),
    /// The disk is full.
    Full(String),
    /// Any other failure of the file system.
    Unavailable(String),
}

impl From<DirectoryError> for Error {
    fn from(error: DirectoryError) -> Self {
        match error {
            DirectoryError::NotGranted(text)
            | DirectoryError::Invalid(text)
            | DirectoryError::Exists(text) => Self::Stop(text),
            DirectoryError::NotFound(text)
            | DirectoryError::Full(text)
            | DirectoryError::Unavailable(text) => Self::Retry(text),
        }
    }
}

/// The kind of a directory's entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A symbolic link, a device, a pipe, or anything whose name is not UTF-8. It can't be opened.
    Other,
}

/// The properties of a directory's entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metadata {
    /// The entry's kind.
    pub kind: Kind,
    /// Stays the same when the file is renamed. A later file may get the id of a deleted one.
    pub id: u64,
    /// The size in bytes.
    pub size: u64,
    /// The time of the last write, in nanoseconds since the Unix epoch.
    pub modified: i64,
}

/// A granted directory.
#[derive(Clone, Debug)]
pub struct Directory(String);

/// A file that is open for reading. It stays the same file when it is renamed or removed.
#[derive(Debug)]
pub struct Reader(host::Reader);

/// Returns a text that all instances of this source or sink share, on all nodes: a sink's consumer group, or
/// `PIPELINE/SOURCE`. Use it to keep unfinished files apart from those of others in the same directory.
#[must_use]
pub fn owner() -> String {
    host::owner()
}

impl Directory {
    /// Returns the directory that is granted under this name. Without a name, it returns the only granted one.
    pub fn to_read(name: Option<&str>) -> crate::Result<Self> {
        Self::find(name, "read", host::granted().into_iter().map(|(name, _)| name).collect())
    }

    /// Does the same as [`to_read`](Self::to_read), among the directories that are granted with `write`.
    pub fn to_write(name: Option<&str>) -> crate::Result<Self> {
        let writable = host::granted().into_iter().filter(|(_, is_writable)| *is_writable);
        Self::find(name, "write", writable.map(|(name, _)| name).collect())
    }

    fn find(name: Option<&str>, grant: &str, mut granted: Vec<String>) -> crate::Result<Self> {
        granted.retain(|granted| name.is_none_or(|name| name == granted));
        match &granted[..] {
            [only] => Ok(Self(only.clone())),
            [] => Err(Error::stop(format!(
                "the plugin may not {grant} the directory: add \"grants: {{{grant}: {{{}: PATH}}}}\" to it",
                name.unwrap_or("NAME")
            ))),
            _ => Err(Error::stop(format!(
                "several directories are granted: name one of {} in the plugin's config",
                granted.join(", ")
            ))),
        }
    }

    /// Returns the name under which the directory is granted.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0
    }

    /// Returns the names and properties of a directory's entries, sorted by name. The empty path is this directory.
    pub fn entries(&self, path: &str) -> DirectoryResult<Vec<(String, Metadata)>> {
        host::entries(&self.0, path)
    }

    /// Opens a file for reading. A plugin has at most 16 open files.
    pub fn open(&self, path: &str) -> DirectoryResult<Reader> {
        host::open(&self.0, path).map(Reader)
    }

    /// Creates an empty file, and the directories above it. It replaces nothing.
    pub fn create(&self, path: &str) -> DirectoryResult {
        host::create(&self.0, path)
    }

    /// Appends to a file. After an error, the file may have a part of the bytes.
    pub fn append(&self, path: &str, bytes: &[u8]) -> DirectoryResult {
        bytes.chunks(APPEND_BYTES_MAX).try_for_each(|bytes| host::append(&self.0, path, bytes))
    }

    /// Shortens a file to this size. A shorter file stays as it is.
    pub fn truncate(&self, path: &str, size: u64) -> DirectoryResult {
        host::truncate(&self.0, path, size)
    }

    /// Returns when these files or directories, and their names, are on disk.
    pub fn sync(&self, paths: &[impl AsRef<str>]) -> DirectoryResult {
        let paths: Vec<String> = paths.iter().map(|path| path.as_ref().to_owned()).collect();
        paths.chunks(SYNC_PATHS_MAX).try_for_each(|paths| host::sync(&self.0, paths))
    }

    /// Moves a file or a directory atomically, and creates the directories above the new path. It replaces nothing.
    pub fn rename(&self, path: &str, new_path: &str) -> DirectoryResult {
        host::rename(&self.0, path, new_path)
    }

    /// Removes a file or an empty directory.
    pub fn remove(&self, path: &str) -> DirectoryResult {
        host::remove(&self.0, path)
    }
}

impl Reader {
    /// Returns the file's present properties.
    pub fn metadata(&self) -> DirectoryResult<Metadata> {
        host::metadata(&self.0)
    }

    /// Reads at most `max` bytes from `offset` on, and at most 1 MiB. Returns no bytes at the end.
    pub fn read(&self, offset: u64, max: u32) -> DirectoryResult<Vec<u8>> {
        host::read(&self.0, offset, max)
    }
}
