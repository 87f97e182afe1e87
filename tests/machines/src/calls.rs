//! Defines functions of the C library. The linker prefers them to the library's own.
//!
//! Each function trusts its pointers as far as the library does. Those with variable arguments name the most that they
//! get, which the calling conventions of Linux on x86-64 and ARM allow.

/// Defines functions that run their body for a simulated thread if their condition holds, and else call the C library.
macro_rules! replace {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty $(where $condition:expr)? => $body:expr;)*) => {$(
        #[unsafe(no_mangle)]
        #[allow(unused_unsafe, reason = "some bodies use no pointer")]
        unsafe extern "C" fn $name($($argument: $type),*) -> $output {
            type Function = unsafe extern "C" fn($($type),*) -> $output;
            static ORIGINAL: std::sync::atomic::AtomicPtr<libc::c_void> =
                std::sync::atomic::AtomicPtr::new(std::ptr::null_mut());
            // SAFETY: the caller keeps the contract of the library's function, which has this signature.
            unsafe {
                if $crate::turns::CALLER.get().is_some() $(&& $condition)? {
                    return $body;
                }
                let original = $crate::calls::original(&ORIGINAL, concat!(stringify!($name), "\0"));
                std::mem::transmute::<*mut libc::c_void, Function>(original)($($argument),*)
            }
        }
    )*};
}

mod descriptors;
mod directories;
mod files;
mod memory;
mod process;
mod sockets;

use std::sync::atomic::{AtomicPtr, Ordering};
use std::time::Duration;

use libc::{c_int, c_void};

pub(crate) use self::memory::release_reservations;
use crate::kernel::descriptors::{FIRST, Object};
use crate::kernel::{Errno, Kernel, Result};
use crate::turns::{interruptible, with};

/// Returns the library's function with a name that ends with NUL. It takes no lock, because locks call `syscall`.
fn original(known: &AtomicPtr<c_void>, name: &str) -> *mut c_void {
    if known.load(Ordering::Relaxed).is_null() {
        // SAFETY: the name is a C string.
        let found = unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()) };
        assert!(!found.is_null(), "the C library has no {name}");
        known.store(found, Ordering::Relaxed);
    }
    known.load(Ordering::Relaxed)
}

fn is_simulated(descriptor: c_int) -> bool {
    descriptor >= FIRST
}

fn set_errno(error: Errno) {
    // SAFETY: each thread has this variable.
    unsafe { *libc::__errno_location() = error };
}

/// Ends a call: other threads may run, and then an error becomes -1.
fn answer<T: From<i8>>(result: Result<T>) -> T {
    interruptible();
    result.unwrap_or_else(|error| {
        set_errno(error);
        T::from(-1)
    })
}

fn status(result: Result<()>) -> c_int {
    answer(result.map(|()| 0))
}

fn length(result: Result<usize>) -> isize {
    answer(result.map(usize::cast_signed))
}

/// Runs a function of the kernel on the object of a descriptor.
fn on<T>(descriptor: c_int, run: impl FnOnce(&mut Kernel, Object) -> Result<T>) -> Result<T> {
    with(|kernel| run(kernel, kernel.object_of(descriptor)?))
}

fn duration(time: &libc::timespec) -> Duration {
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec as u32)
}

/// A negative time stands for no deadline.
fn deadline_in_ms(ms: c_int) -> Option<Duration> {
    Some(Duration::from_millis(ms.try_into().ok()?) + with(|kernel| kernel.now))
}

/// # Safety
///
/// The pointer must have that many bytes.
unsafe fn bytes<'a>(start: *const c_void, count: usize) -> &'a [u8] {
    if count == 0 { &[] } else { unsafe { std::slice::from_raw_parts(start.cast(), count) } }
}

/// # Safety
///
/// The pointer must have that many bytes, which nothing else uses.
unsafe fn buffer<'a>(start: *mut c_void, count: usize) -> &'a mut [u8] {
    if count == 0 { &mut [] } else { unsafe { std::slice::from_raw_parts_mut(start.cast(), count) } }
}
