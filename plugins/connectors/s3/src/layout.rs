//! Decides the folder of a record, and the names and contents of objects.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::io::Write as _;

use flate2::write::GzEncoder;
use millstream_sdk::prelude::*;
use millstream_sdk::run::Partition;
use millstream_sdk::{JsonFields, check_json_nesting, find_byte, json_members, json_text};
use path_template::{Template, escaped, hash};
use serde_json::value::RawValue;

use crate::cell;
use crate::config::{Config, Format, OtherFields, ROLL_BYTES_MAX};
use crate::folder;
use crate::infer::SeenRows;
use crate::range::Lines;
use crate::shred::Table;
use crate::store::{HIDDEN, Store};
use crate::stored_columns::StoredColumns;
use crate::tombstones;

/// S3 allows keys of 1024 bytes. The rest is for the name of the object.
const FOLDER_BYTES_MAX: usize = 830;
/// The largest body that the node sends.
const OBJECT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The layout of the objects of one topic.
pub(crate) struct Layout<'c> {
    config: &'c Config,
    folder: Option<Template>,
    folder_bytes_max: usize,
    time_field: Option<JsonFields>,
    /// For Parquet. There is none while no record has had a field.
    table: Option<Table>,
    /// With it, `table` only has the fields that `other_fields` refers to.
    inferred: Option<RefCell<Inferred>>,
    /// The number of scalar columns. A row counts at least a byte for each, because its nulls take time and memory, too.
    pub(crate) row_bytes_min: Cell<usize>,
    /// Differs if the same records would give other objects, apart from the width of inferred columns.
    pub(crate) hash: String,
}

struct Inferred {
    stored: StoredColumns,
    rows: SeenRows,
}

/// A record that can be written.
pub(crate) struct Row<'m> {
    /// Empty, or with a slash at its end.
    pub(crate) folder: String,
    pub(crate) json: Cow<'m, str>,
    pub(crate) has_dropped_fields: bool,
}

impl<'c> Layout<'c> {
    pub(crate) fn new(config: &'c Config, stored: Option<StoredColumns>) -> Result<Self> {
        let folder = (!config.folder.is_empty()).then(|| Template::parse("folder", &config.folder));
        let time_field = config.time_field.as_ref().map(|path| {
            let mut fields = JsonFields::default();
            fields.add(path).map(|_| fields)
        });
        let other_fields = config.other_fields.unwrap_or_default();
        let columns = stored.as_ref().map(|stored| &stored.columns).or(config.columns.as_ref()).cloned();
        // Otherwise the columns reject no record, so the objects of a claim have the same rows for every writer.
        let deciding =
            columns.as_ref().filter(|_| stored.is_none() || config.other_fields == Some(OtherFields::Reject));
        let choices = [config.format() as u8, config.is_compressed().into(), other_fields as u8];
        let settings = (&config.folder, &config.time_field, choices, config.roll_bytes, deciding);
        let mut settings = serde_json::to_vec(&settings).map_err(Error::stop)?;
        // The objects of an earlier release lack the records that did not fit its inferred columns.
        settings.extend(stored.is_some().then_some(b'+'));
        settings.extend(config.tombstones.map(|chosen| chosen as u8));
        let inferred = stored.map(|stored| {
            let rows = if config.other_fields.is_some() {
                SeenRows::closed(&stored.columns)
            } else {
                SeenRows::default()
            };
            RefCell::new(Inferred { stored, rows })
        });
        Ok(Self {
            config,
            folder: folder.transpose().map_err(Error::stop)?,
            folder_bytes_max: FOLDER_BYTES_MAX - config.prefix().len(),
            time_field: time_field.transpose().map_err(Error::stop)?,
            hash: format!("{:016x}", hash(&[&settings])),
            row_bytes_min: columns.as_ref().map_or(0, |columns| columns.leaves().len()).into(),
            table: columns.map(|columns| Table::new(columns, other_fields)),
            inferred,
        })
    }

