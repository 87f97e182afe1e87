//! Reads a file line by line, and continues with the file that replaces it.

use line_records::{Line, Lines, Pace, Records, Trail};
use millstream_csv::{HEAD_BYTES, HEAD_LINES, OneLineArray};
use millstream_sdk::prelude::*;
use millstream_sdk::run::File;

use crate::config::Config;
use crate::position::{Position, has_trail};

const READ_BYTES: u32 = 256 * 1024;
/// After a rotation, a program may still write to the old file. The plugin leaves the old file after this number of
/// checks without new bytes. Checks count only once the new file has bytes.
const QUIET_CHECKS: u32 = 5;

/// The file that is read, and the progress in it.
pub(crate) struct Reading<'c> {
    config: &'c Config,
    file: File,
    /// True if another file has the configured name now. This file is still read to its end.
    pub(crate) is_old: bool,
    /// The first file that had the configured name after this one. It may be renamed, too, before its turn comes.
    next_file: Option<File>,
    /// The number of the next line.
    number: u64,
    line_start: Trail,
    /// The end of what was read.
    read: Trail,
    /// For comparing the file before new bytes are sent.
    growth_pace: Pace,
    /// For comparing a file without new bytes. Nothing else shows that it was replaced by one of the same size.
    idle_pace: Pace,
    lines: Lines,
    records: Records,
    quiet_checks: u32,
}

impl<'c> Reading<'c> {
    /// Finds the file to which a position belongs: the one with the name, or the one that had it before.
    pub(crate) fn resume(config: &'c Config, position: Position) -> Result<Self> {
        let file = File::open(&config.file)?;
        if let Some(trail) = position.find_in(&file)? {
            return Self::new(config, file, trail, position.line);
        }
        if let Some(rotated) = config.rotated.as_deref().map(open_if_there).transpose()?.flatten()
            && let Some(trail) = position.find_in(&rotated)?
        {
            return Ok(Self { is_old: true, ..Self::new(config, rotated, trail, position.line)? });
        }
        if config.read_again == Some(false) {
            return Err(Error::stop(format!("{}: {}", config.file, line_records::CHANGED)));
        }
        log::warn(format!(
            "the file {:?} was emptied or replaced: it is read from its beginning. What was written behind line {} of the old \
             one and not read yet is missing: let `rotated` name the file that has it",
            config.file, position.line
        ));
        Self::new(config, file, Trail::default(), 0)
    }

    fn new(config: &'c Config, file: File, start: Trail, number: u64) -> Result<Self> {
        let mut reading = Self {
            config,
            file,
            is_old: false,
            next_file: None,
            number,
            line_start: start.clone(),
            read: start,
            growth_pace: Pace::default(),
            idle_pace: Pace::default(),
            lines: Lines::new(config.max_line_bytes, false),
            records: Records::new(config.options()),
            quiet_checks: 0,
        };
        // The file has just been compared.
        reading.growth_pace.take(0);
        reading.idle_pace.take(0);
        reading.read_head()?;
        if reading.lines.are_json_values() {
            // Only the text before an offset tells which brackets are open there.
            Trail::default().advance_to(reading.read.offset, |offset, count| {
                let bytes = reading.file.read(offset, count)?;
                reading.lines.take(&bytes).map(|_| bytes)
            })?;
        }
        Ok(reading)
    }

    /// Notes that the source has slept.
    pub(crate) fn pass(&mut self, ms: u64) {
        self.growth_pace.pass(ms);
        self.idle_pace.pass(ms);
    }

    /// Continues with the header line that was saved with the position, unless the file is read from its beginning.
    pub(crate) fn replace_header(&mut self, text: &[u8]) {
        if self.number > 0 {
            self.records.replace_header(text);
        }
    }

    /// Returns false if the file needs more bytes before it can be split.
    fn read_head(&mut self) -> Result<bool> {
        let head = self.file.read(0, HEAD_BYTES)?;
        // A followed file has no end that would show that its first line is the only one.
        let one_line = match head[..] {
            [.., b'\n'] if self.config.follow => OneLineArray::Keep,
            [.., b'}', b']'] => OneLineArray::Split,
            _ => OneLineArray::SplitIfObjects,
        };
        let has_ended = !self.config.follow || self.read.offset > 0;
        let is_known = self.records.read_framing(&head, one_line, has_ended, &mut self.lines);
        self.records.read_head(&head, &mut self.lines)?;
        Ok(is_known)
    }

