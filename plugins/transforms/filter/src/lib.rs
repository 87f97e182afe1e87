//! Keeps or drops records by a header or by a field of their JSON value.
//!
//! ```yaml
//! config:
//!   field: status     # or `header: NAME`; a dotted path, or a JSON Pointer if it begins with a slash
//!   gt: 399           # all given conditions must be true
//!   lt: 500
//!   action: keep      # keep the records that match (the default), or `drop` them
//! ```
//!
//! | condition | true if the field |
//! | --- | --- |
//! | `equals: V` | is V |
//! | `not_equals: V` | is not V, or does not exist |
//! | `in: [V, …]` | is one of these values |
//! | `starts_with: P`, `matches: P` | is a text that begins with P |
//! | `regex: R` | is a text in which the regular expression R is found |
//! | `exists: true` or `false` | exists, or does not exist |
//! | `gt: N`, `gte: N`, `lt: N`, `lte: N` | is a number that is greater than N, greater or equal, less, less or equal |
//!
//! A value V is a text, a number, a boolean or null. Numbers are compared as numbers, so 1 equals 1.0. A number in
//! quotes is a number too, but two texts are compared as texts. Write a number with more than 19 digits in quotes. A
//! header's value is text. A record whose value is null has no fields. A record whose value is not JSON is rejected if
//! the condition is about a field.

mod condition;
mod config;
mod patterns;

use condition::{Condition, HasKind, Operand};
use config::{Action, Config};
use millstream_sdk::description::{Description, Reads, Takes};
use millstream_sdk::prelude::*;
use millstream_sdk::{Expected, FieldPath, JsonFields};

struct Filter {
    subject: Subject,
    conditions: Vec<Condition>,
    action: Action,
    expected_subject: Expected,
    /// The kind of value that the conditions need in the subject.
    expected_kind: Option<(HasKind, Expected)>,
}

/// The part of a record that the conditions compare.
enum Subject {
    Header(String),
    /// One field, and its path for records in which it has several values.
    Field(JsonFields, FieldPath),
}

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    Ok(Description {
        takes: if config.selects_changes() { Takes::Changes } else { Takes::Any },
        keeps_values: true,
        keeps_time: true,
        reads: if config.field.is_some() { Reads::Json } else { Reads::Bytes },
        warning: config.matches.as_deref().and_then(patterns::warning),
        ..Description::default()
    })
}

#[cfg_attr(not(feature = "typed"), transform)]
#[cfg_attr(feature = "typed", transform(typed))]
impl Transform for Filter {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let (subject, conditions) = config.check().map_err(Error::stop)?;
        let name = config.subject_name();
        let kind = conditions.iter().find_map(Condition::kind);
        let expected_kind = kind.map(|(kind, test)| (test, Expected::named(format!("{kind} in {name}"))));
        Ok(Self {
            subject,
            conditions,
            action: config.action,
            expected_subject: Expected::named(name),
            expected_kind,
        })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        let is_match = match &self.subject {
            Subject::Header(name) => self.matches(&match record.header(name) {
                Some(header) => Operand::Header(header.value.map(String::from_utf8_lossy)),
                None => Operand::Nothing,
            }),
            Subject::Field(field, path) => {
                let mut found = [None];
                match field.find_into(record.value(), &mut found) {
                    Ok(()) => self.matches(&found[0].map_or(Ok(Operand::Nothing), operand)?),
                    Err(_) => self.matches_one_of(&path.all(record.bytes()?)?)?,
                }
            }
        };
        if is_match == (self.action == Action::Keep) {
            out.keep(&record);
        }
        Ok(())
    }
}

impl Filter {
    fn matches(&self, operand: &Operand<'_>) -> bool {
        let exists = !matches!(operand, Operand::Nothing);
        self.expected_subject.note(exists);
        if exists && let Some((has_kind, expected)) = &self.expected_kind {
            expected.note(has_kind(operand));
        }
        self.conditions.iter().all(|condition| condition.holds(operand))
    }

    fn matches_one_of(&self, values: &[&str]) -> Result<bool> {
        let operands = values.iter().copied().map(operand).collect::<Result<Vec<_>>>()?;
        let mut denials = self.conditions.iter().filter(|condition| condition.is_denial());
        Ok(operands.iter().any(|operand| self.matches(operand))
            && denials.all(|denial| operands.iter().all(|operand| denial.holds(operand))))
    }
}

fn operand(json: &str) -> Result<Operand<'_>> {
    Operand::field(json).map_err(|error| format!("the value is not JSON: {error}").into())
}

#[cfg(test)]
mod tests;
