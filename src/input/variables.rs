//! Replaces the variables of a pipeline file: `${NAME}` and `${NAME:-value}`.
//!
//! ```text
//! text -> each reference becomes one character -> YAML's scalars -> edits of the text -> YAML again, to compare
//! ```
//!
//! A value always stays inside of the scalar that names it. Only commands replace variables: a node gets the result.

mod outline;
mod references;
mod rewritten;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::Range;

use clap::Args;
use millstream_runtime::passwords::hide_passwords;
use millstream_runtime::pipeline::{Problem, Severity};
use serde_saphyr::granit_parser::ScalarStyle;

use self::outline::{Item, Kind};
use self::references::{Form, Reference};
pub(crate) use self::rewritten::Rewritten;
use self::rewritten::{Edit, place_of};

/// The top-level key that declares variables.
const SECTION: &str = "variables";
/// The limit for all values together, which is that of a pipeline file.
const BYTES_MAX: usize = 1024 * 1024;
/// The limit for defaults inside of defaults.
const NESTING_MAX: usize = 8;
/// Most problems that are reported.
const PROBLEMS_MAX: usize = 20;

/// The values that a command gives to the variables of pipeline files.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct VariableArgs {
    /// Give a value to ${NAME} in the pipeline file; may be repeated. It takes precedence over the environment and over
    /// defaults
    #[arg(long, value_name = "NAME=VALUE", value_parser = assignment)]
    pub(crate) set: Vec<(String, String)>,
}

impl VariableArgs {
    /// Returns a copy with one more value.
    #[must_use]
    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        Self { set: [&self.set[..], &[(name.to_owned(), value.to_owned())]].concat() }
    }

    fn get(&self, name: &str) -> Option<&String> {
        self.set.iter().rev().find(|(given, _)| given == name).map(|(_, value)| value)
    }
}

fn assignment(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.split_once('=').filter(|(name, _)| references::is_name(name));
    let wrong = "write NAME=VALUE, with a name of letters, digits and _ that does not begin with a digit";
    parts.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or(wrong)
}

/// A file whose variables were replaced.
pub(super) struct Expanded {
    pub(super) rewritten: Rewritten,
    /// The variables that the file declares or uses.
    pub(super) names: BTreeSet<String>,
    pub(super) warnings: Vec<Problem>,
}

/// Replaces the variables of a file that has the key `variables`, uses one that `--set` names, or would be refused
/// otherwise. `is_refused` gets the lines with references. In other files they stay, with a warning.
pub(super) fn expand(
    file: &str,
    text: &str,
    given: &VariableArgs,
    is_refused: impl FnOnce(&BTreeSet<u64>) -> bool,
) -> Result<Expanded, Vec<Problem>> {
    let unchanged =
        |warnings| Expanded { rewritten: Rewritten::new(text, Vec::new()), names: BTreeSet::new(), warnings };
    // The parser refuses a larger file.
    if text.len() > BYTES_MAX {
        return Ok(unchanged(Vec::new()));
    }
    let references = references::find(text);
    let mark = ('\u{e000}'..='\u{f8ff}').find(|mark| !text.contains(*mark)).unwrap_or('\u{10fffd}');
    let marked =
        Rewritten::new(text, references.iter().map(|of| (of.range.clone(), mark.to_string())).collect());
    let (declared, names, problems) = (BTreeMap::new(), BTreeSet::new(), Vec::new());
    let mut expansion =
        Expansion { file, text, given, references: &references, mark, declared, names, bytes: 0, problems };
    let mut items = match outline::items(&marked.text) {
        Ok(items) => items,
        Err(_) if references.is_empty() || outline::items(text).is_ok() => return Ok(unchanged(Vec::new())),
        Err((offset, message)) => {
            expansion.report(
                Severity::Error,
                marked.original_offset(offset),
                &format!("invalid YAML: {message}"),
                "",
            );
            return Err(expansion.problems);
        }
    };
    for Item { range, .. } in &mut items {
        *range = marked.original_offset(range.start)..marked.original_offset(range.end);
    }
    let section = outline::section(&items, SECTION);
    let used: Vec<(u64, &Reference<'_>)> = items
        .iter()
        .flat_map(|item| expansion.references_in(item).iter().map(|of| (item.line, of)))
        .collect();
    let is_set = |form| matches!(form, Form::Variable { name, .. } if given.get(name).is_some());
    let has_variables = section.is_some()
        || used.iter().any(|(_, of)| is_set(of.form))
        || (!used.is_empty()
            && (outline::items(text).is_err() || is_refused(&used.iter().map(|(line, _)| *line).collect())));
    if !has_variables {
        for (_, Reference { range, .. }) in used.iter().filter(|(_, of)| of.form != Form::Escape) {
            let message =
                format!("{} stays as it is, because the file has no variables", &text[range.clone()]);
            let remedy = "to replace it, add the line \"variables:\"; if it is text, add that line too, and write $${ for ${";
            expansion.report(Severity::Warning, range.start, &message, remedy);
        }
        return Ok(unchanged(expansion.problems));
    }
    let rewritten = expansion.rewrite(items, section);
    match expansion.problems.is_empty() {
        true => Ok(Expanded { rewritten, names: expansion.names, warnings: Vec::new() }),
        false => Err(expansion.problems),
    }
}

struct Expansion<'a> {
    file: &'a str,
    text: &'a str,
    given: &'a VariableArgs,
    references: &'a [Reference<'a>],
    /// The character that stands for a reference in the values of items.
    mark: char,
    /// The values under `variables`.
    declared: BTreeMap<String, Option<String>>,
    names: BTreeSet<String>,
    /// The size of all values so far.
    bytes: usize,
    problems: Vec<Problem>,
}

