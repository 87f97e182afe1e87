//! A local file as the input of a query. Unless its columns are declared, it is read twice: first for their types.
//! The offset of a record is its line.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};

use millstream_ad_hoc_sql::QueryError;
use millstream_ad_hoc_sql::input::{Chunk, OpenInput, Source, mentions, stated_columns, stated_kind};
use millstream_api::sql::SqlInput;
use millstream_csv::{Framing, HEAD_BYTES, OneLineArray};
use millstream_pipelines::columns::Inference;
use millstream_runtime::trial::TrialRecord;
use millstream_sql::{Columns, Input};
use serde::de::IgnoredAny;

use super::cells::Survey;
use super::csv::{CsvArgs, Layout};
use crate::input::lines::{Format, LineSource, has_csv_extension, lines_of};
use crate::input::text::Utf8Reader;
use crate::terminal::failure::Failure;
use crate::terminal::output::remark;

pub(super) fn open(
    name: &str,
    path: &Path,
    stated: &SqlInput,
    csv: &CsvArgs,
    query: Option<&str>,
) -> Result<OpenInput, QueryError> {
    let unreadable = |why: String| QueryError::failed(format!("can't read {}: {why}", path.display()));
    if stated.is_table == Some(true) {
        let why = "a file has no keys, so it can't be read as a table: keep the last row of each id with \
                   DISTINCT ON (id) and ORDER BY id, _offset DESC";
        return Err(unreadable(why.to_owned()));
    }
    let (file, head) = open_with_head(path).map_err(|error| unreadable(error.to_string()))?;
    if head.iter().take(64).any(|byte| *byte == 0) {
        return Err(unreadable("it is not text: unpack it, or save it as CSV or JSON in UTF-8".to_owned()));
    }
    let declared = stated_columns(name, stated)?;
    let mut notes = Vec::new();
    let is_json = match head.trim_ascii_start().first() {
        Some(b'{' | b'[') => !has_csv_extension(path),
        Some(_) => path.extension().is_some_and(|found| found.to_string_lossy().contains("json")),
        None => true,
    };
    let layout = (!is_json).then(|| Layout::of(&head, csv, declared.as_ref(), &mut notes));
    let layout = layout.transpose().map_err(unreadable)?;
    let framing = Framing::of(&head, OneLineArray::Split, head.len() < HEAD_BYTES as usize);
    let has_lines = !is_json || matches!(framing, Some(Framing::Lines | Framing::JsonLines));
    let start = || {
        let mut file = file.try_clone()?;
        file.rewind()?;
        let format = if is_json { Format::Detected(OneLineArray::Split) } else { Format::Csv };
        let lines = Lines { chunks: lines_of(path.to_owned(), Box::new(file), None, format), next: 1 };
        Ok(FileSource {
            path: path.to_owned(),
            has_lines,
            lines,
            layout: layout.clone(),
            columns: Columns::default(),
        })
    };
    let start = || start().map_err(|error: io::Error| unreadable(error.to_string()));
    let is_inferred = declared.is_none();
    let inference = match declared {
        Some(_) => Inference::default(),
        None => start()?.infer(query, &mut notes).map_err(QueryError::failed)?,
    };
    let columns = declared.unwrap_or_else(|| inference.columns());
    Ok(OpenInput {
        name: name.to_owned(),
        source: Box::new(FileSource { columns: columns.clone(), ..start()? }),
        input: Input {
            columns,
            kind: stated_kind(stated).unwrap_or_default(),
            time: stated.time.clone(),
            lags: None,
        },
        is_inferred,
        interpreted: inference.interpreted(),
        notes: notes.iter().map(|note| format!("{}: {note}", path.display())).collect(),
    })
}

/// Also returns the beginning of the text. A pipe is copied to a file without a name, so that it can be read again.
fn open_with_head(path: &Path) -> io::Result<(File, Vec<u8>)> {
    let copy = |pipe: &mut dyn io::Read| {
        let mut file = tempfile::tempfile()?;
        io::copy(pipe, &mut file)?;
        file.rewind().map(|()| file)
    };
    let mut file = if path.as_os_str() == "-" { copy(&mut io::stdin())? } else { File::open(path)? };
    if !file.metadata()?.is_file() {
        file = copy(&mut file)?;
    }
    let mut head = Vec::new();
    Utf8Reader::new(&file).take(HEAD_BYTES.into()).read_to_end(&mut head)?;
    Ok((file, head))
}

