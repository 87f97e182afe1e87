//! Dead letters, for `millstream dlq` and for the admin listener: the error in a letter's headers, its cause, and the
//! memory of replays.

mod cause;
mod copies;
#[doc(hidden)]
pub mod examples;
mod lateness;
mod letter;
mod replayed;

pub use self::copies::{COPY_HEADER, copy_mark};
pub(crate) use self::copies::{CopyKind, copy_since};
pub use self::lateness::{Deadlines, Lateness};
pub use self::letter::{Error, Letter};
pub use self::replayed::{Replayed, replay_group};
