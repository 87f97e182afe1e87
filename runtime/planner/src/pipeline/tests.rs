//! Tests that need whole files. Those that need plugins are in the runtime.

mod awaited;
mod scalars;
mod sql;
mod units;
