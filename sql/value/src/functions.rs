//! All functions and operators with fixed types.

pub(crate) mod documents;
mod fields;
mod numbers;
mod patterns;
mod powers;
mod strings;
mod templates;
mod times;

use crate::builtin::Builtin;

/// Returns each overload of each function and operator.
pub fn builtins() -> impl Iterator<Item = &'static Builtin> {
    let others = [strings::ALL, patterns::ALL, times::ALL, fields::ALL, templates::ALL, documents::ALL];
    numbers::ALL.into_iter().chain(others).flatten()
}
