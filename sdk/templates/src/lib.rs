//! The files that `millstream plugin new` writes: the templates in the folders beside this crate's sources, the
//! contract, and the Rust SDK.
//!
//! All templates of a role do the same, and pass the same cases. Only the sink in C polls, and has its own files.

use std::ops::Range;
use std::sync::LazyLock;

/// A path in the new project, and where its text is in [`TEXTS`].
type File = (&'static str, Range<usize>);

static FOLDERS: &[(&str, &[File])] = include!(concat!(env!("OUT_DIR"), "/templates.rs"));
static TEXTS: LazyLock<String> = LazyLock::new(|| {
    let compressed: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/templates.zst"));
    let texts = zstd::decode_all(compressed).expect("the build script has compressed it");
    String::from_utf8(texts).expect("the build script has read it as text")
});

/// Returns the files of a folder of templates. A file is a path in the new project, and a text.
///
/// | name | files |
/// | --- | --- |
/// | `LANGUAGE/any`, `LANGUAGE/ROLE` | of one language: for all roles, and for one role |
/// | `roles/…`, `worlds/…` | for all languages |
/// | `wit`, `state` | the contract, and its package for state |
/// | `sdk` | the Rust SDK |
pub fn folder(name: &str) -> Option<Vec<(&'static str, &'static str)>> {
    let (_, files) = FOLDERS.iter().find(|(folder, _)| *folder == name)?;
    Some(files.iter().map(|(path, range)| (*path, &TEXTS[range.clone()])).collect())
}
