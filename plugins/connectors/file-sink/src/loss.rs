//! Detects that the hidden directory was deleted. It has records that are committed but in no finished file, and the
//! journal that keeps records from being written twice. So the sink must not just begin a new one.

use std::collections::VecDeque;

use millstream_sdk::prelude::*;
use millstream_sdk::run::directory::{Directory, DirectoryError, Kind};

/// The directory with the journals and unfinished files of all sinks.
pub(crate) const HIDDEN: &str = ".millstream";

/// The directories that are searched for a finished file.
const SEARCHED_MAX: usize = 200;
/// A listing can miss the head of a journal while another writer renames it, but not this often in a row.
const LISTINGS_MAX: usize = 20;

/// Fails if the directory has finished files, but no hidden directory.
pub(crate) fn check_start(directory: &Directory) -> Result<()> {
    let is_missing = || matches!(directory.entries(HIDDEN), Err(DirectoryError::NotFound(_)));
    if !is_missing() {
        return Ok(());
    }
    match finished_file(directory) {
        // Another member may have created both since the first look.
        Some(path) if is_missing() => {
            Err(lost(&format!("{HIDDEN} is missing, but the sink's file {path} exists")))
        }
        _ => Ok(()),
    }
}

/// Fails if a journal that has existed is gone. A write after the deletion creates its directory again, without a head.
pub(crate) fn check_journal(directory: &Directory, home: &str) -> Result<()> {
    for _ in 0..LISTINGS_MAX {
        match directory.entries(home) {
            Ok(entries) if entries.iter().any(|(name, _)| name.starts_with("head.")) => return Ok(()),
            Ok(_) | Err(DirectoryError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(lost(&format!("the journal in {home} was deleted")))
}

fn lost(finding: &str) -> Error {
    Error::stop(format!(
        "{finding}, so records may be lost or duplicated: restore {HIDDEN}; or move the finished files away, delete \
         {HIDDEN}, and write all records again with `millstream pipeline reset`; or, to continue with the files as they \
         are, replace {HIDDEN} by an empty directory and start the sink again"
    ))
}

/// Returns the path of a file that a sink has finished. Directories that can't be listed are skipped.
fn finished_file(directory: &Directory) -> Option<String> {
    let mut waiting = VecDeque::from([String::new()]);
    for _ in 0..SEARCHED_MAX {
        let parent = waiting.pop_front()?;
        for (name, metadata) in directory.entries(&parent).unwrap_or_default() {
            let path = if parent.is_empty() { name.clone() } else { format!("{parent}/{name}") };
            match metadata.kind {
                _ if name.starts_with('.') => {}
                Kind::File if is_finished(&name) => return Some(path),
                Kind::Directory if waiting.len() < SEARCHED_MAX => waiting.push_back(path),
                _ => {}
            }
        }
    }
    None
}

/// True for a name that ends like `0-00000001.csv`. The leading zero tells the file's number from a date.
fn is_finished(name: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let mut parts = name.rsplit_once('.').map_or("", |(stem, _)| stem).rsplit('-');
    parts.next().is_some_and(|number| number.len() == 8 && number.starts_with('0') && is_number(number))
        && parts.next().is_some_and(is_number)
}
