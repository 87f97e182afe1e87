//! Watches the source files of the project in the current directory.
//!
//! Editors save by writing, by renaming, or by deleting and creating. So an event only causes a scan, and the scans are
//! compared.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, SystemTime};

use millstream_base::gather::Gather as _;
use notify::{ErrorKind, Event, RecommendedWatcher, RecursiveMode, Watcher as _};

use crate::cli::plugin::project::Project;
use crate::terminal::failure::Failure;
use crate::terminal::output::remark;

/// The files of build tools and editors, as in `.gitignore`.
const IGNORED: [&str; 12] = [
    ".*",
    "/build",
    "/target",
    "/venv",
    "node_modules",
    "__pycache__",
    "*~",
    "#*#",
    "*.tmp",
    "*.log",
    "*___",
    "4913",
];
/// The time that an editor has to complete a save.
const SAVE_TIME: Duration = Duration::from_millis(50);
/// Larger files are compared only by their time and size.
const HASHED_BYTES_MAX: u64 = 1024 * 1024;
/// A file that changes during this many builds in a row is taken for their output.
const BUILDS_MAX: u32 = 3;
/// The same for a file that an earlier build has left unchanged. An editor that saves while you type changes it often.
const SOURCE_BUILDS_MAX: u32 = 50;

#[derive(PartialEq)]
struct Stamp {
    modified: Option<SystemTime>,
    content: u64,
}

pub(super) struct Sources {
    watcher: RecommendedWatcher,
    events: Receiver<()>,
    /// A file that is watched wherever it is.
    input: Option<PathBuf>,
    outputs: Vec<PathBuf>,
    files: BTreeMap<PathBuf, Stamp>,
    /// The number of builds in a row during which a file has changed.
    builds: BTreeMap<PathBuf, u32>,
    /// The files that a successful build has left unchanged.
    untouched: BTreeSet<PathBuf>,
}

impl Sources {
    pub(super) fn watch(input: Option<PathBuf>) -> Result<Self, Failure> {
        let (sender, events) = sync_channel(1);
        let watcher = notify::recommended_watcher(move |event: notify::Result<Event>| {
            if !event.is_ok_and(|event| event.kind.is_access()) {
                // If the queue is full, a scan follows anyway.
                let _ = sender.try_send(());
            }
        });
        let watcher = watcher.map_err(unwatchable)?;
        let mut sources = Self {
            watcher,
            events,
            input,
            outputs: Vec::new(),
            files: BTreeMap::new(),
            builds: BTreeMap::new(),
            untouched: BTreeSet::new(),
        };
        sources.files = sources.scan()?;
        Ok(sources)
    }

    /// Returns the files that have changed during the last build.
    pub(super) fn changed_meanwhile(&mut self, has_built: bool) -> Result<Vec<PathBuf>, Failure> {
        // Build tools write lock files again with the same content.
        let mut changed = self.changes(|old, new| old.content == new.content)?;
        self.builds =
            changed.iter().map(|path| (path.clone(), self.builds.get(path).unwrap_or(&0) + 1)).collect();
        if has_built {
            self.untouched.extend(self.files.keys().filter(|path| !self.builds.contains_key(*path)).cloned());
        }
        let limit = |path: &Path| if self.untouched.contains(path) { SOURCE_BUILDS_MAX } else { BUILDS_MAX };
        for path in changed.extract_if(.., |path| self.builds[&*path] >= limit(path)) {
            remark(format_args!(
                "{} changes during each build: add it to .gitignore if the build writes it, or else save it again",
                path.display()
            ));
        }
        Ok(changed)
    }

    /// Waits for a save, and returns the files that have changed. The list is not empty.
    pub(super) fn next_save(&mut self) -> Result<Vec<PathBuf>, Failure> {
        loop {
            self.events.recv().map_err(unwatchable)?;
            std::thread::sleep(SAVE_TIME);
            let changed = self.changes(Stamp::eq)?;
            if !changed.is_empty() {
                return Ok(changed);
            }
        }
    }

    fn changes(&mut self, is_same: fn(&Stamp, &Stamp) -> bool) -> Result<Vec<PathBuf>, Failure> {
        let files = self.scan()?;
        let paths: BTreeSet<&PathBuf> = files.keys().chain(self.files.keys()).gather();
        let differs = |path: &&PathBuf| {
            self.files.get(*path).zip(files.get(*path)).is_none_or(|(old, new)| !is_same(old, new))
        };
        let changed = paths.into_iter().filter(differs).cloned().collect();
        self.files = files;
        Ok(changed)
    }

    /// Reads the sources, and watches their directories. A recursive watch would include thousands of ignored ones.
    fn scan(&mut self) -> Result<BTreeMap<PathBuf, Stamp>, Failure> {
        let here = Path::new(".");
        if let Ok(project) = Project::here() {
            self.outputs = vec![here.join(project.module), here.join(project.component)];
        }
        let gitignore = fs::read_to_string(".gitignore").unwrap_or_default();
        let patterns: Vec<&str> = gitignore.lines().chain(IGNORED).collect();
        let mut files = BTreeMap::new();
        if let Some(input) = self.input.clone() {
            self.watch_dir(input.parent().unwrap_or(here))?;
            files.extend(stamp(&input).map(|stamp| (input, stamp)));
        }
        let mut dirs = vec![PathBuf::new()];
        while let Some(dir) = dirs.pop() {
            self.watch_dir(&here.join(&dir))?;
            // Files may vanish during the scan.
            for entry in fs::read_dir(here.join(&dir)).into_iter().flatten().flatten() {
                let path = dir.join(entry.file_name());
                if self.outputs.contains(&entry.path())
                    || patterns.iter().any(|pattern| matches(pattern, &path))
                {
                    continue;
                }
                match entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    true => dirs.push(path),
                    false => files.extend(stamp(&path).map(|stamp| (path, stamp))),
                }
            }
        }
        Ok(files)
    }

    fn watch_dir(&mut self, dir: &Path) -> Result<(), Failure> {
        match self.watcher.watch(dir, RecursiveMode::NonRecursive) {
            Err(error) if !matches!(error.kind, ErrorKind::PathNotFound | ErrorKind::Io(_)) => {
                Err(unwatchable(error))
            }
            _ => Ok(()),
        }
    }
}

fn stamp(path: &Path) -> Option<Stamp> {
    let metadata = fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    let modified = metadata.modified().ok();
    let mut hasher = DefaultHasher::new();
    match metadata.len() {
        ..=HASHED_BYTES_MAX => fs::read(path).ok()?.hash(&mut hasher),
        bytes => (bytes, modified).hash(&mut hasher),
    }
    Some(Stamp { modified, content: hasher.finish() })
}

/// Matches a line of `.gitignore` that is a name or a path, with one `*` at most.
fn matches(pattern: &str, path: &Path) -> bool {
    let pattern = pattern.trim_end().trim_end_matches('/').trim_start_matches("**/");
    let text = if pattern.contains('/') { path.as_os_str() } else { path.file_name().unwrap_or_default() };
    let text = text.to_string_lossy();
    let pattern = pattern.trim_start_matches('/');
    match pattern.split_once('*') {
        Some((start, end)) => {
            text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end) && !rest.contains('/'))
        }
        None => text == pattern,
    }
}

fn unwatchable(error: impl ToString) -> Failure {
    Failure::client("watch the project", error)
}
