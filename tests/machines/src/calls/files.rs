//! The calls that open, read, write and sync files.

use std::ffi::CStr;

use libc::{AT_FDCWD, c_char, c_int, c_uint, c_void};

use super::{answer, buffer, bytes, is_simulated, length, on, status};
use crate::kernel::disk::{Disk, Entry, Inode, ROOT};
use crate::kernel::file::{Change, PAGE_BYTES};
use crate::kernel::{Kernel, Result};
use crate::turns::{caller, delay, with};

/// Returns the entry that a path names on the caller's machine. The working directory is the root.
///
/// # Safety
///
/// The path must be a C string.
pub(super) unsafe fn entry(dir: c_int, path: *const c_char) -> Result<Entry> {
    // The standard library probes for `statx` with a null pointer.
    let path = (!path.is_null()).then(|| unsafe { CStr::from_ptr(path) }).ok_or(libc::EFAULT)?;
    let start =
        if dir == AT_FDCWD { ROOT } else { on(dir, |kernel, dir| Ok(kernel.open_file(dir)?.0.inode))? };
    on_disk(|disk| disk.entry(start, path.to_bytes()))
}

pub(super) fn on_disk<T>(run: impl FnOnce(&mut Disk) -> T) -> T {
    let machine = caller().machine;
    with(|kernel| run(&mut kernel.machines[machine].disk))
}

pub(super) fn open_entry(entry: Result<Entry>, flags: c_int) -> Result<c_int> {
    let machine = caller().machine;
    with(|kernel| kernel.open(machine, entry?, flags))
}

fn sync(descriptor: c_int) -> c_int {
    status(on(descriptor, Kernel::begin_sync).and_then(|(time, changes)| {
        delay(time);
        on(descriptor, |kernel, object| kernel.end_sync(object, changes))
    }))
}

fn seek(descriptor: c_int, offset: i64, origin: c_int) -> Result<i64> {
    on(descriptor, |kernel, object| {
        let (open, disk) = kernel.open_file(object)?;
        let base = match origin {
            libc::SEEK_SET => 0,
            libc::SEEK_CUR => open.position,
            _ => disk.file(open.inode)?.cached.length(),
        };
        open.position = base.checked_add_signed(offset).ok_or(libc::EINVAL)?;
        Ok(open.position.cast_signed())
    })
}

fn describe(disk: &mut Disk, inode: Inode, found: &mut libc::statx) {
    (found.stx_mask, found.stx_ino, found.stx_nlink) = (libc::STATX_BASIC_STATS, inode, 1);
    (found.stx_mode, found.stx_blksize) = (libc::S_IFDIR as u16 | 0o700, PAGE_BYTES as u32);
    if let Ok(file) = disk.file(inode) {
        found.stx_mode = libc::S_IFREG as u16 | 0o600;
        (found.stx_size, found.stx_blocks) = (file.cached.length(), file.cached.stored_bytes() / 512);
        found.stx_mtime.tv_sec = file.written_at.as_secs().cast_signed();
        found.stx_mtime.tv_nsec = file.written_at.subsec_nanos();
    }
}

fn describe_space(disk: &Disk, found: &mut libc::statvfs64) {
    let (block, capacity) = (PAGE_BYTES as u64, disk.faults.capacity_bytes);
    (found.f_bsize, found.f_frsize, found.f_blocks) = (block, block, capacity / block);
    found.f_bfree = capacity.saturating_sub(disk.used_bytes()) / block;
    found.f_bavail = found.f_bfree;
}

fn lock(descriptor: c_int, operation: c_int) -> Result<()> {
    on(descriptor, |kernel, object| {
        let (open, disk) = kernel.open_file(object)?;
        if operation & libc::LOCK_UN == 0 {
            return disk.lock(open.inode, object);
        }
        disk.unlock(object);
        Ok(())
    })
}

fn drop_cache(descriptor: c_int) -> Result<()> {
    on(descriptor, |kernel, object| {
        let (open, disk) = kernel.open_file(object)?;
        disk.file(open.inode).map(|file| file.drop_cache())
    })
}

replace! {
    fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int => openat64(AT_FDCWD, path, flags, mode);
    fn openat64(dir: c_int, path: *const c_char, flags: c_int, mode: c_uint) -> c_int =>
        answer(open_entry(entry(dir, path), flags));
    fn pread64(fd: c_int, start: *mut c_void, count: usize, offset: u64) -> isize where is_simulated(fd) =>
        length(on(fd, |kernel, object| kernel.read_file(object, Some(offset), buffer(start, count))));
    fn pwrite64(fd: c_int, start: *const c_void, count: usize, offset: u64) -> isize where is_simulated(fd) =>
        length(on(fd, |kernel, object| kernel.write_file(object, Some(offset), bytes(start, count))));
    fn lseek64(fd: c_int, offset: i64, origin: c_int) -> i64 where is_simulated(fd) => answer(seek(fd, offset, origin));
    fn ftruncate64(fd: c_int, length: u64) -> c_int where is_simulated(fd) =>
        status(on(fd, |kernel, object| kernel.change_file(object, Change::Resize(length))));
    fn fsync(fd: c_int) -> c_int where is_simulated(fd) => sync(fd);
    fn fdatasync(fd: c_int) -> c_int where is_simulated(fd) => sync(fd);
    fn flock(fd: c_int, operation: c_int) -> c_int where is_simulated(fd) => status(lock(fd, operation));
    fn posix_fadvise64(fd: c_int, offset: i64, length: i64, advice: c_int) -> c_int where is_simulated(fd) =>
        if advice == libc::POSIX_FADV_DONTNEED { drop_cache(fd).err().unwrap_or(0) } else { 0 };
    fn statx(dir: c_int, path: *const c_char, flags: c_int, mask: c_uint, found: *mut libc::statx) -> c_int =>
        status(entry(dir, path).and_then(|entry| on_disk(|disk| {
            let inode = disk.inode(&entry)?;
            *found = std::mem::zeroed();
            describe(disk, inode, &mut *found);
            Ok(())
        })));
    fn statvfs64(path: *const c_char, found: *mut libc::statvfs64) -> c_int =>
        status(entry(AT_FDCWD, path).and_then(|entry| on_disk(|disk| {
            *found = std::mem::zeroed();
            disk.inode(&entry).map(|_| describe_space(disk, &mut *found))
        })));
    // The standard library uses `statx`. Only the directories that plugins are granted need these.
    fn stat64(path: *const c_char, found: *mut c_void) -> c_int => status(Err(libc::ENOSYS));
    fn lstat64(path: *const c_char, found: *mut c_void) -> c_int => status(Err(libc::ENOSYS));
    fn fstatat64(dir: c_int, path: *const c_char, found: *mut c_void, flags: c_int) -> c_int => status(Err(libc::ENOSYS));
    fn faccessat(dir: c_int, path: *const c_char, mode: c_int, flags: c_int) -> c_int => status(Err(libc::ENOSYS));
    // Permissions and times can't be changed.
    fn chmod(path: *const c_char, mode: c_uint) -> c_int => 0;
    fn fchmod(fd: c_int, mode: c_uint) -> c_int where is_simulated(fd) => 0;
    fn futimens(fd: c_int, times: *const c_void) -> c_int where is_simulated(fd) => 0;
}
