//! Reads lines of a file or of stdin in chunks, in a thread of its own.

mod csv;
mod splitter;

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver};
use std::thread;

use millstream_csv::{ArraySize, ELEMENT, Framing, HEADER, OneLineArray, TITLE};

pub(crate) use self::csv::has_extension as has_csv_extension;
use self::csv::{Row, Rows};
use self::splitter::Splitter;
use crate::input::escapes::unescape;
use crate::input::text::Utf8Reader;
use crate::terminal::failure::Failure;

/// Bytes read at once.
const READ_BYTES: usize = 256 * 1024;
/// Most chunks that wait to be sent. The reader pauses when there are more.
const CHUNKS_WAITING_MAX: usize = 4;

/// The way in which the input is divided into records.
#[derive(Clone, Copy)]
pub(crate) enum Format {
    Csv,
    Stated(Framing),
    /// The beginning of the input decides whether it is JSON.
    Detected(OneLineArray),
}

impl Format {
    /// Combines the user's settings. A line with a key is never split as JSON, and a blank line among such lines is no record.
    pub(crate) fn new(is_csv: bool, is_json: Option<bool>, has_keys: bool, one_line: OneLineArray) -> Self {
        match is_json {
            _ if is_csv => Self::Csv,
            Some(true) | None if has_keys => Self::Stated(Framing::JsonLines),
            Some(is_json) => Self::Stated(Framing::stated(is_json)),
            None => Self::Detected(one_line),
        }
    }
}

/// One or more whole lines.
pub(crate) struct Chunk {
    bytes: Vec<u8>,
    /// Only set for a CSV file. Otherwise each line feed ends a line.
    rows: Option<Vec<Row>>,
    key_separator: Option<Vec<u8>>,
    skips_blank: bool,
    /// Set for an array that was the only line: the marks of its elements, if this chunk has them all.
    marks: Option<Vec<String>>,
}

/// One line, without its line end.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Line<'a> {
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: &'a [u8],
    /// The header line of a CSV file, without a key.
    pub(crate) header: Option<&'a [u8]>,
    /// True above the header line.
    pub(crate) is_title: bool,
    /// True for a blank line that is no record. It counts in the numbers of lines.
    pub(crate) is_skipped: bool,
    /// Set for an element of an array that was the only line.
    mark: Option<&'a [u8]>,
}

impl<'a> Line<'a> {
    /// Returns the headers of the line's record.
    pub(crate) fn headers(&self) -> impl Iterator<Item = (&'static str, &'a [u8])> + Clone + use<'a> {
        let title = self.is_title.then_some((TITLE, &b""[..]));
        let element = self.mark.map(|mark| (ELEMENT, mark));
        self.header.map(|header| (HEADER, header)).into_iter().chain(title).chain(element)
    }
}

impl Chunk {
    pub(crate) fn lines(&self) -> impl Iterator<Item = Line<'_>> {
        let rows = self.rows.iter().flatten().map(|row| Line {
            header: row.header.as_deref().map(|header| self.split(header).value),
            is_title: row.is_title,
            ..self.split(&self.bytes[row.place.clone()])
        });
        let mut rest: &[u8] = if self.rows.is_some() { &[] } else { &self.bytes };
        let mut marks = self.marks.as_ref().map(|marks| marks.iter().map(String::as_bytes));
        rows.chain(std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let (line, after) = match rest.iter().position(|&byte| byte == b'\n') {
                Some(end) => (&rest[..end], &rest[end + 1..]),
                None => (rest, &rest[rest.len()..]),
            };
            rest = after;
            let line = self.split(line.strip_suffix(b"\r").unwrap_or(line));
            let is_skipped = self.skips_blank && line.key.is_none() && line.value.trim_ascii().is_empty();
            let mark = marks.as_mut().map(|marks| marks.next().unwrap_or_default());
            Some(Line { is_skipped, mark, ..line })
        }))
    }

    fn split<'a>(&self, line: &'a [u8]) -> Line<'a> {
        let whole = Line { value: line, ..Line::default() };
        let Some(separator) = &self.key_separator else { return whole };
        match line.windows(separator.len()).position(|window| window == separator) {
            Some(at) => Line { key: Some(&line[..at]), value: &line[at + separator.len()..], ..whole },
            None => whole,
        }
    }
}

/// The chunks of an input. It is disconnected after the last one.
pub(crate) type LineSource = Receiver<Result<Chunk, Failure>>;

