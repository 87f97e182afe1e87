//! This crate has no code. Its build script stops a build early if the machine lacks a tool, and says how to install it.
//!
//! Cargo starts first the jobs for which most others wait. So this crate has no dependencies, and each of the lowest
//! crates of the program depends on it. Without that, the check would run after minutes, and after the build scripts
//! of OpenSSL and librdkafka have failed with long messages.
//!
//! A build script needs a linker. On a machine without any C compiler, the first crate fails before this one, with
//! "linker `cc` not found".

#[cfg(test)]
mod missing;
