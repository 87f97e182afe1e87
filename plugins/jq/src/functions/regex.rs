//! Functions with regular expressions.

use std::cell::RefCell;
use std::ops::Range;

use regex_lite::{Regex, RegexBuilder};

use super::pattern::{self, BLOCK, Texts};
use super::{Function, functions};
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

thread_local! {
    static CACHE: RefCell<Vec<Compiled>> = const { RefCell::new(Vec::new()) };
}

struct Compiled {
    source: String,
    flags: String,
    texts: Texts,
    regex: Regex,
    has_boundary: bool,
    tells_letters_apart: bool,
}

/// The bytes of a match and of each of its groups.
type Groups = Vec<Option<Range<usize>>>;

/// The matches in a text.
struct Found {
    text: Text,
    /// The name of each group, or null. The first group is the whole match.
    names: Vec<Value>,
    matches: Vec<Groups>,
}

/// Returns the reason why an expression can't be used.
pub(crate) fn check(source: &str, flags: &str) -> std::result::Result<(), String> {
    compile(source, flags, Texts::default()).map(drop)
}

fn compile(source: &str, flags: &str, texts: Texts) -> std::result::Result<Compiled, String> {
    if !flags.chars().all(|flag| "gixnsp".contains(flag)) {
        return Err(format!("{flags} is not a valid modifier string: use g, i, x, n, s and p"));
    }
    let translation = pattern::translate(source, flags.contains('i'), &texts);
    let regex = RegexBuilder::new(&translation.pattern)
        .case_insensitive(flags.contains('i'))
        .ignore_whitespace(flags.contains('x'))
        .dot_matches_new_line(flags.contains('p'))
        .build();
    Ok(Compiled {
        source: source.to_owned(),
        flags: flags.to_owned(),
        texts,
        regex: regex.map_err(|error| format!("the regular expression {source:?} can't be used: {error}"))?,
        has_boundary: translation.has_boundary,
        tells_letters_apart: translation.tells_letters_apart,
    })
}

/// Calls `work` with the text of the input, and an expression that is compiled for it.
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
    let are_lines = text.strip_suffix('\n').is_some_and(|line| !line.contains('\n'));
    CACHE.with_borrow_mut(|cache| {
        let is_it =
            |old: &Compiled| old.source == source && old.flags == flags && old.texts.are_lines == are_lines;
        let at = match cache.iter().position(is_it) {
            Some(at) => at,
            None => {
                cache.truncate(CACHED_MAX - 1);
                cache.push(
                    compile(source, flags, Texts { are_lines, ..Texts::default() }).map_err(Error::str)?,
                );
                cache.len() - 1
            }
        };
        let compiled = &mut cache[at];
        let blocks = || text.chars().filter(|c| !c.is_ascii()).map(|c| u32::from(c) / BLOCK);
        if !text.is_ascii() && blocks().any(|block| !compiled.texts.blocks.contains(&block)) {
            let mut texts = compiled.texts.clone();
            texts.blocks.extend(blocks());
            *compiled = compile(source, flags, texts).map_err(Error::str)?;
        }
        work(compiled, text)
    })
}

fn test(input: &Value, source: &Value, flags: &Value) -> Result {
    with_regex(input, source, flags, |compiled, text| {
        let is_plain = !compiled.has_boundary && !compiled.flags.contains('n');
        Ok(if is_plain { compiled.regex.is_match(text) } else { !compiled.find(text)?.is_empty() }.into())
    })
}

fn search(input: &Value, source: &Value, flags: &Value) -> Result<Found> {
    with_regex(input, source, flags, |compiled, text| {
        let names = compiled.regex.capture_names().map(Value::from).collect();
        Ok(Found { text: text.clone(), names, matches: compiled.find(text)? })
    })
}

impl Compiled {
    fn find(&self, text: &str) -> Result<Vec<Groups>> {
        let is_foreign = |character: char| !character.is_ascii() && pattern::is_word(character);
        if !self.has_boundary || !text.contains(is_foreign) {
            return Ok(self.find_in(text));
        }
        if self.tells_letters_apart {
            return Err(Error::str(format_args!(
                "\\b in {:?} can't be used on letters beyond ASCII: write (?:^|\\W) or (?:\\W|$) in its place",
                self.source
            )));
        }
        // For regex-lite, `_` is part of a word. It stands in for the letters that regex-lite does not know.
        let stand_in = text.replace(is_foreign, "_");
        let starts =
            |text: &str| text.char_indices().map(|(at, _)| at).chain([text.len()]).collect::<Vec<_>>();
        let old_starts = starts(text);
        let new_starts = starts(&stand_in);
        let old = |new: usize| old_starts[new_starts.partition_point(|start| *start < new)];
        let mut matches = self.find_in(&stand_in);
        for group in matches.iter_mut().flatten().flatten() {
            *group = old(group.start)..old(group.end);
        }
        Ok(matches)
    }

    fn find_in(&self, text: &str) -> Vec<Groups> {
        let mut matches = Vec::new();
        let mut start = 0;
        while start <= text.len()
            && let Some(groups) = self.regex.captures_at(text, start)
            && let Some(whole) = groups.get(0)
        {
            start = whole.end();
            if whole.is_empty() {
                start += text[start..].chars().next().map_or(1, char::len_utf8);
                if self.flags.contains('n') {
                    continue;
                }
            }
            matches.push(groups.iter().map(|group| group.map(|group| group.range())).collect());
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
