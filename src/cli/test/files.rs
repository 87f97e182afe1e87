//! Finds and reads the files of cases. Those of `NAME.yaml` are in `NAME.test.yaml`.

use std::fs;
use std::path::{Path, PathBuf};

use super::case::{Case, parse};
use crate::input::text::read_text;
use crate::terminal::failure::Failure;

const EXTENSIONS: [&str; 2] = ["yaml", "yml"];
/// Directories of build tools, which are not searched.
const SKIPPED: [&str; 2] = ["target", "node_modules"];
const EXAMPLE: &str = "write one like `- {name: NAME, input: {TOPIC: [VALUE]}}`, and `millstream test --update` adds its output";

/// A file of cases, and its pipeline.
#[derive(Clone)]
pub(super) struct CaseFile {
    pub(super) path: PathBuf,
    pub(super) pipeline: PathBuf,
    pub(super) text: String,
    pub(super) cases: Vec<Case>,
}

impl CaseFile {
    pub(super) fn read(path: PathBuf) -> Result<Self, Failure> {
        let text = read_text(&path).map_err(|source| Failure::Input { path: path.clone(), source })?;
        let refused = |reason| Failure::Plugin { path: path.clone(), reason };
        let cases = parse(&text).map_err(|error| refused(error.trim_start_matches("error: ").to_owned()))?;
        if cases.is_empty() {
            return Err(refused(format!("it has no cases: {EXAMPLE}")));
        }
        let stem = tested_stem(&path).unwrap_or_default();
        let missing = || {
            refused(format!("there is no pipeline {stem}.yaml beside it: name the file after its pipeline"))
        };
        let pipeline = beside(&path, stem).ok_or_else(missing)?;
        Ok(Self { path, pipeline, text, cases })
    }

    /// Returns the path of a file that a case names.
    pub(super) fn named(&self, file: &Path) -> PathBuf {
        self.dir().join(file)
    }

    pub(super) fn dir(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new(""))
    }
}

/// Returns the files of cases that these paths stand for. Each path must have one at least.
pub(super) fn find(paths: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let mut all = Vec::new();
    for path in paths {
        let metadata = fs::metadata(path).map_err(|source| Failure::Input { path: path.clone(), source })?;
        let stem = path
            .file_stem()
            .filter(|_| !metadata.is_dir())
            .map_or("NAME".into(), |stem| stem.to_string_lossy());
        let found = match (metadata.is_dir(), tested_stem(path)) {
            (true, _) => search(path)?,
            (false, Some(_)) => vec![path.clone()],
            (false, None) => beside(path, &format!("{stem}.test")).into_iter().collect(),
        };
        if found.is_empty() {
            let path = path.display();
            return Err(Failure::Usage(format!(
                "there are no cases for {path}: those of {stem}.yaml belong into {stem}.test.yaml beside it; {EXAMPLE}"
            )));
        }
        for file in found.iter().map(|file| file.strip_prefix(".").unwrap_or(file).to_owned()) {
            if !all.contains(&file) {
                all.push(file);
            }
        }
    }
    Ok(all)
}

/// Returns the files of cases in a directory and below it. Links to directories are not followed.
fn search(root: &Path) -> Result<Vec<PathBuf>, Failure> {
    let (mut dirs, mut found) = (vec![root.to_owned()], Vec::new());
    while let Some(dir) = dirs.pop() {
        let unreadable = |source| Failure::Input { path: dir.clone(), source };
        for entry in fs::read_dir(&dir).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with('.') || SKIPPED.contains(&name.as_str()) {
                continue;
            }
            if entry.file_type().map_err(unreadable)?.is_dir() {
                dirs.push(entry.path());
            } else if tested_stem(&entry.path()).is_some() {
                found.push(entry.path());
            }
        }
    }
    found.sort();
    Ok(found)
}

/// Returns `NAME` of `NAME.test.yaml`.
fn tested_stem(path: &Path) -> Option<&str> {
    let (stem, extension) = path.file_name()?.to_str()?.rsplit_once('.')?;
    stem.strip_suffix(".test").filter(|_| EXTENSIONS.contains(&extension))
}

/// Returns the YAML file with this stem in the directory of `path`.
fn beside(path: &Path, stem: &str) -> Option<PathBuf> {
    let candidates = EXTENSIONS.map(|extension| path.with_file_name(format!("{stem}.{extension}")));
    candidates.into_iter().find(|file| file.exists())
}
