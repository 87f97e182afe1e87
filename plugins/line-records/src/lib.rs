//! Splits the bytes of a file into lines, turns the lines into records, and recognises a file that was read.
//! `builtin:file-lines` and `builtin:files` share this code.

mod lines;
mod records;
mod trail;

pub use lines::{Line, Lines};
pub use records::{Options, Records};
pub use trail::{EDGE_BYTES, HASH_START, Pace, Trail, hashed};
