//! YAML as a tree in which every value has its position in the file.

use std::fmt;
use std::ops::Range;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{Error, Options, Spanned};

use super::problem::{Place, Problems};
use super::yaml::{PlainMessages, yaml_options};

/// Maximum size of a pipeline file. Such files are written by hand.
const FILE_BYTES_MAX: usize = 1024 * 1024;

#[derive(Debug, Clone, Default)]
pub struct Node {
    pub(super) place: Place,
    pub(super) value: Value,
    /// Range of the value in the file, in bytes.
    pub(super) span: Range<usize>,
    /// The original text of a number or a boolean, which may be meant as a name.
    written: String,
}

#[derive(Debug, Clone, Default)]
pub(super) enum Value {
    #[default]
    Null,
    Bool(bool),
    /// From the lowest i64 to the highest u64.
    Int(i128),
    Float(f64),
    String(String),
    List(Vec<Node>),
    Map(Vec<(Key, Node)>),
}

#[derive(Debug, Clone)]
pub(super) struct Key {
    pub(super) name: String,
    pub(super) place: Place,
}

/// Parses `text`. Returns `None` and adds a problem if it is not valid YAML.
pub(super) fn parse(text: &str, options: Options, problems: &mut Problems) -> Option<Node> {
    if text.len() > FILE_BYTES_MAX {
        problems.error(Place::default(), format!("the file has more than {FILE_BYTES_MAX} bytes"), None);
        return None;
    }
    match serde_saphyr::from_str_with_options::<Spanned<Value>>(text, options) {
        Ok(root) => {
            let mut root = node(root);
            root.keep_written(text, problems);
            Some(root)
        }
        Err(error) => {
            let place = error.location().map(|location| place(&location)).unwrap_or_default();
            if let Some((message, remedy)) = explain(error.without_snippet()) {
                problems.error(place, format!("invalid YAML: {message}"), Some(remedy.to_owned()));
                return None;
            }
            // The library appends the position to its message. Problems show the position first.
            let message = reported(&error).render_with_formatter(&PlainMessages);
            let message = message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message);
            problems.error(place, format!("invalid YAML: {message}"), None);
            None
        }
    }
}

/// Returns all values of a pipeline file, to compare it with another one. Null if it is not valid YAML.
pub fn file_values(text: &str) -> serde_json::Value {
    parse(text, yaml_options(), &mut Problems::new("")).map_or(serde_json::Value::Null, |root| root.to_json())
}

/// A duplicate key is reported without the positions of the aliases that lead to it.
fn reported(error: &Error) -> &Error {
    match error.without_snippet() {
        Error::AliasError { error, .. } if matches!(reported(error), Error::DuplicateMappingKey { .. }) => {
            reported(error)
        }
        error => error,
    }
}

/// Returns a message and a remedy for errors that the library explains to programmers, with names of its functions.
fn explain(error: &Error) -> Option<(&'static str, &'static str)> {
    match error {
        Error::MultipleDocuments { .. } => Some((
            "another document begins here",
            "give each pipeline a file of its own, and remove the \"---\" behind the first one",
        )),
        Error::NullIntoString { .. } => Some(("a name is null", "write it in quotes, as text")),
        Error::Budget { .. } => {
            Some(("the file has too many values", "an anchor's values count again for each of its aliases"))
        }
        _ => None,
    }
}

impl Value {
    /// Returns the type of the value, for an error about a wrong type.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Null => "nothing",
            Self::Bool(_) => "a boolean",
            Self::Int(_) | Self::Float(_) => "a number",
            Self::String(_) => "a string",
            Self::List(_) => "a list",
            Self::Map(_) => "a mapping",
        }
    }
}

impl Node {
    /// True if the value is missing or is an empty collection.
    pub fn is_empty(&self) -> bool {
        match &self.value {
            Value::Null => true,
            Value::List(list) => list.is_empty(),
            Value::Map(map) => map.is_empty(),
            Value::Bool(_) | Value::Int(_) | Value::Float(_) | Value::String(_) => false,
        }
    }

