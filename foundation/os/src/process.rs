//! Facts about this process and its machine.

use std::path::PathBuf;

crate::choose_native!();

/// Returns the name of this machine.
pub fn host_name() -> Option<String> {
    native::host_name()
}

/// Returns a path that starts this program again. On Linux, it starts the running binary even after an upgrade has
/// replaced the file. Elsewhere it starts the new file.
pub fn own_executable() -> PathBuf {
    native::own_executable()
}

/// True if the process is known not to ignore SIGHUP. A handler would undo `nohup`, which ignores it.
pub fn receives_hangup() -> bool {
    native::receives_hangup()
}

#[cfg(target_os = "linux")]
mod linux {
    use std::fs;
    use std::path::PathBuf;

    pub(super) fn host_name() -> Option<String> {
        Some(fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim().to_owned())
    }

    pub(super) fn own_executable() -> PathBuf {
        "/proc/self/exe".into()
    }

    pub(super) fn receives_hangup() -> bool {
        hangup_ends(&fs::read_to_string("/proc/self/status").unwrap_or_default())
    }

    /// True if SIGHUP would end the process with this `/proc/self/status`.
    pub(super) fn hangup_ends(status: &str) -> bool {
        let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        // SIGHUP is the lowest bit of the mask.
        ignored.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 == 0)
    }
}

#[cfg(any(test, not(target_os = "linux")))]
#[expect(unsafe_code, reason = "these calls have only a C interface")]
mod portable {
    use std::ffi::CStr;
    use std::path::PathBuf;
    use std::{env, mem, ptr};

    pub(super) fn host_name() -> Option<String> {
        // POSIX allows 255 bytes, and a NUL follows them.
        let mut name = [0_u8; 256];
        // SAFETY: the buffer has the size that the call is told.
        let has_failed = unsafe { libc::gethostname(name.as_mut_ptr().cast(), name.len()) } != 0;
        if has_failed {
            return None;
        }
        Some(CStr::from_bytes_until_nul(&name).ok()?.to_str().ok()?.to_owned())
    }

    pub(super) fn own_executable() -> PathBuf {
        // Starting the empty path fails, and the caller reports that.
        env::current_exe().unwrap_or_default()
    }

    pub(super) fn receives_hangup() -> bool {
        // SAFETY: zeros are a valid `sigaction`. Without a new action, the call only writes the present one.
        unsafe {
            let mut action: libc::sigaction = mem::zeroed();
            let is_known = libc::sigaction(libc::SIGHUP, ptr::null(), &raw mut action) == 0;
            is_known && action.sa_sigaction != libc::SIG_IGN
        }
    }
}

#[cfg(test)]
mod tests {
    use std::env;
    use std::process::Command;

    #[cfg(target_os = "linux")]
    #[test]
    fn a_hangup_that_is_ignored_stays_ignored() {
        use super::linux::hangup_ends;
        assert!(hangup_ends("Name:\tx\nSigIgn:\t0000000000001000\n"));
        assert!(!hangup_ends("Name:\tx\nSigIgn:\t0000000000001001\n"));
        assert!(!hangup_ends(""));
    }

    crate::test_both_forms! {
        #[test]
        fn the_host_name_is_that_of_uname() {
            let printed = Command::new("uname").arg("-n").output().unwrap().stdout;
            assert_eq!(form::host_name().unwrap(), String::from_utf8(printed).unwrap().trim());
        }

        #[test]
        fn the_own_executable_is_this_test() {
            let real = env::current_exe().unwrap().canonicalize().unwrap();
            assert_eq!(form::own_executable().canonicalize().unwrap(), real);
        }

        #[test]
        #[expect(unsafe_code, reason = "signals have only a C interface")]
        fn an_ignored_hangup_is_noticed() {
            if !crate::in_child::is_child() {
                return assert!(crate::in_child::command().output().unwrap().status.success());
            }
            for (action, receives) in [(libc::SIG_IGN, false), (libc::SIG_DFL, true)] {
                // SAFETY: neither action runs any code.
                unsafe { libc::signal(libc::SIGHUP, action) };
                assert_eq!(form::receives_hangup(), receives);
            }
        }
    }
}
