//! The schemas that a file declares for the keys and values of its topics, and the subjects that its plugins read.

use std::collections::BTreeSet;

use super::super::fields::{Fields, string};
use super::super::node::{Node, Value};
use super::super::plan::release_0_3;
use super::super::problem::{Place, Problems};
use super::{PipelineSpec, PluginUse, Repartition, StageDefinition, builtin_of, entries};
use crate::stage::Position;

/// The language of a schema.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SchemaFormat {
    #[default]
    Avro,
    Protobuf,
    Json,
}

impl SchemaFormat {
    pub const ALL: [Self; 3] = [Self::Avro, Self::Protobuf, Self::Json];

    /// Returns its name in a pipeline's file.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "avro",
            Self::Protobuf => "protobuf",
            Self::Json => "json",
        }
    }
}

/// The keys of a topic that declare a schema, each with the end of its subject's name.
pub(in crate::pipeline) const SCHEMA_KEYS: [(&str, &str); 2] = [("key_schema", "key"), ("schema", "value")];
pub(in crate::pipeline) const COMPATIBILITY_LEVELS: [&str; 7] =
    ["none", "backward", "backward_transitive", "forward", "forward_transitive", "full", "full_transitive"];
/// Most schemas of a file, with those of references.
const SCHEMAS_MAX: usize = 1000;

/// A schema that `apply` registers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaSpec {
    pub subject: String,
    pub place: Place,
    pub format: SchemaFormat,
    /// The path of the file that has the text, relative to the pipeline's file.
    pub file: Option<String>,
    /// None if the file has not been read.
    pub text: Option<String>,
    pub references: Vec<ReferenceSpec>,
    /// The level that the subject gets, as the registry writes it: `BACKWARD`. None leaves it as it is.
    pub compatibility: Option<String>,
}

/// A schema that another one refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReferenceSpec {
    pub name: String,
    pub subject: String,
    /// None stands for the schema that the file declares for the subject, or else for its latest version.
    pub version: Option<u32>,
}

/// Reads the schemas of a topic into `all`. Each comes after those that it refers to.
pub(super) fn of_topic(
    topic: &str,
    fields: &mut Fields<'_>,
    all: &mut Vec<SchemaSpec>,
    problems: &mut Problems,
) {
    for (key, end) in SCHEMA_KEYS {
        let Some(node) = fields.take(key) else { continue };
        let mut reader = Reader { all, what: format!("{key:?} of topic {topic:?}") };
        let subject = format!("{topic}-{end}");
        if matches!(node.value, Value::String(_)) {
            reader.of_file(subject, node, None, problems);
        } else if let Some(fields) = Fields::of(node, &reader.what, problems) {
            reader.of_fields(subject, fields, None, problems);
        }
    }
}

struct Reader<'a> {
    all: &'a mut Vec<SchemaSpec>,
    what: String,
}

