//! The calls that differ between Linux and other systems. No other crate of the product makes them, or reads `/proc`.
//!
//! A module has a `linux` form of its calls and a `portable` form, which macOS uses. `native` is the form of the
//! target. On Linux, the tests run both. Only two calls are for macOS alone, so that no test on Linux runs them: the
//! memory of the process, and the kernel's limit of open files.
//!
//! Syncs are not here, because `File::sync_all` and `File::sync_data` reach the disk on both systems. On macOS they use
//! `F_FULLFSYNC`, while `fsync` leaves the data in the drive's cache.

pub mod allocator;
pub mod beneath;
pub mod child;
pub mod file;
#[cfg(test)]
mod in_child;
pub mod memory;
pub mod open_files;
pub mod process;
pub mod socket;

/// Names the module `linux` or `portable` as `native`.
macro_rules! choose_native {
    () => {
        #[cfg(target_os = "linux")]
        use self::linux as native;
        #[cfg(not(target_os = "linux"))]
        use self::portable as native;
    };
}
use choose_native;

/// Runs the tests once for each form. They call it `form`.
#[cfg(test)]
macro_rules! test_both_forms {
    ($($tests:item)*) => {
        #[cfg(target_os = "linux")]
        mod on_linux {
            use super::super::linux as form;
            use super::*;
            $($tests)*
        }

        mod on_other_systems {
            use super::super::portable as form;
            use super::*;
            $($tests)*
        }
    };
}
#[cfg(test)]
use test_both_forms;
