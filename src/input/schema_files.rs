//! Puts the content of schema files into the text of a pipeline, because a node reads no files.

use std::fs;
use std::io;
use std::path::Path;

use millstream_formats::SCHEMA_BYTES_MAX;
use millstream_runtime::pipeline::{Problem, Severity, schema_files};

use crate::input::text::read_text;
use crate::input::variables::Rewritten;

/// Returns the text of the pipeline file `name` with the content of its schema files, which are relative to `dir`.
pub(crate) fn with_schema_files(name: &str, text: &str, dir: &Path) -> Result<Rewritten, Vec<Problem>> {
    let (mut edits, mut problems) = (Vec::new(), Vec::new());
    for file in schema_files(text) {
        match read_schema(&dir.join(&file.path)) {
            Ok(content) => edits.push((file.span.clone(), file.replacement(&content))),
            Err(error) => problems.push(Problem {
                severity: Severity::Error,
                file: name.to_owned(),
                place: file.place,
                message: format!("cannot read the schema in {:?}: {error}", file.path),
                remedy: Some("correct the path: it is relative to the pipeline's file".to_owned()),
            }),
        }
    }
    if problems.is_empty() { Ok(Rewritten::new(text, edits)) } else { Err(problems) }
}

fn read_schema(path: &Path) -> io::Result<String> {
    let metadata = fs::metadata(path)?;
    // A file in UTF-16 has twice the bytes of its text.
    if !metadata.is_file() || metadata.len() > 2 * SCHEMA_BYTES_MAX as u64 {
        return Err(io::Error::other(format!("it is not a file of at most {SCHEMA_BYTES_MAX} bytes")));
    }
    read_text(path)
}
