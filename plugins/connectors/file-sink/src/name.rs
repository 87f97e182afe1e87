//! The names of files.

use std::fmt::Write as _;

use millstream_sdk::prelude::*;
pub(crate) use path_template::{escaped, hash};

const EXTENSIONS: [&str; 7] = ["jsonl", "json", "ndjson", "csv", "tsv", "txt", "log"];

/// The parsed `name` of the configuration.
pub(crate) struct Template {
    stem: path_template::Template,
    /// The extension at the end of `name`, if it has one.
    pub(crate) extension: Option<&'static str>,
}

impl Template {
    pub(crate) fn parse(name: &str) -> Result<Self, String> {
        let split =
            |extension: &'static str| Some((name.strip_suffix(extension)?.strip_suffix('.')?, extension));
        let found = EXTENSIONS.into_iter().find_map(split);
        let stem = path_template::Template::parse("name", found.map_or(name, |(stem, _)| stem))?;
        Ok(Self { stem, extension: found.map(|(_, extension)| extension) })
    }

    /// Returns the beginning of the path of a record's file, up to the file's number.
    pub(crate) fn fill(&self, message: &Message) -> Result<String> {
        let push =
            |path: &mut String, value: Option<&[u8]>| path.push_str(&escaped(value.unwrap_or_default()));
        let mut path = self.stem.fill(message, message.timestamp, push)?;
        let dash = if path.ends_with('/') { "" } else { "-" };
        write!(path, "{dash}{}-", message.partition)?;
        Ok(path)
    }
}
