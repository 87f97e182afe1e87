//! LIKE, and the functions of regular expressions.

use std::rc::Rc;

use super::strings::{length, split};
use crate::builtin::{Builtin, builtins, or_null};
use crate::failure::{Result, check_size, quoting, require};
use crate::letters::lowercase;
use crate::regex::{Regex, TOO_HARD, WORK_MAX};

pub(super) static ALL: &[Builtin] = builtins! {
    "~~"(text: Text, pattern: Text) -> Bool = like(text, pattern)?;
    "~~"(text: Char, pattern: Text) -> Bool = like(text, pattern)?;
    "~~*"(text: Text, pattern: Text) -> Bool = like(&lowercase(text), &lowercase(pattern))?;
    "~~*"(text: Char, pattern: Text) -> Bool = like(&lowercase(text), &lowercase(pattern))?;
    "like_escape"(pattern: Text, escape: Text) -> Text = with_backslashes(pattern, escape)?;
    "~"(text: Text, re: Text) -> Bool = matches(text, re, "")?;
    "~"(text: Char, re: Text) -> Bool = matches(text, re, "")?;
    "~*"(text: Text, re: Text) -> Bool = matches(text, re, "i")?;
    "~*"(text: Char, re: Text) -> Bool = matches(text, re, "i")?;
    "regexp_like"(text: Text, re: Text) -> Bool = matches(text, re, "")?;
    "regexp_like"(text: Text, re: Text, flags: Text) -> Bool = matches(text, re, flags)?;
    "regexp_count"(text: Text, re: Text) -> Int4 = count(text, re, 1, "")?;
    "regexp_count"(text: Text, re: Text, start: Int4) -> Int4 = count(text, re, start, "")?;
    "regexp_count"(text: Text, re: Text, start: Int4, flags: Text) -> Int4 = count(text, re, start, flags)?;
    "regexp_replace"(text: Text, re: Text, to: Text) -> Text = replace(text, re, to, "")?;
    "regexp_replace"(text: Text, re: Text, to: Text, flags: Text) -> Text = replace(text, re, to, flags)?;
    "substring"(text: Text, re: Text) -> Text = or_null!(find(text, re, 1, 1, "", 1)?);
    "regexp_substr"(text: Text, re: Text) -> Text = or_null!(find(text, re, 1, 1, "", 0)?);
    "regexp_substr"(text: Text, re: Text, start: Int4) -> Text = or_null!(find(text, re, start, 1, "", 0)?);
    "regexp_substr"(text: Text, re: Text, start: Int4, n: Int4) -> Text =
        or_null!(find(text, re, start, n, "", 0)?);
    "regexp_substr"(text: Text, re: Text, start: Int4, n: Int4, flags: Text) -> Text =
        or_null!(find(text, re, start, n, flags, 0)?);
    "regexp_substr"(text: Text, re: Text, start: Int4, n: Int4, flags: Text, group: Int4) -> Text =
        or_null!(find(text, re, start, n, flags, group)?);
    "regexp_match element"(text: Text, re: Text, flags: Text, group: Int4) -> Text =
        or_null!(find(text, re, 1, 1, flags, group.max(0))?.filter(|_| group > 0));
};

fn like(mut text: &str, pattern: &str) -> Result<bool> {
    let mut pattern = pattern.chars();
    // Only the last % ever has to take more characters.
    let mut retry = None;
    for _ in 0..WORK_MAX {
        let mut rest = text.chars();
        let Some(c) = rest.next() else { return Ok(pattern.all(|c| c == '%')) };
        let fits = match pattern.next() {
            Some('%') if pattern.as_str().is_empty() => return Ok(true),
            Some('%') => {
                retry = Some((text.chars(), pattern.clone()));
                continue;
            }
            Some('\\') => {
                require(!pattern.as_str().is_empty(), "LIKE pattern must not end with escape character")?;
                pattern.next() == Some(c)
            }
            wanted => wanted == Some(c) || wanted == Some('_'),
        };
        if fits {
            text = rest.as_str();
            continue;
        }
        let Some((later, after_percent)) = &mut retry else { return Ok(false) };
        later.next();
        text = later.as_str();
        pattern = after_percent.clone();
    }
    Err(quoting(TOO_HARD, text))
}

