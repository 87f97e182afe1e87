//! Limits on schemas and records.

/// The longest text of one schema.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;

/// The longest text of a schema together with all that it refers to.
pub(crate) const SCHEMAS_BYTES_MAX: usize = 8 * SCHEMA_BYTES_MAX;

/// The deepest nesting of objects and arrays, in a record and in the text of a schema.
pub const LEVELS_MAX: usize = 128;

/// The most digits of a decimal. The time to convert one grows with the square of its length.
pub(crate) const DECIMAL_DIGITS_MAX: u64 = 20_000;

/// The most differences that a check of compatibility reports.
pub(crate) const INCOMPATIBILITIES_MAX: usize = 100;

/// Returns the most bytes that the conversion of `input_bytes` may write.
///
/// Names of fields, defaults and items of no bytes let a small record stand for a large one.
pub(crate) fn output_bytes_max(input_bytes: usize) -> usize {
    let grown = |factor: usize, bytes: usize| input_bytes.saturating_mul(factor).saturating_add(bytes);
    grown(256, 2 << 20).min(grown(8, 16 << 20))
}