impl Reader<'_> {
    /// Reads a schema of which only the file is named. A reference `inherits` the format of its user.
    fn of_file(
        &mut self,
        subject: String,
        node: &Node,
        inherits: Option<SchemaFormat>,
        problems: &mut Problems,
    ) {
        let (file, text) = self.file(node, problems);
        let Some(format) = inherits.or_else(|| self.format_of(file.as_deref(), node.place, problems)) else {
            return;
        };
        let (references, compatibility) = (Vec::new(), None);
        self.add(
            SchemaSpec { subject, place: node.place, format, file, text, references, compatibility },
            problems,
        );
    }

    fn of_fields(
        &mut self,
        subject: String,
        mut fields: Fields<'_>,
        inherits: Option<SchemaFormat>,
        problems: &mut Problems,
    ) {
        let place = fields.place;
        let (file, read) = fields.take("file").map(|node| self.file(node, problems)).unwrap_or_default();
        let text = fields.take("text").map(text_of).or(read);
        let names = SchemaFormat::ALL.map(SchemaFormat::name);
        let named = word(&mut fields, "format", &names, problems).map(|at| SchemaFormat::ALL[at]);
        let compatibility = word(&mut fields, "compatibility", &COMPATIBILITY_LEVELS, problems)
            .map(|at| COMPATIBILITY_LEVELS[at].to_uppercase());
        let references = fields.take("references");
        fields.finish(problems);
        if file.is_none() && text.is_none() {
            let remedy = "add \"file: PATH\", or \"format\" and \"text\"".to_owned();
            return problems.error(place, format!("{} has no schema", self.what), Some(remedy));
        }
        let Some(format) = named.or(inherits).or_else(|| self.format_of(file.as_deref(), place, problems))
        else {
            return;
        };
        let references = entries(references, "references", problems, |name, _, node, problems| {
            self.reference(name, node, format, problems)
        });
        self.add(SchemaSpec { subject, place, format, file, text, references, compatibility }, problems);
    }

    /// Reads a reference: a version of a subject, or a schema that is registered under the reference's name.
    fn reference(
        &mut self,
        name: &str,
        node: &Node,
        format: SchemaFormat,
        problems: &mut Problems,
    ) -> Option<ReferenceSpec> {
        let mut reference = ReferenceSpec { name: name.to_owned(), subject: name.to_owned(), version: None };
        if matches!(node.value, Value::String(_)) {
            self.of_file(reference.subject.clone(), node, Some(format), problems);
            return Some(reference);
        }
        let mut fields = Fields::of(node, &format!("reference {name:?} in {}", self.what), problems)?;
        if let Some((subject, _)) = fields.string("subject", problems) {
            reference.subject = subject;
        }
        if fields.has("file") || fields.has("text") {
            self.of_fields(reference.subject.clone(), fields, Some(format), problems);
        } else {
            let version = fields.number("version", 1, i32::MAX.into(), problems);
            reference.version = version.and_then(|version| u32::try_from(version).ok());
            fields.finish(problems);
        }
        Some(reference)
    }

    /// Returns the path of a file, and its text if a command has put it in the path's place.
    fn file(&self, node: &Node, problems: &mut Problems) -> (Option<String>, Option<String>) {
        let what = format!("the file of {}", self.what);
        let Value::Map(_) = node.value else { return (string(node, &what, problems), None) };
        let Some(mut fields) = Fields::of(node, &what, problems) else { return (None, None) };
        let (file, text) = (fields.string("file", problems), fields.take("text").map(text_of));
        fields.finish(problems);
        (file.map(|(file, _)| file), text)
    }

    fn format_of(&self, file: Option<&str>, place: Place, problems: &mut Problems) -> Option<SchemaFormat> {
        let extension = file.and_then(|file| file.rsplit_once('.')).map(|(_, end)| end.to_lowercase());
        match extension.as_deref() {
            Some("avsc") => Some(SchemaFormat::Avro),
            Some("proto") => Some(SchemaFormat::Protobuf),
            Some("json") => Some(SchemaFormat::Json),
            _ => {
                let remedy = "write \"{format: avro, file: PATH}\" or \"{format: avro, text: SCHEMA}\", with avro, \
                              protobuf or json; or name a file that ends with .avsc, .proto or .json";
                problems.error(
                    place,
                    format!("the format of {} is unknown", self.what),
                    Some(remedy.to_owned()),
                );
                None
            }
        }
    }

    /// Adds a schema. Several topics may declare the same one for a reference.
    fn add(&mut self, schema: SchemaSpec, problems: &mut Problems) {
        let (subject, place) = (&schema.subject, schema.place);
        match self.all.iter().find(|known| known.subject == *subject) {
            Some(known) if *known == (SchemaSpec { place: known.place, ..schema.clone() }) => {}
            Some(known) => {
                let message =
                    format!("line {} declares another schema for subject {subject:?}", known.place.line);
                problems.error(
                    place,
                    message,
                    Some("give the reference a \"subject\" of its own".to_owned()),
                );
            }
            None if self.all.len() == SCHEMAS_MAX => {
                let remedy = "register some with \"millstream schema register\"".to_owned();
                problems.error(place, format!("the file has more than {SCHEMAS_MAX} schemas"), Some(remedy));
            }
            None => self.all.push(schema),
        }
    }
}

/// Returns the text of a schema. An Avro or JSON schema may be written as YAML.
fn text_of(node: &Node) -> String {
    match &node.value {
        Value::String(text) => text.clone(),
        _ => ordered_json(node),
    }
}

/// Writes JSON whose keys keep their order, which is that of the properties in a JSON Schema.
fn ordered_json(node: &Node) -> String {
    match &node.value {
        Value::List(list) => format!("[{}]", list.iter().map(ordered_json).collect::<Vec<_>>().join(",")),
        Value::Map(map) => {
            let key = |name: &str| serde_json::Value::from(name);
            let entries =
                map.iter().map(|(name, value)| format!("{}:{}", key(&name.name), ordered_json(value)));
            format!("{{{}}}", entries.collect::<Vec<_>>().join(","))
        }
        _ => node.to_json().to_string(),
    }
}

