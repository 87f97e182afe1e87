//! Files that only the user of the node may read.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

use tempfile::NamedTempFile;
use zeroize::Zeroizing;

use crate::terminal::failure::Failure;

/// Creates the data directory, as the node does, and the private directory in it.
pub(super) fn create_dir(data_dir: &Path, dir: &Path) -> Result<(), Failure> {
    let created = || {
        for dir in [data_dir, dir] {
            DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        }
        // The directory may have existed before.
        fs::set_permissions(dir, Permissions::from_mode(0o700))
    };
    created().map_err(Failure::writing(dir))
}

/// Replaces a file atomically.
pub(in crate::cli::up) fn write(path: &Path, text: &str) -> Result<(), Failure> {
    let written = || {
        let dir = path.parent().unwrap_or(Path::new("."));
        // A temporary file has mode 0600.
        let mut file = NamedTempFile::new_in(dir)?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        File::open(dir)?.sync_all()
    };
    written().map_err(Failure::writing(path))
}

/// Reads a file; none if it does not exist.
pub(in crate::cli::up) fn read(path: &Path) -> Result<Option<Zeroizing<String>>, Failure> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(Zeroizing::new(text))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(Failure::Input { path: path.to_owned(), source }),
    }
}

/// Removes a file, if it exists.
pub(super) fn remove(path: &Path) -> Result<(), Failure> {
    match fs::remove_file(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(Failure::File { path: path.to_owned(), source })
        }
        _ => Ok(()),
    }
}