pub(crate) fn read_lines(
    file: Option<&Path>,
    key_separator: Option<&str>,
    format: Format,
) -> Result<LineSource, Failure> {
    if key_separator == Some("") {
        return Err(Failure::usage("--key-separator must not be empty"));
    }
    let key_separator = key_separator.map(|text| unescape(text).into_bytes());
    let (path, source): (PathBuf, Box<dyn Read + Send>) = match file {
        None => ("stdin".into(), Box::new(io::stdin())),
        Some(path) => (path.into(), Box::new(File::open(path).map_err(Failure::reading(path))?)),
    };
    Ok(lines_of(path, source, key_separator, format))
}

/// Does the same with an open input, which errors call `path`.
pub(crate) fn lines_of(
    path: PathBuf,
    source: Box<dyn Read + Send>,
    key_separator: Option<Vec<u8>>,
    format: Format,
) -> LineSource {
    let (sender, chunks) = mpsc::sync_channel(CHUNKS_WAITING_MAX);
    // The thread is not joined, because a read from a terminal ends only with the process.
    thread::spawn(move || {
        let outcome = read_chunks(&mut Utf8Reader::new(source), format, |chunk| {
            let chunk = Chunk { key_separator: key_separator.clone(), ..chunk };
            sender.send(Ok(chunk)).is_ok()
        });
        if let Err(source) = outcome {
            // If this fails, the receiver is gone and needs no error.
            let _ = sender.send(Err(Failure::Input { path, source }));
        }
    });
    chunks
}

