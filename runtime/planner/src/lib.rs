//! Reads a pipeline file, and plans it. It runs no plugin and reaches no cluster, so it needs no wasmtime.
//!
//! [`pipeline`] does that work. The other modules have the settings that a file gives to stages and plugins. The runtime
//! exports them again, with all of [`pipeline`] that its own callers need.

pub mod grants;
pub mod limits;
pub mod own_plugins;
pub mod passwords;
pub mod pipeline;
pub mod printable;
pub mod queue;
pub mod stage;
pub mod time;
