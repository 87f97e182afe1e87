//! Operations on files and on the entries of an open directory.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{self, AtFlags, RenameFlags, Stat};
use rustix::io::{Errno, Result};

crate::choose_native!();

/// The properties of a directory's entry.
#[derive(Debug)]
pub struct FileStatus {
    pub stat: Stat,
    /// Stays the same when the file is renamed. Linux's file systems reuse an inode at once, so this includes the time of
    /// the file's creation where they store it.
    pub id: u64,
}

impl FileStatus {
    /// Examines an entry of the directory `at`, or with an empty name the file `at` itself. Follows no link.
    pub fn of(at: impl AsFd, name: &OsStr) -> Result<Self> {
        native::status(at.as_fd(), name)
    }

    fn new(stat: Stat, created: u64) -> Self {
        // The type of this field differs between systems.
        let device = i128::from(stat.st_dev) as u64;
        // The factor spreads the time over all bits, so that it does not cancel the difference between two inodes.
        let id = stat.st_ino ^ device.rotate_left(40) ^ created.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Self { stat, id }
    }
}

/// Removes the synced data of a file from the page cache, so that the next reads come from the disk.
pub fn drop_page_cache(file: &File) -> io::Result<()> {
    native::drop_page_cache(file)
}

/// Renames an entry. Fails with `EEXIST` if the new name exists.
pub fn rename_new(dir: impl AsFd, name: &OsStr, new_dir: impl AsFd, new_name: &OsStr) -> Result<()> {
    match fs::renameat_with(&dir, name, &new_dir, new_name, RenameFlags::NOREPLACE) {
        // NFS does not have the flag.
        Err(native::UNKNOWN_FLAG) => rename_after_check(dir.as_fd(), name, new_dir.as_fd(), new_name),
        renamed => renamed,
    }
}

fn rename_after_check(
    dir: BorrowedFd<'_>,
    name: &OsStr,
    new_dir: BorrowedFd<'_>,
    new_name: &OsStr,
) -> Result<()> {
    match fs::statat(new_dir, new_name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(_) => Err(Errno::EXIST),
        Err(Errno::NOENT) => fs::renameat(dir, name, new_dir, new_name),
        Err(errno) => Err(errno),
    }
}

/// Removes a file, a link or an empty directory.
pub fn remove(dir: impl AsFd, name: &OsStr) -> Result<()> {
    native::remove(dir.as_fd(), name)
}

/// Returns a text to append to a file's name, so that names that differ only in case get different files. It is empty
/// on Linux, and otherwise has hexadecimal digits after a [`CASE_TAG_START`].
pub fn case_tag(name: &str) -> String {
    native::case_tag(name)
}

pub const CASE_TAG_START: char = '~';

#[cfg(target_os = "linux")]
mod linux {
    use rustix::fs::{Advice, StatxFlags};

    use super::{AtFlags, BorrowedFd, Errno, File, FileStatus, OsStr, Result, fs, io};

    pub(super) const UNKNOWN_FLAG: Errno = Errno::INVAL;

    pub(super) fn status(at: BorrowedFd<'_>, name: &OsStr) -> Result<FileStatus> {
        let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::EMPTY_PATH;
        let stat = fs::statat(at, name, flags)?;
        let created = match fs::statx(at, name, flags, StatxFlags::BTIME) {
            Ok(found) if found.stx_mask & StatxFlags::BTIME.bits() != 0 => {
                (found.stx_btime.tv_sec.unsigned_abs() << 30) | u64::from(found.stx_btime.tv_nsec)
            }
            Ok(_) | Err(Errno::NOSYS) => 0,
            Err(errno) => return Err(errno),
        };
        Ok(FileStatus::new(stat, created))
    }

