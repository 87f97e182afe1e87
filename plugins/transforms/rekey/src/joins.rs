//! The keys with which records reach a join.

use millstream_sdk::RecordBuilder;
use millstream_sdk::description::{NUMBER_HEADER, WRITTEN_HEADER};
use millstream_sdk::prelude::*;
use millstream_value::key::number_in;
use millstream_value::key_field::KeyField;
use record_identity::ignores_quotes;
use serde_json::Value;
use table_rows::columns::{AS_TEXT, COLUMNS_HEADER, FOUND_HEADER, IN_DOUBT, SELECTED_HEADER};
use table_rows::{plain_key, shuffle};

use crate::columns::Columns;

/// The type of a key, as the shuffle tells it to a join.
#[derive(Clone, Copy)]
pub(crate) enum KeyType {
    /// The join needs no type, because it does not compare fields with the keys of producers.
    Untold,
    Number,
    /// A field that is not a number, or the record's own key.
    Other,
}

/// Gives a record of a join by time the plain form of its key, which is its own or is made of its fields.
pub(crate) fn event<'o, 'r>(
    columns: Option<&Columns>,
    (record, key): (&Record<'r>, &[u8]),
    key_type: KeyType,
    mut output: RecordBuilder<'o, 'r>,
) -> Result<RecordBuilder<'o, 'r>> {
    let mut keeps_order = true;
    let plain = match columns {
        None => plain_key(key, true)?,
        Some(columns) => {
            columns.check_twin(record, key)?;
            let is_text = columns.knows_all() && columns.is_text(record, key);
            let plain = if is_text { key.to_vec() } else { columns.plain(record, key)? };
            let arranged = match columns.arrange(record, &plain) {
                // The join has no version with such a key to end.
                Err(_) if record.value().is_none() => None,
                arranged => arranged?,
            };
            keeps_order = arranged.is_none() || columns.writes_objects();
            arranged.unwrap_or(plain)
        }
    };
    // The first edition writes the key of a result as its records have it.
    if plain != key && keeps_order && !ignores_quotes() {
        output = output.header(WRITTEN_HEADER, key.to_vec());
    }
    // Our own stages write each number in its shortest form, so their key `12.0` is a text.
    let has_producers = columns.is_none_or(|columns| !columns.knows_all());
    Ok(match key_type {
        KeyType::Number if has_producers => output.header(NUMBER_HEADER, "").key(plain),
        // All spellings of a number meet under its shortest one, and the join decides which of them are equal.
        KeyType::Other if let Some(shortest) = shortened(&plain) => {
            output.header(NUMBER_HEADER, plain).key(shortest)
        }
        _ => output.key(plain),
    })
}

/// Returns `1.1` for `1.10`. Returns `None` for a key that is not a number, or has its shortest form already.
fn shortened(key: &[u8]) -> Option<String> {
    // A key like `12e4` is more often a hexadecimal id.
    if key.iter().all(u8::is_ascii_alphanumeric) {
        return None;
    }
    let shortest = number_in(str::from_utf8(key).ok()?)?.to_string();
    (shortest.as_bytes() != key).then_some(shortest)
}

/// Begins the output for a change of a table. Rows that are `everywhere` go to all partitions.
pub(crate) fn row<'o, 'r>(
    columns: Option<&Columns>,
    record: &Record<'r>,
    (exists, is_everywhere): (bool, bool),
    mut output: RecordBuilder<'o, 'r>,
) -> Result<RecordBuilder<'o, 'r>> {
    let Some(key) = record.key() else { return Ok(shuffle::output(record, None, exists, output)) };
    let Some(columns) = columns else {
        let output = shuffle::output(record, Some(key), exists, output);
        return Ok(if is_everywhere { output } else { output.key(plain_key(key, true)?) });
    };
    columns.check_twin(record, key)?;
    let is_text = columns.is_text(record, key);
    // The join reads a key as JSON, so a text that looks like JSON gets quotes.
    let quoted =
        (is_text && columns.knows_all()).then(|| Value::from(String::from_utf8_lossy(key)).to_string());
    if quoted.is_some() {
        columns.check_text(record, key)?;
    }
    let row = quoted.as_ref().map_or(key, String::as_bytes);
    if columns.has_foreign_key() {
        let names = if is_everywhere { columns.names_of(record, row)? } else { Vec::new() };
        output = output.header(COLUMNS_HEADER, serde_json::to_vec(&names)?);
        if let Some(selected) =
            columns.selected(record).filter(|selected| is_everywhere && *selected != names)
        {
            output = output.header(SELECTED_HEADER, serde_json::to_vec(selected)?);
        }
    }
    if is_everywhere {
        let field = columns.field_of_key(record, key)?;
        match field {
            Some(KeyField::Text(_)) => output = output.header(FOUND_HEADER, AS_TEXT),
            Some(KeyField::Unknown) if ignores_quotes() => output = output.header(FOUND_HEADER, IN_DOUBT),
            _ => {}
        }
        // No foreign key refers to the group null.
        return Ok(shuffle::output(record, Some(row), exists && field != Some(KeyField::Null), output));
    }
    let plain = plain_key(row, true)?;
    if is_text && plain != key {
        output = output.header(WRITTEN_HEADER, key);
    }
    let arranged = match columns.arrange(record, &plain) {
        // The join has no row with such a key.
        Err(_) if !exists => None,
        arranged => arranged?,
    };
    let output = shuffle::output(record, Some(arranged.as_deref().unwrap_or(row)), exists, output);
    Ok(output.key(arranged.unwrap_or(plain)))
}
