//! Splits the bytes of a file into lines, turns the lines into records, and recognises a file that was read.
//! `builtin:file-lines` and `builtin:files` share this code.

mod lines;
mod records;
mod trail;

pub use lines::{Line, Lines};
pub use records::{LongLines, Options, Records};
pub use trail::{EDGE_BYTES, HASH_START, Pace, Trail, hashed};

/// The error for a changed file with `read_again: false`.
pub const CHANGED: &str =
    "lines that were read have changed: restore them, or set `read_again: true` to send all lines again";
