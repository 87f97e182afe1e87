//! Functions with regular expressions.

use std::cell::RefCell;
use std::ops::Range;

use regex_syntax::ParserBuilder;

use super::matcher::{Groups, Matcher, TooLarge};
use super::{Function, functions, pattern};
use crate::limits;
use crate::value::{Error, Result, Text, Value};

pub(super) const ALL: &[Function] = functions! {
    "test" / 1 => |input, arguments| test(&input, &arguments[0], &Value::Null),
    "test" / 2 => |input, arguments| test(&input, &arguments[0], &arguments[1]),
    "_matches" / 2 => |input, arguments| Ok(search(&input, &arguments[0], &arguments[1])?.matches()),
    "_search" / 2 => |input, arguments| Ok(search(&input, &arguments[0], &arguments[1])?.gaps_and_captures()),
    "_substitute" / 2 => |input, arguments| substitute(input, &arguments[0], &arguments[1]),
};

/// Most compiled expressions that an instance keeps.
const CACHED_MAX: usize = 64;
/// Most levels of a parsed expression. Compiling it recurses for each one.
const LEVELS_MAX: u32 = 160;

thread_local! {
    static CACHE: RefCell<Vec<Compiled>> = const { RefCell::new(Vec::new()) };
}

struct Compiled {
    source: String,
    flags: String,
    matcher: Matcher,
}

/// The matches in a text.
struct Found {
    text: Text,
    /// The name of each group, or null. The first group is the whole match.
    names: Vec<Value>,
    matches: Vec<Groups>,
}

/// Returns the reason why an expression can't be used.
pub(crate) fn check(source: &str, flags: &str) -> std::result::Result<(), String> {
    compile(source, flags).map(drop)
}

fn compile(source: &str, flags: &str) -> std::result::Result<Compiled, String> {
    if !flags.chars().all(|flag| "gixnsp".contains(flag)) {
        return Err(format!("{flags} is not a valid modifier string: use g, i, x, n, s and p"));
    }
    let unusable = |reason: String| format!("the regular expression {source:?} can't be used: {reason}");
    let parsed = ParserBuilder::new()
        .nest_limit(LEVELS_MAX)
        .case_insensitive(flags.contains('i'))
        .ignore_whitespace(flags.contains('x'))
        .dot_matches_new_line(flags.contains('p'))
        .build()
        .parse(&pattern::translate(source, flags).map_err(unusable)?);
    // The whole error would show the translation.
    let parsed = parsed.map_err(|error| match error {
        regex_syntax::Error::Parse(error) => unusable(error.kind().to_string()),
        regex_syntax::Error::Translate(error) => unusable(error.kind().to_string()),
        error => unusable(error.to_string()),
    })?;
    let matcher = Matcher::new(&parsed).map_err(|TooLarge| unusable("it is too large".to_owned()))?;
    Ok(Compiled { source: source.to_owned(), flags: flags.to_owned(), matcher })
}

/// Calls `work` with the compiled expression and the text of the input.
fn with_regex<T>(
    input: &Value,
    source: &Value,
    flags: &Value,
    work: impl FnOnce(&Compiled, &Text) -> Result<T>,
) -> Result<T> {
    let (source, flags) = match source.as_array() {
        Some([source]) => (source, flags),
        Some([source, flags, ..]) => (source, flags),
        _ => (source, flags),
    };
    let text = input.as_text().ok_or_else(|| input.error("cannot be matched, as it is not a string"))?;
    let source: &str = source.as_text().ok_or_else(|| source.error("is not a string"))?;
    let flags: &str =
        if flags.is_null() { "" } else { flags.as_text().ok_or_else(|| flags.error("is not a string"))? };
    CACHE.with_borrow_mut(|cache| {
        if let Some(compiled) = cache.iter().find(|old| old.source == source && old.flags == flags) {
            return work(compiled, text);
        }
        cache.truncate(CACHED_MAX - 1);
        cache.push(compile(source, flags).map_err(Error::str)?);
        work(&cache[cache.len() - 1], text)
    })
}

