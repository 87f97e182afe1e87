//! Guesses columns from JSON records or from the cells of CSV. A column gets the narrowest type that has all its values.

use indexmap::IndexMap;
use millstream_sql::{Column, Columns, Type};
use serde_json::value::RawValue;

use super::{COLUMNS_MAX, is_envelope};

/// A field with a longer name is left out.
const NAME_BYTES_MAX: usize = 256;

type Object<'a> = IndexMap<String, &'a RawValue>;

/// The first 1,600 columns of the records so far.
#[derive(Debug, Default)]
pub struct Inference {
    /// A type is unknown while all values are null.
    types: IndexMap<String, Type>,
    /// `None` before the first row, and empty once a row has had another key.
    key: Option<Vec<String>>,
    key_has_nulls: bool,
    has_changes: bool,
}

impl Inference {
    /// Adds a record. Returns false if its value is not a JSON object.
    pub fn add_json(&mut self, key: Option<&[u8]>, value: &[u8]) -> bool {
        let Some(mut row) = payload(value) else { return false };
        let is_change = match row.get("op").map(|op| op.get().trim_matches('"')) {
            Some("t") if row.contains_key("source") => true,
            Some("c" | "r" | "u" | "d" | "t") => is_envelope(|name| row.contains_key(name)),
            _ => false,
        };
        if is_change {
            self.has_changes = true;
            // The old row of a delete may have only its key.
            let Some(after) = member(&row, "after") else { return true };
            row = after;
        }
        for (name, value) in &row {
            self.add(name, json_type(value.get()));
        }
        let key = key.and_then(payload).unwrap_or_default();
        let is_in_row = key.iter().all(|(name, part)| {
            self.types.contains_key(name) && row.get(name).is_some_and(|value| value.get() == part.get())
        });
        self.key_has_nulls |= key.values().any(|part| part.get() == "null");
        let names = self.key.get_or_insert_with(|| key.keys().cloned().collect());
        if !is_in_row || names.iter().ne(key.keys()) {
            names.clear();
        }
        true
    }

    /// Adds a cell of CSV. An empty one is null.
    pub fn add_cell(&mut self, name: &str, text: &str) {
        self.add(name, cell_type(text));
    }

    /// True if a record was a captured change.
    pub fn has_changes(&self) -> bool {
        self.has_changes
    }

    /// The key has the fields that each record's key shares with its row. They are unique only in a table.
    pub fn columns(&self) -> Columns {
        let column = |(name, ty): (&String, &Type)| Column {
            name: name.clone(),
            ty: if *ty == Type::Unknown { Type::Text } else { *ty },
        };
        Columns {
            columns: self.types.iter().map(column).collect(),
            key: self.key.clone().unwrap_or_default(),
            key_has_nulls: self.key_has_nulls,
            not_null: Vec::new(),
        }
    }

    fn add(&mut self, name: &str, ty: Type) {
        if let Some(known) = self.types.get_mut(name) {
            *known = common(*known, ty);
        } else if self.types.len() < COLUMNS_MAX && (1..=NAME_BYTES_MAX).contains(&name.len()) {
            self.types.insert(name.to_owned(), ty);
        }
    }
}

/// Reads an object, without the schema that Kafka Connect may put around it.
fn payload(json: &[u8]) -> Option<Object<'_>> {
    let object: Object<'_> = serde_json::from_slice(json).ok()?;
    let is_wrapped = object.len() == 2 && object.contains_key("schema");
    is_wrapped.then(|| member(&object, "payload")).flatten().or(Some(object))
}

fn member<'a>(object: &Object<'a>, name: &str) -> Option<Object<'a>> {
    serde_json::from_str(object.get(name).copied()?.get()).ok()
}

fn common(one: Type, other: Type) -> Type {
    use Type::{Date, Int8, Jsonb, Numeric, Text, Timestamp, Timestamptz, Unknown};
    match (one, other) {
        _ if one == other => one,
        (Unknown, known) | (known, Unknown) => known,
        (Jsonb, _) | (_, Jsonb) => Jsonb,
        (Int8 | Numeric(_), Int8 | Numeric(_)) => Numeric(None),
        (Date | Timestamp, Date | Timestamp) => Timestamp,
        (Date | Timestamp | Timestamptz, Date | Timestamp | Timestamptz) => Timestamptz,
        _ => Text,
    }
}

