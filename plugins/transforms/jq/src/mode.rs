//! The options that change results. jaq passes no context to operators, so they read the options here.

use std::cell::Cell;

use crate::config::{Config, Numbers, StrptimeOffset};

thread_local! {
    static IS_EXACT: Cell<bool> = const { Cell::new(false) };
    static APPLIES_OFFSET: Cell<bool> = const { Cell::new(false) };
}

/// Call it before a program is compiled or run.
pub(crate) fn set(config: &Config) {
    IS_EXACT.set(matches!(config.numbers, Numbers::Exact));
    APPLIES_OFFSET.set(matches!(config.strptime_offset, StrptimeOffset::Apply));
}

pub(crate) fn is_exact() -> bool {
    IS_EXACT.get()
}

pub(crate) fn applies_offset() -> bool {
    APPLIES_OFFSET.get()
}
