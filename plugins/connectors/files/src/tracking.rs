//! Keeps track of files while they are written, renamed, copied, compressed and removed.
//!
//! A mark belongs to one file at a time. It becomes free when that file is removed or emptied, and after a restart. A new
//! file that has the bytes of a free mark continues there, if it can stem from the mark's origin. So two files with the same
//! content are both read.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::rc::Rc;

use line_records::{EDGE_BYTES, Pace, Trail};
use millstream_sdk::prelude::*;
use millstream_sdk::run::directory::{Directory, Metadata, Reader};

use crate::config::Config;
use crate::content::{Content, Encoding, Failure, Raw};
use crate::mark::{self, Head, Mark, SavedMark};
use crate::origin::{self, Origin, Successor};
use crate::reading::Progress;

/// Time between two listings of a directory that is followed.
pub(crate) const CHECK_INTERVAL_MS: u64 = 500;
/// A larger file is not compared after a restart if its path, id, size and time are the same. An archive would take hours.
const ALWAYS_COMPARED_BYTES: u64 = 64 * 1024 * 1024;
/// A new file that may be the copy of a rotation waits until it has not changed for this many listings. By then, the
/// rotation has removed or emptied the original.
const SETTLE_CHECKS: u64 = 6;
/// A free mark is forgotten, and a damaged file is tried again, after this many listings.
const LONG_CHECKS: u64 = 120;
const UNCLEAR: &str = "it begins with all lines of a file that was read and is gone: set `rotated` to true to skip them, \
    or to false to read them";

#[derive(PartialEq, Eq)]
pub(crate) enum Status {
    /// It is not known yet whether the file has a mark.
    New,
    Unread,
    /// Only a line without a line break is left.
    InLastLine,
    Read,
    /// The file has changed since it was listed.
    Moved,
    Damaged(String),
}

pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) listed: Metadata,
    pub(crate) status: Status,
    pub(crate) progress: Progress,
    /// The number of listings in which the file has not changed.
    pub(crate) quiet_checks: u64,
    /// True while another file may be its copy. The copy would not have lines that are read from this one now.
    pub(crate) is_copied: bool,
    /// True if the file may have changed since all bytes before its mark were compared.
    needs_comparison: bool,
    pace: Pace,
}

/// A mark that no file has.
struct FreeMark {
    mark: Mark,
    origin: Option<Origin>,
    /// The number of the listing that freed it, plus the empty listings since.
    freed: u64,
}

pub(crate) struct Tracker<'d> {
    directory: &'d Directory,
    config: &'d Config,
    /// In the order in which they are read.
    pub(crate) files: Vec<File>,
    /// The hashes of their paths.
    paths: HashSet<u32>,
    /// Oldest first.
    free: Vec<FreeMark>,
    checks: u64,
}

impl File {
    fn origin(&self) -> Origin {
        Origin::of(&self.path, self.listed)
    }

    fn saved_mark(&self) -> Option<SavedMark> {
        Some((self.progress.mark?, Some(self.origin())))
    }

    /// Logs that the file is damaged, and returns that status.
    pub(crate) fn report(&self, reason: String) -> Status {
        log::warn(format!("{} is not read to its end: {reason}", self.path));
        Status::Damaged(reason)
    }
}

impl<'d> Tracker<'d> {
    pub(crate) fn new(directory: &'d Directory, config: &'d Config, saved: Option<Vec<SavedMark>>) -> Self {
        let free =
            saved.into_iter().flatten().map(|(mark, origin)| FreeMark { mark, origin, freed: 0 }).collect();
        Self { directory, config, files: Vec::new(), paths: HashSet::new(), free, checks: 0 }
    }

    /// Opens a file, unless another one has taken its name.
    pub(crate) fn open(&self, at: usize) -> Result<Reader, Failure> {
        let reader = self.directory.open(&self.files[at].path)?;
        let (now, listed) = (reader.metadata()?, &self.files[at].listed);
        if now.id == listed.id && now.size >= listed.size { Ok(reader) } else { Err(Failure::Moved) }
    }

