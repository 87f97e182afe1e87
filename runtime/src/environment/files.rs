//! Files that plugins can be granted: those below directories that the operator configures.

use std::fs::File;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use super::beneath::open_resolved;

/// Directories below which granted files may be. Clones share their content.
#[derive(Clone)]
pub struct FileDirs {
    dirs: Arc<[PathBuf]>,
    /// No file at or below these paths is opened.
    pub(super) closed: Arc<[PathBuf]>,
    pub(super) may_follow: Arc<MayFollow>,
}

/// Decides whether symbolic links may lead from the first name to the second.
type MayFollow = dyn Fn(&str, &str) -> bool + Send + Sync;

impl fmt::Debug for FileDirs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.dirs.fmt(f)
    }
}

/// The reason why a file cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("this node gives plugins no access to files")]
    NoDirs,
    #[error("the path {path:?} is outside the directories that this node opens to plugins")]
    Elsewhere { path: String },
    #[error("the path {path:?} is empty, or contains \"..\"")]
    Path { path: String },
    #[error("a symbolic link leads from {path:?} to a file that not all users of this path may read")]
    Link { path: String },
    #[error("{path:?} belongs to the node, which keeps its credentials or its records there")]
    Closed { path: String },
    #[error("can't open {path:?}: {source}")]
    Open { path: String, source: io::Error },
}

impl FileError {
    /// Returns the message for a plugin, which must not learn the file's path.
    pub(crate) fn without_path(&self) -> String {
        let reason = match self {
            Self::Open { source, .. } => return source.to_string(),
            Self::NoDirs => "this node gives plugins no access to files",
            Self::Elsewhere { .. } => "the file is outside the directories that this node opens to plugins",
            Self::Path { .. } => "the path of the file is empty, or contains \"..\"",
            Self::Closed { .. } => "the file belongs to the node",
            Self::Link { .. } => "a symbolic link leads to a file that not all users of the link may read",
        };
        format!("{reason}: {}", self.remedy())
    }

    pub(super) fn remedy(&self) -> &'static str {
        match self {
            Self::NoDirs => "name the file's directory in the node's plugin.files.dirs",
            Self::Elsewhere { .. } => {
                "move the file there, or name its directory in the node's plugin.files.dirs"
            }
            Self::Path { .. } => "give its path below a directory of plugin.files.dirs, without \"..\"",
            Self::Closed { .. } => "grant another file",
            Self::Link { .. } => "grant the link's target by its own path, or allow these users to read it",
            Self::Open { .. } => {
                "put the file below a directory of the node's plugin.files.dirs, or correct the path"
            }
        }
    }
}

impl FileDirs {
    pub(super) fn new(dirs: Vec<PathBuf>) -> Self {
        Self { dirs: dirs.into(), closed: Arc::default(), may_follow: Arc::new(|_, _| true) }
    }

    /// Returns a path without its directory, `.` and repeated slashes.
    pub(super) fn name_of(&self, path: &str) -> String {
        let named = Path::new(path);
        let mut dirs = self.dirs.iter().filter(|_| named.is_absolute());
        let below = dirs.find_map(|dir| named.strip_prefix(dir).ok()).unwrap_or(named);
        let name: PathBuf = below.components().filter(|component| *component != Component::CurDir).collect();
        name.to_string_lossy().into_owned()
    }

    /// Opens a file. A relative path is searched in each of the directories.
    pub(crate) fn open(&self, path: &str) -> Result<File, FileError> {
        if self.dirs.is_empty() {
            return Err(FileError::NoDirs);
        }
        let named = Path::new(path);
        let goes_up = named.components().any(|component| component == Component::ParentDir);
        if path.is_empty() || goes_up {
            return Err(FileError::Path { path: path.to_owned() });
        }
        let mut error = FileError::Elsewhere { path: path.to_owned() };
        for dir in self.dirs.iter() {
            let below = if named.is_absolute() { named.strip_prefix(dir).ok() } else { Some(named) };
            let Some(below) = below else { continue };
            match open_resolved(dir, below) {
                Ok((_, resolved)) if self.is_closed(dir, &resolved) => {
                    return Err(FileError::Closed { path: path.to_owned() });
                }
                Ok((file, resolved)) => return self.check_links(path, &resolved).map(|()| file),
                Err(source) => error = FileError::Open { path: path.to_owned(), source },
            }
        }
        Err(error)
    }

