//! The memory of this process, and its limit.

crate::choose_native!();

/// The memory that this process uses.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// Without what is swapped out.
    pub resident_bytes: u64,
    /// The address space.
    pub virtual_bytes: u64,
}

/// Returns the memory of the machine in bytes, or a smaller limit of the process' control groups, which are nested.
/// None if the system does not report any of them.
pub fn limit() -> Option<u64> {
    native::limit()
}

/// Returns the memory that this process uses, if the system reports it.
pub fn usage() -> Option<Usage> {
    #[cfg(target_os = "linux")]
    return linux::usage();
    #[cfg(target_os = "macos")]
    return usage_on_macos();
    #[cfg(not(any(target_os = "linux", target_os = "macos")))]
    return None;
}

#[cfg(target_os = "macos")]
#[expect(unsafe_code, reason = "libproc has only a C interface")]
fn usage_on_macos() -> Option<Usage> {
    let mut task = std::mem::MaybeUninit::<libc::proc_taskinfo>::uninit();
    let bytes = size_of::<libc::proc_taskinfo>() as libc::c_int;
    // SAFETY: the buffer has the size that the call is told. The call has filled it if it returns that size.
    let task = unsafe {
        let filled =
            libc::proc_pidinfo(libc::getpid(), libc::PROC_PIDTASKINFO, 0, task.as_mut_ptr().cast(), bytes);
        (filled == bytes).then(|| task.assume_init())?
    };
    Some(Usage { resident_bytes: task.pti_resident_size, virtual_bytes: task.pti_virtual_size })
}

#[cfg(target_os = "linux")]
mod linux;

#[cfg(any(test, not(target_os = "linux")))]
mod portable {
    #[expect(unsafe_code, reason = "rustix has no sysconf")]
    pub(super) fn limit() -> Option<u64> {
        // SAFETY: the call takes no pointers.
        let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
        u64::try_from(pages).ok()?.checked_mul(rustix::param::page_size() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    crate::test_both_forms! {
        #[test]
        fn the_process_uses_less_memory_than_it_may() {
            let usage = usage().unwrap();
            assert!(0 < usage.resident_bytes && usage.resident_bytes <= usage.virtual_bytes);
            assert!(usage.resident_bytes < form::limit().unwrap());
        }
    }
}