/// Calls `deliver` with whole lines until the source ends or `deliver` returns false.
fn read_chunks(
    source: &mut dyn Read,
    format: Format,
    mut deliver: impl FnMut(Chunk) -> bool,
) -> io::Result<()> {
    // `pending` has the beginning of a line whose end is not read yet.
    let (mut splitter, mut pending) = match format {
        Format::Csv => Rows::start(source).map(|(rows, head)| (Splitter::Table(rows), head))?,
        Format::Stated(framing) => (Splitter::new(framing), Vec::new()),
        Format::Detected(one_line) => (Splitter::Undecided(one_line), Vec::new()),
    };
    loop {
        let kept = pending.len();
        pending.resize(kept + READ_BYTES.max(kept), 0);
        let read = match source.read(&mut pending[kept..]) {
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                pending.truncate(kept);
                continue;
            }
            Err(error) => return Err(error),
        };
        pending.truncate(kept + read);
        let array = if matches!(splitter, Splitter::Undecided(_)) { ArraySize::of(&pending) } else { None };
        let (bytes, rows) = splitter.split(&mut pending, kept, read == 0);
        let skips_blank = matches!(splitter, Splitter::Lines { skips_blank: true } | Splitter::Returns);
        let is_lone_array = matches!(splitter, Splitter::Json { is_lone_array: true, .. });
        let marks_of = |array: ArraySize| (0..array.elements).map(|index| array.mark(index)).collect();
        let marks = is_lone_array.then(|| array.map(marks_of).unwrap_or_default());
        if !bytes.is_empty() && !deliver(Chunk { bytes, rows, key_separator: None, skips_blank, marks }) {
            return Ok(());
        }
        splitter.check(&pending)?;
        if read == 0 {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read};

    use super::{Chunk, Format, Line, OneLineArray, read_chunks, read_lines};

    const DETECTED: Format = Format::Detected(OneLineArray::SplitIfObjects);

    /// Returns at most `step` bytes for each read.
    struct Trickle<'a> {
        rest: &'a [u8],
        step: usize,
    }

    impl Read for Trickle<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let length = self.step.min(self.rest.len()).min(buffer.len());
            let (now, later) = self.rest.split_at(length);
            buffer[..length].copy_from_slice(now);
            self.rest = later;
            Ok(length)
        }
    }

    fn lines_read(text: &[u8], step: usize, separator: Option<&str>) -> Vec<(Option<Vec<u8>>, Vec<u8>)> {
        let mut lines = Vec::new();
        read_chunks(&mut Trickle { rest: text, step }, DETECTED, |chunk| {
            let chunk = Chunk { key_separator: separator.map(|text| text.as_bytes().to_vec()), ..chunk };
            lines.extend(
                chunk
                    .lines()
                    .filter(|line| !line.is_skipped)
                    .map(|line| (line.key.map(<[u8]>::to_vec), line.value.to_vec())),
            );
            true
        })
        .unwrap();
        lines
    }

    #[test]
    fn lines_do_not_depend_on_the_size_of_reads() {
        let text = b"one\ntwo\r\n\nlast without end";
        let expected: Vec<_> =
            [&b"one"[..], b"two", b"", b"last without end"].map(|value| (None, value.to_vec())).into();
        for step in 1..=text.len() {
            assert_eq!(lines_read(text, step, None), expected, "in reads of {step}");
        }
    }

    #[test]
    fn json_gives_the_same_records_in_each_layout() {
        let expected = [br#"{"a":1}"#, br#"{"a":2}"#].map(|value| (None, value.to_vec()));
        for text in [
            "{\"a\":1}\r{\"a\":2}\r\r",
            "\n{\"a\":1}\r\n \r\n{\"a\":2}\n\n",
            "[{\"a\": 1}, {\"a\": 2}]\n",
            "{\n \"a\": 1\n}\n{\"a\": 2}",
        ] {
            for step in 1..=text.len() {
                assert_eq!(lines_read(text.as_bytes(), step, None), expected, "{text:?} in reads of {step}");
            }
        }
    }

    /// Returns each row as `HEADER|ROW`, and each title as `HEADER#TITLE`.
    fn rows_read(text: &str, step: usize) -> Vec<String> {
        let mut found = Vec::new();
        read_chunks(&mut Trickle { rest: text.as_bytes(), step }, Format::Csv, |chunk| {
            for Line { value, header, is_title, .. } in chunk.lines() {
                let sign: &[u8] = if is_title { b"#" } else { b"|" };
                found.push(String::from_utf8([header.unwrap_or_default(), sign, value].concat()).unwrap());
            }
            true
        })
        .unwrap();
        found
    }

    #[test]
    fn rows_of_a_csv_file_stay_whole_and_have_its_header_line() {
        let text = "Notes\r\nid,note\r\n1,\"two\r\nlines\"\r\nnote,id\r\n\"open,2\r\nx,3";
        let expect = [
            "id,note#Notes",
            "id,note|id,note",
            "id,note|1,\"two\r\nlines\"",
            "note,id|note,id",
            "note,id|\"open,2",
            "note,id|x,3",
        ];
        assert_eq!(rows_read(text, 3), expect);
        assert_eq!(rows_read("1,2\r3,4\r", 3), ["|1,2", "|3,4"]);
        let long = rows_read(&format!("a,b\n{}", "1,\"x\ny\"\n".repeat(50_000)), 10_007);
        assert_eq!(long[1..], vec!["a,b|1,\"x\ny\""; 50_000]);
    }

    #[test]
    fn the_first_separator_splits_key_from_value() {
        let chunk = Chunk {
            marks: None,
            bytes: b"a::b::c\nplain\n::x\n".to_vec(),
            rows: None,
            skips_blank: false,
            key_separator: Some(b"::".to_vec()),
        };
        let lines: Vec<_> = chunk.lines().collect();
        let line =
            |key, value| Line { key, value, mark: None, header: None, is_title: false, is_skipped: false };
        assert_eq!(lines, [line(Some(&b"a"[..]), &b"b::c"[..]), line(None, b"plain"), line(Some(b""), b"x")]);
    }

    /// Symptom: the keys of a file with a tab after each key were lost. Cause: the separator `\\t` was a backslash and
    /// a t. Fix: the same escape sequences as in `consume --format`.
    #[test]
    fn utf16_files_are_read_with_their_keys() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text: Vec<u8> = "\u{feff}a\t1\r\nb\t2\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(file.path(), text).unwrap();
        let source = read_lines(Some(file.path()), Some("\\t"), DETECTED).unwrap();
        let mut lines = Vec::new();
        while let Ok(chunk) = source.recv() {
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
            lines.extend(chunk.unwrap().lines().map(|line| (line.key.map(text), text(line.value))));
        }
        assert_eq!(
            lines,
            [("a", "1"), ("b", "2")].map(|(key, value)| (Some(key.to_owned()), value.to_owned()))
        );
    }

    #[test]
    fn reading_ends_when_the_receiver_is_gone() {
        let mut taken = 0;
        read_chunks(&mut io::repeat(b'\n'), DETECTED, |_| {
            taken += 1;
            taken < 3
        })
        .unwrap();
        assert_eq!(taken, 3);
    }
}
