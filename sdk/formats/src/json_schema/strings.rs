//! The keywords `pattern` and `format`, which boon evaluates.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use boon::{SchemaIndex, Schemas, ValidationError};
use regex_syntax::ast::{self, ErrorKind};
use serde_json::{Value, json};

use super::draft;
use crate::error::shortened;

/// The formats that are checked. Any other is only a note.
const FORMATS: &str = "date date-time duration email hostname idn-email idn-hostname ipv4 ipv6 iri iri-reference \
    json-pointer regex relative-json-pointer time uri uri-reference uri-template uuid";
/// The most that the sizes of a schema's patterns add up to. A unit takes some 50 bytes when it is compiled.
const SIZE_MAX: usize = 1 << 20;

/// A pattern or a format. It is compiled when a string first meets it.
pub(super) struct Matcher {
    text: String,
    is_format: bool,
    size: usize,
    compiled: OnceLock<Option<(Schemas, SchemaIndex)>>,
}

impl PartialEq for Matcher {
    fn eq(&self, other: &Self) -> bool {
        (&self.text, self.is_format) == (&other.text, other.is_format)
    }
}

impl Matcher {
    pub(super) fn describe(&self) -> String {
        format!("the {} {}", if self.is_format { "format" } else { "pattern" }, shortened(&self.text))
    }

    /// Returns the steps of work that a string costs.
    pub(super) fn steps(&self, text: &str) -> usize {
        let is_quadratic = self.is_format && (self.text == "regex" || self.text.starts_with("idn-"));
        let per_byte = if is_quadratic { text.len() / 4 } else { self.size / 1000 };
        4 + text.len().saturating_mul(1 + per_byte) / 8
    }

    /// Returns `None` for a pattern that can't be evaluated, such as one with look-behind.
    pub(super) fn matches(&self, text: &str) -> Option<bool> {
        let (schemas, index) = self.compiled().as_ref()?;
        Some(if self.is_format {
            schemas.validate(&text.into(), *index).is_ok()
        } else {
            schemas.validate(&Value::from_iter([(text, Value::Null)]), *index).is_err()
        })
    }

    fn compiled(&self) -> &Option<(Schemas, SchemaIndex)> {
        // With the keyword `pattern`, a debug build of boon panics if the compiled pattern is too large.
        self.compiled.get_or_init(|| match self.is_format {
            true => compile(json!({"format": self.text})),
            false => {
                // In `[\w-.]`, the dash is an ordinary character for JavaScript and Java, but a mistake for boon.
                let escape =
                    |text: String, class: &str| text.replace(&format!("{class}-"), &format!("{class}\\-"));
                let repaired = || ["\\w", "\\d", "\\s"].into_iter().fold(self.text.clone(), escape);
                let pattern =
                    |text: String| compile(refusing_look_aheads(&text).unwrap_or_else(|| refusing(&text)));
                pattern(self.text.clone()).or_else(|| pattern(repaired()))
            }
        })
    }
}

/// Returns a schema that refuses an object if the name of its member matches.
fn refusing(pattern: &str) -> Value {
    json!({"patternProperties": {pattern: false}})
}

/// Does the same for `^(?=A)(?!B)C`, which boon can't compile: a text matches it if it matches `^A` and `^C`, but not `^B`.
fn refusing_look_aheads(pattern: &str) -> Option<Value> {
    const LOOK_AHEADS_MAX: usize = 16;
    let at_start = |part: &str| refusing(&format!("^(?:{part})"));
    let (mut rest, mut branches) = (pattern.strip_prefix('^')?, Vec::new());
    while let Some(inner) = rest.strip_prefix("(?=").or_else(|| rest.strip_prefix("(?!")) {
        let end = find_outside_groups(inner, ')').filter(|_| branches.len() < LOOK_AHEADS_MAX)?;
        let branch = at_start(&inner[..end]);
        branches.push(if rest.starts_with("(?!") { json!({"not": branch}) } else { branch });
        rest = &inner[end + 1..];
    }
    // In `^(?=A)B|C`, the look-ahead does not hold for `C`.
    if branches.is_empty() || find_outside_groups(rest, '|').is_some() {
        return None;
    }
    branches.push(at_start(rest));
    Some(json!({"anyOf": branches}))
}

