//! Lists the watched directory: the files `PIPELINE/PLUGIN.wasm`, including links to such files, and entries that are
//! in the wrong place or can't be read. A problem in one folder does not affect the others.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::NotDeployed;
use crate::signature::signature_path;

/// The limit for listed files. A directory with more files was hardly meant for plugins.
const FILES_MAX: usize = 1000;
const SUFFIX: &str = "wasm";
/// The prefix of the folders in which Kubernetes stores a volume's files. Links with the files' names lead to them.
const VOLUME_DATA: &str = "..";

/// The file of a plugin in the directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) path: PathBuf,
    pub(super) pipeline: String,
    pub(super) plugin: String,
    pub(super) stamp: Stamp,
}

/// Changes whenever the file or its signature does: the modification time and the length of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    file: (SystemTime, u64),
    signature: Option<(SystemTime, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Listing {
    /// Sorted by path.
    pub(super) found: Vec<Found>,
    /// The folders that may contain plugins.
    pub(super) folders: BTreeSet<PathBuf>,
    pub(super) problems: Vec<NotDeployed>,
}

/// Reads the directory and the folders in it.
pub(super) fn list(dir: &Path) -> Listing {
    let mut listing = Listing::default();
    match entries(dir) {
        Ok(paths) => paths.iter().for_each(|path| listing.add(path)),
        Err(error) => listing.unreadable(dir, &error),
    }
    if listing.found.len() > FILES_MAX {
        listing.found.truncate(FILES_MAX);
        listing.problem(dir, format!("it has more than {FILES_MAX} plugins: the others are ignored"));
    }
    listing.found.sort_by(|a, b| a.path.cmp(&b.path));
    listing
}

fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
}

/// Returns the metadata of a path, following links. None if the path is gone.
fn target_metadata(path: &Path) -> Option<io::Result<Metadata>> {
    match fs::metadata(path) {
        // A link without a target still exists.
        Err(error) if error.kind() == ErrorKind::NotFound && fs::symlink_metadata(path).is_err() => None,
        found => Some(found),
    }
}

fn is_component(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == SUFFIX)
}

/// True if a folder may belong to a pipeline. Others, such as `lost+found`, are not meant for plugins.
fn may_belong_to_pipeline(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

impl Listing {
    fn problem(&mut self, file: &Path, error: String) {
        self.problems.push(NotDeployed { file: file.to_owned(), error });
    }

    fn unreadable(&mut self, path: &Path, error: &io::Error) {
        self.problem(path, format!("it can't be read: {error}"));
    }

    /// Adds an entry at the top of the directory.
    fn add(&mut self, path: &Path) {
        let Some(name) = path.file_name().and_then(|name| name.to_str()) else { return };
        if name.starts_with(VOLUME_DATA) {
            return;
        }
        match target_metadata(path) {
            None => {}
            Some(Ok(metadata)) if metadata.is_dir() => self.add_folder(path, name),
            Some(Ok(_)) if is_component(path) => {
                let place = path.with_file_name("PIPELINE").join(name);
                self.problem(
                    path,
                    format!("put it into a folder with its pipeline's name: {}", place.display()),
                );
            }
            Some(Err(error)) if may_belong_to_pipeline(name) => self.unreadable(path, &error),
            Some(_) => {}
        }
    }

    fn add_folder(&mut self, path: &Path, pipeline: &str) {
        match entries(path) {
            Ok(files) => {
                self.folders.insert(path.to_owned());
                files.iter().filter(|file| is_component(file)).for_each(|file| self.add_file(file, pipeline));
            }
            Err(error) if may_belong_to_pipeline(pipeline) => self.unreadable(path, &error),
            Err(_) => {}
        }
    }

    fn add_file(&mut self, path: &Path, pipeline: &str) {
        let Some(plugin) = path.file_stem() else { return };
        let stamp = match target_metadata(path).map(|metadata| stamp(path, &metadata?)) {
            Some(Ok(Some(stamp))) => stamp,
            Some(Err(error)) => return self.unreadable(path, &error),
            Some(Ok(None)) | None => return,
        };
        // One file more than the limit shows that there are too many.
        if self.found.len() > FILES_MAX {
            return;
        }
        let (pipeline, plugin) = (pipeline.to_owned(), plugin.to_string_lossy().into_owned());
        self.found.push(Found { path: path.to_owned(), pipeline, plugin, stamp });
    }
}

/// Returns the stamp of a regular file, and None for anything else.
fn stamp(path: &Path, metadata: &Metadata) -> io::Result<Option<Stamp>> {
    if !metadata.is_file() {
        return Ok(None);
    }
    let stamp = |metadata: &Metadata| Ok::<_, io::Error>((metadata.modified()?, metadata.len()));
    let signature = fs::metadata(signature_path(path)).ok();
    Ok(Some(Stamp { file: stamp(metadata)?, signature: signature.as_ref().map(stamp).transpose()? }))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn put(dir: &Path, file: &str) {
        let path = dir.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "component").unwrap();
    }

    /// Returns the pipelines and plugins that were found, and the names of the entries with problems.
    fn listed(dir: &Path) -> (Vec<String>, Vec<String>) {
        let Listing { found, problems, .. } = list(dir);
        let found = found.iter().map(|found| format!("{}/{}", found.pipeline, found.plugin));
        let name = |problem: &NotDeployed| problem.file.file_name().unwrap().to_str().unwrap().to_owned();
        (found.collect(), problems.iter().map(name).collect())
    }

    /// A ConfigMap has such links in a container.
    #[test]
    fn links_are_followed() {
        let dir = tempfile::tempdir().unwrap();
        put(dir.path(), "..2026_01_01/p/a.wasm");
        symlink("..2026_01_01", dir.path().join("..data")).unwrap();
        symlink("..data/p", dir.path().join("p")).unwrap();
        put(dir.path(), "elsewhere.d/b");
        fs::create_dir(dir.path().join("q")).unwrap();
        symlink("../elsewhere.d/b", dir.path().join("q/b.wasm")).unwrap();
        assert_eq!(listed(dir.path()), (vec!["p/a".to_owned(), "q/b".to_owned()], vec![]));
    }

    /// Symptom: nothing was deployed on a volume with a folder that the node could not read. Cause: the first error
    /// ended the listing. Fix: each folder is listed separately.
    #[test]
    fn an_unreadable_entry_does_not_affect_the_others() {
        let dir = tempfile::tempdir().unwrap();
        put(dir.path(), "p/a.wasm");
        put(dir.path(), "top.wasm");
        // Links that lead to themselves can't be read by anybody, root included.
        for name in ["loop", "lost+found", "p/loop.wasm"] {
            let path = dir.path().join(name);
            symlink(path.file_name().unwrap(), &path).unwrap();
        }
        let (found, mut problems) = listed(dir.path());
        problems.sort_unstable();
        assert_eq!(found, ["p/a"]);
        assert_eq!(problems, ["loop", "loop.wasm", "top.wasm"]);
        let problems = list(dir.path()).problems;
        let top = problems.iter().find(|problem| problem.file.ends_with("top.wasm")).unwrap();
        assert!(top.error.ends_with("PIPELINE/top.wasm"), "{}", top.error);
        let (found, problems) = listed(&dir.path().join("missing"));
        assert_eq!((found.len(), problems), (0, vec!["missing".to_owned()]));
    }
}
