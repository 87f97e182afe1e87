//! The group of a record, and its key.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::num::NonZeroUsize;

use millstream_sdk::prelude::*;
use millstream_sdk::{JsonFields, find_byte};
use millstream_value::search::is_equal;
use record_identity::{Types, canonical};
use serde_json::value::RawValue;
use table_rows::twins;

use crate::config::GroupBy;

/// The value by which records are grouped.
#[derive(Debug)]
pub(crate) enum Groups {
    /// The record's key.
    Key,
    /// The values of these fields.
    ///
    /// State and timers have the group as a JSON object as their key, like `{"status":404}`. So it is known later. The
    /// output's key is another one, since the host leaves records with an unchanged key in the partition of the input.
    Fields(Vec<GroupField>),
}

#[derive(Debug)]
pub(crate) struct GroupField {
    path: String,
    field: usize,
    first: Option<NonZeroUsize>,
    /// The name as JSON, between the field before and the value: `,"status":`.
    start: String,
}

/// A group of one field whose result has the same key as that of another group, its twin: 404 and `"404"`.
pub(crate) struct Ambiguous<'g> {
    /// The key of the state, up to the value.
    pub(crate) start: &'g str,
    /// The value without quotes.
    bare: &'g [u8],
    pub(crate) is_text: bool,
}

impl Ambiguous<'_> {
    /// Returns the key of the twin's state.
    pub(crate) fn twin(&self) -> Vec<u8> {
        let quote: &[u8] = if self.is_text { b"" } else { b"\"" };
        [self.start.as_bytes(), quote, self.bare, quote, b"}"].concat()
    }

    /// Returns the key that the result of the text has while both groups exist.
    pub(crate) fn key_of_text(&self) -> Vec<u8> {
        twins::key_of_text(self.bare)
    }

    /// Returns the key of the state of the group whose result has that key, too.
    pub(crate) fn third(&self) -> Vec<u8> {
        [self.start.as_bytes(), &twins::json_of_third(self.bare), b"}"].concat()
    }
}

impl Groups {
    pub(crate) fn new(by: Option<Vec<GroupBy>>, fields: &mut JsonFields) -> Result<Self, String> {
        let Some(by) = by else { return Ok(Self::Key) };
        let mut all: Vec<GroupField> = Vec::new();
        for GroupBy { path, first } in by {
            let separator = if all.is_empty() { '{' } else { ',' };
            let start = format!("{separator}{}:", serde_json::Value::from(path.as_str()));
            all.push(GroupField { field: fields.add(&path)?, first, path, start });
        }
        Ok(Self::Fields(all))
    }

