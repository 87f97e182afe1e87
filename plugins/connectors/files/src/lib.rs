//! Produces the lines of all files that match a pattern, each line exactly once. `docs/guides/files.md` is the manual.
//!
//! The position has a mark for each file, which tells how far the file is read, and recognises the file by
//! a checksum of that part, under any name.

mod config;
mod content;
mod listing;
mod mark;
mod origin;
mod reading;
mod tracking;

use std::rc::Rc;
use std::time::Duration;

use millstream_csv::OneLineArray;
use millstream_sdk::description::{Description, Ends};
use millstream_sdk::prelude::*;
use millstream_sdk::run::directory::Directory;

use config::Config;
use content::Failure;
use listing::Search;
use reading::Reading;
use tracking::{CHECK_INTERVAL_MS, Status, Tracker};

/// A directory that is not followed is listed again if a file has moved, up to this many times.
const LISTINGS_MAX: u32 = 20;
/// The position is saved after this many bytes of records. The host splits a transaction beyond `output_bytes_max`.
const SAVE_BYTES: usize = 1024 * 1024;

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    Ok(Description {
        catches_up: true,
        ends: Ends::unless(config.follow, "it follows its files; delete \"follow\""),
        ..Description::default()
    })
}

#[source]
fn files(source: &mut Source, config: &Config) -> Result<()> {
    config.options().check()?;
    let directory = Directory::to_read(config.dir.as_deref())?;
    let mut search = Search::new(config, &directory)?;
    let saved = source.load_position()?;
    let tracker = Tracker::new(&directory, config, saved.as_deref().map(mark::decode).transpose()?);
    let mut sender = Sender { source, config, tracker, saved, queued_bytes: 0 };
    let mut listings = 0_u32;
    loop {
        listings = listings.saturating_add(1);
        sender.tracker.update(search.list()?);
        for at in 0..sender.tracker.files.len() {
            sender.send_file(at)?;
        }
        sender.tracker.forget_removed();
        sender.save()?;
        let damaged: Vec<String> = sender.tracker.damaged().collect();
        metrics::gauge("damaged_files", damaged.len() as f64)?;
        let moved = sender.tracker.moved();
        if let Some(path) = moved.filter(|_| !config.follow && listings >= LISTINGS_MAX) {
            return Err(Error::retry(format!("{path} is replaced or emptied each time before it is read")));
        }
        if !config.follow && moved.is_none() {
            let Some(first) = damaged.first() else { return Ok(()) };
            return Err(Error::stop(format!(
                "{first}; correct that, or name the file in `exclude`, and apply the pipeline again (damaged files: {}; \
                 all others are read)",
                damaged.len()
            )));
        }
        // A file that keeps growing may always end within a line.
        let is_overdue = u64::from(listings.saturating_sub(2)) * CHECK_INTERVAL_MS > config.last_line_wait_ms;
        if sender.tracker.files.iter().all(|file| {
            file.status == Status::Read
                || file.listed.size == 0
                || (is_overdue && file.status == Status::InLastLine)
        }) {
            sender.source.caught_up()?;
        }
        sender.source.sleep(Duration::from_millis(CHECK_INTERVAL_MS))?;
    }
}

struct Sender<'a> {
    source: &'a mut Source,
    config: &'a Config,
    tracker: Tracker<'a>,
    /// The last position.
    saved: Option<Vec<u8>>,
    /// About the bytes that were sent since then.
    queued_bytes: usize,
}

impl Sender<'_> {
    /// Sends the unread lines of a file, if it has any.
    fn send_file(&mut self, at: usize) -> Result<()> {
        let file = &self.tracker.files[at];
        let has_ended =
            !self.config.follow || file.quiet_checks * CHECK_INTERVAL_MS >= self.config.last_line_wait_ms;
        if file.is_copied
            || !(file.status == Status::Unread || (file.status == Status::InLastLine && has_ended))
        {
            return Ok(());
        }
        let status = match self.send_lines(at, has_ended) {
            Ok(status) => status,
            Err(Failure::Moved) => Status::Moved,
            Err(Failure::Damaged(reason)) => self.tracker.files[at].report(reason),
            Err(Failure::Host(error)) => return Err(error),
        };
        self.tracker.files[at].status = status;
        Ok(())
    }

    fn send_lines(&mut self, at: usize, has_ended: bool) -> Result<Status, Failure> {
        let reader = Rc::new(self.tracker.open(at)?);
        let file = &mut self.tracker.files[at];
        let path = file.path.clone();
        let options = self.config.options();
        let one_line = OneLineArray::of_name(&path);
        let opened =
            Reading::open(reader, file.listed.size, options, one_line, has_ended, &mut file.progress)?;
        let Some(mut reading) = opened else { return Ok(Status::InLastLine) };
        let ended = loop {
            match reading.next_record(&path, has_ended) {
                Ok(Some((record, bytes))) => {
                    self.source.send(record).map_err(Failure::Host)?;
                    self.queued_bytes += bytes;
                }
                Ok(None) => break Ok(()),
                Err(failure) => break Err(failure),
            }
            if self.queued_bytes >= SAVE_BYTES {
                reading.note(&mut self.tracker.files[at].progress);
                self.save().map_err(Failure::Host)?;
            }
        };
        reading.note(&mut self.tracker.files[at].progress);
        if matches!(ended, Err(Failure::Host(Error::Stop(_)))) {
            self.save().map_err(Failure::Host)?;
        }
        ended?;
        let progress = &mut self.tracker.files[at].progress;
        Ok(if reading.finish(progress)? { Status::Read } else { Status::InLastLine })
    }

    fn save(&mut self) -> Result<()> {
        let position = self.tracker.position()?;
        if self.queued_bytes > 0 || self.saved.as_ref() != Some(&position) {
            self.source.save_position(&position)?;
        }
        self.saved = Some(position);
        self.queued_bytes = 0;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
