//! Errors of schemas and of records.

use std::borrow::Cow;
use std::fmt;

pub(crate) type Result<T = (), E = ValueError> = std::result::Result<T, E>;

/// A text is not a valid schema. The message names the place.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct SchemaError {
    message: String,
    lacks_reference: bool,
}

impl SchemaError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), lacks_reference: false }
    }

    pub(crate) fn missing_reference(message: String) -> Self {
        Self { message, lacks_reference: true }
    }

    /// True if the schema names an Avro type or a Protobuf import that none of its references has.
    #[must_use]
    pub fn lacks_reference(&self) -> bool {
        self.lacks_reference
    }
}

/// A record does not match its schema. Shown as `field items[2].price: expected a number, found a string`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ValueError(Box<Mismatch>);

/// Boxed, so that a `Result` of the codecs fits in registers.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Mismatch {
    /// The steps from the value outwards.
    steps: Vec<Step>,
    reason: String,
    is_unlisted: bool,
}

#[derive(Clone, Debug, Eq, PartialEq)]
enum Step {
    Field(String),
    Item(usize),
}

impl ValueError {
    #[cold]
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self(Box::new(Mismatch { steps: Vec::new(), reason: reason.into(), is_unlisted: false }))
    }

    #[cold]
    pub(crate) fn unlisted(reason: String) -> Self {
        Self(Box::new(Mismatch { steps: Vec::new(), reason, is_unlisted: true }))
    }

    /// True if the value is not among those of a JSON Schema's `enum` or `const`.
    pub(crate) fn is_unlisted(&self) -> bool {
        self.0.is_unlisted
    }

    /// Notes that the value lies in a field or under a map's key. Call it on the way out.
    #[cold]
    pub(crate) fn in_field(mut self, name: &str) -> Self {
        self.0.steps.push(Step::Field(shortened(name).into_owned()));
        self
    }

    /// Notes that the value lies in an item of an array. Call it on the way out.
    #[cold]
    pub(crate) fn in_item(mut self, index: usize) -> Self {
        self.0.steps.push(Step::Item(index));
        self
    }

    /// Returns how many fields and items lie around the value.
    pub(crate) fn depth(&self) -> usize {
        self.0.steps.len()
    }

    /// Returns the path of the field, such as `items[2].price`. It is empty for the record as a whole.
    #[must_use]
    pub fn path(&self) -> String {
        let mut path = String::new();
        for step in self.0.steps.iter().rev() {
            match step {
                Step::Field(name) if path.is_empty() => path.push_str(name),
                Step::Field(name) => path.extend([".", name]),
                Step::Item(index) => path.push_str(&format!("[{index}]")),
            }
        }
        path
    }

    /// Returns the error without the path.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.0.reason
    }
}

impl fmt::Display for ValueError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        const PATH_CHARS_MAX: usize = 300;
        if self.0.steps.is_empty() {
            return formatter.write_str(self.reason());
        }
        write!(formatter, "field {}: {}", cut(&self.path(), PATH_CHARS_MAX), self.reason())
    }
}

impl std::error::Error for ValueError {}

/// Returns as much of a name or a value as a message shows.
pub(crate) fn shortened(text: &str) -> Cow<'_, str> {
    cut(text, 80)
}

fn cut(text: &str, chars_max: usize) -> Cow<'_, str> {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    }
}

#[cfg(test)]
mod tests {
    use crate::{Format, Schema};

    #[test]
    fn a_missing_reference_differs_from_other_mistakes() {
        for (format, text, expected) in [
            (Format::Avro, r#"{"type": "array", "items": "Other"}"#, true),
            (Format::Avro, r#"{"type": "array", "items": "record"}"#, false),
            (Format::Protobuf, "import 'a.proto'; message M { optional A a = 1; }", true),
            (Format::Protobuf, "import 'a.proto'; message M {}", true),
            (Format::Protobuf, "message M { optional A a = 1; }", false),
        ] {
            let error = Schema::parse(format, text, &[]).and_then(|schema| schema.check_new()).unwrap_err();
            assert_eq!(error.lacks_reference(), expected, "{text}: {error}");
        }
    }
}
