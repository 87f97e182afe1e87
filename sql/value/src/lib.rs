//! PostgreSQL's types, values and scalar functions, for the planner in the node and for `builtin:sql`.
//!
//! An [`Expr`] gives PostgreSQL's answer or a [`Failure`]. It reads no clock and no setting, so a retracted row gives the
//! same answer as it did before. To add a function, add a line to a table in `functions/`.
//!
//! **Invariant**: equal values have equal keys.

mod binary;
mod builtin;
mod bytes;
mod cache;
mod calendar;
mod cast;
mod expr;
mod failure;
mod float;
mod functions;
mod interval;
mod json;
mod jsonb;
mod letters;
mod numeric;
mod regex;
mod stored;
mod sum;
mod time_text;
mod types;
mod value;
mod whole;
mod zone;

pub use builtin::Builtin;
pub use bytes::{append, read_bytes, read_int, write_bytes, write_int};
pub use expr::{Expr, Function};
pub use failure::Failure;
pub use functions::builtins;
pub use interval::Interval;
pub use numeric::Numeric;
pub use sum::Sum;
pub use time_text::time_type;
pub use types::Type;
pub use value::Value;
