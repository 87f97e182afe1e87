//! Writes the files of a salvage, and puts them in the place of the originals.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use redb::Database;

use super::blocks::Blocks;
use super::log::NewPart;
use crate::batch::IndexEntry;
use crate::disk::{Access, FileDisk};
use crate::error::StorageError;
use crate::roll::UNFINISHED_SUFFIX;
use crate::schema::{SegmentHeader, segment_file_name};
use crate::segment::open_writable;
use crate::segment_builder::SegmentBuilder;
use crate::{DAMAGED_DIR_PREFIX, LogNumber};

/// New files of a directory, under temporary names. Those that were not installed are removed in the end.
pub(super) struct NewFiles<'a> {
    dir: &'a Path,
    names: Vec<String>,
    /// Files that are kept with the originals, although nothing replaces them.
    also_kept: Vec<String>,
}

impl<'a> NewFiles<'a> {
    pub(super) fn new(dir: &'a Path) -> Self {
        Self { dir, names: Vec::new(), also_kept: Vec::new() }
    }

    pub(super) fn keep_segment(&mut self, number: u32) {
        self.also_kept.push(segment_file_name(number));
    }

    fn unfinished(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}{UNFINISHED_SUFFIX}"))
    }

    /// Returns the path at which the file of this name must be written.
    pub(super) fn add(&mut self, name: &str) -> PathBuf {
        self.names.push(name.to_owned());
        self.unfinished(name)
    }

    pub(super) fn add_segment(
        &mut self,
        number: u32,
        write: impl FnOnce(&Database, &Path) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let path = self.add(&segment_file_name(number));
        let opened = open_writable(&FileDisk, &path, Access::Create)?;
        write(&opened, &path)?;
        opened.database.close().map_err(StorageError::segment(&path))
    }

    pub(super) fn add_sealed(
        &mut self,
        header: &SegmentHeader,
        blocks: &Blocks,
        parts: Vec<(LogNumber, NewPart)>,
    ) -> Result<(), StorageError> {
        self.add_segment(header.number, |database, path| {
            let mut builder = SegmentBuilder::begin(database, path, header)?;
            for (log, part) in parts {
                let mut entries = Vec::new();
                for (entry, made) in part.batches {
                    let changed =
                        || StorageError::inconsistent(path, "the disk returns different bytes each time");
                    let bytes = match made {
                        Some(bytes) => bytes,
                        None => blocks.batch(&entry)?.ok_or_else(changed)?.0,
                    };
                    entries.push(IndexEntry { position: builder.put(&bytes)?, ..entry });
                }
                let aborted: Vec<_> = part.aborted.into_values().collect();
                builder.end_log(log, &entries, &aborted, part.offsets, part.compacted_end);
            }
            builder.finish(header.first_commit).map(drop)
        })
    }

    /// Installs the files, the last one first. Returns the directory that keeps the originals.
    ///
    /// No name is missing at any time, and the new checkpoint comes first. So another salvage can follow a crash.
    pub(super) fn install(self, now_ms: i64) -> Result<PathBuf, StorageError> {
        let originals = self.dir.join(format!("{DAMAGED_DIR_PREFIX}{now_ms}"));
        self.replace(&originals).map_err(StorageError::io("replace files in", self.dir))?;
        Ok(originals)
    }

    fn replace(&self, originals: &Path) -> io::Result<()> {
        let sync = |path: &Path| File::open(path)?.sync_all();
        fs::create_dir(originals)?;
        let keep = |name: &String| {
            let path = self.dir.join(name);
            let kept = originals.join(name);
            fs::hard_link(&path, &kept).or_else(|_| fs::copy(&path, &kept).and_then(|_| sync(&kept)))
        };
        self.also_kept.iter().try_for_each(keep)?;
        let mut model = None;
        for name in &self.names {
            let path = self.dir.join(name);
            if path.try_exists()? {
                model = Some(fs::metadata(&path)?);
                keep(name)?;
            }
            let new = self.unfinished(name);
            if let Some(model) = &model {
                // The broker's user must be able to write the files that root has salvaged.
                if fs::metadata(&new)?.uid() == 0 && model.uid() != 0 {
                    chown(&new, Some(model.uid()), Some(model.gid()))?;
                }
                fs::set_permissions(&new, model.permissions())?;
            }
            sync(&new)?;
        }
        sync(originals)?;
        for name in self.names.iter().rev() {
            sync(self.dir)?;
            fs::rename(self.unfinished(name), self.dir.join(name))?;
        }
        sync(self.dir)
    }
}

impl Drop for NewFiles<'_> {
    fn drop(&mut self) {
        for name in &self.names {
            // An installed file no longer has this name.
            let _ = fs::remove_file(self.unfinished(name));
        }
    }
}
