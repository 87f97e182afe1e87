//! Open files, and the calls that change them.

use std::time::Duration;

use libc::{O_ACCMODE, O_APPEND, O_CREAT, O_DIRECTORY, O_EXCL, O_RDONLY, O_TRUNC};
use rand::RngExt as _;

use super::descriptors::{Kind, Object};
use super::disk::{Disk, Entry, Inode};
use super::file::{Change, File, PAGE_BYTES};
use super::{Kernel, MachineId, Result};

pub(crate) struct OpenFile {
    pub(crate) inode: Inode,
    pub(crate) position: u64,
    pub(crate) flags: i32,
}

impl Kernel {
    pub(crate) fn open_file(&mut self, object: Object) -> Result<(&mut OpenFile, &mut Disk)> {
        let open = self.descriptors.objects.get_mut(&object).ok_or(libc::EBADF)?;
        let Kind::File(file) = &mut open.kind else { return Err(libc::ESPIPE) };
        Ok((file, &mut self.machines[open.machine].disk))
    }

    pub(crate) fn open(&mut self, machine: MachineId, entry: Entry, flags: i32) -> Result<Object> {
        let written_at = self.wall(machine);
        let disk = &mut self.machines[machine].disk;
        let inode = match disk.inode(&entry) {
            Ok(_) if flags & (O_CREAT | O_EXCL) == O_CREAT | O_EXCL => return Err(libc::EEXIST),
            Err(_) if flags & O_CREAT != 0 => {
                let inode = disk.create(entry, Some(File::default()))?;
                disk.file(inode)?.written_at = written_at;
                inode
            }
            found => found?,
        };
        match disk.is_dir(inode) {
            true if flags & O_ACCMODE != O_RDONLY => return Err(libc::EISDIR),
            false if flags & O_DIRECTORY != 0 => return Err(libc::ENOTDIR),
            _ => {}
        }
        let object = self.add_object(machine, Kind::File(OpenFile { inode, position: 0, flags }));
        self.machines[machine].disk.open(inode, object);
        if flags & O_TRUNC != 0 {
            self.change_file(object, Change::Resize(0))?;
        }
        Ok(object)
    }

    /// Without an offset, it reads at the file's position.
    pub(crate) fn read_file(
        &mut self,
        object: Object,
        offset: Option<u64>,
        buffer: &mut [u8],
    ) -> Result<usize> {
        let (open, disk) = self.open_file(object)?;
        let count = disk.file(open.inode)?.cached.read(offset.unwrap_or(open.position), buffer);
        if offset.is_none() {
            open.position += count as u64;
        }
        Ok(count)
    }

    pub(crate) fn write_file(&mut self, object: Object, offset: Option<u64>, bytes: &[u8]) -> Result<usize> {
        let (open, disk) = self.open_file(object)?;
        let content = &disk.file(open.inode)?.cached;
        let at = if open.flags & O_APPEND == 0 { offset.unwrap_or(open.position) } else { content.length() };
        let growth = content.growth(at, bytes.len());
        if let Err(full) = disk.check_room(growth) {
            // Linux writes a part that fits, and refuses the next call.
            if bytes.len() > PAGE_BYTES {
                return self.write_file(object, offset, &bytes[..PAGE_BYTES]);
            }
            disk.failed_writes += 1;
            self.count("disk: write to a full disk");
            return Err(full);
        }
        if offset.is_none() {
            open.position = at + bytes.len() as u64;
        }
        self.change_file(object, Change::Write { offset: at, bytes: bytes.to_vec() })?;
        Ok(bytes.len())
    }

    pub(crate) fn change_file(&mut self, object: Object, change: Change) -> Result<()> {
        self.note((object, &change));
        let machine = self.open_object(object)?.machine;
        let now = self.wall(machine);
        let (open, disk) = self.open_file(object)?;
        if open.flags & O_ACCMODE == O_RDONLY {
            return Err(libc::EBADF);
        }
        let file = disk.file(open.inode)?;
        file.written_at = now;
        file.change(change);
        Ok(())
    }

    /// Returns the time that a sync takes, and the number of changes that it covers.
    pub(crate) fn begin_sync(&mut self, object: Object) -> Result<(Duration, u64)> {
        let (open, disk) = self.open_file(object)?;
        let (longest, changes) =
            (disk.faults.sync_time_max, disk.file(open.inode).map_or(0, |of| of.changes_made));
        Ok((longest.mul_f64(self.random.random_range(0.1..1.0)), changes))
    }

    pub(crate) fn end_sync(&mut self, object: Object, changes: u64) -> Result<()> {
        let failure_chance = self.open_file(object)?.1.faults.sync_failure_chance;
        let has_failed = self.random.random_bool(failure_chance);
        let (open, disk) = self.open_file(object)?;
        match disk.file(open.inode) {
            Ok(file) => file.end_sync(changes, has_failed),
            Err(_) if has_failed => {}
            Err(_) => disk.sync_dir(open.inode),
        }
        if has_failed {
            disk.failed_writes += 1;
            self.count("disk: failed sync");
            return Err(libc::EIO);
        }
        Ok(())
    }
}