    /// Returns a name: a string, or the original text of a number or a boolean.
    pub(super) fn name(&self) -> Option<&str> {
        match &self.value {
            Value::String(text) => Some(text),
            Value::Bool(_) | Value::Int(_) | Value::Float(_) => Some(&self.written),
            Value::Null | Value::List(_) | Value::Map(_) => None,
        }
    }

    /// Returns the entries of a mapping, and none for other values.
    pub(super) fn entries(&self) -> &[(Key, Self)] {
        if let Value::Map(entries) = &self.value { entries } else { &[] }
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Self> {
        self.entries().iter().map(|(_, value)| value)
    }

    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        self.entries().iter().find(|(known, _)| known.name == key).map(|(_, value)| value)
    }

    /// Returns a whole number, which may have underscores between its digits.
    pub(super) fn whole_number(&self) -> Option<i128> {
        match &self.value {
            Value::Int(value) => Some(*value),
            Value::String(text) if text.contains('_') => text.replace('_', "").parse().ok(),
            _ => None,
        }
    }

    /// Stores the original text of numbers and booleans.
    fn keep_written(&mut self, text: &str, problems: &mut Problems) {
        match &mut self.value {
            Value::Null | Value::String(_) => {}
            Value::List(list) => list.iter_mut().for_each(|node| node.keep_written(text, problems)),
            Value::Map(map) => map.iter_mut().for_each(|(_, node)| node.keep_written(text, problems)),
            Value::Bool(value) => self.written = written(text, &self.span, value),
            Value::Int(value) => self.written = written(text, &self.span, value),
            Value::Float(value) => {
                self.written = written(text, &self.span, value);
                if loses_digits(&self.written, *value) {
                    let message = format!("the number {} has more digits than can be kept", self.written);
                    problems.error(self.place, message, Some("write it in quotes, as text".to_owned()));
                }
            }
        }
    }

    pub(super) fn to_json(&self) -> serde_json::Value {
        match &self.value {
            Value::Null => serde_json::Value::Null,
            Value::Bool(value) => (*value).into(),
            Value::Int(value) => {
                serde_json::Number::from_i128(*value).map_or_else(|| value.to_string().into(), Into::into)
            }
            Value::Float(value) => (*value).into(),
            Value::String(value) => value.as_str().into(),
            Value::List(list) => list.iter().map(Self::to_json).collect(),
            Value::Map(map) => map.iter().map(|(key, node)| (key.name.clone(), node.to_json())).collect(),
        }
    }
}

fn node(spanned: Spanned<Value>) -> Node {
    let span = spanned.defined.span();
    let index = |bytes: Option<u64>| bytes.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or_default();
    let start = index(span.byte_offset());
    let span = start..start.saturating_add(index(span.byte_len()));
    Node { place: place(&spanned.referenced), value: spanned.value, span, written: String::new() }
}

fn written(text: &str, span: &Range<usize>, value: &impl ToString) -> String {
    match text.get(span.clone()).map(str::trim) {
        Some(written) if !written.is_empty() => written.to_owned(),
        _ => value.to_string(),
    }
}

/// True if a whole number, such as a long id, changes its value as a floating-point number.
fn loses_digits(written: &str, value: f64) -> bool {
    let digits = written.strip_prefix(['+', '-']).unwrap_or(written);
    digits.bytes().all(|byte| byte.is_ascii_digit()) && format!("{:.0}", value.abs()) != digits
}

fn place(location: &serde_saphyr::Location) -> Place {
    Place { line: location.line(), column: location.column() }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(Value::Int(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(Value::Int(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(Value::Float(value))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(Value::String(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element::<Spanned<Value>>()? {
            list.push(node(item));
        }
        Ok(Value::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Vec::new();
        while let Some(key) = entries.next_key::<Spanned<String>>()? {
            let key = Key { place: place(&key.referenced), name: key.value };
            map.push((key, node(entries.next_value::<Spanned<Value>>()?)));
        }
        Ok(Value::Map(map))
    }
}
