//! The read-only data files of a plugin. They are custom sections at the end of its component, so they have its hash, its
//! signature and its versions. The compiler gets only the bytes before them.

use bytes::Bytes;
use wasmparser::BinaryReader;

use super::artifact::COMPONENT_HEADER;
use super::contract::shown;

/// Begins the name of a section. The rest of the name is the file's path.
pub const DATA_FILE_SECTION: &str = "millstream:file:";
const FILES_MAX: usize = 50_000;
const PATH_BYTES_MAX: usize = 1024;

/// The reason why the data files of a plugin are refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DataFilesError {
    #[error("the plugin has more than the {FILES_MAX} data files that one may have")]
    TooMany,
    #[error("data file \"{0}\" needs a relative path without \"..\", of at most {PATH_BYTES_MAX} bytes")]
    Path(String),
    #[error("the plugin has two data files or directories \"{0}\"")]
    Twice(String),
    #[error("the plugin is damaged: its data files are cut short, or code follows them")]
    Damaged,
}

/// A plugin's file, taken apart.
pub(super) struct Parts<'a> {
    pub(super) code: &'a [u8],
    /// Sorted by path.
    files: Vec<(&'a str, &'a [u8])>,
}

impl<'a> Parts<'a> {
    /// A file that is not a component, or is damaged before its first data file, counts as code.
    pub(super) fn of(wasm: &'a [u8]) -> Result<Self, DataFilesError> {
        let mut parts = Self { code: wasm, files: Vec::new() };
        let Some(sections) = wasm.strip_prefix(COMPONENT_HEADER) else { return Ok(parts) };
        let mut reader = BinaryReader::new(sections, 0);
        while !reader.eof() {
            let start = COMPONENT_HEADER.len() + reader.current_position();
            let (name, bytes) = match next_section(&mut reader) {
                Ok(Some(custom)) => custom,
                _ if !parts.files.is_empty() => return Err(DataFilesError::Damaged),
                Ok(None) => continue,
                Err(_) => break,
            };
            let Some(path) = name.strip_prefix(DATA_FILE_SECTION) else { continue };
            if path.len() > PATH_BYTES_MAX || path.split('/').any(|name| matches!(name, "" | "." | "..")) {
                return Err(DataFilesError::Path(shown(path)));
            }
            match parts.files.len() {
                0 => parts.code = &wasm[..start],
                FILES_MAX => return Err(DataFilesError::TooMany),
                _ => {}
            }
            parts.files.push((path, bytes));
        }
        parts.files.sort_by(|one, other| one.0.split('/').cmp(other.0.split('/')));
        match parts.files.windows(2).find(|pair| below(pair[1].0, pair[0].0).is_some()) {
            Some(pair) => Err(DataFilesError::Twice(shown(pair[0].0))),
            None => Ok(parts),
        }
    }

    pub(super) fn data_files(&self) -> DataFiles {
        DataFiles(
            self.files.iter().map(|(path, bytes)| ((*path).into(), Bytes::copy_from_slice(bytes))).collect(),
        )
    }
}

/// Reads a section. Returns its name and its bytes if it is a custom one.
fn next_section<'a>(reader: &mut BinaryReader<'a>) -> wasmparser::Result<Option<(&'a str, &'a [u8])>> {
    let is_custom = reader.read_u8()? == 0;
    let mut section = reader.read_reader()?;
    if !is_custom {
        return Ok(None);
    }
    Ok(Some((section.read_string()?, section.read_bytes(section.bytes_remaining())?)))
}

/// Returns the rest of a path that is `ancestor` or lies below it.
fn below<'a>(path: &'a str, ancestor: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(ancestor)?;
    if rest.is_empty() || ancestor.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}

/// The files, sorted by the names in their paths. All instances of a plugin share them.
#[derive(Default)]
pub(crate) struct DataFiles(Vec<(Box<str>, Bytes)>);

/// A file, or a directory: the beginning of the path of its first file. The default is the root.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DataEntry {
    pub(crate) index: usize,
    pub(crate) path_bytes: usize,
}