fn test(input: &Value, source: &Value, flags: &Value) -> Result {
    with_regex(input, source, flags, |compiled, text| {
        if compiled.flags.contains('n') {
            return Ok((!compiled.find(text).is_empty()).into());
        }
        Ok(compiled.matcher.find(text, 0, false).is_some().into())
    })
}

fn search(input: &Value, source: &Value, flags: &Value) -> Result<Found> {
    with_regex(input, source, flags, |compiled, text| {
        let names = compiled.matcher.names.iter().map(|name| Value::from(name.as_deref())).collect();
        Ok(Found { text: text.clone(), names, matches: compiled.find(text) })
    })
}

impl Compiled {
    fn find(&self, text: &str) -> Vec<Groups> {
        let mut matches = Vec::new();
        let mut start = 0;
        while start <= text.len()
            && let Some(groups) = self.matcher.find(text, start, true)
            && let Some(whole) = &groups[0]
        {
            start = whole.end;
            if whole.is_empty() {
                start += text[start..].chars().next().map_or(1, char::len_utf8);
                if self.flags.contains('n') {
                    continue;
                }
            }
            matches.push(groups);
            if !self.flags.contains('g') {
                break;
            }
        }
        matches
    }
}

impl Found {
    fn part(&self, bytes: Range<usize>) -> Value {
        Value::String(self.text.part(&self.text[bytes]))
    }

    /// Returns the outputs of `match`.
    fn matches(&self) -> Value {
        let characters = |bytes: Range<usize>| self.text[bytes].chars().count();
        // The bytes and the characters before the last match.
        let mut before = (0, 0);
        let matches = self.matches.iter().map(|groups| {
            let whole = groups[0].clone().unwrap_or_default();
            before = (whole.start, before.1 + characters(before.0..whole.start));
            let object = |group: &Option<Range<usize>>, last| match group.clone() {
                Some(bytes) => Value::object_of([
                    ("offset", Value::count(before.1 + characters(whole.start..bytes.start))),
                    ("length", Value::count(characters(bytes.clone()))),
                    ("string", self.part(bytes)),
                    last,
                ]),
                None => Value::object_of([
                    ("offset", (-1.0).into()),
                    ("string", Value::Null),
                    ("length", 0.0.into()),
                    last,
                ]),
            };
            let captures = groups.iter().zip(&self.names).skip(1);
            let captures = captures.map(|(group, name)| object(group, ("name", name.clone()))).collect();
            object(&groups[0], ("captures", captures))
        });
        matches.collect()
    }

    /// Returns two arrays: the texts around the matches, and an object with the named groups of each match.
    fn gaps_and_captures(&self) -> Value {
        let mut gaps = Vec::new();
        let mut start = 0;
        for whole in self.matches.iter().filter_map(|groups| groups[0].clone()) {
            gaps.push(self.part(start..whole.start));
            start = whole.end;
        }
        gaps.push(self.part(start..self.text.len()));
        let captures = self.matches.iter().map(|groups| {
            let named = self.names.iter().zip(groups).filter_map(|(name, group)| {
                Some((name.as_text()?.clone(), group.clone().map(|bytes| self.part(bytes)).into()))
            });
            Value::object(named.collect())
        });
        Value::array(vec![Value::array(gaps), captures.collect()])
    }
}

/// Returns the outputs of `sub`. Each match has an array of replacements: the first for the first output, and so on.
fn substitute(input: Value, gaps: &Value, replacements: &Value) -> Result {
    let gaps = gaps.contents()?;
    let mut outputs: Vec<String> = Vec::new();
    for (gap, replacements) in gaps.iter().zip(replacements.contents()?) {
        for (at, replacement) in replacements.contents()?.into_iter().enumerate() {
            outputs.resize(outputs.len().max(at + 1), String::new());
            if limits::allow_text(outputs[at].len()) {
                outputs[at].push_str(&(gap.clone() + replacement)?.to_text());
            }
        }
    }
    if outputs.is_empty() {
        return Ok(Value::array(vec![input]));
    }
    let last_gap = gaps.last().cloned().unwrap_or_default();
    outputs.into_iter().map(|output| Value::from(output) + last_gap.clone()).collect()
}
