//! Writes the records of one partition to unfinished files, and publishes these files.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use millstream_sdk::prelude::*;
use millstream_sdk::run::directory::{Directory, DirectoryError};

use crate::config::Config;
use crate::format::{Row, Target};
use crate::journal::{Failure, Journal, READ_BYTES, State, Unfinished, new_id};

/// The polled records of a partition.
pub(crate) struct Batch {
    pub(crate) first: i64,
    /// The offset after the last record.
    pub(crate) next: i64,
    /// The records that are not rejected.
    pub(crate) rows: Vec<Row>,
}

pub(crate) struct Writer<'c> {
    config: &'c Config,
    journal: Journal,
    /// Its `files` are only filled for a save.
    state: State,
    /// In the order in which they were begun.
    files: Vec<OpenFile>,
    /// True if the journal on disk has records that are committed by now.
    has_committed: bool,
    pub(crate) has_written: bool,
}

struct OpenFile {
    /// The file as the journal has it. It has no bytes while it is new.
    saved: Unfinished,
    target: Target,
    /// The bytes after those. The file on disk may have a part of them.
    added: Vec<u8>,
    is_full: bool,
    begun: Instant,
    last_offset: i64,
}

impl<'c> Writer<'c> {
    /// Takes over the hidden directory `home`, and publishes the unfinished files of the former writer.
    pub(crate) fn open(config: &'c Config, directory: &Directory, home: String) -> Result<Self, Failure> {
        let (journal, mut state, mut obsolete) = Journal::open(directory, home)?;
        let left = std::mem::take(&mut state.files);
        obsolete.extend(left.iter().map(|file| journal.path("taken", &file.id)));
        let mut writer =
            Self { config, journal, state, files: Vec::new(), has_committed: false, has_written: false };
        if let Err(failure) = writer.take_over(left) {
            let copies = writer.state.files.iter().filter(|_| !writer.journal.is_uncertain);
            copies.for_each(|copy| writer.journal.discard(&writer.journal.path("open", &copy.id)));
            return Err(failure);
        }
        obsolete.iter().for_each(|path| writer.journal.discard(path));
        let copies = std::mem::take(&mut writer.state.files);
        writer.publish(copies)?;
        Ok(writer)
    }

    /// Replaces the files of the former writer by copies of their valid bytes. That writer may still run: it can't publish
    /// a file that was renamed, but a write that it has begun could still reach the file.
    fn take_over(&mut self, left: Vec<Unfinished>) -> Result<(), Failure> {
        let Journal { directory, .. } = &self.journal;
        let mut copies = Vec::new();
        for file in left {
            let taken = self.journal.path("taken", &file.id);
            match directory.rename(&self.journal.path("open", &file.id), &taken) {
                Ok(()) | Err(DirectoryError::NotFound(_)) => {}
                Err(error) => return Err(error.into()),
            }
            let reader = match directory.open(&taken) {
                Err(DirectoryError::NotFound(_)) => continue,
                reader => reader?,
            };
            let (id, bytes) = (new_id(), file.bytes);
            let copy = self.journal.path("open", &id);
            self.state.files.push(Unfinished { id, ..file });
            directory.create(&copy)?;
            let mut offset = 0;
            while offset < bytes {
                let read =
                    reader.read(offset, u32::try_from(bytes - offset).unwrap_or(u32::MAX).min(READ_BYTES))?;
                if read.is_empty() {
                    return Err(Failure::Failed(Error::stop(format!(
                        "{taken} has lost its end: move it away, and reset the sink to write its records again"
                    ))));
                }
                directory.append(&copy, &read)?;
                offset += read.len() as u64;
            }
            copies.push(copy);
        }
        self.journal.save(&self.state, copies)
    }

    /// Writes the rows that no earlier writer has written, and returns when they are on disk. After an error, the writer
    /// can only be closed.
    pub(crate) fn write(&mut self, batch: &Batch, key: &str) -> Result<(), Failure> {
        // Earlier records than the committed ones come only after a reset, or from another topic of the same name.
        let is_reset = batch.first < self.state.committed;
        let mut uncommitted = if is_reset { BTreeMap::new() } else { self.state.uncommitted.clone() };
        uncommitted.retain(|offset, _| *offset >= batch.first);
        let writable = self.files.iter().enumerate().filter(|(_, file)| !file.is_full);
        let mut places: HashMap<Target, usize> =
            writable.map(|(at, file)| (file.target.clone(), at)).collect();
        let mut repeated = 0;
        for row in &batch.rows {
            match uncommitted.insert(row.offset, row.hash) == Some(row.hash) {
                true => repeated += 1,
                false => self.add(row, &mut places),
            }
        }
        let mut changed = Vec::new();
        for file in self.files.iter().filter(|file| !file.added.is_empty()) {
            let path = self.journal.path("open", &file.saved.id);
            if file.saved.bytes == 0 {
                self.journal.directory.create(&path)?;
            }
            self.journal.directory.append(&path, &file.added)?;
            changed.push(path);
        }
        let files = self.files.iter().map(|file| Unfinished { bytes: file.bytes(), ..file.saved.clone() });
        let state = State {
            numbered: self.state.numbered,
            files: files.collect(),
            committed: batch.first,
            key: key.to_owned(),
            uncommitted,
        };
        self.journal.save(&state, changed)?;
        for file in &mut self.files {
            file.saved.bytes = file.bytes();
            file.added = Vec::new();
        }
        self.state = state;
        self.has_committed = false;
        self.has_written = true;
        metrics::counter("already_written", repeated).map_err(Failure::Failed)
    }

