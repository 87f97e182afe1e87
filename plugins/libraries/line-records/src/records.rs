//! Turns lines into records: leaves out those that are not data, and adds the header line of a table to the others.

use millstream_csv::{
    ArraySize, ELEMENT, FIRST, Framing, HEADER, Head, Header, JsonValues, OneLineArray, TITLE,
};
use millstream_sdk::prelude::*;
use serde::Deserialize;

use crate::lines::{Line, Lines};

/// The largest valid `max_line_bytes`. A plugin keeps one line in memory.
const MAX_LINE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The longest header line that a saved position has room for.
const SAVED_HEADER_BYTES_MAX: usize = 60 * 1024;

/// The keys of a plugin's `config:` that concern lines.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    pub follow: bool,
    pub skip_lines: u64,
    pub header: Option<bool>,
    pub json: Option<bool>,
    pub keep_array: bool,
    pub quotes: Option<bool>,
    pub max_line_bytes: usize,
    pub long_lines: LongLines,
}

/// The handling of a line that is longer than `max_line_bytes`.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub enum LongLines {
    /// The source stops before it.
    #[default]
    Stop,
    /// Its beginning is sent, with the header `cut-from-bytes`.
    Cut,
    /// It is counted, and not sent.
    Reject,
}

/// The state of one file.
#[derive(Clone, Debug, Default)]
pub struct Records {
    options: Options,
    /// `None` until the file has enough bytes to tell.
    framing: Option<Framing>,
    /// Set for a [`Framing::LoneArray`] that ends in the file's first bytes.
    array: Option<ArraySize>,
    /// The line with the names of the columns.
    header: Option<Header>,
    /// The number of that line, or of the first such line.
    header_line: u64,
    /// True if a later line has replaced it, as where two files were joined.
    is_header_replaced: bool,
    /// The number of the line that gets the header [`FIRST`].
    first_line: Option<u64>,
}

impl Options {
    pub fn check(&self) -> Result<()> {
        if (1..=MAX_LINE_BYTES_MAX).contains(&self.max_line_bytes) {
            return Ok(());
        }
        let found = self.max_line_bytes;
        Err(Error::stop(format!("`max_line_bytes` is {found}: use 1 to {MAX_LINE_BYTES_MAX}")))
    }
}

impl Records {
    pub fn new(options: Options) -> Self {
        Self { options, ..Self::default() }
    }

    /// Returns the bytes that the header line adds to each record.
    pub fn header_bytes(&self) -> usize {
        self.header.as_ref().map_or(0, |header| header.text().len())
    }

    /// Returns the header line, if it is not the one at the beginning of the file.
    pub fn replaced_header(&self) -> Option<&[u8]> {
        self.header.as_ref().filter(|_| self.is_header_replaced).map(Header::text)
    }

    /// Continues with a header line that [`replaced_header`](Self::replaced_header) has returned.
    pub fn replace_header(&mut self, text: &[u8]) {
        if self.options.header != Some(false) {
            self.header = Some(Header::new(text.to_vec()));
            self.is_header_replaced = true;
        }
    }

    /// Finds out from the beginning of the file whether it is JSON. Returns false if more bytes are needed for that, and
    /// no line may be taken yet.
    pub fn read_framing(
        &mut self,
        bytes: &[u8],
        one_line: OneLineArray,
        has_ended: bool,
        lines: &mut Lines,
    ) -> bool {
        if self.framing.is_some() {
            return true;
        }
        let one_line = if self.options.keep_array { OneLineArray::Keep } else { one_line };
        self.framing = match self.options {
            Options { json: Some(is_json), .. } => Some(Framing::stated(is_json)),
            Options { header: Some(true), .. } => Some(Framing::Lines),
            Options { skip_lines: 0, .. } => Framing::of(bytes, one_line, has_ended),
            Options { skip_lines, .. } => {
                let skipped = usize::try_from(skip_lines).unwrap_or(usize::MAX);
                let mut data = bytes.split(|byte| *byte == b'\n').skip(skipped);
                let first = data.find(|line| !line.trim_ascii().is_empty());
                Framing::of(first.unwrap_or_default(), OneLineArray::Keep, true)
            }
        };
        if self.framing == Some(Framing::LoneArray) {
            self.array = ArraySize::of(bytes);
        }
        lines.json =
            matches!(self.framing, Some(Framing::JsonValues | Framing::LoneArray)).then(JsonValues::default);
        self.framing.is_some()
    }

    fn is_json(&self) -> bool {
        matches!(self.framing, Some(Framing::JsonLines | Framing::JsonValues | Framing::LoneArray))
    }

