//! Checks rules of ARCHITECTURE.md that the compiler does not check: which crates and modules may import which, and the
//! form of source files.

mod crates;
mod files;
mod layers;
mod messages;
mod modules;
mod plugin_names;
mod workspace;
