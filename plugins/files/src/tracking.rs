//! Keeps track of files while they are written, renamed, copied, compressed and removed.
//!
//! A mark belongs to one file at a time. It becomes free when that file is removed or emptied, and after a restart. A new
//! file that has the bytes of a free mark continues there. So two files with the same content are both read.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;

use millstream_sdk::prelude::*;
use millstream_sdk::run::directory::{Directory, Metadata, Reader};

use crate::content::{Content, Encoding, Failure, Raw};
use crate::mark::{self, Head, MARK_BYTES, Mark, Trail};
use crate::reading::Progress;

/// A new file that may be the copy of a rotation waits until it has not changed for this many listings. By then, the
/// rotation has removed or emptied the original.
const SETTLE_CHECKS: u64 = 6;
/// A free mark is forgotten, and a damaged file is tried again, after this many listings.
const LONG_CHECKS: u64 = 120;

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
}

pub(crate) struct Tracker<'d> {
    directory: &'d Directory,
    follow: bool,
    /// In the order in which they are read.
    pub(crate) files: Vec<File>,
    /// The free marks, oldest first, each with the number of the listing that freed it, plus the empty listings since.
    free: Vec<(Mark, u64)>,
    checks: u64,
}

impl File {
    /// Logs that the file is damaged, and returns that status.
    pub(crate) fn report(&self, reason: String) -> Status {
        log::warn(format!("{} is not read to its end: {reason}", self.path));
        Status::Damaged(reason)
    }
}

impl<'d> Tracker<'d> {
    pub(crate) fn new(directory: &'d Directory, follow: bool, saved: Option<Vec<Mark>>) -> Self {
        let free = saved.into_iter().flatten().map(|mark| (mark, 0)).collect();
        Self { directory, follow, files: Vec::new(), free, checks: 0 }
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
            });
            if let Some(before) = before {
                self.continue_with(before);
            }
        }
        self.free.extend(known.values().filter_map(|file| Some((file.progress.mark?, self.checks))));
        let new: Vec<usize> =
            (0..self.files.len()).filter(|at| self.is_new(*at) && !self.is_being_packed(*at)).collect();
        // A file that has not grown gets its mark first: another one may begin with the same lines.
        self.try_each(&new, Self::find_mark_at_end);
        self.try_each(&new, Self::find_mark);
        self.try_each(&new, Self::wait_if_copy);
    }

    /// Gives the last file the state that it had in the listing before, unless it has other content now.
    fn continue_with(&mut self, before: File) {
        let at = self.files.len() - 1;
        let is_same = before.listed == self.files[at].listed;
        let quiet_checks = if is_same { before.quiet_checks + 1 } else { 0 };
        self.files[at].quiet_checks = quiet_checks;
        let is_due = matches!(before.status, Status::Damaged(_)) && quiet_checks % LONG_CHECKS == 0;
        if is_same && before.status != Status::Moved && !is_due {
            self.files[at].status = before.status;
            self.files[at].progress = before.progress;
        } else if let Some(mark) = before.progress.mark {
            let found = self.open(at).and_then(|reader| Raw::new(&reader)?.mark(mark.offset));
            if found.is_ok_and(|found| found == mark) && mark.offset <= self.files[at].listed.size {
                self.files[at].status = Status::Unread;
                self.files[at].progress = before.progress;
            } else {
                self.free.push((mark, self.checks));
            }
        }
    }

    fn is_new(&self, at: usize) -> bool {
        self.files[at].status == Status::New
    }

    fn has_settled(&self, at: usize) -> bool {
        !self.follow || self.files[at].quiet_checks >= SETTLE_CHECKS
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

    /// Gives a mark to a file, if it is free.
    fn claim(&mut self, at: usize, mark: Mark, is_packed: bool, status: Status) -> bool {
        let Some(place) = self.free.iter().position(|(free, _)| *free == mark) else { return false };
        self.free.remove(place);
        self.files[at].progress = Progress::at(mark, is_packed);
        self.files[at].status = status;
        true
    }

    fn find_mark_at_end(&mut self, at: usize) -> Result<(), Failure> {
        let size = self.files[at].listed.size;
        if self.free.iter().any(|(mark, _)| mark.offset == size) {
            let reader = self.open(at)?;
            let raw = Raw::new(&reader)?;
            self.claim(at, raw.mark(size)?, raw.is_gzip, Status::Read);
        }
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
        for offset in self.free_offsets(&raw.head).range(..=size).rev() {
            if self.claim(at, raw.mark(*offset)?, raw.is_gzip, Status::Unread) {
                return Ok(());
            }
        }
        let mut content = Content::open(&reader, size)?;
        if content.encoding == Encoding::Plain {
            return Ok(());
        }
        let head = Head::new(&content.read(MARK_BYTES)?);
        let mut content = Content::open(&reader, size)?;
        let mut trail = Trail::default();
        let mut marks = Vec::new();
        for offset in self.free_offsets(&head) {
            match content.skip(&mut trail, offset) {
                Ok(()) if trail.offset == offset => marks.push(head.mark(offset, &trail.before)),
                // The lines before the damage are still read.
                Ok(()) | Err(Failure::Damaged(_)) => break,
                Err(failure) => return Err(failure),
            }
        }
        let _ = marks.into_iter().rev().any(|mark| self.claim(at, mark, false, Status::Unread));
        Ok(())
    }

    fn free_offsets(&self, head: &Head) -> BTreeSet<u64> {
        self.free.iter().filter(|(mark, _)| head.may_have(*mark)).map(|(mark, _)| mark.offset).collect()
    }

    /// Lets a file without a mark be read from its beginning, unless it may be the copy of a rotation.
    fn wait_if_copy(&mut self, at: usize) -> Result<(), Failure> {
        let size = self.files[at].listed.size;
        if !self.has_settled(at) && size > 0 {
            let reader = self.open(at)?;
            let raw = Raw::new(&reader)?;
            let end = raw.mark(size)?;
            let is_original = |other: &usize| {
                let File { listed, progress, .. } = &self.files[*other];
                listed.size >= size
                    && progress.mark.is_some_and(|mark| raw.head.may_have(mark))
                    && self
                        .open(*other)
                        .and_then(|reader| Raw::new(&reader)?.mark(size))
                        .is_ok_and(|mark| mark == end)
            };
            if let Some(original) = (0..self.files.len()).find(is_original) {
                self.files[original].is_copied = true;
                return Ok(());
            }
        }
        self.files[at].status = Status::Unread;
        Ok(())
    }

    /// Forgets the marks of files that are gone. Listings without any file don't count, because a share that is not
    /// mounted looks like that. The size of the position still limits the marks.
    pub(crate) fn forget_removed(&mut self) {
        if self.files.is_empty() {
            for (_, freed) in &mut self.free {
                *freed += 1;
            }
            return;
        }
        // A file that could not be examined may have one of the marks.
        let is_unknown = |file: &File| {
            file.progress.mark.is_none()
                && matches!(file.status, Status::New | Status::Moved | Status::Damaged(_))
        };
        if !self.files.iter().any(is_unknown) {
            self.free.retain(|(_, freed)| self.follow && self.checks < freed + LONG_CHECKS);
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
            let marks = self.files.iter().filter_map(|file| file.progress.mark);
            if let Some(position) =
                mark::encode(marks.chain(self.free.iter().map(|(mark, _)| *mark)).collect())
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
