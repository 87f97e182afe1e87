//! Finds the files that match the pattern, and puts them into their order.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};

use glob::{MatchOptions, Pattern};
use millstream_sdk::prelude::*;
use millstream_sdk::run::directory::{Directory, DirectoryError, Kind, Metadata};

use crate::config::{Config, parse_pattern};
use crate::mark::{FILES_MAX, too_many_files};

/// As in a shell, a wildcard matches no slash, and no dot at the beginning of a name.
const AS_IN_A_SHELL: MatchOptions =
    MatchOptions { case_sensitive: true, require_literal_separator: true, require_literal_leading_dot: true };

pub(crate) struct Search<'a> {
    directory: &'a Directory,
    follow: bool,
    pattern: Pattern,
    /// The patterns of the directories that may have matching files, or have such directories.
    parents: Vec<Pattern>,
    exclude: Vec<Pattern>,
    /// The paths of the last listing that match, and are not files.
    left_out: BTreeSet<String>,
    was_empty: bool,
}

impl<'a> Search<'a> {
    pub(crate) fn new(config: &Config, directory: &'a Directory) -> Result<Self> {
        let pattern = parse_pattern(&config.pattern).map_err(Error::stop)?;
        let text = pattern.as_str();
        let mut parents: Vec<String> = text.match_indices('/').map(|(at, _)| text[..at].to_owned()).collect();
        parents.extend(text.ends_with("**").then(|| text.to_owned()));
        let parent = |text: &String| match text.ends_with("**") {
            true => parse_pattern(&format!("{text}/*")),
            false => parse_pattern(text),
        };
        let parents = parents.iter().map(parent).collect::<Result<_, _>>().map_err(Error::stop)?;
        let exclude = config.exclude.iter().map(|text| parse_pattern(text)).collect::<Result<_, _>>();
        let exclude = exclude.map_err(|reason| Error::stop(format!("`exclude`: {reason}")))?;
        let follow = config.follow;
        Ok(Self { directory, follow, pattern, parents, exclude, left_out: BTreeSet::new(), was_empty: false })
    }

    /// Returns the matching files in the order in which they are read. A file with several names is there once.
    pub(crate) fn list(&mut self) -> Result<Vec<(String, Metadata)>> {
        let mut files = Vec::new();
        let mut left_out = BTreeSet::new();
        let mut parents = vec![String::new()];
        while let Some(parent) = parents.pop() {
            let entries = match self.directory.entries(&parent) {
                Err(DirectoryError::NotFound(_)) if !parent.is_empty() => continue,
                entries => entries?,
            };
            for (name, metadata) in entries {
                let path = if parent.is_empty() { name } else { format!("{parent}/{name}") };
                let matches = |pattern: &Pattern| pattern.matches_with(&path, AS_IN_A_SHELL);
                match metadata.kind {
                    _ if self.exclude.iter().any(matches) => {}
                    Kind::Directory if self.parents.iter().any(matches) => parents.push(path),
                    Kind::File if matches(&self.pattern) => files.push((path, metadata)),
                    Kind::Other if matches(&self.pattern) && left_out.len() < FILES_MAX => {
                        _ = left_out.insert(path)
                    }
                    _ => {}
                }
            }
            if files.len() > FILES_MAX {
                return Err(too_many_files());
            }
        }
        for path in left_out.difference(&self.left_out) {
            log::warn(format!(
                "{path} is not read: it is a symbolic link, not a regular file, or its name is not UTF-8"
            ));
        }
        metrics::gauge("files", files.len() as f64)?;
        metrics::gauge("files_left_out", left_out.len() as f64)?;
        self.left_out = left_out;
        self.check_found(files.is_empty())?;
        files.sort_by_cached_key(|(path, _)| (order(path), path.clone()));
        let mut ids = HashSet::new();
        files.retain(|(_, metadata)| ids.insert(metadata.id));
        Ok(files)
    }

    fn check_found(&mut self, is_empty: bool) -> Result<()> {
        if std::mem::replace(&mut self.was_empty, is_empty) || !is_empty {
            return Ok(());
        }
        let names: Vec<String> =
            self.directory.entries("")?.into_iter().take(5).map(|(name, _)| name).collect();
        let has = if names.is_empty() {
            "is empty".to_owned()
        } else {
            format!("begins with {}", names.join(", "))
        };
        let links = if self.left_out.is_empty() { "" } else { "; symbolic links are not followed" };
        let reason = format!(
            "no file matches {:?} in directory {:?}, which {has}: write `pattern` relative to that directory, with \
             **/ to search its subdirectories{links}",
            self.pattern.as_str(),
            self.directory.name()
        );
        if !self.follow {
            return Err(Error::stop(reason));
        }
        log::warn(format!("{reason}; the source waits for files"));
        Ok(())
    }
}

/// Returns the key by which paths are sorted: by name, with numbers by their value, and rotated files oldest first.
fn order(path: &str) -> (Vec<u8>, Reverse<u16>) {
    let path = path.strip_suffix(".gz").unwrap_or(path);
    let is_rotation = |number: &str| number.len() <= 3 && (number == "0" || !number.starts_with('0'));
    let rotated = path.rsplit_once('.').filter(|(_, number)| is_rotation(number));
    let rotated = rotated.and_then(|(name, number)| Some((name, number.parse::<u16>().ok()? + 1)));
    let (name, rotations) = rotated.unwrap_or((path, 0));
    let mut key = Vec::new();
    for run in name.as_bytes().chunk_by(|one, other| one.is_ascii_digit() == other.is_ascii_digit()) {
        let zeros = run.iter().take_while(|byte| **byte == b'0').count();
        if run[0].is_ascii_digit() {
            // A number with fewer digits is smaller.
            key.extend([b'0', u8::try_from(run.len() - zeros).unwrap_or(u8::MAX)]);
        }
        key.extend(&run[zeros..]);
    }
    // So `app.log-20260101` comes before `app.log`.
    key.push(u8::MAX);
    (key, Reverse(rotations))
}
