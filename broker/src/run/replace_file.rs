//! Replaces a small file of the data directory in one step.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// The new text survives a power cut.
pub(super) fn replace_file(path: &Path, text: &str) -> io::Result<()> {
    let unfinished = path.with_extension("tmp");
    let mut file = File::create(&unfinished)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&unfinished, path)?;
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}
