//! Turns a record into a line of a file.

use std::rc::Rc;

use change_fields::deletes::{DELETED, deleted_row};
use millstream_sdk::check_json_nesting;
use millstream_sdk::prelude::*;
use serde_json::value::RawValue;

use crate::config::{Config, Format};
use crate::csv::Csv;
use crate::name::{Template, hash};

/// The files that may have a line. Only lines with the same target share a file.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Target {
    /// The beginning of the path, up to the file's number.
    pub(crate) prefix: String,
    pub(crate) extension: &'static str,
    /// The first line of each file, with its line break. It may be empty.
    pub(crate) header: Rc<str>,
}

/// An encoded record.
pub(crate) struct Row {
    pub(crate) offset: i64,
    /// Tells this record from another one at the same offset, as in a topic that was created again.
    pub(crate) hash: u64,
    pub(crate) target: Target,
    /// The text, with its line break.
    pub(crate) line: Vec<u8>,
}

pub(crate) struct Encoder {
    template: Template,
    format: Format,
    extension: &'static str,
    csv: Csv,
    no_header: Rc<str>,
}

impl Encoder {
    pub(crate) fn new(config: &Config) -> Result<Self> {
        let template = Template::parse(&config.name).map_err(Error::stop)?;
        let has_csv_keys = !config.columns.is_empty() || config.separator.is_some();
        let format = config.format.unwrap_or(match template.extension {
            _ if has_csv_keys => Format::Csv,
            Some("csv" | "tsv") => Format::Csv,
            _ => Format::Jsonl,
        });
        if has_csv_keys && format != Format::Csv {
            return Err(Error::stop(
                "`columns` and `separator` are for CSV: delete them, or write `format: csv`",
            ));
        }
        let extension = template.extension.unwrap_or(match format {
            Format::Jsonl => "jsonl",
            Format::Csv => "csv",
            Format::Lines => "txt",
        });
        let separator = config.separator.unwrap_or(if extension == "tsv" { '\t' } else { ',' });
        Ok(Self { template, format, extension, csv: Csv::new(config, separator)?, no_header: "".into() })
    }

    /// Returns the row of a record, or the reason to reject the record.
    pub(crate) fn row(&self, message: &Message) -> Result<Row> {
        let deleted = deleted_row(message);
        if deleted.is_some() && !self.csv.writes(DELETED) {
            return Err(Error::reject(format!(
                "the record is a captured DELETE: add {DELETED} to `columns`"
            )));
        }
        if message.is_tombstone() && deleted.is_none() {
            return Err(Error::reject(
                "the record is a tombstone, and has no value to write: filter these out",
            ));
        }
        let value = deleted.as_ref().map_or(message.value(), String::as_bytes);
        let (header, mut line) = match self.format {
            Format::Csv => self.csv.row(json(value)?)?,
            Format::Jsonl => {
                let mut line = json(value)?.as_bytes().to_vec();
                // JSON has line breaks only between its tokens.
                line.retain(|byte| !matches!(byte, b'\n' | b'\r'));
                (Rc::clone(&self.no_header), line)
            }
            Format::Lines => {
                let line = value.strip_suffix(b"\n").unwrap_or(value);
                if line.contains(&b'\n') {
                    return Err(Error::reject(
                        "the value has several lines: make it JSON, and use `format: jsonl`",
                    ));
                }
                (Rc::clone(&self.no_header), line.to_vec())
            }
        };
        line.push(b'\n');
        let target = Target { prefix: self.template.fill(message)?, extension: self.extension, header };
        let hash = hash(&[&message.timestamp.to_le_bytes(), message.key().unwrap_or_default(), value]);
        Ok(Row { offset: message.offset, hash, target, line })
    }
}

/// Returns the value of a record without blanks around it, if it is JSON.
fn json(value: &[u8]) -> Result<&str> {
    let text = str::from_utf8(value).map_err(|_| Error::reject("the value is not UTF-8"))?;
    let text = text.trim_start_matches('\u{feff}');
    check_json_nesting(text.as_bytes())?;
    let json = serde_json::from_str::<&RawValue>(text);
    Ok(json
        .map_err(|error| format!("the value is not JSON ({error}): to write text, use `format: lines`"))?
        .get())
}