    /// Finds out from the beginning of the file how its lines end, and which of them is the header line.
    pub fn read_head(&mut self, bytes: &[u8], lines: &mut Lines) -> Result<()> {
        let Options { follow, skip_lines, header, quotes, max_line_bytes, .. } = self.options;
        let head = Head::of(bytes);
        let guess = head.header.filter(|_| header != Some(false) && !self.is_json());
        let is_table = guess.is_some() || header == Some(true);
        // In a file that grows, carriage returns may belong to a progress bar, and a stray quote would hold lines back.
        lines.at_returns = head.ends_at_returns && (is_table || !follow);
        lines.quotes = quotes.unwrap_or(is_table && !follow);
        self.header_line = guess.as_ref().map_or(0, |(number, _)| *number as u64);
        let is_above = |(number, line): (u64, &[u8])| number < skip_lines || line.trim_ascii().is_empty();
        let is_first_sent =
            |first: &usize| (0..).zip(bytes.split(|byte| *byte == b'\n')).take(*first).all(is_above);
        let first = head.first_line.filter(|first| *first > 0 && header.is_none() && !self.is_json());
        self.first_line = first.filter(is_first_sent).map(|first| first as u64);
        let mut text = guess.map(|(_, text)| text);
        if header == Some(true) {
            self.header_line = self.header_line.max(skip_lines);
            let mut first_lines = Lines::new(max_line_bytes, lines.quotes);
            first_lines.at_returns = lines.at_returns;
            let number = usize::try_from(self.header_line).unwrap_or(usize::MAX);
            text = first_lines.take(bytes)?.into_iter().nth(number).map(|line| line.text);
            text = text.map(without_byte_order_mark).transpose()?;
        }
        if !self.is_header_replaced {
            self.header = text.map(Header::new).or(self.header.take().filter(|_| header == Some(true)));
        }
        Ok(())
    }

    /// Takes the next line of the file. Returns `None` if it is not data.
    pub fn accept(&mut self, number: u64, mut line: Line) -> Result<Option<Line>> {
        if number == 0 {
            line.text = without_byte_order_mark(line.text)?;
        }
        if number < self.options.skip_lines || (self.is_json() && line.text.trim_ascii().is_empty()) {
            return Ok(None);
        }
        let is_declared = self.options.header == Some(true);
        if is_declared && number <= self.header_line {
            self.header = (number == self.header_line).then_some(Header::new(line.text));
            return Ok(None);
        }
        if number > self.header_line
            && line.text.len() <= SAVED_HEADER_BYTES_MAX
            && self.header.as_mut().is_some_and(|header| header.follow(&line.text))
        {
            self.is_header_replaced = true;
            if is_declared {
                return Ok(None);
            }
        }
        Ok(Some(line))
    }

    /// Returns the record of an accepted line of `file`, or `None` if the line is too long to be sent.
    pub fn record(&self, file: &str, number: u64, line: Line) -> Result<Option<Outgoing>> {
        let mut message = Outgoing::new(line.text).header("line", number.to_string());
        if let Some(bytes) = line.cut_from {
            let finding = format!("{file}: line {number} has {bytes} bytes, more than `max_line_bytes`");
            let what = match self.options.long_lines {
                LongLines::Stop => {
                    return Err(Error::stop(format!(
                        "{finding}: raise that, or set `long_lines` to cut or reject"
                    )));
                }
                LongLines::Cut => "cut",
                LongLines::Reject => "not sent",
            };
            metrics::counter("long_lines", 1)?;
            log::warn(format!("{finding}, and is {what}"));
            if self.options.long_lines == LongLines::Reject {
                return Ok(None);
            }
            message = message.header("cut-from-bytes", bytes.to_string());
        }
        if self.framing == Some(Framing::LoneArray) {
            message = message.header(ELEMENT, self.array.map(|array| array.mark(number)).unwrap_or_default());
        }
        if let Some(header) = &self.header {
            let name = if self.options.header == Some(true) { "columns" } else { HEADER };
            message = message.header(name, header.text().to_vec());
            if number < self.header_line {
                message = message.header(TITLE, "");
            }
        } else if self.first_line == Some(number) {
            message = message.header(FIRST, "");
        }
        Ok(Some(message))
    }
}

/// Removes the byte order mark from the first line. Returns an error if the file is not text that can be read.
fn without_byte_order_mark(mut line: Vec<u8>) -> Result<Vec<u8>> {
    if line.starts_with(b"\xff\xfe") || line.starts_with(b"\xfe\xff") {
        return Err(Error::stop(
            "the file is UTF-16: save it as UTF-8, or convert it with `iconv -f UTF-16 -t UTF-8`",
        ));
    }
    if line.starts_with(b"\x1f\x8b") || line.starts_with(b"PK\x03\x04") {
        return Err(Error::stop(
            "the file is compressed, or a workbook: unpack it first, or save the table as CSV",
        ));
    }
    if line.starts_with(b"\xef\xbb\xbf") {
        line.drain(..3);
    }
    Ok(line)
}
