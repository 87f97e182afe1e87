//! The files that this process has open, and their limit.

use std::fs;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

crate::choose_native!();

/// Returns the number of open files, if the system reports it.
pub fn count() -> Option<u64> {
    count_in(native::LISTING)
}

/// Returns the number of files that this process may open. None if there is no limit.
pub fn limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Raises the limit as far as possible. It starts at 1,024 on most Linux systems, and at 256 on macOS.
pub fn raise_limit() {
    set_limit(native::highest_limit(getrlimit(Resource::Nofile)));
}

fn set_limit(current: Option<u64>) {
    // If this fails, the limit stays as it is.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, ..getrlimit(Resource::Nofile) });
}

fn count_in(listing: &str) -> Option<u64> {
    // One of them is the open directory itself.
    Some(fs::read_dir(listing).ok()?.count().saturating_sub(1) as u64)
}

#[cfg(target_os = "linux")]
mod linux {
    pub(super) const LISTING: &str = "/proc/self/fd";

    pub(super) fn highest_limit(limit: super::Rlimit) -> Option<u64> {
        limit.maximum
    }
}

#[cfg(any(test, not(target_os = "linux")))]
mod portable {
    pub(super) const LISTING: &str = "/dev/fd";
    /// The limit that macOS always accepts.
    const OPEN_MAX: u64 = 10_240;

    /// On macOS the hard limit is infinite, but the kernel has a limit of its own. A higher one is refused or has no
    /// effect, depending on the version.
    pub(super) fn highest_limit(limit: super::Rlimit) -> Option<u64> {
        let of_kernel = limit_of_kernel().unwrap_or_else(|| limit.current.unwrap_or(0).max(OPEN_MAX));
        Some(limit.maximum.map_or(of_kernel, |maximum| maximum.min(of_kernel)))
    }

    #[cfg(target_os = "macos")]
    #[expect(unsafe_code, reason = "sysctl has only a C interface")]
    fn limit_of_kernel() -> Option<u64> {
        let mut files: libc::c_int = 0;
        let mut bytes = size_of_val(&files);
        let name = c"kern.maxfilesperproc";
        // SAFETY: the name ends with a NUL, and the buffer has the size that the call is told. It sets no value.
        let status = unsafe {
            libc::sysctlbyname(
                name.as_ptr(),
                (&raw mut files).cast(),
                &raw mut bytes,
                std::ptr::null_mut(),
                0,
            )
        };
        u64::try_from(files).ok().filter(|_| status == 0)
    }

    #[cfg(not(target_os = "macos"))]
    fn limit_of_kernel() -> Option<u64> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::in_child;

    #[test]
    fn the_portable_limit_is_finite_and_within_the_hard_limit() {
        let highest = |maximum| portable::highest_limit(Rlimit { current: Some(256), maximum });
        assert!(highest(None).unwrap() >= 10_240);
        assert_eq!(highest(Some(1000)), Some(1000));
    }

    crate::test_both_forms! {
        #[test]
        fn more_than_256_files_can_be_opened_and_are_counted() {
            if !in_child::is_child() {
                return assert!(in_child::command().output().unwrap().status.success());
            }
            set_limit(Some(256));
            assert_eq!(limit(), Some(256));
            set_limit(form::highest_limit(getrlimit(Resource::Nofile)));
            let before = count_in(form::LISTING).unwrap();
            let _files: Vec<_> = (0..300).map(|_| fs::File::open("/dev/null").unwrap()).collect();
            assert_eq!(count_in(form::LISTING), Some(before + 300));
        }
    }
}
