//! Makes glibc's allocator return freed memory to the system. By itself it keeps up to 64 MiB for each thread, and all that
//! lies between blocks in use. With other C libraries these functions do nothing.

#![cfg_attr(
    all(target_os = "linux", target_env = "gnu"),
    expect(unsafe_code, reason = "the allocator has only a C interface")
)]

/// Sets the freed memory that the allocator keeps at the end of each thread's heap, which `return_free_memory` can't
/// reach. By itself it may keep far more, or so little that the buffers of each commit cause page faults again.
pub fn limit_kept_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: the calls take no pointers. They set thresholds that the allocator itself changes while threads run.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 4 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 8 << 20);
    }
}

/// Returns the free pages between blocks in use. Blocks for some milliseconds.
pub fn return_free_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: the call takes no pointers, is thread-safe, and touches only free memory.
    unsafe {
        libc::malloc_trim(0);
    }
}