    /// Takes a new listing, and finds out how far each of its files is read.
    pub(crate) fn update(&mut self, listing: Vec<(String, Metadata)>) {
        self.checks += 1;
        self.paths = listing.iter().map(|(path, _)| origin::hash(path)).collect();
        let mut known: HashMap<u64, File> = self.files.drain(..).map(|file| (file.listed.id, file)).collect();
        for (path, listed) in listing {
            let before = known.remove(&listed.id);
            let progress = Progress::default();
            self.files.push(File {
                path,
                listed,
                status: Status::New,
                progress,
                quiet_checks: 0,
                is_copied: false,
                needs_comparison: false,
                pace: Pace::default(),
            });
            if let Some(before) = before {
                self.continue_with(before);
            }
        }
        known.values().for_each(|file| self.free_mark_of(file));
        let new: Vec<usize> =
            (0..self.files.len()).filter(|at| self.is_new(*at) && !self.is_being_packed(*at)).collect();
        self.try_each(&new, Self::find_own_mark);
        // A file that has not grown gets its mark first: another one may begin with the same lines.
        self.try_each(&new, Self::find_mark_at_end);
        self.try_each(&new, Self::find_mark);
        self.try_each(&new, Self::wait_if_copy);
        // A file that has moved may be a rotation's copy, which is recognised by the path of its original.
        if self.moved().is_none() {
            let waiting = self.files.iter().filter(|file| file.status == Status::New);
            let packed = waiting.filter_map(|file| file.path.strip_suffix(".gz")).map(origin::hash);
            let paths = packed.chain(self.paths.iter().copied()).collect();
            for origin in self.free.iter_mut().filter_map(|free| free.origin.as_mut()) {
                origin.forget_missing_path(&paths);
            }
        }
    }

    /// Gives the last file the state that it had in the listing before, unless it has other content now.
    fn continue_with(&mut self, before: File) {
        let at = self.files.len() - 1;
        let is_same = before.listed == self.files[at].listed;
        let quiet_checks = if is_same { before.quiet_checks + 1 } else { 0 };
        let is_due = matches!(before.status, Status::Damaged(_)) && quiet_checks % LONG_CHECKS == 0;
        let is_unchanged = is_same && before.status != Status::Moved && !is_due;
        let file = &mut self.files[at];
        file.quiet_checks = quiet_checks;
        file.pace = before.pace;
        file.pace.pass(CHECK_INTERVAL_MS);
        // Only a file that keeps growing has to wait for its comparison.
        let has_grown = file.listed.size > before.listed.size && before.status != Status::Moved;
        let needs_comparison = !is_unchanged || before.needs_comparison;
        let offset = before.progress.mark.map_or(0, |mark| mark.offset);
        let is_whole = needs_comparison && (!(is_unchanged || has_grown) || file.pace.take(offset));
        file.needs_comparison = needs_comparison && !is_whole;
        if (is_unchanged && !is_whole) || self.has_bytes(at, &before.progress, is_whole).unwrap_or(false) {
            self.files[at].status = if is_unchanged { before.status } else { Status::Unread };
            self.files[at].progress = before.progress;
        } else {
            self.files[at].needs_comparison = false;
            self.files[at].pace = Pace::default();
            self.free_mark_of(&before);
        }
    }

    /// Returns true if a file has the first and last bytes that were read, or with `is_whole` all of them.
    fn has_bytes(&self, at: usize, progress: &Progress, is_whole: bool) -> Result<bool, Failure> {
        let Some(mark) = progress.mark.filter(|mark| mark.offset <= self.files[at].listed.size) else {
            return Ok(false);
        };
        let reader = self.open(at)?;
        let raw = Raw::new(&reader)?;
        Ok(Some(raw.edge_mark(mark.offset)?) == progress.edge_mark
            && (!is_whole || raw.scan(Trail::default(), mark.offset)?.checksum == mark.hash))
    }

    fn free_mark_of(&mut self, file: &File) {
        self.free.extend(file.saved_mark().map(|(mark, origin)| FreeMark {
            mark,
            origin,
            freed: self.checks,
        }));
    }

    fn is_new(&self, at: usize) -> bool {
        self.files[at].status == Status::New
    }

    fn has_settled(&self, at: usize) -> bool {
        !self.config.follow || self.files[at].quiet_checks >= SETTLE_CHECKS
    }

    /// Returns true if a rotation may still write this gzip file, or remove its original.
    fn is_being_packed(&self, at: usize) -> bool {
        let Some(original) = self.files[at].path.strip_suffix(".gz") else { return false };
        // The original is sorted next to it.
        let has_original = self.files[at.saturating_sub(1)].path == original;
        !self.has_settled(at) && (self.checks > 1 || has_original)
    }

