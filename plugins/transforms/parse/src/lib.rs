//! Parses lines into JSON objects: logfmt, syslog, or by regular expressions with named groups.
//!
//! ```yaml
//! config:
//!   pattern: '^(?<client>\S+) (?<status>\d+)$'     # or `format: logfmt`, or `format: syslog`
//!   types: {status: integer}
//!   key: client
//! ```

mod logfmt;
mod pattern;
mod syslog;
mod value;

use std::borrow::Cow;
use std::collections::BTreeMap;

use millstream_sdk::description::{Description, Keys};
use millstream_sdk::prelude::*;
use millstream_sdk::{Expected, JsonFields};
use pattern::Patterns;
use serde::Deserialize;
use value::{Fields, Type, quoted, shown};

/// The counter of lines that have nothing but blanks.
const EMPTY_LINES: &str = "empty_lines";

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The format of the lines: `logfmt`, `syslog` or `regex`. Default: `regex` with a `pattern`.
    format: Option<Format>,
    /// A regular expression, or a list of them, of which the first that is found in the line is used. Each named group
    /// becomes a field, which is null if the group has not matched.
    pattern: Option<Texts>,
    /// The field of the JSON value that has the line. The new fields are added to that value, and replace those with
    /// their names. Default: the value is the line.
    field: Option<String>,
    /// The types of fields that are not text: `integer`, `number`, `boolean` or `json`. Numbers lose no digit. An empty
    /// text, `-` and `null` become null; anything else that does not fit rejects the line.
    #[serde(default)]
    types: BTreeMap<String, Type>,
    /// The parsed field that becomes the record's key. A line without it is rejected. Default: the key stays.
    key: Option<String>,
    /// The year of syslog times that have none. Default: the latest year that puts the time at most 7 days after the
    /// record's timestamp.
    year: Option<u16>,
}

#[derive(Clone, Copy, Deserialize, ConfigSchema)]
#[serde(rename_all = "lowercase")]
enum Format {
    Logfmt,
    Syslog,
    Regex,
}

#[derive(Deserialize, ConfigSchema)]
#[serde(untagged, expecting = "`pattern` is neither a text nor a list of texts: write it in single quotes")]
enum Texts {
    One(String),
    Several(Vec<String>),
}

enum Parser {
    Logfmt,
    Syslog { year: Option<u16> },
    Patterns(Patterns),
}

struct Parse {
    parser: Parser,
    field: Option<(String, JsonFields)>,
    types: Vec<(String, Type, Expected)>,
    key: Option<String>,
}

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    Ok(Description {
        keys: if config.key.is_some() { Keys::Changed } else { Keys::Kept },
        keeps_time: true,
        is_slow: true,
        ..Description::default()
    })
}

#[transform]
impl Transform for Parse {
    type Config = Config;

    fn new(Config { format, pattern, field, types, key, year }: Config) -> Result<Self> {
        let parser = Parser::new(format, pattern, year).map_err(Error::stop)?;
        if let Some(names) = parser.names() {
            let named = types.keys().map(|name| ("types", name)).chain(key.iter().map(|name| ("key", name)));
            if let Some((setting, name)) = named.into_iter().find(|(_, name)| !names.contains(&name.as_str()))
            {
                let names = names.join(", ");
                return Err(Error::stop(format!(
                    "`{setting}` names {name:?}, which is not a field: use {names}"
                )));
            }
        }
        let field = field.map(|path| {
            let mut fields = JsonFields::default();
            fields
                .add(&path)
                .map(|_| (path, fields))
                .map_err(|error| Error::stop(format!("`field`: {error}")))
        });
        let types = types.into_iter().map(|(name, of)| (name.clone(), of, Expected::field(&name))).collect();
        Ok(Self { parser, field: field.transpose()?, types, key })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        if record.value().is_none() {
            out.keep(&record);
            return Ok(());
        }
        let line = self.line(&record)?;
        let line = line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
        if self.field.is_none() && line.trim().is_empty() {
            return metrics::counter(EMPTY_LINES, 1);
        }
        let mut fields = self.parser.parse(line, record.timestamp())?;
        let key = self.key.as_ref().map(|name| {
            let key = fields.get(name).and_then(|value| value.text()).map(str::to_owned);
            key.ok_or_else(|| format!("the line has no {name}, which would be the key"))
        });
        let key = key.transpose()?;
        for (name, of, expected) in &self.types {
            let value = fields.get(name);
            expected.note(value.is_some());
            if let Some(value) = value {
                *value = of.convert(value).map_err(|reason| format!("{name} {reason}"))?;
            }
        }
        let json = if self.field.is_some() { fields.added_to(record.json_object()?)? } else { fields.json() };
        // The guessed header line of a CSV file may be a row of data.
        let output = out.record(&record).remove_header(millstream_csv::HEADER).value(json);
        if let Some(key) = key { output.key(key).emit() } else { output.emit() }
    }
}

impl Parse {
    fn line<'r>(&self, record: &Record<'r>) -> Result<Cow<'r, str>> {
        let Some((path, fields)) = &self.field else { return Ok(record.text()?.into()) };
        let json = fields.find(record.value())?[0].ok_or_else(|| format!("the field {path} is missing"))?;
        let text = serde_json::from_str::<String>(json);
        Ok(text.map_err(|_| format!("the field {path} is {}, which is not a text", shown(json)))?.into())
    }
}

impl Parser {
    fn new(format: Option<Format>, pattern: Option<Texts>, year: Option<u16>) -> Result<Self, String> {
        match (format, pattern, year) {
            (Some(Format::Syslog), None, None | Some(1970..=9999)) => Ok(Self::Syslog { year }),
            (Some(Format::Syslog), None, Some(year)) => Err(format!("`year` is {year}: use 1970 to 9999")),
            (_, _, Some(_)) => Err("`year` is only for `format: syslog`: delete it".to_owned()),
            (Some(Format::Logfmt), None, _) => Ok(Self::Logfmt),
            (None | Some(Format::Regex), Some(Texts::One(one)), _) => {
                Patterns::new(&[one]).map(Self::Patterns)
            }
            (None | Some(Format::Regex), Some(Texts::Several(all)), _) => {
                Patterns::new(&all).map(Self::Patterns)
            }
            (None | Some(Format::Regex), None, _) => {
                Err("write `format: logfmt`, `format: syslog`, or a `pattern` with named groups".to_owned())
            }
            (Some(_), Some(_), _) => {
                Err("`pattern` is only for `format: regex`: delete one of them".to_owned())
            }
        }
    }

    /// Returns the names of the fields, if they are the same for all lines.
    fn names(&self) -> Option<Vec<&str>> {
        match self {
            Self::Logfmt => None,
            Self::Syslog { .. } => Some(syslog::NAMES.to_vec()),
            Self::Patterns(patterns) => Some(patterns.names.iter().map(String::as_str).collect()),
        }
    }

    fn parse<'a>(&'a self, line: &'a str, timestamp: i64) -> Result<Fields<'a>, String> {
        let (what, parsed) = match self {
            Self::Logfmt => ("logfmt", logfmt::parse(line)),
            Self::Syslog { year } => ("syslog", syslog::parse(line, *year, timestamp)),
            Self::Patterns(patterns) => {
                let reason = || format!("the line does not match `pattern`: {}", quoted(&shown(line)));
                return patterns.parse(line).ok_or_else(reason);
            }
        };
        parsed.map_err(|reason| format!("the line is not {what}: {reason}"))
    }
}

#[cfg(test)]
mod tests;