fn json_type(json: &str) -> Type {
    match json.as_bytes().first() {
        None | Some(b'n') => Type::Unknown,
        Some(b't' | b'f') => Type::Bool,
        Some(b'{' | b'[') => Type::Jsonb,
        Some(b'"') => time_type(&json[1..json.len() - 1]).unwrap_or(Type::Text),
        Some(_) if json.parse::<i64>().is_ok() => Type::Int8,
        Some(_) => Type::Numeric(None),
    }
}

fn cell_type(text: &str) -> Type {
    match text {
        "" => Type::Unknown,
        _ if text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false") => Type::Bool,
        _ if is_number(text) => json_type(text),
        _ => time_type(text).unwrap_or(Type::Text),
    }
}

/// False for codes like `007`, `+49123` and `12e34`.
fn is_number(text: &str) -> bool {
    let are_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "+0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    let power = exponent.strip_prefix(['+', '-']).or(mantissa.contains('.').then_some(exponent));
    are_digits(whole)
        && (whole == "0" || !whole.starts_with('0'))
        && are_digits(fraction)
        && power.is_some_and(|power| power.len() <= 3 && are_digits(power))
}

/// Knows only ISO 8601 with dashes and colons.
fn time_type(text: &str) -> Option<Type> {
    let [_, _, _, _, b'-', _, _, b'-', _, _, time @ ..] = text.as_bytes() else { return None };
    match time {
        _ if text.starts_with("0000") || text.contains([',', '[']) => None,
        [] => text.parse::<jiff::civil::Date>().is_ok().then_some(Type::Date),
        [b'T' | b' ', _, _, b':', rest @ ..] if rest.iter().any(|byte| b"Zz+-".contains(byte)) => {
            text.parse::<jiff::Timestamp>().is_ok().then_some(Type::Timestamptz)
        }
        [b'T' | b' ', _, _, b':', ..] => {
            text.parse::<jiff::civil::DateTime>().is_ok().then_some(Type::Timestamp)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_get_the_narrowest_type() {
        for (cells, expected) in [
            ("0||-12", Type::Int8),
            ("1|0.50|1e-05|9223372036854775808", Type::Numeric(None)),
            ("1|007", Type::Text),
            ("12e34", Type::Text),
            ("+49123", Type::Text),
            ("TRUE|false", Type::Bool),
            ("2024-02-29", Type::Date),
            ("2023-02-29", Type::Text),
            ("2024-02-29|2024-03-01 10:00", Type::Timestamp),
            ("2024-03-01T10:00:00.5Z|2024-03-01 10:00:00+02", Type::Timestamptz),
            ("", Type::Text),
        ] {
            let mut inference = Inference::default();
            cells.split('|').for_each(|cell| inference.add_cell("a", cell));
            assert_eq!(inference.columns().columns[0].ty, expected, "{cells}");
        }
    }

    #[test]
    fn changes_give_the_columns_and_the_key_of_their_rows() {
        let mut inference = Inference::default();
        let key = Some(br#"{"id":1}"#.as_slice());
        inference.add_json(key, br#"{"op":"c","before":null,"after":{"id":1,"b":null,"a":"7"}}"#);
        inference.add_json(None, br#"{"op":"t","before":null,"after":null}"#);
        inference.add_json(key, br#"{"id":1,"b":[],"c":"2024-01-01"}"#);
        assert!(inference.has_changes() && !inference.add_json(None, b"[1]"));
        assert_eq!(inference.columns().to_string(), "id bigint primary key, b jsonb, a text, c date");
        inference.add_json(Some(br#"{"id":null}"#), br#"{"id":null}"#);
        assert!(inference.columns().to_string().starts_with("id bigint null primary key"));
        inference.add_json(key, br#"{"id":2}"#);
        assert!(inference.columns().key.is_empty());
    }

    #[test]
    fn the_columns_are_bounded() {
        let mut inference = Inference::default();
        (0..2 * COLUMNS_MAX).for_each(|number| inference.add_cell(&number.to_string(), "1"));
        assert_eq!(inference.columns().columns.len(), COLUMNS_MAX);
    }
}
