//! Opens only files below a directory. The kernel resolves the path and refuses every path that leaves the directory,
//! including `..` and links. So nobody who can write to the directory can redirect the path, not even between a check
//! and its use.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat, openat2};
use rustix::io::Errno;

/// Opens a regular file for reading. `path` is relative to `dir`.
pub(super) fn open_beneath(dir: &Path, path: &Path) -> io::Result<File> {
    open(dir, path, ResolveFlags::NO_MAGICLINKS)
}

/// The same, and also returns the file's path below `dir` without links.
pub(super) fn open_resolved(dir: &Path, path: &Path) -> io::Result<(File, PathBuf)> {
    open_beneath(dir, path)?;
    let resolved = dir.join(path).canonicalize()?;
    let resolved = resolved.strip_prefix(dir.canonicalize()?).map_err(|_| io::Error::from(Errno::XDEV))?;
    // A link may have changed since. This opens the file at the returned path, or none.
    Ok((open(dir, resolved, ResolveFlags::NO_SYMLINKS)?, resolved.to_owned()))
}

fn open(dir: &Path, path: &Path, links: ResolveFlags) -> io::Result<File> {
    let dir = openat(CWD, dir, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    // Without `NONBLOCK`, opening a named pipe would wait for a writer.
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let resolve = ResolveFlags::BENEATH | links;
    let file = File::from(openat2(dir, path, flags, Mode::empty(), resolve)?);
    if file.metadata()?.is_file() {
        return Ok(file);
    }
    Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a regular file"))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_path_leaves_the_directory() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("dir");
        fs::create_dir_all(dir.join("sub")).unwrap();
        fs::write(home.path().join("outside"), "no").unwrap();
        fs::write(dir.join("sub/inside"), "yes").unwrap();
        symlink("sub/inside", dir.join("link-inside")).unwrap();
        symlink("../outside", dir.join("link-outside")).unwrap();
        symlink(home.path().join("outside"), dir.join("link-absolute")).unwrap();
        symlink("..", dir.join("link-up")).unwrap();
        for (path, is_open) in [
            ("sub/inside", true),
            ("sub/../sub/inside", true),
            ("link-inside", true),
            ("link-outside", false),
            ("link-absolute", false),
            ("link-up/outside", false),
            ("../outside", false),
            ("sub/../../outside", false),
            ("sub", false),
            ("absent", false),
            ("", false),
        ] {
            assert_eq!(open_beneath(&dir, Path::new(path)).is_ok(), is_open, "{path:?}");
        }
        let absolute = home.path().join("outside");
        assert!(open_beneath(&dir, &absolute).is_err());
    }
}
