//! Opens regular files below a directory. A [`Resolver`] refuses every path that leaves the directory.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use millstream_os::beneath::{Links, Resolver};
use rustix::fs::OFlags;
use rustix::io::Errno;

/// Opens a regular file for reading. `path` is relative to `dir`.
pub(super) fn open_beneath(dir: &Path, path: &Path) -> io::Result<File> {
    open(Resolver::NATIVE, dir, path, Links::Follow)
}

/// The same, and also returns the file's path below `dir` without links.
pub(super) fn open_resolved(dir: &Path, path: &Path) -> io::Result<(File, PathBuf)> {
    open_beneath(dir, path)?;
    let resolved = dir.join(path).canonicalize()?;
    let resolved = resolved.strip_prefix(dir.canonicalize()?).map_err(|_| io::Error::from(Errno::XDEV))?;
    // A link may have changed since. This opens the file at the returned path, or none.
    Ok((open(Resolver::NATIVE, dir, resolved, Links::Refuse)?, resolved.to_owned()))
}

fn open(resolver: Resolver, dir: &Path, path: &Path, links: Links) -> io::Result<File> {
    // Without `NONBLOCK`, opening a named pipe would wait for a writer.
    let file = resolver.open(dir, path, OFlags::RDONLY | OFlags::NONBLOCK, links)?;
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
            for &resolver in Resolver::ALL {
                let opened = open(resolver, &dir, Path::new(path), Links::Follow);
                assert_eq!(opened.is_ok(), is_open, "{resolver:?}: {path:?}");
            }
        }
        let absolute = home.path().join("outside");
        assert!(
            Resolver::ALL.iter().all(|&resolver| open(resolver, &dir, &absolute, Links::Follow).is_err())
        );
    }
}
