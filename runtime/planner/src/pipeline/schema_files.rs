//! Finds the paths of schema files in a pipeline's text. A node reads no files, so commands put the content in the place
//! of each path.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;

use super::node::{self, Node, Value};
use super::problem::{Place, Problems};
use super::spec::SCHEMA_KEYS;
use super::yaml::yaml_options;

/// The path of a schema file whose content the text does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaFile {
    pub path: String,
    pub place: Place,
    /// The bytes of the text that name it.
    pub span: Range<usize>,
}

impl SchemaFile {
    /// Returns the text that replaces the path. It has one line, so all lines keep their numbers.
    pub fn replacement(&self, content: &str) -> String {
        format!("{{file: {}, text: {}}}", quoted(&self.path), quoted(content))
    }
}

/// Returns the schema files that a pipeline's text names, in their order.
pub fn schema_files(text: &str) -> Vec<SchemaFile> {
    let root = node::parse(text, yaml_options(), &mut Problems::new(""));
    let topics = root.iter().filter_map(|root| root.get("topics")).flat_map(Node::values);
    let mut schemas: Vec<&Node> =
        topics.flat_map(|topic| SCHEMA_KEYS.iter().filter_map(|(key, _)| topic.get(key))).collect();
    // An anchor and its aliases have the same span.
    let mut files = BTreeMap::new();
    while let Some(schema) = schemas.pop() {
        schemas.extend(schema.get("references").into_iter().flat_map(Node::values));
        let named = schema.get("file").filter(|_| schema.get("text").is_none()).unwrap_or(schema);
        let (Value::String(path), Some(written)) = (&named.value, text.get(named.span.clone())) else {
            continue;
        };
        if (written == path || written.starts_with(['"', '\''])) && !written.contains('\n') {
            let (path, place, span) = (path.clone(), named.place, named.span.clone());
            files.insert(span.start, SchemaFile { path, place, span });
        }
    }
    files.into_values().collect()
}

/// Returns a YAML string of printable ASCII, in which nothing looks like a variable.
fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            '\n' => quoted.push_str("\\n"),
            '{' if quoted.ends_with('$') => quoted.push_str("\\x7b"),
            ' '..='~' => quoted.push(character),
            _ => write!(quoted, "\\U{:08x}", u32::from(character)).expect("a string takes any text"),
        }
    }
    quoted + "\""
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    #[test]
    fn the_content_of_each_file_reaches_the_parser_unchanged() {
        let mut text = "pipeline: p # größe\r\ntopics:\r\n  a:\r\n    key_schema: k.avsc # c\r\n    schema:\r\n      \
                        file: 'a b.proto'\r\n      references: {c: \"c.proto\", d: {file: d.proto}, e: {subject: e}}\r\n\
                        stages: {s: {from: a, to: b}}"
            .to_owned();
        let content = |path: &str| format!("{path}: \"\\\r\n\t${{x}} ä 😀 \u{85}");
        for file in schema_files(&text).iter().rev() {
            text.replace_range(file.span.clone(), &file.replacement(&content(&file.path)));
        }
        assert_eq!((text.lines().count(), text.contains("${"), schema_files(&text)), (8, false, Vec::new()));
        let schemas = parse("p.yaml", &text).unwrap().schemas;
        let texts: Vec<String> = schemas.into_iter().filter_map(|schema| schema.text).collect();
        assert_eq!(texts, ["k.avsc", "c.proto", "d.proto", "a b.proto"].map(content));
    }
}
