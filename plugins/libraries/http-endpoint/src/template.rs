//! Texts and JSON with placeholders for the parts of a record. A record's text can't change the structure around it.

use std::borrow::Cow;

use millstream_sdk::prelude::*;
use millstream_sdk::{JsonFields, json_text};
use serde_json::Value;

/// The parts of a transform's record or of a sink's message.
pub trait Parts {
    fn key(&self) -> Option<&[u8]>;
    fn value(&self) -> Option<&[u8]>;
    fn header(&self, name: &str) -> Option<&[u8]>;
}

impl Parts for Record<'_> {
    fn key(&self) -> Option<&[u8]> {
        Record::key(self)
    }

    fn value(&self) -> Option<&[u8]> {
        Record::value(self)
    }

    fn header(&self, name: &str) -> Option<&[u8]> {
        Record::header(self, name)?.value
    }
}

impl Parts for Message {
    fn key(&self) -> Option<&[u8]> {
        Message::key(self)
    }

    fn value(&self) -> Option<&[u8]> {
        (!self.is_tombstone()).then(|| Message::value(self))
    }

    fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers().filter(|(key, _)| *key == name).last()?.1
    }
}

/// A text, or the text of JSON, in pieces.
#[derive(Default)]
pub(crate) struct Template {
    pieces: Vec<Piece>,
    fields: JsonFields,
}

enum Piece {
    Text(String),
    /// The placeholder as it is written, what it stands for, and its encoding.
    Placeholder(String, Part, Place),
}

enum Part {
    Key,
    Value,
    Header(String),
    Field(usize),
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Place {
    /// A URL or a form.
    Url,
    Plain,
    /// A part of a JSON string.
    InString,
    /// A whole JSON value, which keeps its type.
    Json,
}

/// A result, or the reason why it is missing.
pub type Found<T> = Result<Result<T, String>>;

impl Template {
    pub(crate) fn of_text(text: &str, place: Place) -> Result<Self> {
        let mut template = Self::default();
        template.add_text(text, place)?;
        Ok(template)
    }

    pub(crate) fn of_json(json: &Value) -> Result<Self> {
        let mut template = Self::default();
        template.add_json(json)?;
        Ok(template)
    }

    fn add(&mut self, text: impl Into<String>) {
        self.pieces.push(Piece::Text(text.into()));
    }

    fn add_json(&mut self, json: &Value) -> Result<()> {
        let (open, members, close): (_, Vec<_>, _) = match json {
            Value::Array(items) => ("[", items.iter().map(|item| (String::new(), item)).collect(), "]"),
            Value::Object(fields) => {
                if let Some((name, _)) =
                    fields.iter().find(|(name, value)| name.starts_with("value.") && value.is_null())
                {
                    return Err(Error::stop(format!(
                        "`body` has {{{name}}} without quotes: write \"{{{name}}}\""
                    )));
                }
                (
                    "{",
                    fields.iter().map(|(name, value)| (format!("\"{}\":", escaped(name)), value)).collect(),
                    "}",
                )
            }
            Value::String(text)
                if first_placeholder(text).is_some_and(|(_, name, _)| name.len() + 2 == text.len()) =>
            {
                return self.add_text(text, Place::Json);
            }
            Value::String(text) => {
                self.add("\"");
                self.add_text(text, Place::InString)?;
                ("", Vec::new(), "\"")
            }
            other => {
                self.add(other.to_string());
                return Ok(());
            }
        };
        self.add(open);
        for (at, (name, value)) in members.into_iter().enumerate() {
            self.add(if at == 0 { name } else { format!(",{name}") });
            self.add_json(value)?;
        }
        self.add(close);
        Ok(())
    }

    fn add_text(&mut self, mut rest: &str, place: Place) -> Result<()> {
        loop {
            let found = first_placeholder(rest);
            let text = found.map_or(rest, |(before, ..)| before).replace("\\{", "{");
            self.add(match place {
                Place::InString => escaped(&text),
                Place::Url => crate::url::in_ascii(&text),
                Place::Plain | Place::Json => text,
            });
            let Some((_, name, after)) = found else { return Ok(()) };
            let part = match (name, name.split_once('.')) {
                ("key", _) => Part::Key,
                ("value", _) => Part::Value,
                (_, Some(("header", header))) => Part::Header(header.to_owned()),
                (_, Some(("value", path))) => Part::Field(self.fields.add(path).map_err(Error::stop)?),
                _ => {
                    return Err(Error::stop(format!(
                        "the placeholder {{{name}}} is unknown: for a field, write {{value.{name}}}; the others are {{key}}, \
                         {{value}} and {{header.NAME}}; for the text itself, write \\{{{name}}}"
                    )));
                }
            };
            self.pieces.push(Piece::Placeholder(name.to_owned(), part, place));
            rest = after;
        }
    }

    pub(crate) fn fill(&self, record: &impl Parts) -> Found<String> {
        let fields = self.fields.find(record.value())?;
        let missing = |name: &str| Ok(Err(format!("the record has nothing usable for {{{name}}}")));
        let mut filled = String::new();
        for piece in &self.pieces {
            let (name, part, place) = match piece {
                Piece::Placeholder(name, part, place) => (name, part, *place),
                Piece::Text(text) => {
                    filled += text;
                    continue;
                }
            };
            let bytes = match part {
                Part::Key => record.key(),
                Part::Value => record.value(),
                Part::Header(name) => record.header(name),
                Part::Field(field) => {
                    fields[*field].filter(|json| *json != "null" || place == Place::Json).map(str::as_bytes)
                }
            };
            let Some(bytes) = bytes else { return missing(name) };
            let raw = str::from_utf8(bytes).map_err(|_| Error::reject(format!("{{{name}}} is not UTF-8")))?;
            let raw = raw.trim_start_matches('\u{feff}');
            let is_json = matches!(part, Part::Field(_)) || matches!(part, Part::Value) && is_json(raw);
            let text = if is_json { json_text(raw)? } else { None }.unwrap_or(Cow::Borrowed(raw));
            match place {
                // These would name another resource.
                Place::Url if filled.ends_with('/') && matches!(&*text, "" | "." | "..") => {
                    return missing(name);
                }
                Place::Url => filled += &crate::url::encoded(text.as_bytes()),
                Place::Plain => filled += &text,
                Place::InString => filled += &escaped(&text),
                Place::Json if is_json => filled += raw,
                Place::Json => filled += &Value::from(raw).to_string(),
            }
        }
        Ok(Ok(filled))
    }
}

/// Returns the text before the first placeholder, its name, and the text after it. Other braces, as in JSON, are text.
fn first_placeholder(text: &str) -> Option<(&str, &str, &str)> {
    text.match_indices('{').find_map(|(at, _)| {
        let (name, after) = text[at + 1..].split_once('}')?;
        let is_word =
            !name.is_empty() && name.chars().all(|letter| letter.is_alphanumeric() || "_-.".contains(letter));
        ((is_word || name.starts_with("value.")) && !text[..at].ends_with('\\')).then_some((
            &text[..at],
            name,
            after,
        ))
    })
}

pub fn is_json(text: &str) -> bool {
    serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

fn escaped(text: &str) -> String {
    let quoted = Value::from(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}