/// Returns the place of a key's value among `words`, whatever its case.
fn word(
    fields: &mut Fields<'_>,
    key: &'static str,
    words: &[&str],
    problems: &mut Problems,
) -> Option<usize> {
    let (text, place) = fields.string(key, problems)?;
    let found = words.iter().position(|word| word.eq_ignore_ascii_case(&text));
    if found.is_none() {
        problems.error(
            place,
            format!("unknown {key} {text:?}"),
            Some(format!("known: {}", words.join(", "))),
        );
    }
    found
}

impl PipelineSpec {
    /// Returns the subjects that a built-in plugin of a part reads without a grant: those of its topics, and those that
    /// its configuration names.
    pub fn subjects_of(&self, part: &StageDefinition, used: &PluginUse) -> BTreeSet<String> {
        let (builtin, config) = builtin_of(used, &self.plugins);
        let is_writer = |other: &&StageDefinition| {
            other.repartition == Some(Repartition::Writer)
                && other.repartition_topic() == part.repartition_topic()
        };
        // A repartition topic has the records of its writer's input.
        let inputs = &self.stages.iter().find(is_writer).unwrap_or(part).from;
        let outputs = match part.position {
            Position::View => vec![&part.name],
            Position::Stream | Position::Ingest => part.to.iter().map(|(topic, _)| topic).collect(),
        };
        release_0_3::subjects(
            builtin,
            config,
            &Vec::from_iter(inputs.iter().map(|(topic, _)| topic)),
            &outputs,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    fn schemas(topics: &str) -> Result<Vec<SchemaSpec>, String> {
        let text = format!("pipeline: p\nstages: {{s: {{from: a, to: b}}}}\ntopics:\n{topics}");
        parse("p.yaml", &text).map(|spec| spec.schemas).map_err(|problems| problems[0].to_string())
    }

    #[test]
    fn references_come_before_their_users() {
        let found = schemas(
            "  a:\n    key_schema: {format: avro, text: {type: string, doc: x}}\n    schema:\n      file: a.proto\n      \
             compatibility: FULL\n      references: {c.proto: c.proto, old.proto: {subject: old, version: 2}}\n  \
             b: {schema: {file: b.proto, references: {c.proto: c.proto}}}",
        )
        .unwrap();
        let subjects: Vec<&str> = found.iter().map(|schema| schema.subject.as_str()).collect();
        assert_eq!(subjects, ["a-key", "c.proto", "a-value", "b-value"]);
        assert_eq!(found[0].text.as_deref(), Some(r#"{"type":"string","doc":"x"}"#));
        assert_eq!(
            (found[2].format, found[2].compatibility.as_deref()),
            (SchemaFormat::Protobuf, Some("FULL"))
        );
        assert_eq!(
            (found[2].references[1].subject.as_str(), found[2].references[1].version),
            ("old", Some(2))
        );
    }

    #[test]
    fn mistakes_are_named() {
        for (schema, expected) in [
            ("a.txt", "the format of \"schema\" of topic \"a\" is unknown"),
            ("{format: avro}", "has no schema"),
            ("{file: a.avsc, compatibility: both}", "unknown compatibility \"both\""),
            (
                "{file: a.avsc, references: {a-value: b.avsc}}",
                "declares another schema for subject \"a-value\"",
            ),
        ] {
            let error = schemas(&format!("  a: {{schema: {schema}}}")).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn builtin_plugins_read_the_subjects_of_their_topics() {
        let text = "pipeline: p\nstages: {s: {from: a, to: [b, c], plugins: [builtin:decode, builtin:mask, builtin:encode]}}\n\
                    views: {v: {from: a, plugin: builtin:encode, config: {key_subject: k}}}";
        let spec = parse("p.yaml", text).unwrap();
        let uses = spec.stages.iter().flat_map(|part| part.plugins.iter().map(move |used| (part, used)));
        let found: Vec<String> =
            uses.map(|(part, used)| Vec::from_iter(spec.subjects_of(part, used)).join(" ")).collect();
        assert_eq!(found, ["a-key a-value", "", "b-key b-value c-key c-value", "k v-value"]);
    }
}
