//! Reads the records of one file, from its mark on. The lines before the mark are read again without being sent, which
//! finds their number and the header line.

use std::rc::Rc;

use line_records::{Line, Lines, Options, Records, Trail};
use millstream_csv::OneLineArray;
use millstream_sdk::prelude::*;
use millstream_sdk::run::directory::Reader;

use crate::content::{CHUNK_BYTES, Content, Encoding, Failure, Raw, count_progress};
use crate::mark::{Head, Mark};

/// About the bytes that a record takes beside its value, its file's name and the header line.
const RECORD_BYTES: usize = 100;

/// The part of a file that is sent.
#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) mark: Option<Mark>,
    /// The same place for a quick comparison.
    pub(crate) edge_mark: Option<Mark>,
    /// True if the mark is in the bytes of a gzip file, at the end that they had. Otherwise it is in the text.
    pub(crate) is_packed: bool,
    /// The state at the mark of a large plain file, so that it is not read from its beginning each time it grows.
    parsed: Option<Box<Parsed>>,
}

#[derive(Clone)]
struct Parsed {
    lines: Lines,
    records: Records,
    /// The number of the next line.
    number: u64,
}

pub(crate) struct Reading {
    reader: Rc<Reader>,
    size: u64,
    follow: bool,
    content: Content,
    head: Head,
    parsed: Parsed,
    chunk: Vec<u8>,
    /// The bytes of the chunk that the lines have got.
    taken: usize,
    /// The end of these bytes.
    read: Trail,
    line_start: Trail,
    /// The text up to this offset was sent before.
    sent: u64,
    /// The mark at that offset, if it is in the text.
    expected: Option<Mark>,
    /// True if the last line has ended without a line break, which may come next.
    lacks_line_break: bool,
}

impl Progress {
    pub(crate) fn at(head: &Head, trail: &Trail, is_packed: bool) -> Self {
        Self { mark: Some(head.mark(trail)), edge_mark: Some(head.edge_mark(trail)), is_packed, parsed: None }
    }
}

impl Reading {
    /// Opens the first `size` bytes of a file. Returns `None` if it needs more bytes before it can be split.
    pub(crate) fn open(
        reader: Rc<Reader>,
        size: u64,
        options: Options,
        one_line: OneLineArray,
        has_ended: bool,
        from: &mut Progress,
    ) -> Result<Option<Self>, Failure> {
        let mut sent = from.mark.map_or(0, |mark| mark.offset);
        let mut read = Trail::default();
        let mut line_start = Trail::default();
        let (content, head, parsed, chunk) = if let Some(parsed) = from.parsed.take() {
            let raw = Raw::new(&reader)?;
            let start = Trail { checksum: from.mark.map_or(0, |mark| mark.hash), ..raw.edge(sent)? };
            if Some(raw.head.edge_mark(&start)) != from.edge_mark {
                return Err(Failure::Moved);
            }
            read.move_to(&start);
            line_start.move_to(&start);
            (Content::plain(&reader, start, size), raw.head, *parsed, Vec::new())
        } else {
            if from.is_packed {
                // More members were appended to a gzip file.
                let mut end = Trail::default();
                Content::open(&reader, sent)?.skip(&mut end, u64::MAX)?;
                sent = end.offset;
            }
            let mut content = Content::open(&reader, size)?;
            let chunk = content.read(CHUNK_BYTES)?;
            count_progress(chunk.len())?;
            let mut parsed = Parsed {
                lines: Lines::new(options.max_line_bytes, false),
                records: Records::new(options),
                number: 0,
            };
            let has_ended = has_ended || content.encoding == Encoding::Gzip;
            if !parsed.records.read_framing(&chunk, one_line, has_ended, &mut parsed.lines) {
                return Ok(None);
            }
            parsed.records.read_head(&chunk, &mut parsed.lines).map_err(unreadable)?;
            (content, Head::new(&chunk), parsed, chunk)
        };
        let follow = options.follow;
        let lacks_line_break = false;
        Ok(Some(Self {
            reader,
            size,
            follow,
            content,
            head,
            parsed,
            chunk,
            taken: 0,
            read,
            line_start,
            sent,
            expected: from.mark.filter(|_| !from.is_packed),
            lacks_line_break,
        }))
    }

    /// Returns the next record, with about its size. A last line without a line break counts if the file `has_ended`.
    pub(crate) fn next_record(
        &mut self,
        path: &str,
        has_ended: bool,
    ) -> Result<Option<(Outgoing, usize)>, Failure> {
        while let Some((line, has_line_break)) = self.next_line(path, has_ended)? {
            let is_line_break = std::mem::replace(&mut self.lacks_line_break, !has_line_break);
            let is_blank = (is_line_break || self.parsed.lines.are_json_values()) && line.text.is_empty();
            let record = if is_blank { None } else { self.record(path, line)? };
            self.line_start.move_to(&self.read);
            if record.is_some() {
                return Ok(record);
            }
        }
        Ok(None)
    }

