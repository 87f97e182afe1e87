//! The choice for a value that a reader's schema can't read.

/// The fate of a value that the rules of resolution can't convert to the reader's schema.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mismatch {
    /// The record is refused.
    Refuse,
    /// The value is decoded with the writer's type. A field that the writer lacks, and that has no default, is null.
    AsWritten,
}
