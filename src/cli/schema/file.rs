//! Reads a schema from a file, finds out its format, and resolves its references.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use millstream_registry::Reference;
use serde_json::Value;

use crate::admin::registry::{Definition, RegistryClient, found};
use crate::input::text::Utf8Reader;
use crate::input::units::word_of;
use crate::terminal::failure::Failure;

/// No registry takes a larger schema.
const FILE_BYTES_MAX: u64 = 16 << 20;

#[derive(Debug, Args)]
pub(super) struct SchemaFile {
    /// The file with the schema, or - for stdin
    file: PathBuf,

    /// The format of the schema [default: from the file's extension or content]
    #[arg(long, value_enum, ignore_case = true)]
    format: Option<SchemaFormat>,

    /// A schema that this one uses. NAME is the full name of an Avro type, the path of a Protobuf import, or the URL in
    /// a $ref. Without VERSION, it is the latest one; may be repeated
    #[arg(long = "reference", short, value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    references: Vec<(String, String, VersionChoice)>,
}

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
enum SchemaFormat {
    Avro,
    #[value(alias = "proto")]
    Protobuf,
    /// JSON Schema
    #[value(alias = "json-schema")]
    Json,
}

/// The number of a version; none for the latest one.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct VersionChoice(pub(super) Option<i32>);

impl VersionChoice {
    pub(super) fn number(self, client: &RegistryClient, subject: &str) -> Result<i32, Failure> {
        self.0.map_or_else(|| Ok(client.version(subject, None)?.version), Ok)
    }
}

pub(super) fn version(text: &str) -> Result<VersionChoice, &'static str> {
    match text.parse() {
        Ok(number @ 1..) => Ok(VersionChoice(Some(number))),
        _ if text == "latest" => Ok(VersionChoice(None)),
        _ => Err("write a number from 1, or latest"),
    }
}

fn reference(text: &str) -> Result<(String, String, VersionChoice), &'static str> {
    let parts = text.rsplit_once('=').filter(|(name, subject)| !name.is_empty() && !subject.is_empty());
    let (name, subject) = parts.ok_or("write NAME=SUBJECT, or NAME=SUBJECT:VERSION")?;
    let numbered =
        subject.rsplit_once(':').and_then(|(subject, number)| Some((subject, version(number).ok()?)));
    let (subject, version) = numbered.unwrap_or((subject, VersionChoice(None)));
    Ok((name.to_owned(), subject.to_owned(), version))
}

impl SchemaFile {
    fn is_stdin(&self) -> bool {
        self.file.as_os_str() == "-"
    }

    pub(super) fn name(&self) -> String {
        if self.is_stdin() { "stdin".to_owned() } else { self.file.display().to_string() }
    }

    pub(super) fn read(&self, client: &RegistryClient, subject: &str) -> Result<Definition, Failure> {
        let text =
            if self.is_stdin() { text_of(io::stdin()) } else { File::open(&self.file).and_then(text_of) };
        let schema = text.map_err(Failure::reading(&self.name()))?;
        let format = match self.format.or_else(|| format_of(&self.file, &schema)) {
            Some(format) => word_of(format).to_uppercase(),
            None => {
                let name = self.name();
                let unclear =
                    format!("{name} may be Avro or JSON Schema: add --format avro or --format json");
                found(client.version(subject, None))?.ok_or(Failure::Usage(unclear))?.definition.format
            }
        };
        let mut references = Vec::new();
        for (name, subject, version) in self.references.iter().cloned() {
            references.push(Reference { version: version.number(client, &subject)?, name, subject });
        }
        Ok(Definition { format, schema, references, metadata: None, rules: None })
    }
}

fn text_of(source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    Utf8Reader::new(source).take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    match String::from_utf8(bytes) {
        Ok(text) if text.len() as u64 > FILE_BYTES_MAX => {
            Err(io::Error::other("it has more than 16 MiB: split the schema, and use --reference"))
        }
        Ok(text) if text.trim().is_empty() => Err(io::Error::other("it is empty")),
        Ok(text) => Ok(text),
        Err(_) => {
            Err(io::Error::other("it is not text: name a schema like order.avsc or order.proto, in UTF-8"))
        }
    }
}

/// Returns none for a text that is valid as Avro and as JSON Schema, such as `{"type": "string"}`.
fn format_of(path: &Path, text: &str) -> Option<SchemaFormat> {
    let name = path.to_string_lossy().to_ascii_lowercase();
    let extensions = [
        (".avsc", SchemaFormat::Avro),
        (".proto", SchemaFormat::Protobuf),
        (".jsonschema", SchemaFormat::Json),
    ];
    if let Some((_, format)) = extensions.into_iter().find(|(extension, _)| name.ends_with(extension)) {
        return Some(format);
    }
    match serde_json::from_str(text) {
        Ok(schema) => format_of_json(&schema),
        Err(_) if !text.trim_start().starts_with(['{', '[', '"']) => Some(SchemaFormat::Protobuf),
        // The registry reports the place of the error.
        Err(_) if text.contains("\"fields\"") => Some(SchemaFormat::Avro),
        Err(_) => Some(SchemaFormat::Json),
    }
}

fn format_of_json(schema: &Value) -> Option<SchemaFormat> {
    let Value::Object(members) = schema else {
        return Some(if schema.is_boolean() { SchemaFormat::Json } else { SchemaFormat::Avro });
    };
    match schema["type"].as_str() {
        _ if members.contains_key("$schema") => Some(SchemaFormat::Json),
        _ if members.contains_key("logicalType") => Some(SchemaFormat::Avro),
        Some("array") => members.get("items").map_or(Some(SchemaFormat::Json), format_of_json),
        Some("string" | "boolean" | "null") => None,
        Some("object" | "integer" | "number") | None => Some(SchemaFormat::Json),
        Some(_) => Some(SchemaFormat::Avro),
    }
}

#[cfg(test)]
mod tests {
    use super::SchemaFormat::{Avro, Json, Protobuf};
    use super::*;

    #[test]
    fn the_format_comes_from_the_extension_or_the_content() {
        for (name, text, expected) in [
            ("a.AVSC", r#"{"type":"string"}"#, Some(Avro)),
            ("a.json", r#"{"type":"string"}"#, None),
            ("a.schema.json", r#"{"type":"record","name":"A","fields":[]}"#, Some(Avro)),
            ("-", r#"["null","long"]"#, Some(Avro)),
            ("-", r#"{"type":"array","items":"int"}"#, Some(Avro)),
            ("-", r#"{"type":"array","items":{"type":"integer"}}"#, Some(Json)),
            ("-", r#"{"properties":{"fields":{}}}"#, Some(Json)),
            ("-", "// orders\nsyntax = \"proto3\";", Some(Protobuf)),
        ] {
            assert_eq!(format_of(Path::new(name), text), expected, "{text}");
        }
    }

    #[test]
    fn a_reference_may_name_a_version() {
        let check = |text, subject: &str, version| {
            assert_eq!(
                reference(text),
                Ok(("a/b.proto".to_owned(), subject.to_owned(), VersionChoice(version)))
            );
        };
        check("a/b.proto=b:2", "b", Some(2));
        check("a/b.proto=b:latest", "b", None);
        check("a/b.proto=team:b", "team:b", None);
        assert!(reference("b").is_err());
    }
}
