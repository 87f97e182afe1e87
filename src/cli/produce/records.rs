//! Reads a whole file as the records that `produce` would send, for test cases.

use std::io;
use std::path::Path;

use millstream_csv::OneLineArray;
use millstream_runtime::trial::TrialRecord;

use crate::input::lines::{Format, Line, has_csv_extension, read_lines};
use crate::terminal::failure::Failure;

/// The most bytes and lines of a file. All of its records, and their results, are kept in memory.
const BYTES_MAX: usize = 64 * 1024 * 1024;
const LINES_MAX: usize = 1_000_000;

/// Returns a record for each line. The rows of a CSV file have its header line in a header.
pub(in crate::cli) fn records_of_file(path: &Path) -> Result<Vec<TrialRecord>, Failure> {
    let format =
        Format::new(has_csv_extension(path), None, false, OneLineArray::of_name(&path.to_string_lossy()));
    let (mut records, mut bytes) = (Vec::new(), 0);
    for chunk in read_lines(Some(path), None, format)? {
        for line @ Line { value, header, .. } in chunk?.lines().filter(|line| !line.is_skipped) {
            bytes += value.len() + header.map_or(0, <[u8]>::len);
            if bytes > BYTES_MAX || records.len() == LINES_MAX {
                let reason = format!(
                    "it has more than {LINES_MAX} lines or {BYTES_MAX} bytes: test with a part of it"
                );
                return Err(Failure::Input { path: path.to_owned(), source: io::Error::other(reason) });
            }
            let headers = line.headers().map(|(key, value)| (key.to_owned(), Some(value.to_vec()))).collect();
            records.push(TrialRecord { value: Some(value.to_vec()), headers, ..TrialRecord::default() });
        }
    }
    Ok(records)
}