    /// Sends the lines that were added. Returns false if there is nothing new.
    pub(crate) fn send_new(&mut self, source: &mut Source) -> Result<bool> {
        let read = self.file.read(self.read.offset, READ_BYTES)?;
        if read.is_empty() {
            return Ok(false);
        }
        // A file that was emptied may have grown beyond this position in the meantime.
        if !has_trail(&self.file, &self.read, self.growth_pace.take(self.read.offset))? {
            self.start_again(source)?;
            return Ok(true);
        }
        self.quiet_checks = 0;
        if self.number < HEAD_LINES as u64 && self.read.offset < HEAD_BYTES.into() && !self.read_head()? {
            return Ok(false);
        }
        let mut end = 0;
        let outcome = loop {
            match self.lines.take_one(&read[end..]) {
                Ok((Some(line), taken)) => {
                    match self.record(line) {
                        Ok(record) => record.map_or(Ok(()), |record| source.send(record))?,
                        Err(error) => break Err(error),
                    }
                    end += taken;
                }
                outcome => break outcome,
            }
        };
        if end > 0 {
            self.read.advance(&read[..end]);
            self.line_start.move_to(&self.read);
            self.save(source)?;
        }
        outcome?;
        self.read.advance(&read[end..]);
        if self.lines.has_stray_quote(false) {
            self.ignore_quotes();
        }
        Ok(true)
    }

    /// Called at the end of a file that is not followed. Sends a last line without a line break. Returns false if there
    /// is more to read.
    pub(crate) fn finish(&mut self, source: &mut Source) -> Result<bool> {
        if self.lines.has_stray_quote(true) {
            self.ignore_quotes();
            return Ok(false);
        }
        self.lines.check_end()?;
        if self.lines.pending_bytes() > 0 {
            let line = self.lines.end();
            self.record(line)?.map_or(Ok(()), |record| source.send(record))?;
            self.line_start.move_to(&self.read);
            self.save(source)?;
        }
        if !self.is_old {
            return Ok(true);
        }
        self.begin_next(source)?;
        Ok(false)
    }

    /// Called at the present end of a file that is followed. Checks whether another file has replaced it.
    pub(crate) fn find_next_file(&mut self, source: &mut Source) -> Result<()> {
        if !has_trail(&self.file, &self.read, false)? {
            return self.start_again(source);
        }
        let Some(newest) = open_if_there(&self.config.file)? else { return Ok(()) };
        let size = newest.size()?;
        let is_longer = size > self.file.size()?;
        if has_trail(
            &newest,
            &self.read,
            self.next_file.is_some() || is_longer || self.idle_pace.take(self.read.offset),
        )? {
            // This is the same file, or another one with the same beginning and more after it.
            if is_longer {
                self.file = newest;
                self.is_old = false;
                self.next_file = None;
            }
            return Ok(());
        }
        // If the last bytes are equal, this may be the same file with a change in its middle.
        if !self.is_old && has_trail(&newest, &self.read, false)? && !has_trail(&self.file, &self.read, true)?
        {
            return self.start_again(source);
        }
        self.is_old = true;
        self.quiet_checks += u32::from(size > 0);
        if size > 0 && self.next_file.is_none() {
            self.next_file = Some(newest);
        }
        if self.quiet_checks > QUIET_CHECKS {
            self.finish(source)?;
        }
        Ok(())
    }

    /// Called if the file was emptied or rewritten. A copy may have the lines that were written just before.
    fn start_again(&mut self, source: &mut Source) -> Result<()> {
        let replaced = self.records.replaced_header().map(<[u8]>::to_vec);
        *self = Self::resume(self.config, Position::new(&self.line_start, self.number))?;
        if let Some(header) = replaced {
            self.replace_header(&header);
        }
        self.save(source)
    }

    fn begin_next(&mut self, source: &mut Source) -> Result<()> {
        let next = self.next_file.take().map_or_else(|| File::open(&self.config.file), Ok)?;
        *self = Self::new(self.config, next, Trail::default(), 0)?;
        self.save(source)
    }

    /// Reads the line again, because its quote is never closed.
    fn ignore_quotes(&mut self) {
        log::warn(format!(
            "line {}: a quote is not closed, so it is read as an ordinary character",
            self.number
        ));
        self.lines.ignore_quotes();
        self.read.move_to(&self.line_start);
    }

    pub(crate) fn save(&self, source: &mut Source) -> Result<()> {
        let mut position = Position::new(&self.line_start, self.number).to_text().into_bytes();
        if let Some(header) = self.records.replaced_header() {
            position.push(b'\n');
            position.extend_from_slice(header);
        }
        source.save_position(position)
    }

    /// Returns the record of the next line, if it has one. After an error, the line is still the next one.
    fn record(&mut self, line: Line) -> Result<Option<Outgoing>> {
        if line.text.is_empty() && self.lines.are_json_values() {
            return Ok(None);
        }
        let accepted = self.records.accept(self.number, line)?;
        let record =
            accepted.map_or(Ok(None), |line| self.records.record(&self.config.file, self.number, line))?;
        self.number += 1;
        Ok(record)
    }
}

/// Returns `None` if there is no such file at the moment.
fn open_if_there(name: &str) -> Result<Option<File>> {
    match File::open(name) {
        Ok(file) => Ok(Some(file)),
        Err(Error::Retry(_)) => Ok(None),
        Err(error) => Err(error),
    }
}