    /// Returns the key of the group's state.
    pub(crate) fn key_of<'r>(
        &self,
        record: &Record<'r>,
        found: &[Option<&str>],
        mut types: Option<&mut Types>,
        key: &'r mut String,
    ) -> Result<&'r [u8]> {
        let fields = match self {
            Self::Key => {
                let reason = "its key is null: write records with a key, or name fields in `by`";
                return Ok(record.key().ok_or(reason)?);
            }
            Self::Fields(fields) => fields,
        };
        key.clear();
        for (at, GroupField { path, field, first, start }) in fields.iter().enumerate() {
            key.push_str(start);
            let value_start = key.len();
            match (first, found[*field]) {
                (Some(first), Some(json)) if json.starts_with('"') => {
                    put_first(key, json, first.get(), path)?;
                }
                (_, json) => put_canonical(key, json, path)?,
            }
            if let Some(types) = &mut types {
                types.convert(at, key, value_start)?;
            }
        }
        if fields.is_empty() {
            key.push('{');
        }
        key.push('}');
        Ok(key.as_bytes())
    }

    /// Returns `None` for a group that can't have a twin.
    pub(crate) fn ambiguous<'g>(&'g self, group: &'g [u8]) -> Option<Ambiguous<'g>> {
        let Self::Fields(fields) = self else { return None };
        let [GroupField { start, .. }] = &fields[..] else { return None };
        let (bare, is_text) = match group.get(start.len()..)? {
            [b'"', bare @ .., b'"', b'}'] => (bare, true),
            [bare @ .., _] => (bare, false),
            [] => return None,
        };
        let is_ambiguous = !is_text || twins::spells_value(bare);
        is_ambiguous.then_some(Ambiguous { start, bare, is_text })
    }

    /// Returns the keys of the twins 404 and `"404"` for the group of the text `["404"]`.
    pub(crate) fn twins_of_third(&self, group: &[u8]) -> Option<[Vec<u8>; 2]> {
        let Self::Fields(fields) = self else { return None };
        let ([GroupField { start, .. }], [.., b']', b'"', b'}']) = (&fields[..], group) else { return None };
        let bare = twins::value_in_third(group.get(start.len()..group.len() - 1)?)?;
        Some([true, false].map(|is_text| Ambiguous { start, bare, is_text }.twin()))
    }

    /// Returns the names of the fields as a JSON array, if there are several.
    pub(crate) fn names(&self) -> Option<String> {
        let Self::Fields(fields) = self else { return None };
        (fields.len() > 1)
            .then(|| serde_json::Value::from_iter(fields.iter().map(|field| &*field.path)).to_string())
    }

    /// Begins the JSON object of an output with the group's fields, and returns the output's key. Returns `None` if the
    /// group was made with another `by`.
    pub(crate) fn begin_output<'k>(&self, key: &'k [u8], json: &mut String) -> Option<Cow<'k, [u8]>> {
        json.push('{');
        let Self::Fields(fields) = self else { return Some(key.into()) };
        let key = std::str::from_utf8(key).ok()?;
        if let [only] = &fields[..]
            && let Some((start, [json_of_value @ .., b'}'])) =
                key.as_bytes().split_at_checked(only.start.len())
            && is_equal(start, only.start.as_bytes())
            && let Some(value) = plain(json_of_value)
        {
            json.push_str(&key[1..key.len() - 1]);
            return Some(value.into());
        }
        let mut rest = key;
        let mut values = Vec::new();
        for GroupField { start, .. } in fields {
            rest = rest.strip_prefix(start.as_str())?;
            let mut stream = serde_json::Deserializer::from_str(rest).into_iter::<&RawValue>();
            values.push(stream.next()?.ok()?.get());
            rest = &rest[stream.byte_offset()..];
        }
        if rest != if fields.is_empty() { "{}" } else { "}" } {
            return None;
        }
        json.push_str(&key[1..key.len() - 1]);
        Some(match values.as_slice() {
            [text] if text.starts_with('"') => serde_json::from_str::<String>(text).ok()?.into_bytes().into(),
            [value] => value.as_bytes().into(),
            values => format!("[{}]", values.join(",")).into_bytes().into(),
        })
    }
}

/// Returns a number of digits, or a text without escapes and without its quotes. Most groups are one of these.
fn plain(json: &[u8]) -> Option<&[u8]> {
    match json {
        [b'"', text @ .., b'"'] => find_byte(text, *b"\"\\").is_none().then_some(text),
        _ => (!json.is_empty() && json.iter().all(u8::is_ascii_digit)).then_some(json),
    }
}

/// Writes a value so that equal ones have the same text.
fn put_canonical(key: &mut String, value: Option<&str>, path: &str) -> Result<()> {
    let json = value.unwrap_or("null");
    match json.as_bytes() {
        [b'{' | b'[', ..] => {
            return Err(format!("{path} is an array or an object, which can't be a group").into());
        }
        [b'"', ..] if find_byte(json.as_bytes(), *b"\\").is_some() => put_first(key, json, usize::MAX, path)?,
        [b'-', ..] => key.push_str(&canonical(json)?),
        [b'0'..=b'9', rest @ ..] if !rest.iter().all(u8::is_ascii_digit) => key.push_str(&canonical(json)?),
        _ => key.push_str(json),
    }
    Ok(())
}

/// Writes the first characters of a text.
fn put_first(key: &mut String, json: &str, first: usize, path: &str) -> Result<()> {
    let text: String = serde_json::from_str(json).map_err(|error| format!("{path}: {error}"))?;
    let start: String = text.chars().take(first).collect();
    write!(key, "{}", serde_json::Value::from(start))?;
    Ok(())
}
