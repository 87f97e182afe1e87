//! Keeps manifests and layers on disk, each in a file that is named after its digest. A cache that is missing, damaged
//! or read-only only costs a download.

use std::cmp::Reverse;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use crate::digest::Digest;
use crate::variables::Variables;

/// The oldest files are deleted when all files together have more bytes.
const BYTES_MAX: u64 = 1024 * 1024 * 1024;

pub(crate) struct Cache {
    /// None for a user without a home directory.
    dir: Option<PathBuf>,
}

impl Cache {
    pub(crate) fn of_user(variables: &Variables) -> Self {
        let dirs = [
            variables.below("XDG_CACHE_HOME", "millstream/oci"),
            variables.below("HOME", ".cache/millstream/oci"),
        ];
        Self { dir: dirs.into_iter().flatten().find(|dir| dir.is_absolute()) }
    }

    pub(crate) fn get(&self, digest: &Digest, bytes_max: u64) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        File::open(self.dir.as_ref()?.join(digest.digits()))
            .ok()?
            .take(bytes_max)
            .read_to_end(&mut bytes)
            .ok()?;
        (Digest::of(&bytes) == *digest).then_some(bytes)
    }

    pub(crate) fn put(&self, digest: &Digest, bytes: &[u8]) {
        if let Some(dir) = &self.dir {
            let _ = write(dir, digest, bytes).and_then(|()| trim(dir, BYTES_MAX));
        }
    }
}

fn write(dir: &Path, digest: &Digest, bytes: &[u8]) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let mut file = NamedTempFile::new_in(dir)?;
    file.write_all(bytes)?;
    file.persist(dir.join(digest.digits()))?;
    Ok(())
}

fn trim(dir: &Path, bytes_max: u64) -> io::Result<()> {
    let entries = fs::read_dir(dir)?.flatten();
    let mut files: Vec<_> =
        entries.filter_map(|entry| Some((entry.metadata().ok()?, entry.path()))).collect();
    files.sort_by_key(|(metadata, _)| Reverse(metadata.modified().ok()));
    let mut bytes = 0;
    for (metadata, path) in files {
        bytes += metadata.len();
        if bytes > bytes_max {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn the_oldest_files_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let files = [("a", 2), ("b", 1), ("c", 3)];
        for (name, seconds) in files {
            let file = File::create(dir.path().join(name)).unwrap();
            file.set_len(10).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
        }
        trim(dir.path(), 20).unwrap();
        assert_eq!(files.map(|(name, _)| dir.path().join(name).exists()), [true, false, true]);
    }
}
