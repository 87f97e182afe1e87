//! Opens only files below a directory. Every path that leaves the directory is refused, including `..` and links. So
//! nobody who can write to the directory can redirect a path, not even between a check and its use.
//!
//! Access rules name files by their paths. But macOS' file systems ignore case, and how an accent is encoded, so
//! `TOKEN` would open a file that a rule denies as `token`. The portable form therefore finds a file only under the
//! name that its directory lists. That costs a listing for each part of a path.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path};

use cap_primitives::fs::{self as confined, FollowSymlinks, OpenOptions, OpenOptionsExt as _};
use rustix::fs::{self, AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

/// The way in which paths are resolved. It is a value, so that the tests of its users can run both ways.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resolver {
    /// The kernel resolves the whole path, with `openat2`.
    #[cfg(target_os = "linux")]
    Linux,
    /// cap-primitives resolves it, part by part.
    Portable,
}

/// The treatment of symbolic links in a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Links {
    /// They are followed as long as they stay below the directory.
    Follow,
    /// Each is refused with `ELOOP`.
    Refuse,
}

impl Resolver {
    /// The resolvers that work on this system, the native one first.
    pub const ALL: &[Self] = &[
        #[cfg(target_os = "linux")]
        Self::Linux,
        Self::Portable,
    ];
    pub const NATIVE: Self = Self::ALL[0];

    /// Opens an existing file or directory. `path` is relative to `dir`.
    pub fn open(self, dir: &Path, path: &Path, flags: OFlags, links: Links) -> io::Result<File> {
        assert!(!flags.contains(OFlags::CREATE), "a file would be created before its name is checked");
        match self {
            #[cfg(target_os = "linux")]
            Self::Linux => open_in_kernel(dir, path, flags, links),
            Self::Portable => {
                let of_dir = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
                let dir = File::from(fs::open(dir, of_dir, Mode::empty())?);
                match links {
                    Links::Follow => open_with_links(&dir, path, flags),
                    Links::Refuse => open_without_links(dir, path, flags),
                }
            }
        }
    }

    /// Fails with `ENOENT` if the directory has the entry only in another spelling. Call it before you rename or remove
    /// an entry.
    pub fn check_spelling(self, dir: &File, name: &OsStr) -> io::Result<()> {
        if self == Self::Portable { find_listed(dir, name) } else { Ok(()) }
    }

    /// True if `path` may be `top` or lie below it. Neither has to exist.
    pub fn is_within(self, path: &Path, top: &Path) -> bool {
        if self != Self::Portable {
            return path.starts_with(top);
        }
        // Some letters are equal only in upper case, such as "ſ" and "s".
        let folded = |path: &Path| path.to_string_lossy().to_uppercase().to_lowercase();
        Path::new(&folded(path)).starts_with(folded(top))
    }
}

#[cfg(target_os = "linux")]
fn open_in_kernel(dir: &Path, path: &Path, flags: OFlags, links: Links) -> io::Result<File> {
    use rustix::fs::ResolveFlags;

    let dir = fs::open(dir, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let links = match links {
        Links::Follow => ResolveFlags::NO_MAGICLINKS,
        Links::Refuse => ResolveFlags::NO_SYMLINKS,
    };
    Ok(fs::openat2(dir, path, flags | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::BENEATH | links)?.into())
}

fn open_with_links(dir: &File, path: &Path, flags: OFlags) -> io::Result<File> {
    // Without `openat2`, cap-primitives takes a link for a file if it gets this flag.
    assert!(!flags.contains(OFlags::DIRECTORY), "links to directories would not be followed");
    let file = confined::open(dir, path, &options(flags))?;
    for (parent, name) in path.ancestors().filter_map(|part| part.parent().zip(part.file_name())) {
        let parent = confined::open(dir, &Path::new(".").join(parent), &options(OFlags::NONBLOCK))?;
        find_listed(&parent, name)?;
    }
    Ok(file)
}

/// cap-primitives can refuse a link only at the end of a path, so it gets one part at a time. It then refuses each `..`.
fn open_without_links(dir: File, path: &Path, flags: OFlags) -> io::Result<File> {
    let mut parts = path.components().peekable();
    parts.peek().ok_or(Errno::NOENT)?;
    let mut reached = dir;
    while let Some(part) = parts.next() {
        if let Component::Normal(name) = part {
            find_listed(&reached, name)?;
        }
        let mut options = options(if parts.peek().is_some() { OFlags::DIRECTORY } else { flags });
        options._cap_fs_ext_follow(FollowSymlinks::No);
        reached = match confined::open(&reached, part.as_ref(), &options) {
            // If a directory is asked for, systems differ in the error for a link.
            Err(_) if is_link(&reached, part.as_os_str()) => return Err(Errno::LOOP.into()),
            opened => opened?,
        };
    }
    Ok(reached)
}

fn options(flags: OFlags) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(!flags.contains(OFlags::WRONLY)).write(flags.intersects(OFlags::WRONLY | OFlags::RDWR));
    options.custom_flags(flags.bits().cast_signed());
    options
}

