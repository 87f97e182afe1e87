//! Splits the bytes of a file into lines, and turns the lines into records. `builtin:file-lines` and `builtin:files` share
//! this code.

mod lines;
mod records;

pub use lines::{Line, Lines};
pub use records::{Options, Records};
