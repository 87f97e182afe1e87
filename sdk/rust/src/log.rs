//! Writes lines to the broker's log, which adds the pipeline, the stage and the plugin to each.
//!
//! The host limits how many lines it accepts in a second, and how long they are. In native builds, lines go to the
//! [`testing`](crate::testing) harness of the same thread.

#[cfg(target_family = "wasm")]
use crate::guest::log as write;
#[cfg(not(target_family = "wasm"))]
use crate::testing::log as write;

/// Writes a line about a single record.
pub fn trace(message: impl AsRef<str>) {
    write(Level::Trace, message.as_ref());
}

/// Writes a line that helps to find an error.
pub fn debug(message: impl AsRef<str>) {
    write(Level::Debug, message.as_ref());
}

/// Writes a line about normal operation.
pub fn info(message: impl AsRef<str>) {
    write(Level::Info, message.as_ref());
}

/// Writes a line about something that an operator may want to change.
pub fn warn(message: impl AsRef<str>) {
    write(Level::Warn, message.as_ref());
}

/// Writes a line about something that an operator must change.
pub fn error(message: impl AsRef<str>) {
    write(Level::Error, message.as_ref());
}

/// The importance of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// See [`trace`].
    Trace,
    /// See [`debug`].
    Debug,
    /// See [`info`].
    Info,
    /// See [`warn`].
    Warn,
    /// See [`error`].
    Error,
}