impl<'a> Expansion<'a> {
    fn references_in(&self, item: &Item) -> &'a [Reference<'a>] {
        let before = &self.references[..self.references.partition_point(|of| of.range.end <= item.range.end)];
        let count = item.value.matches(self.mark).count();
        let last = &before[before.len().saturating_sub(count)..];
        &last[last.partition_point(|of| of.range.start < item.range.start)..]
    }

    /// Returns the text with the values of its variables, and without the key `variables`.
    fn rewrite(&mut self, mut items: Vec<Item>, section: Option<Range<usize>>) -> Rewritten {
        let mut edits = Vec::new();
        if let Some(section) = section {
            let range = items[section.start].range.start..items[section.end].range.start;
            edits.push((range.clone(), blank(self.text.get(range).unwrap_or_default())));
            self.declare(items.drain(section).skip(1).collect());
        }
        for item in &mut items {
            edits.extend(self.fill(item));
        }
        let rewritten = Rewritten::new(self.text, edits);
        let changed_at = match outline::items(&rewritten.text) {
            Ok(found) => {
                let differs =
                    |(at, item): &(usize, &Item)| found.get(*at).is_none_or(|found| !found.means(item));
                items.iter().enumerate().find(differs).map(|(_, item)| item.range.start)
            }
            Err((offset, _)) => Some(rewritten.original_offset(offset)),
        };
        if let Some(offset) = changed_at.filter(|_| self.problems.is_empty()) {
            let message = "with the values of its variables, the file would have another structure here";
            self.report(Severity::Error, offset, message, "write this text in double quotes");
        }
        rewritten
    }

    /// Reads the value of the key `variables`. An entry can use those before it.
    fn declare(&mut self, mut items: Vec<Item>) {
        let remedy =
            "write \"NAME: value\" for each, with a name of letters, digits and _, and a text or a number";
        let entries = match &mut items[..] {
            [only] if only.is_null() => return,
            [Item { kind: Kind::Mapping, .. }, entries @ .., _] => entries,
            other => {
                let offset = other.first().map_or(0, |item| item.range.start);
                return self.report(Severity::Error, offset, "\"variables\" is not a mapping", remedy);
            }
        };
        for [name, value] in entries.as_chunks_mut::<2>().0 {
            if !references::is_name(&name.value)
                || !value.is_scalar()
                || self.declared.contains_key(&name.value)
            {
                let message = "this entry of \"variables\" is not a new name with one value";
                return self.report(Severity::Error, name.range.start, message, remedy);
            }
            let has_default = !value.is_null() && self.outer_value(&name.value).is_none();
            if has_default {
                self.fill(value);
            }
            self.names.insert(name.value.clone());
            self.declared.insert(name.value.clone(), has_default.then(|| value.value.clone()));
        }
    }

    /// Puts the values of variables into a scalar. Returns the edits that do the same to the text.
    fn fill(&mut self, item: &mut Item) -> Vec<Edit> {
        let (Kind::Scalar(style), references @ [_, ..]) = (item.kind, self.references_in(item)) else {
            return Vec::new();
        };
        let mut edits = Vec::new();
        for Reference { range, form } in references {
            let value = self.value(*form, style, 0).unwrap_or_else(|(message, remedy)| {
                self.report(Severity::Error, range.start, &message, &remedy);
                String::new()
            });
            edits.push((range.clone(), value));
        }
        let values = edits.iter().map(|(_, value)| value.as_str()).chain(std::iter::repeat(""));
        item.value =
            item.value.split(self.mark).zip(values).flat_map(|(text, value)| [text, value]).collect();
        if matches!(style, ScalarStyle::Literal | ScalarStyle::Folded)
            || edits.iter().all(|(_, value)| is_word(value))
        {
            return edits;
        }
        vec![(item.range.clone(), quoted(&item.value, &self.text[item.range.clone()]))]
    }

    /// Returns the value of a reference in a scalar of this style. The error is a message and a remedy.
    fn value(
        &mut self,
        form: Form<'_>,
        style: ScalarStyle,
        nesting: usize,
    ) -> Result<String, (String, String)> {
        let (name, default) = match form {
            Form::Variable { name, default } => (name, default),
            Form::Escape => return Ok("${".to_owned()),
            Form::Malformed => {
                let remedy = "write ${NAME} or ${NAME:-value}, or $${ for the text ${";
                return Err(("this is not a valid variable".to_owned(), remedy.to_owned()));
            }
        };
        self.names.insert(name.to_owned());
        if self.bytes > BYTES_MAX || nesting > NESTING_MAX {
            let message = format!(
                "variables have more than {BYTES_MAX} bytes, or more than {NESTING_MAX} levels of defaults"
            );
            return Err((message, "write the values into the file".to_owned()));
        }
        let known = self.outer_value(name).or_else(|| self.declared.get(name)?.clone());
        let value = match (known, default) {
            (Some(value), _) if !value.is_empty() || default.is_none() => value,
            (_, Some(default)) => {
                let default = unescaped(default, style);
                let mut edits = Vec::new();
                for Reference { range, form } in references::find(&default) {
                    edits.push((range, self.value(form, ScalarStyle::Plain, nesting + 1)?));
                }
                Rewritten::new(&default, edits).text
            }
            _ => {
                let remedy = format!(
                    "pass --set {name}=VALUE, write ${{{name}:-VALUE}}, or write $${{ for the text ${{"
                );
                return Err((format!("variable {name} has no value"), remedy));
            }
        };
        self.bytes += value.len();
        Ok(value)
    }

    /// Returns the value that `--set` or the environment gives to a variable.
    fn outer_value(&self, name: &str) -> Option<String> {
        self.given.get(name).cloned().or_else(|| std::env::var(name).ok())
    }

    fn report(&mut self, severity: Severity, offset: usize, message: &str, remedy: &str) {
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(Problem {
                severity,
                file: self.file.to_owned(),
                place: place_of(self.text, offset),
                message: hide_passwords(message).into_owned(),
                remedy: (!remedy.is_empty()).then(|| remedy.to_owned()),
            });
        }
    }
}

