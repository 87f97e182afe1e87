//! Pipeline files and their plans.
//!
//! ```text
//! text -> node (YAML with the position of every value) -> spec -> plan
//!         problems are collected, each with file, line, column and remedy
//! ```
//!
//! Shuffles and deletes follow from the descriptions of plugins, which the caller passes in. Only [`plan::release_0_3`],
//! which stands in where there is no plan, knows plugins by their names.

pub mod config_place;
mod fields;
pub mod granted_paths;
mod implied;
pub mod invisible;
pub mod level;
pub mod look_ups;
pub mod node;
pub mod order;
pub mod passwords;
pub mod plan;
pub mod problem;
pub mod relations;
pub mod schema;
pub mod schema_files;
pub mod spec;
pub mod topics;
pub mod whole_arrays;
pub mod yaml;

#[cfg(test)]
use self::spec::parse;

#[cfg(test)]
mod tests;
