//! Granted directories in a component.

use super::bindings::directory_user::millstream::directories::directories as host;
use crate::run::directory::{DirectoryError, DirectoryResult, Kind, Metadata};

pub(crate) use host::{Reader, owner};

fn failed(error: host::Error) -> DirectoryError {
    match error {
        host::Error::NotGranted(text) => DirectoryError::NotGranted(text),
        host::Error::Invalid(text) => DirectoryError::Invalid(text),
        host::Error::NotFound(text) => DirectoryError::NotFound(text),
        host::Error::Exists(text) => DirectoryError::Exists(text),
        host::Error::Full(text) => DirectoryError::Full(text),
        host::Error::Unavailable(text) => DirectoryError::Unavailable(text),
    }
}

fn converted(host::Metadata { kind, id, size, modified }: host::Metadata) -> Metadata {
    let kind = match kind {
        host::Kind::File => Kind::File,
        host::Kind::Directory => Kind::Directory,
        host::Kind::Other => Kind::Other,
    };
    Metadata { kind, id, size, modified }
}

pub(crate) fn granted() -> Vec<(String, bool)> {
    host::granted().into_iter().map(|grant| (grant.name, grant.writable)).collect()
}

pub(crate) fn entries(directory: &str, path: &str) -> DirectoryResult<Vec<(String, Metadata)>> {
    let entries = host::entries(directory, path).map_err(failed)?;
    Ok(entries.into_iter().map(|entry| (entry.name, converted(entry.metadata))).collect())
}

pub(crate) fn open(directory: &str, path: &str) -> DirectoryResult<Reader> {
    host::open(directory, path).map_err(failed)
}

pub(crate) fn metadata(reader: &Reader) -> DirectoryResult<Metadata> {
    reader.stat().map(converted).map_err(failed)
}

pub(crate) fn read(reader: &Reader, offset: u64, max: u32) -> DirectoryResult<Vec<u8>> {
    reader.read(offset, max).map_err(failed)
}

pub(crate) fn create(directory: &str, path: &str) -> DirectoryResult {
    host::create(directory, path).map_err(failed)
}

pub(crate) fn append(directory: &str, path: &str, bytes: &[u8]) -> DirectoryResult {
    host::append(directory, path, bytes).map_err(failed)
}

pub(crate) fn truncate(directory: &str, path: &str, size: u64) -> DirectoryResult {
    host::truncate(directory, path, size).map_err(failed)
}

pub(crate) fn sync(directory: &str, paths: &[String]) -> DirectoryResult {
    host::sync(directory, paths).map_err(failed)
}

pub(crate) fn rename(directory: &str, path: &str, new_path: &str) -> DirectoryResult {
    host::rename(directory, path, new_path).map_err(failed)
}

pub(crate) fn remove(directory: &str, path: &str) -> DirectoryResult {
    host::remove(directory, path).map_err(failed)
}
