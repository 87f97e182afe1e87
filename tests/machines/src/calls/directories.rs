//! The calls that list directories, and change their entries.

use std::ffi::CStr;
use std::ptr::null_mut;

use libc::{AT_FDCWD, c_char, c_int, c_uint, dirent64};
use rand::seq::SliceRandom as _;

use super::files::{entry, on_disk, open_entry};
use super::{is_simulated, length, on, set_errno, status};
use crate::kernel::Result;
use crate::turns::with;

/// An open directory, which `opendir` returns to a simulated thread.
struct Listing {
    descriptor: c_int,
    /// In a random order.
    unread: Vec<dirent64>,
    last: Option<dirent64>,
}

fn list(descriptor: c_int) -> Result<*mut Listing> {
    on(descriptor, |kernel, object| {
        let (open, disk) = kernel.open_file(object)?;
        let mut unread = Vec::from_iter(disk.list(open.inode).map(|(name, d_ino)| {
            let d_type = if disk.is_dir(d_ino) { libc::DT_DIR } else { libc::DT_REG };
            let d_name = std::array::from_fn(|at| name.get(at).map_or(0, |byte| *byte as c_char));
            dirent64 { d_ino, d_off: 0, d_reclen: size_of::<dirent64>() as u16, d_type, d_name }
        }));
        unread.shuffle(&mut kernel.random);
        Ok(Box::into_raw(Box::new(Listing { descriptor, unread, last: None })))
    })
}

fn or_null<T>(result: Result<*mut T>) -> *mut T {
    result.inspect_err(|error| set_errno(*error)).unwrap_or(null_mut())
}

/// # Safety
///
/// The path must be a C string.
unsafe fn absolute(path: *const c_char) -> Result<*mut c_char> {
    unsafe { entry(AT_FDCWD, path) }.and_then(|entry| on_disk(|disk| disk.inode(&entry)))?;
    let names = unsafe { CStr::from_ptr(path) }.to_bytes().split(|byte| *byte == b'/');
    let names = Vec::from_iter(names.filter(|name| !matches!(name, [] | [b'.'])));
    Ok(unsafe { libc::strdup([b"/", &names.join(&b'/')[..], b"\0"].concat().as_ptr().cast()) })
}

replace! {
    fn opendir(path: *const c_char) -> *mut Listing =>
        or_null(open_entry(entry(AT_FDCWD, path), libc::O_DIRECTORY).and_then(list));
    fn fdopendir(fd: c_int) -> *mut Listing where is_simulated(fd) => or_null(list(fd));
    fn dirfd(listing: *mut Listing) -> c_int => (*listing).descriptor;
    fn readdir64(listing: *mut Listing) -> *mut dirent64 => {
        (*listing).last = (*listing).unread.pop();
        (*listing).last.as_mut().map_or(null_mut(), std::ptr::from_mut)
    };
    fn closedir(listing: *mut Listing) -> c_int => {
        let listing = Box::from_raw(listing);
        status(with(|kernel| kernel.close(listing.descriptor)))
    };
    fn mkdir(path: *const c_char, mode: c_uint) -> c_int => mkdirat(AT_FDCWD, path, mode);
    fn mkdirat(dir: c_int, path: *const c_char, mode: c_uint) -> c_int =>
        status(entry(dir, path).and_then(|entry| on_disk(|disk| disk.create(entry, None).map(drop))));
    fn unlinkat(dir: c_int, path: *const c_char, flags: c_int) -> c_int => {
        let as_dir = flags & libc::AT_REMOVEDIR != 0;
        status(entry(dir, path).and_then(|entry| on_disk(|disk| disk.remove(entry, as_dir))))
    };
    fn unlink(path: *const c_char) -> c_int => unlinkat(AT_FDCWD, path, 0);
    fn rmdir(path: *const c_char) -> c_int => unlinkat(AT_FDCWD, path, libc::AT_REMOVEDIR);
    fn rename(from: *const c_char, to: *const c_char) -> c_int => renameat(AT_FDCWD, from, AT_FDCWD, to);
    fn renameat(dir: c_int, from: *const c_char, to_dir: c_int, to: *const c_char) -> c_int => {
        let (from, to) = (entry(dir, from), entry(to_dir, to));
        status(on_disk(|disk| disk.rename(from?, to?)))
    };
    fn linkat(dir: c_int, from: *const c_char, to_dir: c_int, to: *const c_char, flags: c_int) -> c_int => {
        let (from, to) = (entry(dir, from), entry(to_dir, to));
        status(on_disk(|disk| disk.link(disk.inode(&from?)?, to?)))
    };
    // The standard library passes no buffer.
    fn realpath(path: *const c_char, buffer: *mut c_char) -> *mut c_char => or_null(absolute(path));
    fn readlink(path: *const c_char, buffer: *mut c_char, size: usize) -> isize => length(Err(libc::EINVAL));
    fn getcwd(buffer: *mut c_char, size: usize) -> *mut c_char => libc::strcpy(buffer, c"/".as_ptr());
}
