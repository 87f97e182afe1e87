//! A bucket in a directory: each object is a file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::{Bucket, BucketError, BucketFuture, ListedObject};
use crate::blocking::blocking;
use crate::durable_dir;

/// Follows the name of a file until it is complete. Listings have such files, so that their owner can delete them.
const UNFINISHED_SUFFIX: &str = ".tmp";
/// The error of a bad sector, which has no `ErrorKind`.
const EIO: i32 = 5;

pub struct DirectoryBucket {
    url: String,
}

impl DirectoryBucket {
    /// `url` is a path, with or without `file://`. The directory is created with its first object.
    pub fn open(url: &str) -> Result<Self, BucketError> {
        let refused = |reason: &str| BucketError::Url { url: url.to_owned(), reason: reason.to_owned() };
        let path = url.strip_prefix("file://").unwrap_or(url);
        if path.contains(":/") || path.trim().is_empty() {
            return Err(refused("write s3://BUCKET/PREFIX, or the path of a directory"));
        }
        let path = std::path::absolute(path).map_err(|error| refused(&error.to_string()))?;
        Ok(Self { url: path.components().collect::<PathBuf>().display().to_string() })
    }

    fn run<T: Send + 'static>(
        &self,
        action: &'static str,
        key: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> BucketFuture<'static, T> {
        let path = Path::new(&self.url).join(key);
        Box::pin(blocking(move || {
            work(&path).map_err(|error| {
                let object = path.display().to_string();
                match error.kind() {
                    io::ErrorKind::NotFound if action == "read" => BucketError::Missing { object },
                    io::ErrorKind::PermissionDenied if action == "read" => {
                        BucketError::Forbidden { object, reason: error.to_string() }
                    }
                    _ if action == "read" && error.raw_os_error() == Some(EIO) => {
                        BucketError::Unreadable { object, reason: error.to_string() }
                    }
                    _ => BucketError::Failed { action, object, reason: error.to_string() },
                }
            })
        }))
    }
}

impl Bucket for DirectoryBucket {
    fn url(&self) -> &str {
        &self.url
    }

    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> BucketFuture<'a, ()> {
        self.run("write", key, move |path| {
            let folder = path.parent().expect("a key is below the directory");
            if !folder.exists() {
                durable_dir::create(folder)?;
            }
            let mut unfinished = path.as_os_str().to_owned();
            unfinished.push(UNFINISHED_SUFFIX);
            write(unfinished.as_ref(), &parts).inspect_err(|_| drop(fs::remove_file(&unfinished)))?;
            fs::rename(&unfinished, path)?;
            File::open(folder)?.sync_all()
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> BucketFuture<'a, Bytes> {
        self.run("read", key, move |path| {
            let mut file = File::open(path)?;
            let length = range.end.min(file.metadata()?.len()).saturating_sub(range.start);
            let mut bytes = Vec::with_capacity(length as usize);
            file.seek(SeekFrom::Start(range.start))?;
            file.take(length).read_to_end(&mut bytes)?;
            Ok(bytes.into())
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> BucketFuture<'a, ()> {
        self.run("delete", key, |path| unless_absent(fs::remove_file(path)).map(drop))
    }

    fn list<'a>(&'a self, folder: &'a str) -> BucketFuture<'a, Vec<ListedObject>> {
        self.run("list", folder, |path| entries(path, fs::Metadata::is_file))
    }

    fn folders(&self) -> BucketFuture<'_, Vec<String>> {
        self.run("list", "", |path| {
            Ok(entries(path, fs::Metadata::is_dir)?.into_iter().map(|folder| folder.name).collect())
        })
    }
}

fn write(path: &Path, parts: &[Bytes]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    let mut slices: Vec<_> =
        parts.iter().filter(|part| !part.is_empty()).map(|part| IoSlice::new(part)).collect();
    let mut rest = slices.as_mut_slice();
    while !rest.is_empty() {
        match file.write_vectored(rest)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut rest, written),
        }
    }
    file.sync_all()
}

fn entries(path: &Path, is_wanted: fn(&fs::Metadata) -> bool) -> io::Result<Vec<ListedObject>> {
    let mut listed = Vec::new();
    for entry in unless_absent(fs::read_dir(path))?.into_iter().flatten() {
        let entry = entry?;
        let metadata = unless_absent(fs::metadata(entry.path()))?.filter(is_wanted);
        if let (Some(metadata), Ok(name)) = (metadata, entry.file_name().into_string()) {
            listed.push(ListedObject { name, bytes: metadata.len() });
        }
    }
    Ok(listed)
}

fn unless_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn objects_are_stored_read_listed_and_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let bucket = DirectoryBucket::open(&format!("file://{}/new/", dir.path().display())).unwrap();
        assert!(bucket.url().ends_with("/new"));
        assert_eq!(bucket.list("a/b").await.unwrap(), []);
        bucket.put("a/b/c", vec!["he".into(), "".into(), "llo".into()]).await.unwrap();
        assert_eq!(bucket.get("a/b/c", 1..u64::MAX).await.unwrap(), "ello");
        assert_eq!(bucket.list("a/b").await.unwrap(), [ListedObject { name: "c".into(), bytes: 5 }]);
        assert_eq!(bucket.folders().await.unwrap(), ["a"]);
        bucket.delete("a/b/c").await.unwrap();
        bucket.delete("a/b/c").await.unwrap();
        assert!(matches!(bucket.get("a/b/c", 0..1).await, Err(BucketError::Missing { .. })));
    }

    #[test]
    fn another_scheme_is_not_taken_for_a_path() {
        for url in ["gs://bucket", "s3:/bucket", ""] {
            assert!(DirectoryBucket::open(url).is_err(), "{url}");
        }
    }
}