    pub(super) fn drop_page_cache(file: &File) -> io::Result<()> {
        match fs::fadvise(file, 0, None, Advice::DontNeed) {
            // Some file systems have no page cache, or ignore advice.
            Ok(()) | Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn remove(dir: BorrowedFd<'_>, name: &OsStr) -> Result<()> {
        match fs::unlinkat(dir, name, AtFlags::empty()) {
            Err(Errno::ISDIR) => fs::unlinkat(dir, name, AtFlags::REMOVEDIR),
            removed => removed,
        }
    }

    pub(super) fn case_tag(_name: &str) -> String {
        String::new()
    }
}

#[cfg(any(test, not(target_os = "linux")))]
mod portable {
    use rustix::mm::{self, MapFlags, MsyncFlags, ProtFlags};

    use super::{AtFlags, BorrowedFd, CASE_TAG_START, Errno, File, FileStatus, OsStr, Result, fs, io};

    #[cfg(not(target_os = "linux"))]
    pub(super) const UNKNOWN_FLAG: Errno = Errno::NOTSUP;

    pub(super) fn status(at: BorrowedFd<'_>, name: &OsStr) -> Result<FileStatus> {
        let stat =
            if name.is_empty() { fs::fstat(at) } else { fs::statat(at, name, AtFlags::SYMLINK_NOFOLLOW) };
        // APFS does not reuse inodes, and programs can change its times of creation.
        Ok(FileStatus::new(stat?, 0))
    }

    #[expect(unsafe_code, reason = "POSIX invalidates the cache only through a mapping")]
    pub(super) fn drop_page_cache(file: &File) -> io::Result<()> {
        let length = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
        if length == 0 {
            return Ok(());
        }
        // SAFETY: the system chooses the address. Nothing reads the mapping, and it is removed here.
        let dropped = unsafe {
            mm::mmap(std::ptr::null_mut(), length, ProtFlags::READ, MapFlags::SHARED, file, 0).and_then(
                |start| {
                    let invalidated = mm::msync(start, length, MsyncFlags::INVALIDATE);
                    mm::munmap(start, length).and(invalidated)
                },
            )
        };
        match dropped {
            // Some file systems can't map files.
            Ok(()) | Err(Errno::INVAL | Errno::NODEV | Errno::NOTSUP) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// For a directory, `unlink` fails with `EPERM`, which also has other causes.
    pub(super) fn remove(dir: BorrowedFd<'_>, name: &OsStr) -> Result<()> {
        let mode = fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode;
        let is_dir = fs::FileType::from_raw_mode(mode).is_dir();
        fs::unlinkat(dir, name, if is_dir { AtFlags::REMOVEDIR } else { AtFlags::empty() })
    }

    pub(super) fn case_tag(name: &str) -> String {
        match name.contains(char::is_uppercase) {
            true => format!("{CASE_TAG_START}{:08x}", crc32fast::hash(name.as_bytes())),
            false => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::os::unix::fs::symlink;

    use super::*;

    /// Returns a directory with a file, an empty directory, and a link to that.
    fn example() -> (tempfile::TempDir, File) {
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join("file"), "123").unwrap();
        std::fs::create_dir(home.path().join("dir")).unwrap();
        symlink("dir", home.path().join("link")).unwrap();
        let dir = File::open(home.path()).unwrap();
        (home, dir)
    }

    #[test]
    fn a_rename_replaces_nothing() {
        let (_home, dir) = example();
        let dir = dir.as_fd();
        let [file, link, second, third] = ["file", "link", "second", "third"].map(OsStr::new);
        assert_eq!(rename_new(dir, file, dir, link), Err(Errno::EXIST));
        assert_eq!(rename_after_check(dir, file, dir, link), Err(Errno::EXIST));
        rename_new(dir, file, dir, second).unwrap();
        rename_after_check(dir, second, dir, third).unwrap();
        assert_eq!(FileStatus::of(dir, third).unwrap().stat.st_size, 3);
    }

    #[test]
    fn tagged_names_differ_in_more_than_case() {
        let tagged = ["sales", "Sales", "SALES"].map(|name| name.to_lowercase() + &portable::case_tag(name));
        assert_eq!(tagged[0], "sales");
        assert_eq!(BTreeSet::from(tagged).len(), 3);
    }

    crate::test_both_forms! {
        #[test]
        fn a_file_keeps_its_id_and_a_link_has_its_own() {
            let (home, dir) = example();
            let id = |name: &str| form::status(dir.as_fd(), name.as_ref()).unwrap().id;
            let (before, file) = (id("file"), File::open(home.path().join("file")).unwrap());
            std::fs::rename(home.path().join("file"), home.path().join("moved")).unwrap();
            assert_eq!(id("moved"), before);
            assert_eq!(form::status(file.as_fd(), "".as_ref()).unwrap().id, before);
            assert_ne!(id("link"), id("dir"));
        }

        #[test]
        fn files_links_and_empty_directories_are_removed() {
            let (home, dir) = example();
            for name in ["link", "file", "dir"] {
                form::remove(dir.as_fd(), name.as_ref()).unwrap();
                assert_eq!(form::remove(dir.as_fd(), name.as_ref()), Err(Errno::NOENT));
            }
            assert_eq!(std::fs::read_dir(home.path()).unwrap().count(), 0);
        }

        #[test]
        fn dropping_the_page_cache_keeps_the_bytes() {
            let (home, _) = example();
            form::drop_page_cache(&File::open(home.path().join("file")).unwrap()).unwrap();
            assert_eq!(std::fs::read(home.path().join("file")).unwrap(), b"123");
            form::drop_page_cache(&tempfile::tempfile().unwrap()).unwrap();
        }
    }
}