    fn record(&mut self, path: &str, line: Line) -> Result<Option<(Outgoing, usize)>, Failure> {
        let Parsed { records, number, .. } = &mut self.parsed;
        *number += 1;
        let accepted = records.accept(*number - 1, line).map_err(unreadable)?;
        let Some(line) = accepted.filter(|_| self.read.offset > self.sent) else { return Ok(None) };
        let bytes = line.text.len() + path.len() + records.header_bytes() + RECORD_BYTES;
        let record = records.record(path, *number - 1, line).map_err(Failure::Host)?;
        Ok(record.map(|record| (record.header("file", path), bytes)))
    }

    /// Returns the next line, and true if it has a line break.
    fn next_line(&mut self, path: &str, has_ended: bool) -> Result<Option<(Line, bool)>, Failure> {
        loop {
            let mut bytes = &self.chunk[self.taken..];
            // A last line may have been sent without its line break, but a JSON value ends only where it is closed.
            let is_sent = self.line_start.offset < self.sent && !self.parsed.lines.are_json_values();
            if is_sent {
                let left = usize::try_from(self.sent - self.read.offset).unwrap_or(usize::MAX);
                bytes = &bytes[..bytes.len().min(left)];
            }
            let (line, taken) = self.parsed.lines.take_one(bytes).map_err(unreadable)?;
            self.read.advance(&bytes[..taken]);
            self.taken += taken;
            if self
                .expected
                .is_some_and(|mark| mark.offset == self.read.offset && mark.hash != self.read.checksum)
            {
                return Err(Failure::Moved);
            }
            if let Some(line) = line {
                return Ok(Some((line, true)));
            }
            let mut is_at_end = is_sent && self.read.offset == self.sent;
            if !is_at_end && !self.parsed.lines.has_stray_quote(false) {
                self.chunk = self.content.read(CHUNK_BYTES)?;
                self.taken = 0;
                count_progress(self.chunk.len())?;
                if !self.chunk.is_empty() {
                    continue;
                }
                is_at_end = has_ended || self.content.encoding == Encoding::Gzip;
                if is_at_end {
                    self.parsed.lines.check_end().map_err(unreadable)?;
                }
                if !is_at_end || self.parsed.lines.pending_bytes() == 0 {
                    return Ok(None);
                }
            }
            if !self.parsed.lines.has_stray_quote(is_at_end) {
                return Ok(Some((self.parsed.lines.end(), false)));
            }
            if !is_sent {
                let number = self.parsed.number;
                log::warn(format!(
                    "{path}: line {number}: a quote is not closed, so it is read as an ordinary character"
                ));
            }
            self.read_line_again()?;
        }
    }

    /// Goes back to the beginning of a line whose quote is never closed.
    fn read_line_again(&mut self) -> Result<(), Failure> {
        self.parsed.lines.ignore_quotes();
        self.chunk.clear();
        self.taken = 0;
        self.read.move_to(&self.line_start);
        let mut start = Trail::default();
        if self.content.encoding == Encoding::Plain {
            start.move_to(&self.line_start);
            self.content = Content::plain(&self.reader, start, self.size);
            return Ok(());
        }
        self.content = Content::open(&self.reader, self.size)?;
        self.content.skip(&mut start, self.line_start.offset)
    }

    /// Moves the mark behind the records that were returned.
    pub(crate) fn note(&self, progress: &mut Progress) {
        if self.line_start.offset > self.sent {
            *progress = Progress::at(&self.head, &self.line_start, false);
        }
    }

    /// Called after the last record. Returns false if a line without a line break is left.
    pub(crate) fn finish(mut self, progress: &mut Progress) -> Result<bool, Failure> {
        let is_complete = self.parsed.lines.pending_bytes() == 0 && self.parsed.lines.check_end().is_ok();
        match self.content.encoding {
            // This mark is found without unpacking the file.
            Encoding::Gzip => {
                let raw = Raw::new(&self.reader)?;
                let end = raw.scan(Trail::default(), self.size)?;
                *progress = Progress::at(&raw.head, &end, true);
            }
            Encoding::Plain
                if self.follow
                    && self.line_start.offset >= self.sent.max(CHUNK_BYTES as u64)
                    && (is_complete || !self.parsed.lines.are_json_values())
                    && !self.lacks_line_break =>
            {
                self.parsed.lines.end();
                progress.parsed = Some(Box::new(self.parsed));
            }
            Encoding::Plain | Encoding::Utf16 => {}
        }
        Ok(is_complete)
    }
}

fn unreadable(error: Error) -> Failure {
    Failure::Damaged(error.reason().to_owned())
}
