//! The interface of `sdk/wit/0.4`: directories that sources and sinks list, read and write.

use std::fs::File;
use std::sync::Arc;

use millstream_os::file::FileStatus;
use rustix::fs::FileType;
use wasmtime::component::Resource;

use super::RunnerState;
use super::imports::{FILES_MAX, READ_BYTES_MAX, read_at};
use crate::environment::{Directory, DirectoryError};
use crate::grants::{Access, RunnerKind};
use crate::outputs::cut;

mod bindings {
    wasmtime::component::bindgen!({
        path: "../sdk/wit/0.4",
        world: "directory-user",
        imports: { default: async },
        with: { "millstream:directories/directories.reader": super::OpenFile },
    });
}

pub(super) use bindings::millstream::directories::directories::add_to_linker;
use bindings::millstream::directories::directories::{Entry, Error, Grant, Host, HostReader, Kind, Metadata};

type Result<T = ()> = std::result::Result<T, Error>;

/// A file of a granted directory that a plugin has opened.
#[expect(unreachable_pub, reason = "the generated code exports it again")]
pub struct OpenFile(Arc<File>);

impl Host for RunnerState {
    async fn granted(&mut self) -> Vec<Grant> {
        self.begin_short_call().await;
        let granted = self.host.capabilities.grants.directories();
        granted
            .map(|(access, name, _)| Grant { name: name.to_owned(), writable: access == Access::Write })
            .collect()
    }

    async fn owner(&mut self) -> String {
        self.begin_short_call().await;
        let spec = &self.session.shared.spec;
        if spec.runner.as_ref().is_some_and(|runner| runner.kind == RunnerKind::Sink) {
            return spec.group.to_string();
        }
        let stored = spec.stored_name();
        format!("{}/{}", stored.pipeline, stored.stage)
    }

    async fn entries(&mut self, directory: String, path: String) -> Result<Vec<Entry>> {
        let entries = self.in_directory(Access::Read, "list", &directory, path, Directory::entries).await?;
        let entry = |(name, stat): (Vec<u8>, FileStatus)| match String::from_utf8(name) {
            Ok(name) => Entry { name, metadata: metadata(&stat) },
            Err(error) => Entry {
                name: String::from_utf8_lossy(error.as_bytes()).into_owned(),
                metadata: Metadata { kind: Kind::Other, ..metadata(&stat) },
            },
        };
        Ok(entries.into_iter().map(entry).collect())
    }

    async fn open(&mut self, directory: String, path: String) -> Result<Resource<OpenFile>> {
        if self.files_open >= FILES_MAX {
            return Err(Error::Invalid(format!("{FILES_MAX} files are open already")));
        }
        let file = self.in_directory(Access::Read, "open", &directory, path, Directory::open).await?;
        let handle = self.host.table.push(OpenFile(Arc::new(file))).map_err(unavailable)?;
        self.files_open += 1;
        Ok(handle)
    }

    async fn create(&mut self, directory: String, path: String) -> Result {
        self.in_directory(Access::Write, "create", &directory, path, Directory::create).await
    }

    async fn append(&mut self, directory: String, path: String, bytes: Vec<u8>) -> Result {
        let append = move |directory: &Directory, path: &str| directory.append(path, &bytes);
        self.in_directory(Access::Write, "write", &directory, path, append).await
    }

    async fn truncate(&mut self, directory: String, path: String, size: u64) -> Result {
        let truncate = move |directory: &Directory, path: &str| directory.truncate(path, size);
        self.in_directory(Access::Write, "truncate", &directory, path, truncate).await
    }

    async fn sync(&mut self, directory: String, paths: Vec<String>) -> Result {
        let first = paths.first().cloned().unwrap_or_default();
        let what = if paths.len() > 1 { "sync the files from" } else { "sync" };
        let sync = move |directory: &Directory, _: &str| directory.sync(&paths);
        self.in_directory(Access::Write, what, &directory, first, sync).await
    }

    async fn rename(&mut self, directory: String, path: String, new_path: String) -> Result {
        let what = format!("rename {:?} to", cut(&path));
        let rename = move |directory: &Directory, new_path: &str| directory.rename(&path, new_path);
        self.in_directory(Access::Write, &what, &directory, new_path, rename).await
    }

    async fn remove(&mut self, directory: String, path: String) -> Result {
        self.in_directory(Access::Write, "remove", &directory, path, Directory::remove).await
    }
}

