//! Reads a file line by line, and continues with the file that replaces it.

use line_records::{Line, Lines, Records};
use millstream_csv::{HEAD_BYTES, HEAD_LINES};
use millstream_sdk::prelude::*;
use millstream_sdk::run::File;

use crate::config::Config;
use crate::position::{Position, mark_at};

const READ_BYTES: u32 = 256 * 1024;
/// After a rotation, a program may still write to the old file. The plugin leaves the old file after this number of
/// checks without new bytes. Checks count only once the new file has bytes.
const QUIET_CHECKS: u32 = 5;

/// The file that is read, and the progress in it.
pub(crate) struct Reading<'c> {
    config: &'c Config,
    file: File,
    /// True if another file has the configured name now. This file is still read to its end.
    is_old: bool,
    /// The first file that had the configured name after this one. It may be renamed, too, before its turn comes.
    next_file: Option<File>,
    next_line: Position,
    /// The end of what was read.
    read_to: Position,
    lines: Lines,
    records: Records,
    quiet_checks: u32,
}

impl<'c> Reading<'c> {
    /// Finds the file to which a position belongs: the one with the name, or the one that had it before.
    pub(crate) fn resume(config: &'c Config, position: Position) -> Result<Self> {
        let file = File::open(&config.file)?;
        if position.is_in(&file)? {
            return Self::new(config, file, position);
        }
        if let Some(rotated) = config.rotated.as_deref().map(open_if_there).transpose()?.flatten()
            && position.is_in(&rotated)?
        {
            return Ok(Self { is_old: true, ..Self::new(config, rotated, position)? });
        }
        log::warn(format!(
            "the file {:?} was emptied or replaced: it is read from its beginning. What was written behind line {} of the old \
             one and not read yet is missing: let `rotated` name the file that has it",
            config.file, position.line
        ));
        Self::new(config, file, Position::default())
    }

    fn new(config: &'c Config, file: File, next_line: Position) -> Result<Self> {
        let lines = Lines::new(config.max_line_bytes, false);
        let mark = Some(mark_at(&file, next_line.offset)?);
        let read_to = Position { mark, ..next_line };
        let mut reading = Self {
            config,
            file,
            is_old: false,
            next_file: None,
            next_line,
            read_to,
            lines,
            records: Records::new(config.options()),
            quiet_checks: 0,
        };
        reading.read_head()?;
        Ok(reading)
    }

    /// Continues with the header line that was saved with the position, unless the file is read from its beginning.
    pub(crate) fn replace_header(&mut self, text: &[u8]) {
        if self.next_line.line > 0 {
            self.records.replace_header(text);
        }
    }

    fn read_head(&mut self) -> Result<()> {
        self.records.read_head(&self.file.read(0, HEAD_BYTES)?, &mut self.lines)
    }

    /// Sends the lines that were added. Returns false if there is nothing new.
    pub(crate) fn send_new(&mut self, source: &mut Source) -> Result<bool> {
        let read = self.file.read(self.read_to.offset, READ_BYTES)?;
        // A file that was emptied may have grown beyond this position in the meantime.
        if read.is_empty() || !self.read_to.is_in(&self.file)? {
            return Ok(false);
        }
        self.quiet_checks = 0;
        if self.next_line.line < HEAD_LINES as u64 && self.read_to.offset < HEAD_BYTES.into() {
            self.read_head()?;
        }
        let lines = self.lines.take(&read);
        let has_lines = !lines.is_empty();
        for line in lines {
            self.send(source, line)?;
        }
        self.read_to.offset += read.len() as u64;
        self.read_to.mark = Some(mark_at(&self.file, self.read_to.offset)?);
        self.next_line.offset = self.read_to.offset - self.lines.pending_bytes();
        if has_lines {
            self.save(source)?;
        }
        if self.lines.has_stray_quote(false) {
            self.ignore_quotes()?;
        }
        Ok(true)
    }

    /// Called at the end of a file that is not followed. Sends a last line without a line break. Returns false if there
    /// is more to read.
    pub(crate) fn finish(&mut self, source: &mut Source) -> Result<bool> {
        if self.lines.has_stray_quote(true) {
            self.ignore_quotes()?;
            return Ok(false);
        }
        if self.lines.pending_bytes() > 0 {
            let line = self.lines.end();
            self.send(source, line)?;
            self.next_line.offset = self.read_to.offset;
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
        if !self.read_to.is_in(&self.file)? {
            // The file was emptied. A copy may have the lines that were written just before.
            let replaced = self.records.replaced_header().map(<[u8]>::to_vec);
            *self = Self::resume(self.config, self.next_line)?;
            if let Some(header) = replaced {
                self.replace_header(&header);
            }
            return self.save(source);
        }
        let Some(newest) = open_if_there(&self.config.file)? else { return Ok(()) };
        let size = newest.size()?;
        if self.read_to.is_in(&newest)? {
            // This is the same file, or another one with the same beginning and more after it.
            if size > self.file.size()? {
                self.file = newest;
                self.is_old = false;
                self.next_file = None;
            }
            return Ok(());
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

    fn begin_next(&mut self, source: &mut Source) -> Result<()> {
        let next = self.next_file.take().map_or_else(|| File::open(&self.config.file), Ok)?;
        *self = Self::new(self.config, next, Position::default())?;
        self.save(source)
    }

    /// Reads the line again, because its quote is never closed.
    fn ignore_quotes(&mut self) -> Result<()> {
        log::warn(format!(
            "line {}: a quote does not end, and is taken for a character",
            self.next_line.line
        ));
        self.lines.ignore_quotes();
        self.read_to.offset = self.next_line.offset;
        self.read_to.mark = Some(mark_at(&self.file, self.read_to.offset)?);
        Ok(())
    }

    fn save(&mut self, source: &mut Source) -> Result<()> {
        // A file must be identified again only if another one can replace it.
        let is_replaced = self.config.follow || self.config.rotated.is_some();
        self.next_line.mark = is_replaced.then(|| mark_at(&self.file, self.next_line.offset)).transpose()?;
        let mut position = self.next_line.to_text().into_bytes();
        if let Some(header) = self.records.replaced_header() {
            position.push(b'\n');
            position.extend_from_slice(header);
        }
        source.save_position(position)
    }

    fn send(&mut self, source: &mut Source, line: Line) -> Result<()> {
        let number = self.next_line.line;
        self.next_line.line += 1;
        let Some(line) = self.records.accept(number, line)? else { return Ok(()) };
        self.records.record(&self.config.file, number, line)?.map_or(Ok(()), |record| source.send(record))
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
