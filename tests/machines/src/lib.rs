//! Runs unchanged programs on simulated machines, in one process and from one seed.
//!
//! A binary that links this crate has its own `pthread_create`, `clock_gettime`, `epoll_wait`, `send`, `fsync` and so on.
//! For the threads of a simulation they act on a model, and for all others they call the C library.
//!
//! ```text
//! control    what a test does: start threads on a machine, and cause faults
//! calls      the functions of the C library: they convert arguments, and wait
//! allocator  interrupts threads between two calls
//! places     finds the code that has seldom run
//! turns      lets one thread of the system run
//! kernel     the model, without pointers: threads, network, epoll, disks
//! ```
//!
//! **Invariant**: only one thread of a simulation runs at a time. It keeps its turn until it calls one of these functions, or allocates.
//! Then the seed chooses the next one. If none can run, the clock jumps to the next event.
//!
//! This is a model, and no sandbox. It replaces the calls that a node makes, so a node reaches no socket or file of the real
//! machine, and starts no process. Memory, and tokio's pair of sockets for signals, are real. So is each function that
//! `calls` does not name, like `symlink`: add it there when the product begins to use it.

#![cfg(all(target_os = "linux", target_env = "gnu"))]
#![expect(unsafe_code, reason = "the functions of the C library take pointers")]

mod allocator;
mod calls;
mod control;
mod kernel;
mod places;
#[cfg(test)]
mod tests;
mod turns;

pub use control::{Machine, Summary, calls, count, history, now, outside, pass_time, set_timing, simulate};
pub use kernel::disk::DiskFaults;
pub use kernel::file::Content;
pub use kernel::network::Link;
pub use kernel::threads::Timing;
