//! The keys with which records reach a join.

use millstream_sdk::RecordBuilder;
use millstream_sdk::description::{
    FIELD_HEADER, FOUND_HEADER, NUMBER_HEADER, READING_HEADER, WRITTEN_HEADER,
};
use millstream_sdk::prelude::*;
use millstream_value::key::number_in;
use millstream_value::key_field::KeyField;
use record_identity::ignores_quotes;
use table_rows::columns::{AS_JSON, AS_TEXT, COLUMNS_HEADER, IN_DOUBT, MAY_BE_JSON, SELECTED_HEADER};
use table_rows::{has_only_null, plain_key, plainest_key, shuffle};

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
    record: &Record<'r>,
    (key, is_own): (&[u8], bool),
    key_type: KeyType,
    mut output: RecordBuilder<'o, 'r>,
) -> Result<RecordBuilder<'o, 'r>> {
    let has_types = !matches!(key_type, KeyType::Untold);
    // Otherwise the join may be a plugin that knows none of the headers.
    let reads_headers = has_types || !ignores_quotes();
    let (mut keeps_order, mut is_text, mut is_json, mut field) = (true, false, false, None);
    let plain = match columns {
        None => plain_key(key, true)?,
        Some(columns) => {
            columns.check_twin(record, key)?;
            is_text = (columns.knows_all() || (has_types && !is_own)) && columns.is_text(record, key);
            if is_own && is_text && columns.is_json(record, key)? == Some(true) {
                // The versions of such a row would not meet its tombstone, which shows nothing.
                if !reads_headers {
                    return Err(not_plain(key));
                }
                (is_text, is_json) = (false, true);
            }
            if has_types && is_own {
                field = columns.field_of_key(record, key)?.filter(|_| !is_text);
            } else if has_types && let Some(name) = columns.key_field_of_other(record) {
                output = output.header(FIELD_HEADER, name.to_owned());
            }
            let plain = if is_text { key.to_vec() } else { columns.plain(record, key)? };
            let arranged = match columns.arrange(record, &plain) {
                // The join has no version with such a key to end.
                Err(_) if record.value().is_none() => None,
                Err(_) if is_own && columns.is_of_other_columns(record, key)? => None,
                arranged => arranged?,
            };
            keeps_order = arranged.is_none() || columns.writes_objects();
            arranged.unwrap_or(plain)
        }
    };
    if plain != key && keeps_order && reads_headers {
        output = output.header(WRITTEN_HEADER, key.to_vec());
        if is_json {
            output = output.header(READING_HEADER, AS_JSON);
        }
    }
    // A text like `"x"` meets the keys that have its bytes, and mean x.
    let is_spelled = reads_headers && (is_text || plain.starts_with(b"\""));
    let mut shared = is_spelled.then(|| plainest_key(&plain, true)).filter(|shared| *shared != plain);
    match field {
        Some(KeyField::Unknown) if ignores_quotes() => output = output.header(FOUND_HEADER, IN_DOUBT),
        // Release 0.4 compared bytes.
        Some(KeyField::Text(_) | KeyField::Unknown) => output = output.header(FOUND_HEADER, AS_TEXT),
        _ if shared.is_some() => output = output.header(FOUND_HEADER, AS_TEXT),
        _ => {}
    }
    match key_type {
        KeyType::Number => return Ok(output.header(NUMBER_HEADER, "").key(plain)),
        // No text is spelled like that.
        KeyType::Other if field == Some(KeyField::Null) || (!is_text && has_only_null(key)) => {
            return Ok(output.header(NUMBER_HEADER, key.to_vec()).key(plain));
        }
        // All spellings of a number meet under its shortest one, and the join decides which of them are equal.
        KeyType::Other => {
            shared = shortened(shared.as_ref().unwrap_or(&plain)).map(String::into_bytes).or(shared);
        }
        KeyType::Untold => {}
    }
    Ok(match shared {
        Some(shared) => output.header(NUMBER_HEADER, plain).key(shared),
        None => output.key(plain),
    })
}

fn not_plain(key: &[u8]) -> Error {
    Error::reject(format!(
        "its key {} is JSON, and the stage that writes its table makes plain keys, so a join by time would miss it: name the \
         field of both inputs in `by`, or give the producer another topic",
        String::from_iter(String::from_utf8_lossy(key).chars().take(100))
    ))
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
    let may_be_text = columns.is_text(record, key);
    let mut is_text = false;
    if may_be_text && columns.knows_all() {
        let is_json = columns.is_json(record, key)?;
        // A foreign key also finds JSON by its bytes. But `"x"` must not replace the row of x.
        is_text = !is_json.unwrap_or(is_everywhere && !key.starts_with(b"\""));
        if is_everywhere && is_text && is_json.is_none() {
            output = output.header(FOUND_HEADER, MAY_BE_JSON);
        }
        output = output.header(READING_HEADER, if is_text { AS_TEXT } else { AS_JSON });
    }
    // Without the names of its columns, the join does not check a key.
    if columns.has_foreign_key() && !(is_everywhere && columns.is_of_other_columns(record, key)?) {
        let names = if is_everywhere && !is_text { columns.names_of(record, key)? } else { Vec::new() };
        output = output.header(COLUMNS_HEADER, serde_json::to_vec(&names)?);
        if let Some(name) = columns.key_field_of_other(record) {
            output = output.header(FIELD_HEADER, name.to_owned());
        }
        if let Some(selected) =
            columns.selected(record).filter(|selected| is_everywhere && *selected != names)
        {
            output = output.header(SELECTED_HEADER, serde_json::to_vec(selected)?);
        }
    }
    if is_everywhere {
        let field = if is_text { None } else { columns.field_of_key(record, key)? };
        match field {
            Some(KeyField::Text(_)) => output = output.header(FOUND_HEADER, AS_TEXT),
            Some(KeyField::Unknown) if ignores_quotes() => output = output.header(FOUND_HEADER, IN_DOUBT),
            _ => {}
        }
        // No foreign key refers to the group null.
        return Ok(shuffle::output(record, Some(key), exists && field != Some(KeyField::Null), output));
    }
    if columns.knows_all() && columns.has_one_column() {
        return Ok(shuffle::output(record, Some(key), exists, output).key(plainest_key(key, true)));
    }
    let plain = plain_key(key, true)?;
    if may_be_text && plain != key {
        output = output.header(WRITTEN_HEADER, key);
    }
    let arranged = match columns.arrange(record, &plain) {
        // The join has no row with such a key.
        Err(_) if !exists => None,
        Err(_) if columns.is_of_other_columns(record, key)? => None,
        arranged => arranged?,
    };
    let output = shuffle::output(record, Some(arranged.as_deref().unwrap_or(key)), exists, output);
    Ok(output.key(arranged.unwrap_or(plain)))
}
