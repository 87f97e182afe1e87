//! Functions of text. Positions count characters, from 1.

use md5::{Digest, Md5};

use crate::builtin::{Builtin, builtins};
use crate::failure::{Result, check_size, failure, require};
use crate::letters::{is_alphanumeric, lower, lowercase, upper, uppercase};

pub(super) static ALL: &[Builtin] = builtins! {
    "||"(a: Text, b: Text) -> Text = [a, b].concat();
    "||"(a: Bytea, b: Bytea) -> Bytea = [a, b].concat();
    "length"(text: Text) -> Int4 = length(text);
    "length"(bytes: Bytea) -> Int4 = bytes.len() as i64;
    "char_length"(text: Text) -> Int4 = length(text);
    "octet_length"(text: Text) -> Int4 = text.len() as i64;
    "octet_length"(text: Char) -> Int4 = text.len() as i64;
    "octet_length"(bytes: Bytea) -> Int4 = bytes.len() as i64;
    "lower"(text: Text) -> Text = lowercase(text);
    "upper"(text: Text) -> Text = uppercase(text);
    "initcap"(text: Text) -> Text = initcap(text);
    "substr"(text: Text, start: Int4) -> Text = split(text, start - 1).1;
    "substr"(text: Text, start: Int4, count: Int4) -> Text = substring(text, start, count)?;
    "substring"(text: Text, start: Int4) -> Text = split(text, start - 1).1;
    "substring"(text: Text, start: Int4, count: Int4) -> Text = substring(text, start, count)?;
    "left"(text: Text, n: Int4) -> Text = split(text, if n < 0 { length(text) + n } else { n }).0;
    // As in PostgreSQL, the least integer stays negative.
    "right"(text: Text, n: Int4) -> Text =
        split(text, if n < 0 { (n as i32).wrapping_neg().into() } else { length(text) - n }).1;
    "btrim"(text: Text) -> Text = text.trim_matches(' ');
    "ltrim"(text: Text) -> Text = text.trim_start_matches(' ');
    "rtrim"(text: Text) -> Text = text.trim_end_matches(' ');
    "btrim"(text: Text, set: Text) -> Text = text.trim_matches(|c| set.contains(c));
    "ltrim"(text: Text, set: Text) -> Text = text.trim_start_matches(|c| set.contains(c));
    "rtrim"(text: Text, set: Text) -> Text = text.trim_end_matches(|c| set.contains(c));
    "lpad"(text: Text, n: Int4) -> Text = padding(text, n, " ")? + split(text, n).0;
    "lpad"(text: Text, n: Int4, fill: Text) -> Text = padding(text, n, fill)? + split(text, n).0;
    "rpad"(text: Text, n: Int4) -> Text = [split(text, n).0, &padding(text, n, " ")?].concat();
    "rpad"(text: Text, n: Int4, fill: Text) -> Text = [split(text, n).0, &padding(text, n, fill)?].concat();
    "replace"(text: Text, from: Text, to: Text) -> Text = replace(text, from, to)?;
    "translate"(text: Text, from: Text, to: Text) -> Text = translate(text, from, to);
    "strpos"(text: Text, part: Text) -> Int4 = text.find(part).map_or(0, |at| length(&text[..at]) + 1);
    "split_part"(text: Text, separator: Text, n: Int4) -> Text = split_part(text, separator, n)?;
    "starts_with"(text: Text, start: Text) -> Bool = text.starts_with(start);
    "repeat"(text: Text, n: Int4) -> Text = repeat(text, n.max(0) as usize)?;
    "reverse"(text: Text) -> Text = text.chars().rev().collect::<String>();
    "md5"(text: Text) -> Text = hex::encode(Md5::digest(text));
    "md5"(bytes: Bytea) -> Text = hex::encode(Md5::digest(bytes));
    "ascii"(text: Text) -> Int4 = text.chars().next().map_or(0, |c| c as i64);
    "chr"(code: Int4) -> Text = character(code)?.to_string();
};

pub(super) fn length(text: &str) -> i64 {
    text.chars().count() as i64
}

/// Splits behind `count` characters, or at the nearer end.
pub(super) fn split(text: &str, count: i64) -> (&str, &str) {
    let count = count.clamp(0, text.len() as i64) as usize;
    text.split_at(text.char_indices().nth(count).map_or(text.len(), |(at, _)| at))
}

fn substring(text: &str, start: i64, count: i64) -> Result<&str> {
    require(count >= 0, "negative substring length not allowed")?;
    Ok(split(split(text, start - 1).1, count + (start - 1).min(0)).0)
}

fn initcap(text: &str) -> String {
    let is_in_word = [false].into_iter().chain(text.chars().map(is_alphanumeric));
    text.chars().zip(is_in_word).map(|(c, is_in_word)| if is_in_word { lower(c) } else { upper(c) }).collect()
}

fn padding(text: &str, width: i64, fill: &str) -> Result<String> {
    let missing = if fill.is_empty() { 0 } else { (width - length(text)).max(0) as usize };
    check_size(missing).map(|()| fill.chars().cycle().take(missing).collect())
}

fn repeat(text: &str, count: usize) -> Result<String> {
    check_size(text.len().saturating_mul(count)).map(|()| text.repeat(count))
}

fn replace(text: &str, from: &str, to: &str) -> Result<String> {
    if from.is_empty() {
        return Ok(text.to_owned());
    }
    if to.len() > from.len() {
        check_size(text.matches(from).count().saturating_mul(to.len()))?;
    }
    Ok(text.replace(from, to))
}

fn translate(text: &str, from: &str, to: &str) -> String {
    let translated = |c| from.chars().position(|listed| listed == c).map_or(Some(c), |at| to.chars().nth(at));
    text.chars().filter_map(translated).collect()
}

fn split_part<'a>(text: &'a str, separator: &str, position: i64) -> Result<&'a str> {
    require(position != 0, "field position must not be zero")?;
    if separator.is_empty() {
        return Ok(if position.abs() == 1 { text } else { "" });
    }
    let index = if position > 0 { position - 1 } else { text.split(separator).count() as i64 + position };
    let part = usize::try_from(index).ok().and_then(|index| match separator.as_bytes() {
        [byte] => text.split(char::from(*byte)).nth(index),
        _ => text.split(separator).nth(index),
    });
    Ok(part.unwrap_or_default())
}

fn character(code: i64) -> Result<char> {
    require(code > 0, "character number must be positive")?;
    char::from_u32(code as u32).ok_or_else(|| failure("requested character not valid for encoding"))
}