    /// Returns the row of a record, or the reason to reject the record.
    pub(crate) fn row<'m>(&self, message: &'m Message) -> Result<Row<'m>> {
        let json = json(self.config, message)?;
        let has_dropped_fields = match (self.config.format(), &self.table) {
            (Format::Jsonl, _) => false,
            (Format::Parquet, Some(table)) if self.inferred.is_some() => {
                self.config.other_fields.is_some() && table.check_fields(&json)?
            }
            (Format::Parquet, Some(table)) => table.shred(&json, &mut |_, _, _| {})?,
            (Format::Parquet, None) => {
                return Err(Error::reject("the value is not a JSON object with fields"));
            }
        };
        let folder = self.folder(message)?;
        if self.inferred.as_ref().is_some_and(|inferred| !inferred.borrow_mut().rows.add(&json)) {
            return Err(Error::reject("the value is not a JSON object, so it has no columns"));
        }
        Ok(Row { folder, json, has_dropped_fields })
    }

    /// Widens inferred columns until all rows so far fit, and returns their table.
    pub(crate) fn widen(&self, store: &Store<'_>, sink: &mut Sink) -> Result<Option<Table>> {
        let Some(inferred) = &self.inferred else { return Ok(None) };
        let Inferred { stored, rows } = &mut *inferred.borrow_mut();
        stored.widen(store, sink, rows)?;
        self.row_bytes_min.set(stored.columns.leaves().len());
        Ok(Some(rows.table(&stored.columns, self.config.other_fields)))
    }

    fn folder(&self, message: &Message) -> Result<String> {
        let Some(template) = &self.folder else { return Ok(String::new()) };
        let mut folder = template.fill(message, self.time_ms(message)?, folder::push_value)?;
        if !folder.ends_with('/') {
            folder.push('/');
        }
        if folder.len() > self.folder_bytes_max {
            return Err(Error::reject(
                "the record's folder is too long for S3: use fewer placeholders in `folder`",
            ));
        }
        Ok(folder)
    }

    fn time_ms(&self, message: &Message) -> Result<i64> {
        let Some(field) = &self.time_field else { return Ok(message.timestamp) };
        let json = field.find(Some(message.value()))?[0].unwrap_or_default();
        let time = match json_text(json)? {
            Some(text) => cell::since_epoch(&text).and_then(|(since, _)| since.as_millis().try_into().ok()),
            None => cell::epoch_ms(json),
        };
        time.ok_or_else(|| {
            let name = self.config.time_field.as_deref().unwrap_or_default();
            Error::reject(format!(
                "the field {name:?} is not a time in ISO 8601, or in milliseconds since 1970{}",
                cell::unit_hint(json)
            ))
        })
    }

    /// Returns the name that the objects of a range have in their folders.
    pub(crate) fn name(&self, of: &Partition, progress_key: &str, offsets: std::ops::Range<i64>) -> String {
        let (topic, first, last) = (escaped(of.topic.as_bytes()), offsets.start, offsets.end - 1);
        let topic = topic.strip_prefix('_').map_or(topic.clone(), |rest| format!("%5F{rest}"));
        format!("{topic}-{}-{first:010}-{last:010}-{progress_key}.{}", of.partition, self.kind().0)
    }

    /// Returns the extension and the content type.
    pub(crate) fn kind(&self) -> (&'static str, &'static str) {
        match (self.config.format(), self.config.is_compressed()) {
            (Format::Jsonl, false) => ("jsonl", "application/x-ndjson"),
            (Format::Jsonl, true) => ("jsonl.gz", "application/gzip"),
            (Format::Parquet, _) => ("parquet", "application/vnd.apache.parquet"),
        }
    }

    /// Returns the content of an object.
    pub(crate) fn encode(&self, lines: Lines, widened: Option<&Table>) -> Result<Vec<u8>> {
        // The calls of the host also keep a large object within `call_timeout_ms`.
        let counted = |piece: &str| metrics::counter("json_bytes", piece.len() as u64);
        let body = match widened.or(self.table.as_ref()) {
            #[cfg(target_family = "wasm")]
            Some(table) => {
                let rows = lines
                    .pieces
                    .iter()
                    .flat_map(|piece| counted(piece).err().map(Err).into_iter().chain(piece.lines().map(Ok)));
                crate::parquet_file::write(table, rows, self.config.is_compressed())?
            }
            #[cfg(not(target_family = "wasm"))]
            Some(table) => {
                let count = table.columns().list().len();
                return Err(Error::stop(format!(
                    "Parquet with {count} columns is written only in WebAssembly"
                )));
            }
            None if self.config.is_compressed() => {
                let mut gzip = GzEncoder::new(Vec::new(), flate2::Compression::new(3));
                for piece in lines.pieces {
                    counted(&piece)?;
                    gzip.write_all(piece.as_bytes()).map_err(Error::stop)?;
                }
                gzip.finish().map_err(Error::stop)?
            }
            None => {
                let body = lines.pieces.concat();
                counted(&body).map(|()| body.into_bytes())?
            }
        };
        if body.len() > OBJECT_BYTES_MAX {
            return Err(Error::stop("an object would have more than 16 MiB: lower `roll_bytes`"));
        }
        Ok(body)
    }
}

/// Returns the key of the object with the inferred columns of a topic. Topics that share folders share columns.
pub(crate) fn columns_key(config: &Config, topic: &str) -> String {
    let folder = config.folder.trim_end_matches('/').replace("{topic}", topic);
    format!("{HIDDEN}/columns/{}", escaped(folder.as_bytes()))
}

/// Returns the value of a record without blanks around it, if it is JSON that other programs can read.
pub(crate) fn json<'m>(config: &Config, message: &'m Message) -> Result<Cow<'m, str>> {
    if let Some(row) = tombstones::deleted_row(config, message) {
        check_json(&row)?;
        return Ok(row.into());
    }
    if message.is_tombstone() {
        return Err(Error::reject(
            "the record is a tombstone, and has no value to write: set `tombstones: skip`",
        ));
    }
    let text = message.text()?.trim_start_matches('\u{feff}').trim_matches([' ', '\t', '\r', '\n']);
    check_json(text).map(|()| text.into())
}

fn check_json(text: &str) -> Result<()> {
    if text.len() >= ROLL_BYTES_MAX {
        return Err(Error::reject("the value has more than 15 MiB, which is the limit of an object"));
    }
    if json_members(text).is_err() {
        check_json_nesting(text.as_bytes())?;
        serde_json::from_str::<&RawValue>(text).map_err(|error| format!("the value is not JSON: {error}"))?;
    }
    if has_half_of_a_pair(text) {
        return Err(Error::reject("the value has half of a surrogate pair, which is not Unicode"));
    }
    Ok(())
}

/// A reader refuses the whole object for one such escape. `json` is valid.
fn has_half_of_a_pair(json: &str) -> bool {
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    let mut rest = json;
    while let Some(at) = find_byte(rest.as_bytes(), *b"\\") {
        rest = &rest[at..];
        let length = match unit(rest) {
            Some(0xD800..0xDC00) if matches!(unit(&rest[6..]), Some(0xDC00..0xE000)) => 12,
            Some(0xD800..0xE000) => return true,
            _ => 2,
        };
        rest = &rest[length..];
    }
    false
}