fn is_link(dir: &File, name: &OsStr) -> bool {
    let stat = fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW);
    stat.is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode).is_symlink())
}

/// Fails with `ENOENT` unless the directory lists exactly this name.
fn find_listed(dir: &File, name: &OsStr) -> io::Result<()> {
    for entry in fs::Dir::read_from(dir)? {
        if entry?.file_name().to_bytes() == name.as_bytes() {
            return Ok(());
        }
    }
    // A name that is too long has an error of its own.
    Err(fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW).err().unwrap_or(Errno::NOENT).into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn all_resolvers_open_and_refuse_the_same_paths() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("dir");
        std::fs::create_dir_all(dir.join("sub")).unwrap();
        std::fs::write(dir.join("sub/file"), "").unwrap();
        std::fs::write(home.path().join("outside"), "").unwrap();
        for (link, target) in [("to-sub", "sub"), ("to-file", "sub/file"), ("up", "..")] {
            symlink(target, dir.join(link)).unwrap();
        }
        let (absolute, long) = (home.path().join("outside"), "x".repeat(300));
        for resolver in Resolver::ALL {
            let open =
                |path: &str, links| resolver.open(&dir, path.as_ref(), OFlags::RDONLY, links).map(drop);
            for (path, with_links, without_links) in [
                (".", None, None),
                ("./sub/file", None, None),
                ("to-file", None, Some(Errno::LOOP)),
                ("to-sub/file", None, Some(Errno::LOOP)),
                ("sub/file/below", Some(Errno::NOTDIR), Some(Errno::NOTDIR)),
                ("", Some(Errno::NOENT), Some(Errno::NOENT)),
                ("SUB/file", Some(Errno::NOENT), Some(Errno::NOENT)),
                ("sub/FILE", Some(Errno::NOENT), Some(Errno::NOENT)),
                ("TO-FILE", Some(Errno::NOENT), Some(Errno::NOENT)),
                (&long, Some(Errno::NAMETOOLONG), Some(Errno::NAMETOOLONG)),
            ] {
                let errno =
                    |links| open(path, links).err().map(|error| Errno::from_io_error(&error).unwrap());
                let errnos = (errno(Links::Follow), errno(Links::Refuse));
                assert_eq!(errnos, (with_links, without_links), "{resolver:?}: {path:?}");
            }
            for path in ["..", "../outside", "sub/../../outside", "up/outside", absolute.to_str().unwrap()] {
                let is_refused = open(path, Links::Follow).is_err() && open(path, Links::Refuse).is_err();
                assert!(is_refused, "{resolver:?}: {path:?}");
            }
        }
    }

    #[test]
    fn the_portable_resolver_expects_a_file_system_that_ignores_case() {
        let is_within = |path: &str| Resolver::Portable.is_within(path.as_ref(), "/node/Secrets".as_ref());
        assert!(is_within("/NODE/secrets/token") && is_within("/node/\u{17f}ecrets"));
        assert!(!is_within("/node/secrets-2") && !is_within("/node"));

        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join("token"), "").unwrap();
        let dir = File::open(home.path()).unwrap();
        assert!(Resolver::Portable.check_spelling(&dir, "token".as_ref()).is_ok());
        assert!(Resolver::Portable.check_spelling(&dir, "TOKEN".as_ref()).is_err());
    }
}
