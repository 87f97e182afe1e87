//! Directories that plugins can be granted: those below directories that the operator configures.

use std::io;
use std::path::{self, Component, Path, PathBuf};
use std::sync::Arc;

use super::directory::{Directory, DirectoryError};
use crate::grants::Access;

/// The configured directories, and the node's own paths. Clones share their content.
#[derive(Debug, Clone, Default)]
pub(crate) struct Directories {
    pub(super) to_read: Arc<[PathBuf]>,
    pub(super) to_write: Arc<[PathBuf]>,
    /// No plugin lists, reads or changes these, even if they are below a granted directory.
    pub(super) private: Vec<PathBuf>,
}

/// The reason why a directory can't be granted. The messages name no path, because plugins get them, too.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GrantError {
    #[error("this node lets no plugin {} directories", .0.verb())]
    NoDirs(Access),
    #[error("it is outside the directories that this node lets plugins {}", .0.verb())]
    Elsewhere(Access),
    #[error("its path is empty, or contains \"..\"")]
    Path,
    #[error("it belongs to the node, which keeps its data, plugins or secrets there")]
    Private,
    #[error("its path has a symbolic link, or a file")]
    Link,
    #[error("can't open it: {1}")]
    Open(Access, String),
}

impl GrantError {
    pub(crate) fn remedy(&self) -> &'static str {
        match self {
            Self::NoDirs(Access::Read) | Self::Elsewhere(Access::Read) => {
                "name it, or a directory above it, in the node's plugin.files.dirs"
            }
            Self::NoDirs(Access::Write) | Self::Elsewhere(Access::Write) => {
                "name it, or a directory above it, in the node's plugin.write.dirs"
            }
            Self::Path => "write its path without \"..\"",
            Self::Private => "grant another directory",
            Self::Link => "grant a directory by its own path, without links",
            Self::Open(Access::Read, _) => {
                "create it below a directory of the node's plugin.files.dirs, or correct the path"
            }
            Self::Open(Access::Write, _) => {
                "create the directories of the node's plugin.write.dirs, and let the node's user write to them"
            }
        }
    }
}

impl Directories {
    fn configured(&self, access: Access) -> &[PathBuf] {
        match access {
            Access::Read => &self.to_read,
            Access::Write => &self.to_write,
        }
    }

    /// Returns each configured directory that may have this path, with the path below it.
    fn places<'a>(&'a self, access: Access, path: &'a str) -> impl Iterator<Item = (&'a Path, PathBuf)> {
        let named = Path::new(path);
        self.configured(access).iter().filter_map(move |dir| {
            let below = if named.is_absolute() { named.strip_prefix(dir).ok()? } else { named };
            Some((dir.as_path(), below.components().filter(|part| *part != Component::CurDir).collect()))
        })
    }

    /// Returns the path below its configured directory, with a slash at its end.
    pub(super) fn name_of(&self, access: Access, path: &str) -> String {
        let below = self.places(access, path).next().map_or_else(|| path.into(), |(_, below)| below);
        format!("{}/", below.display())
    }

    /// Finds a granted directory. A relative path is searched in each of the configured directories. A directory to
    /// write that does not exist yet belongs to the first one.
    pub(crate) fn find(&self, access: Access, path: &str) -> Result<Directory, GrantError> {
        if self.configured(access).is_empty() {
            return Err(GrantError::NoDirs(access));
        }
        if path.is_empty() || Path::new(path).components().any(|part| part == Component::ParentDir) {
            return Err(GrantError::Path);
        }
        let existing = self.places(access, path).find(|(dir, below)| dir.join(below).exists());
        let place = existing.or_else(|| self.places(access, path).next());
        let (dir, below) = place.ok_or(GrantError::Elsewhere(access))?;
        let unopened = |error: io::Error| GrantError::Open(access, error.to_string());
        let private = self.private.iter().flat_map(|path| spellings(path)).collect();
        let directory = Directory::new(dir.canonicalize().map_err(unopened)?, below, private);
        match directory.check() {
            Ok(()) => Ok(directory),
            Err(DirectoryError::NotFound) if access == Access::Write => Ok(directory),
            Err(DirectoryError::Private) => Err(GrantError::Private),
            Err(DirectoryError::Link | DirectoryError::Kind) => Err(GrantError::Link),
            Err(error) => Err(GrantError::Open(access, error.to_string())),
        }
    }
}

/// Returns a path with all links resolved, and the same for each of its parts: a plugin that could move a link on the way
/// could put its own directory there. The path need not exist.
fn spellings(path: &Path) -> Vec<PathBuf> {
    let path = path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved = |above: &Path| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?));
    path.ancestors().filter_map(resolved).collect()
}
