//! Tells a file that was renamed or rotated from a new file that begins with the same bytes.

use std::collections::HashSet;

use line_records::{HASH_START, hashed};
use millstream_sdk::run::directory::Metadata;

/// Hashes of the directory entry of the file that had a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    /// Zero after a listing without this path.
    pub(crate) path: u32,
    pub(crate) id: u32,
    /// The hash of the size and the time of the last write.
    pub(crate) version: u32,
    /// The hash of the file's name without its extension and rotation number.
    pub(crate) stem: u32,
}

/// A file that has the bytes before a mark.
pub(crate) struct Successor<'a> {
    pub(crate) path: &'a str,
    pub(crate) listed: Metadata,
    /// True if it has more bytes after the mark.
    pub(crate) is_longer: bool,
    /// True if it has the bytes in compressed form.
    pub(crate) is_compressed: bool,
}

/// Returns 32 bits that depend on all bits of a hash.
pub(crate) fn folded(hash: u64) -> u32 {
    ((hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32
}

pub(crate) fn hash(bytes: impl AsRef<[u8]>) -> u32 {
    folded(hashed(HASH_START, bytes.as_ref()))
}

/// Returns 24 bits, for values that are compared only among files with the same content.
fn short_hash(bytes: impl AsRef<[u8]>) -> u32 {
    hash(bytes) >> 8
}

impl Origin {
    pub(crate) const BYTES: usize = 13;

    pub(crate) fn to_bytes(self) -> Vec<u8> {
        let short = [self.id, self.version, self.stem].map(|hash| hash.to_le_bytes().into_iter().take(3));
        self.path.to_le_bytes().into_iter().chain(short.into_iter().flatten()).collect()
    }

    /// Returns `None` for zeros, and for bytes of another length.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (path, rest) = bytes.split_first_chunk().filter(|_| bytes != [0; Self::BYTES])?;
        let (&[id, version, stem], []) = rest.as_chunks() else { return None };
        let short = |[low, middle, high]: [u8; 3]| u32::from_le_bytes([low, middle, high, 0]);
        Some(Self {
            path: u32::from_le_bytes(*path),
            id: short(id),
            version: short(version),
            stem: short(stem),
        })
    }

    pub(crate) fn of(path: &str, listed: Metadata) -> Self {
        let version = [listed.size.to_le_bytes(), listed.modified.to_le_bytes()];
        Self {
            path: hash(path),
            id: short_hash(listed.id.to_le_bytes()),
            version: short_hash(version.as_flattened()),
            stem: short_hash(stem(path)),
        }
    }

    /// Forgets the path if it is not among `paths`. A file that is created there later is a new one.
    pub(crate) fn forget_missing_path(&mut self, paths: &HashSet<u32>) {
        if !paths.contains(&self.path) {
            self.path = 0;
        }
    }

    /// Returns true if `file` is the same file, or a rotation has made it from this one, and `None` if it may as well be a
    /// new one. `paths` has the hashes of all paths that exist now.
    pub(crate) fn continues_in(self, file: &Successor<'_>, paths: &HashSet<u32>) -> Option<bool> {
        let now = Self::of(file.path, file.listed);
        // The id stays when a file is renamed, and the version when it is moved or mounted elsewhere.
        if now.id == self.id || now.version == self.version {
            return Some(true);
        }
        if now.path == self.path {
            // A log that has grown has another id on another broker, and after each run of rsync.
            return Some(file.is_longer || file.is_compressed);
        }
        let name = name(file.path);
        let has_suffix = prefixes(file.path)
            .any(|prefix| hash(prefix) == self.path && is_of_rotation(&file.path[prefix.len()..]));
        let is_related =
            now.stem == self.stem || prefixes(name).any(|prefix| short_hash(prefix) == self.stem);
        if !has_suffix && !is_related {
            return Some(false);
        }
        // The copy of a rotation has a suffix, or its original still exists with other content.
        let is_copy = has_suffix || paths.contains(&self.path);
        if is_copy || !file.is_compressed {
            return Some(is_copy);
        }
        // `stock.csv.2.gz` stems from `stock.csv`, but `stock-2.csv.gz` and `stock.tue.gz` may be the next list.
        let plain = name.trim_end_matches(".gz").trim_end_matches(|end: char| !end.is_alphabetic());
        let (before, extension) = plain.rsplit_once('.').unwrap_or((plain, ""));
        let is_numbered = plain != name.trim_end_matches(".gz");
        (extension == "log" || (is_numbered && short_hash(before) == self.stem)).then_some(true)
    }
}

fn name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// Returns `app` for `app.log`, `app.log.1.gz` and `app.1.log`.
fn stem(path: &str) -> &str {
    let name = without_number(name(path.strip_suffix(".gz").unwrap_or(path)));
    without_number(name.rsplit_once('.').map_or(name, |(stem, _)| stem))
}

fn without_number(name: &str) -> &str {
    let numbered = name.rsplit_once('.').filter(|(_, end)| end.len() <= 3 && end.parse::<u16>().is_ok());
    numbered.map_or(name, |(stem, _)| stem)
}

/// Returns the beginnings of a name to which a rotation may have added a suffix.
fn prefixes(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices(['.', '-', '_']).map(|(at, _)| &name[..at])
}

/// Returns true for a suffix like `.1.gz`, `-2026-03-01T10` or `.old`.
fn is_of_rotation(suffix: &str) -> bool {
    suffix
        .split(|of: char| !of.is_alphabetic())
        .all(|word| ["", "gz", "log", "old", "bak", "T", "Z"].contains(&word))
}