/// True for a value that needs no quotes anywhere. Only such a value can become a number or a boolean.
fn is_word(value: &str) -> bool {
    value.bytes().any(|byte| byte.is_ascii_alphanumeric())
        && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-+/".contains(&byte))
}

/// Returns a value in double quotes, on as many lines as the text that it replaces.
fn quoted(value: &str, replaced: &str) -> String {
    let mut text = String::from('"');
    for character in value.chars() {
        if character.is_control() || "\"\\\u{2028}\u{2029}\u{feff}\u{fffe}\u{ffff}".contains(character) {
            write!(text, "\\u{:04x}", u32::from(character)).expect("a string takes any text");
        } else {
            text.push(character);
        }
    }
    let last_line = replaced.rsplit('\n').next().unwrap_or_default();
    let indentation = &last_line[..last_line.len() - last_line.trim_start_matches(' ').len()];
    text + &format!("\\\n{indentation}").repeat(replaced.matches('\n').count()) + "\""
}

/// Returns the empty lines and the spaces after which the next text is where it was.
fn blank(text: &str) -> String {
    let place = place_of(text, text.len());
    let repeat = |text: &str, number: u64| text.repeat(usize::try_from(number - 1).unwrap_or_default());
    repeat("\n", place.line) + &repeat(" ", place.column)
}

/// Returns what a default means between the quotes of its scalar.
fn unescaped(default: &str, style: ScalarStyle) -> String {
    let read = match style {
        ScalarStyle::SingleQuoted => Some(default.replace("''", "'")),
        ScalarStyle::DoubleQuoted => outline::items(&format!("\"{default}\""))
            .ok()
            .filter(|items| items.len() == 1)
            .map(|items| items[0].value.clone()),
        _ => None,
    };
    read.unwrap_or_else(|| default.to_owned())
}