impl DataFiles {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn path(&self, entry: DataEntry) -> &str {
        &self.0[entry.index].0[..entry.path_bytes]
    }

    /// Returns none for a directory.
    pub(crate) fn bytes(&self, entry: DataEntry) -> Option<&Bytes> {
        let (path, bytes) = &self.0[entry.index];
        (path.len() == entry.path_bytes).then_some(bytes)
    }

    /// Follows a path from a directory. As in Unix, the root is its own parent.
    pub(crate) fn find(&self, directory: DataEntry, path: &str) -> Option<DataEntry> {
        if path.len() > 4 * PATH_BYTES_MAX {
            return None;
        }
        let mut names = Vec::new();
        for name in self.path(directory).split('/').chain(path.split('/')) {
            match name {
                "" | "." => {}
                ".." => names.truncate(names.len().saturating_sub(1)),
                name => names.push(name),
            }
        }
        let index = self.0.partition_point(|(path, _)| path.split('/').lt(names.iter().copied()));
        let path = names.join("/");
        below(&self.0.get(index)?.0, &path).map(|_| DataEntry { index, path_bytes: path.len() })
    }

    /// Returns the entry of a directory that follows `previous`, or else its first one.
    pub(crate) fn child(&self, directory: DataEntry, previous: Option<DataEntry>) -> Option<DataEntry> {
        let index = previous.map_or(directory.index, |previous| {
            let later = &self.0[previous.index..];
            previous.index + later.partition_point(|(path, _)| below(path, self.path(previous)).is_some())
        });
        let (path, _) = self.0.get(index)?;
        let rest = below(path, self.path(directory))?;
        Some(DataEntry { index, path_bytes: path.len() - rest.len() + rest.find('/').unwrap_or(rest.len()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a component whose files contain their paths.
    fn component(paths: &[&str]) -> Vec<u8> {
        let mut wasm = COMPONENT_HEADER.to_vec();
        for path in paths {
            let name = format!("{DATA_FILE_SECTION}{path}");
            wasm.extend([0, (1 + name.len() + path.len()) as u8, name.len() as u8]);
            wasm.extend(name.bytes().chain(path.bytes()));
        }
        wasm
    }

    #[test]
    fn files_form_a_tree() {
        let wasm = component(&["a/y/z", "a.txt", "b", "a/x", "a-b/c"]);
        let parts = Parts::of(&wasm).unwrap();
        assert_eq!(parts.code, COMPONENT_HEADER);
        let files = parts.data_files();
        let find = |path| files.find(DataEntry::default(), path);
        let list = |path| {
            let directory = find(path).unwrap();
            let all =
                std::iter::successors(files.child(directory, None), |at| files.child(directory, Some(*at)));
            all.map(|entry| files.path(entry)).collect::<Vec<_>>()
        };
        assert_eq!(list("."), ["a", "a-b", "a.txt", "b"]);
        assert_eq!(list("a/"), ["a/x", "a/y"]);
        assert_eq!(files.bytes(find("../a/./y/../x").unwrap()).unwrap(), "a/x");
        assert_eq!(["a.t", "b/c", "c", "../etc/passwd"].map(find), [None; 4]);
    }

    #[test]
    fn wrong_files_are_refused() {
        let error = |paths| Parts::of(&component(paths)).err();
        assert_eq!(error(&["a", "a.b", "a/b"]), Some(DataFilesError::Twice("a".into())));
        assert_eq!(error(&["a", "a"]), Some(DataFilesError::Twice("a".into())));
        assert_eq!(error(&["../a"]), Some(DataFilesError::Path("../a".into())));
        let wasm = component(&["a", "b"]);
        assert_eq!(Parts::of(&wasm[..wasm.len() - 1]).err(), Some(DataFilesError::Damaged));
        assert_eq!(Parts::of(&[&wasm[..], &[1, 0]].concat()).err(), Some(DataFilesError::Damaged));
    }
}
