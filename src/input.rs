//! Reads the arguments, passwords, text files and plugins that users give to commands.

pub(crate) mod component;
pub(crate) mod escapes;
pub(crate) mod lines;
pub(crate) mod oci;
pub(crate) mod password;
pub(crate) mod pipeline_file;
pub(crate) mod pipeline_files;
pub(crate) mod schema_files;
pub(crate) mod text;
pub(crate) mod units;
pub(crate) mod url;
pub(crate) mod variables;