    /// Returns the last offset that the cluster before a restore has written, if the journal no longer has all records
    /// from `first` on. All progress keys of a restored cluster end alike, after an `F`.
    pub(crate) fn last_of_old_cluster(&self, key: &str, first: i64) -> Option<i64> {
        let State { committed, key: last_key, uncommitted, .. } = &self.state;
        let (_, cluster) = key.split_once('F')?;
        (first < *committed && !last_key.ends_with(cluster))
            .then(|| uncommitted.last_key_value().map_or(committed - 1, |(offset, _)| *offset))
    }

    /// Adds a row to a file in memory. `places` has the file of each target that takes more rows.
    fn add(&mut self, row: &Row, places: &mut HashMap<Target, usize>) {
        let bytes_max = self.config.roll_bytes as u64;
        let mut place = places.get(&row.target).copied();
        if let Some(at) = place.take_if(|at| self.files[*at].bytes() + row.line.len() as u64 > bytes_max) {
            self.files[at].is_full = true;
        }
        let at = place.unwrap_or_else(|| {
            self.state.numbered += 1;
            self.files.push(OpenFile::new(&row.target, self.state.numbered));
            places.insert(row.target.clone(), self.files.len() - 1);
            self.files.len() - 1
        });
        let file = &mut self.files[at];
        file.added.extend_from_slice(&row.line);
        file.last_offset = row.offset;
        file.is_full = file.bytes() >= bytes_max;
    }

    /// Notes that the group has committed the records before this offset.
    pub(crate) fn committed(&mut self, next: i64) {
        self.state.uncommitted = self.state.uncommitted.split_off(&next);
        self.state.committed = next;
        self.has_committed = true;
    }

    /// Removes committed records from the journal on disk, so that they are written again after a reset.
    pub(crate) fn forget_committed(&mut self) -> Result<(), Failure> {
        if self.has_committed {
            self.state.files = self.files.iter().map(|file| file.saved.clone()).collect();
            self.journal.save(&self.state, Vec::new())?;
            self.has_committed = false;
        }
        Ok(())
    }

    /// Publishes the files that are large or old enough, and those beyond `max_open_files`.
    pub(crate) fn roll(&mut self) -> Result<(), Failure> {
        let age_max = Duration::from_millis(self.config.roll_ms);
        let mut staying: Vec<&mut OpenFile> = Vec::new();
        for file in &mut self.files {
            file.is_full |= file.begun.elapsed() >= age_max;
            if !file.is_full {
                staying.push(file);
            }
        }
        staying.sort_by_key(|file| std::cmp::Reverse(file.last_offset));
        staying.into_iter().skip(self.config.max_open_files).for_each(|file| file.is_full = true);
        let finished = self.files.extract_if(.., |file| file.is_full).map(|file| file.saved).collect();
        self.publish(finished)
    }

    /// Publishes all files with the bytes that the journal has. If it is not known which those are, the files stay for
    /// the next writer.
    pub(crate) fn close(mut self) -> Result<(), Failure> {
        if self.journal.is_uncertain {
            return Ok(());
        }
        let mut finished = Vec::new();
        for OpenFile { saved, added, .. } in std::mem::take(&mut self.files) {
            let path = self.journal.path("open", &saved.id);
            if saved.bytes == 0 {
                self.journal.discard(&path);
                continue;
            }
            if !added.is_empty() {
                self.journal.directory.truncate(&path, saved.bytes)?;
                self.journal.directory.sync(&[path])?;
            }
            finished.push(saved);
        }
        self.publish(finished)?;
        self.forget_committed()
    }

    /// Gives files their final names. After an error, the journal on disk is the only place that has the others.
    fn publish(&mut self, files: Vec<Unfinished>) -> Result<(), Failure> {
        if files.is_empty() {
            return Ok(());
        }
        self.journal.is_uncertain = true;
        let mut paths = Vec::new();
        for Unfinished { id, prefix, mut number, extension, .. } in files {
            loop {
                let path = format!("{prefix}{number:08}.{extension}");
                match self.journal.directory.rename(&self.journal.path("open", &id), &path) {
                    Ok(()) => break paths.push(path),
                    Err(DirectoryError::Exists(_)) => self.state.numbered += 1,
                    Err(error) => return Err(error.into()),
                }
                number = self.state.numbered;
            }
        }
        match self.journal.directory.sync(&paths) {
            // Somebody has moved a file away already.
            Ok(()) | Err(DirectoryError::NotFound(_)) => self.journal.is_uncertain = false,
            Err(error) => return Err(error.into()),
        }
        metrics::counter("files", paths.len() as u64).map_err(Failure::Failed)
    }
}

impl OpenFile {
    fn new(target: &Target, number: u64) -> Self {
        let (prefix, extension) = (target.prefix.clone(), target.extension.to_owned());
        #[expect(clippy::disallowed_methods, reason = "in a plugin, this is the host's clock")]
        let begun = Instant::now();
        Self {
            saved: Unfinished { id: new_id(), prefix, number, extension, bytes: 0 },
            target: target.clone(),
            added: target.header.as_bytes().to_vec(),
            is_full: false,
            begun,
            last_offset: 0,
        }
    }

    fn bytes(&self) -> u64 {
        self.saved.bytes + self.added.len() as u64
    }
}
