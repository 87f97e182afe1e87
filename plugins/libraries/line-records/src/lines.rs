//! Joins the pieces in which a file is read into lines. In a JSON array, each element counts as a line.

use millstream_csv::{JsonError, JsonValues, Quote};
use millstream_sdk::{Error, Result};

/// A line without its line break.
#[derive(Debug, PartialEq, Eq)]
pub struct Line {
    pub text: Vec<u8>,
    /// The line's length in the file, if only its beginning was kept.
    pub cut_from: Option<u64>,
}

/// The line whose end was not read yet.
#[derive(Clone, Debug, Default)]
pub struct Lines {
    bytes_max: usize,
    /// If true, a line break in double quotes is part of the line.
    pub(crate) quotes: bool,
    /// If true, a carriage return ends a line, too.
    pub(crate) at_returns: bool,
    /// Set if the file is split into JSON values.
    pub(crate) json: Option<JsonValues>,
    /// The beginning of the line. It has up to one byte more than the limit, which shows that the line is too long.
    text: Vec<u8>,
    bytes: u64,
    /// The state after the last byte. `None` in a line with a quote that is never closed.
    quote: Option<Quote>,
}

impl Lines {
    pub fn new(bytes_max: usize, quotes: bool) -> Self {
        Self { bytes_max, quotes, quote: Some(Quote::Start), ..Self::default() }
    }

    /// Returns the number of bytes of the line that has not ended.
    pub fn pending_bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns true if a quote was probably never closed: it is open, and the line is too long or the file ends.
    pub fn has_stray_quote(&self, is_at_end: bool) -> bool {
        self.quote == Some(Quote::Inside) && (is_at_end || self.text.len() > self.bytes_max)
    }

    /// Drops the line. The caller reads it again from its beginning, with its quotes as ordinary characters.
    pub fn ignore_quotes(&mut self) {
        self.end();
        self.quote = None;
    }

    /// Adds bytes that were read, and returns the lines that end in them.
    pub fn take(&mut self, mut read: &[u8]) -> Result<Vec<Line>> {
        let mut lines = Vec::new();
        while let (Some(line), taken) = self.take_one(read)? {
            lines.push(line);
            read = &read[taken..];
        }
        Ok(lines)
    }

    /// Adds bytes up to the end of a line. Returns the line if it ends in them, and the number of bytes that were added.
    pub fn take_one(&mut self, read: &[u8]) -> Result<(Option<Line>, usize)> {
        if let Some(json) = &mut self.json {
            let end = json.take(read, &mut self.text, self.bytes_max + 1).map_err(invalid)?;
            let taken = end.unwrap_or(read.len());
            self.bytes += taken as u64;
            return Ok((end.map(|_| self.end()), taken));
        }
        let end = self.find_end(read);
        self.keep(&read[..end.unwrap_or(read.len())]);
        Ok(end.map_or((None, read.len()), |end| (Some(self.end()), end + 1)))
    }

    /// Returns true if the lines are JSON values. An empty one then stands for the bytes after the last value.
    pub fn are_json_values(&self) -> bool {
        self.json.is_some()
    }

    /// Returns an error if the file can't end here.
    pub fn check_end(&self) -> Result<()> {
        self.json.as_ref().map_or(Ok(()), JsonValues::check_end).map_err(invalid)
    }

    /// Ends the line here, and returns it.
    pub fn end(&mut self) -> Line {
        let Self { bytes_max, quotes, at_returns, json, bytes, .. } = *self;
        let mut text = std::mem::take(&mut self.text);
        *self = Self { at_returns, json, ..Self::new(bytes_max, quotes) };
        let is_whole = text.len() as u64 == bytes;
        if is_whole && text.last() == Some(&b'\r') {
            text.pop();
        }
        if text.len() <= bytes_max {
            return Line { text, cut_from: None };
        }
        // Don't cut inside of a character.
        let is_inside = |end: &usize| text[*end] & 0xc0 == 0x80;
        let end = (bytes_max.saturating_sub(3)..=bytes_max).rev().find(|end| !is_inside(end));
        text.truncate(end.unwrap_or(bytes_max));
        Line { text, cut_from: Some(bytes) }
    }

    fn keep(&mut self, part: &[u8]) {
        let room = (self.bytes_max + 1).saturating_sub(self.text.len());
        self.text.extend_from_slice(&part[..part.len().min(room)]);
        self.bytes += part.len() as u64;
    }

    fn find_end(&mut self, read: &[u8]) -> Option<usize> {
        let at_returns = self.at_returns;
        let is_end = |byte: u8| byte == b'\n' || (at_returns && byte == b'\r');
        let Some(quote) = self.quote.as_mut().filter(|_| self.quotes) else {
            return read.iter().position(|&byte| is_end(byte));
        };
        read.iter().position(|&byte| {
            *quote = quote.after(byte);
            is_end(byte) && *quote != Quote::Inside
        })
    }
}

fn invalid(error: JsonError) -> Error {
    Error::stop(format!("{error} (`json: false` sends lines as they are)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the lines of a text, for any size of the pieces in which it is read.
    #[track_caller]
    fn check(lines: &Lines, text: &str, expect: &[(&str, Option<u64>)]) {
        for step in 1..=text.len() {
            let mut lines = Lines::new(lines.bytes_max, lines.quotes);
            let mut found: Vec<Line> =
                text.as_bytes().chunks(step).flat_map(|read| lines.take(read).unwrap()).collect();
            if lines.pending_bytes() > 0 {
                found.push(lines.end());
            }
            let found: Vec<_> =
                found.iter().map(|line| (str::from_utf8(&line.text).unwrap(), line.cut_from)).collect();
            assert_eq!(found, expect, "in pieces of {step}");
        }
    }

    #[test]
    fn lines_end_at_line_feeds_and_are_cut_between_characters() {
        let lines = Lines::new(4, false);
        check(
            &lines,
            "a\r\n\nbcde\r\n\"x\ny",
            &[("a", None), ("", None), ("bcde", None), ("\"x", None), ("y", None)],
        );
        check(&lines, "abcdef\nabcé\n", &[("abcd", Some(6)), ("abc", Some(5))]);
    }

    #[test]
    fn a_line_break_in_quotes_does_not_end_the_line() {
        let text = "1,\"two\r\nlines\"\n2,\"a \"\"b\"\"\n\"\n3,5\" pipe\n\"\",4\n";
        let expect =
            ["1,\"two\r\nlines\"", "2,\"a \"\"b\"\"\n\"", "3,5\" pipe", "\"\",4"].map(|line| (line, None));
        check(&Lines::new(100, true), text, &expect);
    }

    #[test]
    fn a_quote_that_is_never_closed_is_a_character() {
        let mut lines = Lines::new(8, true);
        assert_eq!(lines.take(b"\"a\nb\nc").unwrap(), []);
        assert!(lines.has_stray_quote(true) && !lines.has_stray_quote(false));
        assert_eq!(lines.take(b"\nd\ne").unwrap(), []);
        assert!(lines.has_stray_quote(false));
        lines.ignore_quotes();
        let found = lines.take(b"\"a\n\"b\nc\"\n").unwrap();
        assert_eq!(
            found.iter().map(|line| line.text.as_slice()).collect::<Vec<_>>(),
            [&b"\"a"[..], b"\"b\nc\""]
        );
    }
}