    fn is_closed(&self, dir: &Path, resolved: &Path) -> bool {
        let mut closed = self.closed.iter().filter_map(|path| path.canonicalize().ok());
        closed.any(|path| dir.canonicalize().is_ok_and(|dir| dir.join(resolved).starts_with(path)))
    }

    fn check_links(&self, path: &str, resolved: &Path) -> Result<(), FileError> {
        // Kubernetes links each file of a volume to the same name in a directory like `..2026_01_01`.
        let parts = resolved.iter().filter(|part| !part.as_encoded_bytes().starts_with(b".."));
        let target: PathBuf = parts.collect();
        let name = self.name_of(path);
        if target == Path::new(&name) || (self.may_follow)(&name, &target.to_string_lossy()) {
            return Ok(());
        }
        Err(FileError::Link { path: path.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Read as _;

    use super::*;

    #[test]
    fn files_are_opened_only_below_the_configured_directories() {
        let home = tempfile::tempdir().unwrap();
        let (a, b) = (home.path().join("a"), home.path().join("b"));
        for dir in [&a, &b] {
            fs::create_dir(dir).unwrap();
        }
        fs::write(b.join("data.csv"), "1,2").unwrap();
        fs::write(home.path().join("other"), "no").unwrap();
        let dirs = FileDirs::new(vec![a, b.clone()]);
        let absolute = b.join("data.csv");
        for path in ["data.csv", absolute.to_str().unwrap()] {
            let mut text = String::new();
            dirs.open(path).unwrap().read_to_string(&mut text).unwrap();
            assert_eq!(text, "1,2");
        }
        let refused = |path: &str, expect: &str| {
            let error = dirs.open(path).unwrap_err().to_string();
            assert!(error.contains(expect), "{path}: {error}");
        };
        refused(home.path().join("other").to_str().unwrap(), "is outside");
        refused("../other", "contains");
        refused(b.join("../other").to_str().unwrap(), "contains");
        refused("", "is empty");
        refused("absent", "open");
        assert!(matches!(FileDirs::new(Vec::new()).open("x"), Err(FileError::NoDirs)));
    }

    /// Symptom: a plugin logged "this node does not lend it", which names neither the cause nor a remedy. Fix: the
    /// message names the configuration key, and still hides the path.
    #[test]
    fn plugins_get_the_configuration_key_but_not_the_path() {
        let (none, one) = (FileDirs::new(Vec::new()), FileDirs::new(vec!["/granted".into()]));
        for (dirs, path) in [(none, "hidden"), (one.clone(), "/hidden"), (one, "../hidden")] {
            let message = dirs.open(path).unwrap_err().without_path();
            assert!(message.contains("plugin.files.dirs") && !message.contains("hidden"), "{message}");
        }
    }

    #[test]
    fn the_target_of_a_link_is_checked_unless_it_has_the_same_name_in_a_volume() {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join("..2026")).unwrap();
        fs::write(home.path().join("..2026/a"), "").unwrap();
        for (link, target) in [("..data", "..2026"), ("a", "..data/a"), ("b", "a"), ("c", "a")] {
            std::os::unix::fs::symlink(target, home.path().join(link)).unwrap();
        }
        let mut dirs = FileDirs::new(vec![home.path().to_owned()]);
        dirs.may_follow = Arc::new(|name, target| name == "b" && target == "a");
        assert!(dirs.open("a").is_ok() && dirs.open("./b").is_ok());
        assert!(matches!(dirs.open("c"), Err(FileError::Link { .. })));
    }
}