/// Finds a character that is not escaped, and lies in no group or class.
fn find_outside_groups(pattern: &str, wanted: char) -> Option<usize> {
    let (mut letters, mut depth, mut is_in_class) = (pattern.char_indices(), 0, false);
    while let Some((at, letter)) = letters.next() {
        match letter {
            '\\' => _ = letters.next(),
            _ if is_in_class => is_in_class = letter != ']',
            _ if letter == wanted && depth == 0 => return Some(at),
            '[' => is_in_class = true,
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
    }
    None
}

fn compile(schema: Value) -> Option<(Schemas, SchemaIndex)> {
    const URL: &str = "urn:millstream:string";
    let (mut compiler, mut schemas) = (draft::compiler(), Schemas::new());
    compiler.add_resource(URL, schema).ok()?;
    let index = compiler.compile(URL, &mut schemas).ok()?;
    Some((schemas, index))
}

/// The matchers of one schema, each once.
#[derive(Default)]
pub(super) struct Matchers {
    all: HashMap<(String, bool), Arc<Matcher>>,
    size: usize,
}

impl Matchers {
    pub(super) fn format(&mut self, name: &str) -> Option<Arc<Matcher>> {
        FORMATS.split(' ').any(|known| known == name).then(|| self.matcher(name, true, 0))
    }

    /// Refuses a pattern that is wrong in every dialect. One that only boon can't evaluate may still be registered.
    pub(super) fn pattern(&mut self, text: &str) -> Result<Arc<Matcher>, String> {
        if let Some(matcher) = self.all.get(&(text.to_owned(), false)) {
            return Ok(Arc::clone(matcher));
        }
        let size = size(text);
        self.size = self.size.saturating_add(size);
        if self.size > SIZE_MAX {
            let text = shortened(text);
            return Err(format!(
                "the patterns are too large, with {text}: use maxLength in place of long repetitions"
            ));
        }
        if let Some((schemas, index)) = self.matcher("regex", true, 0).compiled()
            && let Err(error) = schemas.validate(&text.into(), *index)
            && let Some(reason) = error.causes.iter().find_map(syntax_error)
            && is_wrong_in_every_dialect(reason, text)
        {
            return Err(format!("the pattern {} is not a regular expression: {reason}", shortened(text)));
        }
        Ok(self.matcher(text, false, size))
    }

    fn matcher(&mut self, text: &str, is_format: bool, size: usize) -> Arc<Matcher> {
        let new = || Arc::new(Matcher { text: text.to_owned(), is_format, size, compiled: OnceLock::new() });
        Arc::clone(self.all.entry((text.to_owned(), is_format)).or_insert_with(new))
    }
}

/// Returns the error of the parser that boon uses. This needs the same version of regex-syntax as boon has.
fn syntax_error<'e>(cause: &'e ValidationError<'_, '_>) -> Option<&'e ErrorKind> {
    let boon::ErrorKind::Format { err, .. } = &cause.kind else { return None };
    err.downcast_ref::<ast::Error>().map(ast::Error::kind)
}

/// In other dialects, `[` within a class and a single `{` are ordinary characters.
fn is_wrong_in_every_dialect(error: &ErrorKind, pattern: &str) -> bool {
    match error {
        ErrorKind::ClassUnclosed => !pattern.contains(']'),
        ErrorKind::ClassRangeInvalid
        | ErrorKind::GroupNameUnexpectedEof
        | ErrorKind::GroupUnclosed
        | ErrorKind::GroupUnopened
        | ErrorKind::RepetitionCountInvalid
        | ErrorKind::RepetitionMissing
        | ErrorKind::SpecialWordBoundaryUnclosed => true,
        _ => false,
    }
}

/// Estimates the states of a compiled pattern, in which repetitions are written out.
fn size(pattern: &str) -> usize {
    // boon parses the pattern again for each escape that it translates.
    let fixed = 200 + pattern.matches('\\').count().saturating_mul(pattern.len()) / 8;
    let (mut outer, mut sum, mut last, mut is_in_class) = (Vec::new(), 0_usize, 0_usize, false);
    let mut letters = pattern.chars();
    while let Some(letter) = letters.next() {
        let own = match letter {
            '\\' if matches!(letters.next(), Some('p' | 'P')) => {
                if letters.as_str().starts_with('{') {
                    letters.find(|letter| *letter == '}');
                }
                400
            }
            '.' | '^' | '\\' => 8,
            _ => 1,
        };
        match letter {
            _ if is_in_class => (last, is_in_class) = (last.saturating_add(own), letter != ']'),
            '(' => outer.push(std::mem::take(&mut sum).saturating_add(std::mem::take(&mut last))),
            ')' => (last, sum) = (sum.saturating_add(last), outer.pop().unwrap_or(0)),
            '{' => {
                let rest = letters.as_str();
                let counts =
                    rest.split(|letter: char| !letter.is_ascii_digit() && !", ".contains(letter)).next();
                let counts =
                    counts.unwrap_or_default().split(',').filter_map(|count| count.trim().parse().ok());
                last = last.saturating_mul(counts.max().unwrap_or(1).max(1));
                letters =
                    rest.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == ',').chars();
            }
            '}' | '?' | '*' | '+' => last = last.saturating_add(1),
            _ => (sum, last, is_in_class) = (sum.saturating_add(last), own, letter == '['),
        }
    }
    outer.into_iter().chain([sum, last]).fold(fixed, usize::saturating_add)
}
