//! The files that `millstream plugin new` writes: the templates in the folders beside this crate's sources, the
//! contract, and the Rust SDK.

/// The folders of templates, each with its name and its files. A file is a path in the new project, and a text.
///
/// | name | files |
/// | --- | --- |
/// | `LANGUAGE/any`, `LANGUAGE/ROLE` | of one language: for all roles, and for one role |
/// | `roles/…`, `worlds/…` | for all languages |
/// | `wit`, `state` | the contract, and its package for state |
/// | `sdk` | the Rust SDK |
pub static FOLDERS: &[(&str, &[(&str, &str)])] = include!(concat!(env!("OUT_DIR"), "/templates.rs"));
