//! Granted directories in tests, which are real directories. This is no sandbox: it follows symbolic links.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use super::HOST;
use crate::run::directory::{DirectoryError, DirectoryResult, Kind, Metadata};

const READ_BYTES_MAX: u32 = 1024 * 1024;

pub(crate) type Reader = File;

pub(crate) fn granted() -> Vec<(String, bool)> {
    HOST.with_borrow(|host| {
        host.directories.iter().map(|(name, (_, is_writable))| (name.clone(), *is_writable)).collect()
    })
}

pub(crate) fn owner() -> String {
    "test".to_owned()
}

/// Returns the real path of a call that reads.
fn to_read(directory: &str, path: &str) -> DirectoryResult<PathBuf> {
    let granted = HOST.with_borrow(|host| host.directories.get(directory).cloned());
    let missing = || DirectoryError::NotGranted(format!("the test grants no directory {directory:?}"));
    let (root, _) = granted.ok_or_else(missing)?;
    if !path.is_empty() && path.split('/').any(|part| ["", ".", ".."].contains(&part)) {
        return Err(DirectoryError::Invalid(format!("{path:?} is not a path below the directory")));
    }
    Ok(root.join(path))
}

/// Returns the real path of a call that writes, unless the test makes the call fail.
fn to_write(directory: &str, path: &str) -> DirectoryResult<PathBuf> {
    if !granted().contains(&(directory.to_owned(), true)) {
        return Err(DirectoryError::NotGranted(format!("the test does not grant to write {directory:?}")));
    }
    HOST.with_borrow_mut(|host| host.before_write.as_mut().map_or(Ok(()), |before| before(path)))?;
    to_read(directory, path)
}

fn failed(error: io::Error) -> DirectoryError {
    match error.kind() {
        io::ErrorKind::NotFound => DirectoryError::NotFound(error.to_string()),
        io::ErrorKind::AlreadyExists => DirectoryError::Exists(error.to_string()),
        _ => DirectoryError::Unavailable(error.to_string()),
    }
}

fn converted(found: &fs::Metadata) -> Metadata {
    let kind = match found.file_type() {
        kind if kind.is_file() => Kind::File,
        kind if kind.is_dir() => Kind::Directory,
        _ => Kind::Other,
    };
    let nanos = |time: io::Result<std::time::SystemTime>| {
        let since = time.ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        since.and_then(|since| i64::try_from(since.as_nanos()).ok()).unwrap_or_default()
    };
    #[cfg(unix)]
    let id = std::os::unix::fs::MetadataExt::ino(found);
    #[cfg(not(unix))]
    let id = nanos(found.created()).unsigned_abs();
    Metadata { kind, id, size: found.len(), modified: nanos(found.modified()) }
}

pub(crate) fn entries(directory: &str, path: &str) -> DirectoryResult<Vec<(String, Metadata)>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(to_read(directory, path)?).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name().to_string_lossy().into_owned();
        entries.push((name, converted(&entry.metadata().map_err(failed)?)));
    }
    entries.sort_by(|(one, _), (other, _)| one.cmp(other));
    Ok(entries)
}

pub(crate) fn open(directory: &str, path: &str) -> DirectoryResult<Reader> {
    File::open(to_read(directory, path)?).map_err(failed)
}

pub(crate) fn metadata(reader: &Reader) -> DirectoryResult<Metadata> {
    Ok(converted(&reader.metadata().map_err(failed)?))
}

pub(crate) fn read(mut reader: &Reader, offset: u64, max: u32) -> DirectoryResult<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.seek(SeekFrom::Start(offset)).map_err(failed)?;
    reader.take(max.min(READ_BYTES_MAX).into()).read_to_end(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

fn create_parent(path: &Path) -> DirectoryResult {
    path.parent().map_or(Ok(()), fs::create_dir_all).map_err(failed)
}

pub(crate) fn create(directory: &str, path: &str) -> DirectoryResult {
    let path = to_write(directory, path)?;
    create_parent(&path)?;
    File::create_new(path).map(drop).map_err(failed)
}

pub(crate) fn append(directory: &str, path: &str, bytes: &[u8]) -> DirectoryResult {
    let file = OpenOptions::new().append(true).open(to_write(directory, path)?);
    file.and_then(|mut file| file.write_all(bytes)).map_err(failed)
}

pub(crate) fn truncate(directory: &str, path: &str, size: u64) -> DirectoryResult {
    let file = OpenOptions::new().write(true).open(to_write(directory, path)?);
    file.and_then(|file| file.set_len(size.min(file.metadata()?.len()))).map_err(failed)
}

/// Only checks that the files exist: no test survives a power failure.
pub(crate) fn sync(directory: &str, paths: &[String]) -> DirectoryResult {
    paths.iter().try_for_each(|path| fs::metadata(to_write(directory, path)?).map(drop).map_err(failed))
}

pub(crate) fn rename(directory: &str, path: &str, new_path: &str) -> DirectoryResult {
    let (from, to) = (to_write(directory, path)?, to_read(directory, new_path)?);
    fs::metadata(&from).map_err(failed)?;
    if to.exists() {
        return Err(DirectoryError::Exists(format!("{new_path:?} exists")));
    }
    create_parent(&to)?;
    fs::rename(from, to).map_err(failed)
}

pub(crate) fn remove(directory: &str, path: &str) -> DirectoryResult {
    let path = to_write(directory, path)?;
    if path.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) }.map_err(failed)
}