/// Rewrites a pattern of LIKE that has another escape character, or none.
fn with_backslashes(pattern: &str, escape: &str) -> Result<String> {
    require(length(escape) <= 1, "invalid escape string: it must be empty or one character")?;
    let mut out = String::new();
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        let is_escape = escape.starts_with(c);
        out.extend((is_escape || c == '\\').then_some('\\'));
        out.extend(if is_escape { chars.next() } else { Some(c) });
    }
    Ok(out)
}

fn compiled(pattern: &str, flags: &str) -> Result<Rc<Regex>> {
    if !flags.chars().all(|flag| matches!(flag, 'i' | 'c' | 's')) {
        return Err(quoting("this function does not support the regular expression flags", flags));
    }
    Regex::cached(pattern, flags.trim_end_matches('s').ends_with('i'))
}

fn matches(text: &str, pattern: &str, flags: &str) -> Result<bool> {
    Ok(compiled(pattern, flags)?.search(text).find(&mut 0)?.is_some())
}

/// Returns the byte at which a search from the character `start` begins.
fn offset(text: &str, start: i64) -> Result<usize> {
    require(start > 0, "the start of a search must be positive")?;
    let skipped = split(text, start - 1).0;
    Ok(skipped.len() + usize::from(length(skipped) < start - 1))
}

fn count(text: &str, pattern: &str, start: i64, flags: &str) -> Result<i64> {
    let regex = compiled(pattern, flags)?;
    let mut search = regex.search(text);
    let mut from = offset(text, start)?;
    std::iter::from_fn(|| search.find(&mut from).transpose()).map(|found| found.map(|_| 1)).sum()
}

/// Returns a group of the `nth` match. Without groups, group 1 is the whole match.
fn find<'a>(
    text: &'a str,
    pattern: &str,
    start: i64,
    nth: i64,
    flags: &str,
    group: i64,
) -> Result<Option<&'a str>> {
    require(nth > 0, "the number of a match must be positive")?;
    require(group >= 0, "the number of a group must not be negative")?;
    let regex = compiled(pattern, flags)?;
    let mut search = regex.search(text);
    let mut from = offset(text, start)?;
    let mut span = 0..0;
    for _ in 0..nth {
        let Some(next) = search.find(&mut from)? else { return Ok(None) };
        span = next;
    }
    if group == 0 || group == 1 && regex.groups == 0 {
        return Ok(text.get(span));
    }
    Ok(search.groups(span)?.get(group as usize).copied().flatten())
}

fn replace(text: &str, pattern: &str, replacement: &str, flags: &str) -> Result<String> {
    let regex = compiled(pattern, &flags.replace('g', ""))?;
    let mut search = regex.search(text);
    let mut out = String::new();
    let mut from = 0;
    let mut copied = 0;
    while let Some(span) = search.find(&mut from)? {
        out.push_str(&text[copied..span.start]);
        copied = span.end;
        let groups = if replacement.contains('\\') { search.groups(span)? } else { Vec::new() };
        let group = |number: u8| groups.get(usize::from(number)).copied().flatten().unwrap_or_default();
        let mut rest = replacement;
        while let Some((plain, escaped)) = rest.split_once('\\') {
            let (inserted, length) = match escaped.bytes().next() {
                Some(digit @ b'1'..=b'9') => (group(digit - b'0'), 1),
                Some(b'&') => (group(0), 1),
                next => ("\\", usize::from(next == Some(b'\\'))),
            };
            out.extend([plain, inserted]);
            check_size(out.len())?;
            rest = &escaped[length..];
        }
        out.push_str(rest);
        check_size(out.len())?;
        if !flags.contains('g') {
            break;
        }
    }
    Ok(out + &text[copied..])
}