    /// Calls `step` for each of these files that is still new.
    fn try_each(&mut self, files: &[usize], step: fn(&mut Self, usize) -> Result<(), Failure>) {
        for &at in files {
            if !self.is_new(at) {
                continue;
            }
            match step(self, at) {
                Ok(()) => {}
                Err(Failure::Damaged(reason)) => self.files[at].status = self.files[at].report(reason),
                Err(Failure::Moved | Failure::Host(_)) => self.files[at].status = Status::Moved,
            }
        }
    }

    /// Lets a file continue at `progress`, if a free mark is there. `encoding` is that of the bytes before the mark, and
    /// `is_longer` is true if more follow. Returns false if the file is still new.
    fn claim(&mut self, at: usize, progress: Progress, encoding: Encoding, is_longer: bool) -> bool {
        let file = &mut self.files[at];
        let is_compressed = encoding == Encoding::Gzip;
        let successor = Successor { path: &file.path, listed: file.listed, is_longer, is_compressed };
        let own = file.origin();
        let of_path =
            self.free.iter().filter(|free| free.origin.is_some_and(|origin| origin.path == own.path));
        let last_freed = of_path.map(|free| free.freed).max();
        let fits = |free: &FreeMark| match free.origin {
            // A file that returns to its content of the time before last is read again.
            Some(origin) if origin.path == own.path && Some(free.freed) < last_freed => Some(false),
            Some(_) if Some(free.mark) != progress.mark => Some(false),
            Some(origin) => origin.continues_in(&successor, &self.paths).or(self.config.rotated),
            // An older release may have saved it.
            None => Some([progress.mark, progress.edge_mark].contains(&Some(free.mark))),
        };
        // Files with equal content each take their own mark.
        let distance =
            |free: &FreeMark| free.origin.map(|origin| (origin.id != own.id, origin.path != own.path));
        let fitting = self.free.iter().enumerate().filter(|(_, free)| fits(free) == Some(true));
        let Some((place, _)) = fitting.min_by_key(|(_, free)| distance(free)) else {
            let is_unclear = self.free.iter().any(|free| fits(free).is_none());
            if is_unclear {
                file.status = file.report(UNCLEAR.to_owned());
            }
            return is_unclear;
        };
        self.free.remove(place);
        file.progress = progress;
        file.status = if is_longer || encoding != Encoding::Plain { Status::Unread } else { Status::Read };
        true
    }

    /// Looks for the mark of a file that still has its id, before a copy can take that mark.
    fn find_own_mark(&mut self, at: usize) -> Result<(), Failure> {
        let id = self.files[at].origin().id;
        if self.free.iter().any(|free| free.origin.is_some_and(|origin| origin.id == id)) {
            self.find_mark_at_end(at)?;
            if self.is_new(at) {
                self.find_mark(at)?;
            }
        }
        Ok(())
    }

    fn find_mark_at_end(&mut self, at: usize) -> Result<(), Failure> {
        let size = self.files[at].listed.size;
        let mut marks = self.free.iter().filter(|free| free.mark.offset == size).peekable();
        if marks.peek().is_none() {
            return Ok(());
        }
        let reader = self.open(at)?;
        let raw = Raw::new(&reader)?;
        let origin = Some(self.files[at].origin());
        let is_trusted = size > ALWAYS_COMPARED_BYTES && self.checks == 1;
        let trail = match marks.find(|free| is_trusted && free.origin == origin) {
            Some(free) => Trail { checksum: free.mark.hash, ..raw.edge(size)? },
            None => raw.scan(Trail::default(), size)?,
        };
        self.claim(at, Progress::at(&raw.head, &trail, raw.is_gzip), Encoding::Plain, false);
        Ok(())
    }