struct Lines {
    chunks: LineSource,
    next: i64,
}

impl Lines {
    /// Visits the lines of the next chunk that are not blank, with their numbers. Returns false at the end.
    fn visit(&mut self, mut visit: impl FnMut(i64, &[u8])) -> Result<bool, Failure> {
        let Ok(chunk) = self.chunks.recv() else { return Ok(false) };
        for line in chunk?.lines() {
            // Files that were joined have several byte order marks, and DOS ends a file with Ctrl-Z.
            let text = line.value.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line.value);
            if !matches!(text.trim_ascii(), b"" | b"\x1a") {
                visit(self.next, text);
            }
            self.next += text.split(|byte| *byte == b'\n').count() as i64;
        }
        Ok(true)
    }
}

struct FileSource {
    path: PathBuf,
    /// False for an array, and for JSON values that span lines.
    has_lines: bool,
    lines: Lines,
    /// None for JSON.
    layout: Option<Layout>,
    columns: Columns,
}

impl FileSource {
    fn unit(&self) -> &'static str {
        if self.has_lines { "line" } else { "record" }
    }

    /// Ignores the rows that can't be read. The query reports them.
    fn infer(mut self, query: Option<&str>, notes: &mut Vec<String>) -> Result<Inference, Failure> {
        let is_named = |column: &str| query.is_none_or(|query| mentions(query, column));
        let unit = self.unit();
        let Some(mut layout) = self.layout else {
            let mut inference = Inference::default();
            let mut add = |number, line: &[u8]| {
                inference.line = number;
                inference.add_json(None, line);
            };
            while self.lines.visit(&mut add)? {}
            let all = inference.text_notes(|number| format!("{unit} {number}"));
            notes.extend(all.filter(|(column, _)| is_named(column)).map(|(_, note)| note));
            return Ok(inference);
        };
        let mut survey = Survey::new(&layout.names, layout.spelling.clone());
        let mut add = |number, line: &[u8]| {
            if let Ok(Some(row)) = layout.row(number, line) {
                survey.add(number, row);
            }
        };
        while self.lines.visit(&mut add)? {}
        Ok(survey.finish(is_named, notes))
    }
}

impl Source for FileSource {
    fn partitions(&self) -> i32 {
        1
    }

    fn read(&mut self) -> Result<Option<Chunk>, QueryError> {
        let mut chunk = Chunk::default();
        let has_read = self.lines.visit(|number, line| {
            let json = match &mut self.layout {
                Some(layout) => layout.json(number, line, &self.columns.columns),
                None => json_object(line).map(Some),
            };
            match json {
                Ok(None) => {}
                Ok(value) => chunk.records.push((number, TrialRecord { value, ..TrialRecord::default() })),
                Err(why) => chunk.unreadable.push((number, why)),
            }
        });
        if has_read.map_err(QueryError::failed)? {
            return Ok(Some(chunk));
        }
        if let Some(Layout { empty_rows: count @ 1.., .. }) = self.layout.take() {
            remark(format_args!(
                "note: {}: left out {count} row(s) with only empty fields",
                self.path.display()
            ));
        }
        Ok(None)
    }

    fn place(&self, _: i32, offset: i64) -> String {
        format!("{}, {} {offset}", self.path.display(), self.unit())
    }
}

/// A query reads only the fields that it needs, and might count a damaged line.
fn json_object(line: &[u8]) -> Result<Vec<u8>, String> {
    let text = str::from_utf8(line).map_err(|_| "it is not UTF-8: save the file as UTF-8")?;
    match serde_json::from_str::<IgnoredAny>(text) {
        Ok(_) if text.trim_start().starts_with('{') => Ok(line.to_vec()),
        Ok(_) => Err("it is not a JSON object".to_owned()),
        Err(error) => Err(format!("it is not valid JSON at character {}", error.column())),
    }
}
