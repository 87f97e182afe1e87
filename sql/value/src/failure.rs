//! The error of a value that can't be read or computed.

use std::fmt::{self, Display};

/// The most bytes of a computed text or JSON value.
const BYTES_MAX: usize = 8 << 20;
const QUOTED_CHARS_MAX: usize = 60;

/// The reason why an expression has no value, in PostgreSQL's words where it has some.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure(pub String);

pub(crate) type Result<T> = std::result::Result<T, Failure>;

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Failure {}

#[cold]
pub(crate) fn failure(message: &str) -> Failure {
    Failure(message.to_owned())
}

#[inline]
pub(crate) fn require(condition: bool, message: &str) -> Result<()> {
    if condition { Ok(()) } else { Err(failure(message)) }
}

/// Returns the message, followed by the start of the data.
#[cold]
pub(crate) fn quoting(message: &str, data: &str) -> Failure {
    let start: String = data.chars().take(QUOTED_CHARS_MAX).collect();
    Failure(format!("{message}: {start:?}{}", if start.len() < data.len() { "..." } else { "" }))
}

#[cold]
pub(crate) fn invalid(ty: impl Display, text: &str) -> Failure {
    quoting(&format!("invalid input syntax for type {ty}"), text)
}

#[cold]
pub(crate) fn out_of_range(ty: impl Display) -> Failure {
    Failure(format!("{ty} out of range"))
}

/// Only an expression whose types were not checked has this failure.
#[cold]
pub(crate) fn wrong_argument() -> Failure {
    failure("a function got an argument of the wrong type")
}

pub(crate) fn check_size(bytes: usize) -> Result<()> {
    require(bytes <= BYTES_MAX, "the result is longer than 8 MiB")
}