    /// Gives a file the last free mark that it has: in its bytes, or else in its text.
    fn find_mark(&mut self, at: usize) -> Result<(), Failure> {
        let size = self.files[at].listed.size;
        if self.free.is_empty() || size == 0 {
            return Ok(());
        }
        let reader = Rc::new(self.open(at)?);
        let raw = Raw::new(&reader)?;
        let mut trail = Trail::default();
        let mut places = Vec::new();
        for &offset in self.free_offsets(&raw.head).range(..=size) {
            trail = raw.scan(trail, offset)?;
            places.push((Progress::at(&raw.head, &trail, raw.is_gzip), offset));
        }
        if places
            .into_iter()
            .rev()
            .any(|(place, offset)| self.claim(at, place, Encoding::Plain, offset < size))
        {
            return Ok(());
        }
        let mut content = Content::open(&reader, size)?;
        if content.encoding == Encoding::Plain {
            return Ok(());
        }
        let head = Head::new(&content.read(EDGE_BYTES)?);
        let mut content = Content::open(&reader, size)?;
        let mut trail = Trail::default();
        let mut places = Vec::new();
        for offset in self.free_offsets(&head) {
            match content.skip(&mut trail, offset) {
                Ok(()) if trail.offset == offset => places.push((Progress::at(&head, &trail, false), offset)),
                // The lines before the damage are still read.
                Ok(()) | Err(Failure::Damaged(_)) => break,
                Err(failure) => return Err(failure),
            }
        }
        let end = trail.offset + content.read(1).map_or(1, |next| next.len() as u64);
        let _ = places
            .into_iter()
            .rev()
            .any(|(place, offset)| self.claim(at, place, content.encoding, offset < end));
        Ok(())
    }

    fn free_offsets(&self, head: &Head) -> BTreeSet<u64> {
        self.free.iter().filter(|free| head.may_have(free.mark)).map(|free| free.mark.offset).collect()
    }

    /// Lets a file without a mark be read from its beginning, unless it may be the copy of a rotation.
    fn wait_if_copy(&mut self, at: usize) -> Result<(), Failure> {
        let size = self.files[at].listed.size;
        if !self.has_settled(at) && size > 0 {
            let reader = self.open(at)?;
            let raw = Raw::new(&reader)?;
            let end = raw.edge_mark(size)?;
            let is_original = |other: &usize| {
                let File { listed, progress, .. } = &self.files[*other];
                listed.size >= size
                    && progress.mark.is_some_and(|mark| raw.head.may_have(mark))
                    && self
                        .open(*other)
                        .and_then(|reader| Raw::new(&reader)?.edge_mark(size))
                        .is_ok_and(|mark| mark == end)
            };
            if let Some(original) = (0..self.files.len()).find(is_original) {
                self.files[original].is_copied = true;
                return Ok(());
            }
        }
        let path = self.files[at].origin().path;
        let was_read = |free: &FreeMark| free.origin.is_some_and(|origin| origin.path == path);
        if self.config.read_again == Some(false) && self.free.iter().any(was_read) {
            return Err(Failure::Damaged(line_records::CHANGED.to_owned()));
        }
        self.files[at].status = Status::Unread;
        Ok(())
    }

    /// Forgets the marks of files that are gone. Listings without any file don't count, because a share that is not
    /// mounted looks like that. The size of the position still limits the marks.
    pub(crate) fn forget_removed(&mut self) {
        if self.files.is_empty() {
            for free in &mut self.free {
                free.freed += 1;
            }
            return;
        }
        // A file that could not be examined may have one of the marks.
        let is_unknown = |file: &File| {
            file.progress.mark.is_none()
                && matches!(file.status, Status::New | Status::Moved | Status::Damaged(_))
        };
        if !self.files.iter().any(is_unknown) {
            self.free.retain(|free| self.config.follow && self.checks < free.freed + LONG_CHECKS);
        }
    }

    /// Returns the path of a file that has changed between the listing and its reading.
    pub(crate) fn moved(&self) -> Option<&str> {
        self.files.iter().find(|file| file.status == Status::Moved).map(|file| file.path.as_str())
    }

    /// Returns a message for each damaged file.
    pub(crate) fn damaged(&self) -> impl Iterator<Item = String> {
        self.files.iter().filter_map(|file| match &file.status {
            Status::Damaged(reason) => Some(format!("{}: {reason}", file.path)),
            _ => None,
        })
    }

    /// Returns the position to save. If it has no room for all marks, the oldest free ones are forgotten.
    pub(crate) fn position(&mut self) -> Result<Vec<u8>> {
        loop {
            let marks = self.files.iter().filter_map(File::saved_mark);
            if let Some(position) =
                mark::encode(marks.chain(self.free.iter().map(|free| (free.mark, free.origin))).collect())
            {
                return Ok(position);
            }
            if self.free.is_empty() {
                return Err(mark::too_many_files());
            }
            self.free.drain(..self.free.len().div_ceil(2));
        }
    }
}