impl HostReader for RunnerState {
    async fn stat(&mut self, reader: Resource<OpenFile>) -> Result<Metadata> {
        let file = self.reader(&reader)?;
        let stat = self.on_disk(move || FileStatus::of(&file, "".as_ref())).await?;
        Ok(metadata(&stat.map_err(unavailable)?))
    }

    async fn read(&mut self, reader: Resource<OpenFile>, offset: u64, max_bytes: u32) -> Result<Vec<u8>> {
        let file = self.reader(&reader)?;
        self.on_disk(move || read_at(&file, offset, max_bytes.min(READ_BYTES_MAX)))
            .await?
            .map_err(unavailable)
    }

    async fn drop(&mut self, reader: Resource<OpenFile>) -> wasmtime::Result<()> {
        self.host.table.delete(reader)?;
        self.files_open -= 1;
        Ok(())
    }
}

impl RunnerState {
    fn reader(&mut self, reader: &Resource<OpenFile>) -> Result<Arc<File>> {
        Ok(Arc::clone(&self.host.table.get(reader).map_err(unavailable)?.0))
    }

    /// Runs `work` on a thread for blocking work. The wait does not count against the plugin's time limit.
    async fn on_disk<T: Send + 'static>(&mut self, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        self.begin_call().await;
        let done = tokio::task::spawn_blocking(work).await;
        self.host.begin_time();
        done.map_err(unavailable)
    }

    /// Runs an operation on a path of a granted directory. `what` is its verb, for errors.
    async fn in_directory<T: Send + 'static>(
        &mut self,
        needed: Access,
        what: &str,
        name: &str,
        path: String,
        work: impl FnOnce(&Directory, &str) -> std::result::Result<T, DirectoryError> + Send + 'static,
    ) -> Result<T> {
        let directory = self.directory(needed, name).await?;
        let (path, done) = self
            .on_disk(move || {
                let done = work(&directory, &path);
                (path, done)
            })
            .await?;
        done.map_err(|error| {
            let text = format!("can't {what} {:?} in directory {name:?}: {error}", cut(&path));
            match error {
                DirectoryError::Private => Error::NotGranted(text),
                DirectoryError::Path
                | DirectoryError::Link
                | DirectoryError::Kind
                | DirectoryError::Entries
                | DirectoryError::SyncPaths => Error::Invalid(text),
                DirectoryError::NotFound => Error::NotFound(text),
                DirectoryError::Exists => Error::Exists(text),
                DirectoryError::Full => Error::Full(text),
                DirectoryError::Denied | DirectoryError::Other(_) => Error::Unavailable(text),
            }
        })
    }

    async fn directory(&mut self, needed: Access, name: &str) -> Result<Arc<Directory>> {
        let capabilities = &self.host.capabilities;
        let granted = capabilities.grants.directories().find(|(access, granted, _)| {
            *granted == name && (*access == Access::Write || needed == Access::Read)
        });
        let Some((access, _, path)) = granted else {
            let text = format!("the pipeline grants no directory {:?} to {}", cut(name), needed.verb());
            return Err(Error::NotGranted(text));
        };
        if let Some(directory) = self.directories.get(name) {
            return Ok(Arc::clone(directory));
        }
        let (directories, path) = (capabilities.environment.directories.clone(), path.to_owned());
        let found = self.on_disk(move || directories.find(access, &path)).await?;
        let found = found.map_err(|error| {
            Error::Unavailable(format!("directory {name:?}: {error}; {}", error.remedy()))
        })?;
        Ok(Arc::clone(self.directories.entry(name.to_owned()).or_insert(Arc::new(found))))
    }
}

fn metadata(FileStatus { stat, id }: &FileStatus) -> Metadata {
    let kind = match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => Kind::File,
        FileType::Directory => Kind::Directory,
        _ => Kind::Other,
    };
    let nanos = i128::from(stat.st_mtime) * 1_000_000_000 + i128::from(stat.st_mtime_nsec);
    Metadata {
        kind,
        id: *id,
        size: stat.st_size.unsigned_abs(),
        modified: i64::try_from(nanos).unwrap_or(i64::MAX),
    }
}

fn unavailable(error: impl std::fmt::Display) -> Error {
    Error::Unavailable(error.to_string())
}
