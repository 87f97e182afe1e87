//! Finds the row of a table whose key has the value of another key, however the two are written.
//!
//! A key is *plain* if it is a text without quotes, a number in its shortest form, or a compact array of JSON values. For
//! each other key, like `12.0` or `{"id": 7}`, a copy has an entry in its *index*: a hash of the key's values in any
//! order, and the key. These entries are tombstones, so no scan shows them. They only name candidates, and stay when
//! their rows are deleted.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::ControlFlow;

use millstream_description::Origin;
use millstream_planner::stage::{EqualKeys, KeyNames, KeyWriter};
use millstream_port::StateError;
use millstream_value::key::{is_shortest_value, moved_places, number_in};
use millstream_value::key_field::{KeyField, doubt_about};
use millstream_value::{Decimal, nesting, twins};
use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::copy::LocalCopy;
use super::entry::Entry;
use super::table_rows;
use crate::partitioner::fnv1a;

/// A plugin puts it before a key to get the row of any equal key. A scan from it finds an entry, which is empty if a plain key
/// can only find its own bytes.
pub(super) const QUERY: &[u8] = b"\xff\0millstream.equal ";
const INDEX: &[u8] = b"\xff\0=";
/// The beginning of a key that a plugin has made of a field, to keep its type.
const FIELD: &[u8] = br#"{"schema":null,"payload":"#;
/// A longer key is compared by its bytes.
const KEY_BYTES_MAX: usize = 16 << 10;
/// The [style](style_of) of all plain keys.
pub(super) const PLAIN: u64 = 0;

/// The values of a key.
struct Key {
    values: Vec<Value>,
    /// Those of an object.
    names: Vec<String>,
    is_composite: bool,
}

#[derive(Clone)]
struct Value {
    /// Without quotes and escapes.
    text: String,
    spelling: Spelling,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Spelling {
    Quoted,
    /// Any other JSON.
    Json,
    /// A whole key that may be a number or a text, like `1.10`.
    Untyped,
}

/// Returns the entry of the index for a key that is not plain.
pub(super) fn index_entry(key: &[u8]) -> Option<Vec<u8>> {
    unless_plain(key).map(|parsed| [&parsed.prefix_in_index(), key].concat())
}

/// Returns a hash of all that a key has beside its values. Equal keys with the same style have the same bytes.
pub(super) fn style_of(key: &[u8]) -> u64 {
    let Some((parsed, mut rest)) = unless_plain(key).zip(str::from_utf8(key).ok()) else { return PLAIN };
    let mut hasher = DefaultHasher::new();
    parsed.names.hash(&mut hasher);
    // From the end, because a value may also be a part of its name. One with escapes is not found, and stays in the style.
    for (at, value) in parsed.values.iter().enumerate().rev() {
        if let Some((before, behind)) = rest.rsplit_once(&value.shortest()) {
            (at, behind).hash(&mut hasher);
            rest = before;
        }
    }
    rest.hash(&mut hasher);
    hasher.finish()
}

fn unless_plain(key: &[u8]) -> Option<Key> {
    let may_differ = match key {
        [b'{' | b'[' | b'"' | b' ', ..] => true,
        [b'-' | b'0'..=b'9', ..] => !key.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    may_differ.then(|| Key::parse(key)).flatten().filter(|parsed| parsed.plain(&parsed.values) != key)
}

/// Returns the entry that a scan from [`QUERY`] finds. The keys of other partitions are only known to the check of lookups.
pub(super) fn mark_of(
    copies: &[&LocalCopy],
    rules: &EqualKeys,
    is_partitioned: bool,
) -> Result<&'static [u8], StateError> {
    // A plugin asks for an equal key only if one may exist, and the host must see a single value that can't match.
    let has_others = !rules.names.table.is_empty()
        || (rules.ignores_quotes && rules.names.columns.len() > 1)
        || !indexed(copies, INDEX, 1)?.is_empty();
    Ok(match rules.names.writer {
        Some(KeyWriter::Totals(_)) if has_others || is_partitioned => b"totals",
        Some(KeyWriter::Stage(_)) if has_others => b"stage",
        _ if has_others => b"1",
        _ if is_partitioned => b"0",
        _ => b"",
    })
}

/// Returns the key of a lookup that must belong to the partition of its record. Other equal keys than arrays may be in
/// any partition, and are checked as [`candidates`].
pub(super) fn placed(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(QUERY).map_or(Some(key), |key| key.starts_with(b"[").then_some(key))
}

fn indexed(copies: &[&LocalCopy], prefix: &[u8], at_most: usize) -> Result<Vec<Vec<u8>>, StateError> {
    // A hash has four bytes, and no key in the index has the byte 255.
    table_rows::keys_in(copies, &(prefix.to_vec()..[prefix, &[u8::MAX; 5]].concat()), at_most)
}

/// Returns the answer to a key that follows [`QUERY`].
pub(super) fn look_up(
    (copies, truncates): (&[&LocalCopy], &[Origin]),
    rules: &EqualKeys,
    key: &[u8],
) -> Result<Option<Entry>, StateError> {
    let wanted = Key::parse(key);
    let first_row = |keys: &[Vec<u8>]| {
        let rows = table_rows::look_up(copies, truncates, keys, usize::MAX)?;
        for (key, row) in
            keys.iter().zip(rows.into_iter().flatten()).filter_map(|(key, row)| Some((key, row?)))
        {
            if wanted.as_ref().map_or(Ok(true), |wanted| wanted.is_key_of(key, &row.bytes, rules))? {
                return Ok(Some(row));
            }
        }
        Ok(None)
    };
    let Some(wanted) = &wanted else { return first_row(&[key.to_vec()]) };
    if let Some(row) = first_row(&wanted.usual_keys(key, rules))? {
        return Ok(Some(row));
    }
    let entries = indexed(copies, &wanted.prefix_in_index(), usize::MAX)?;
    let row = first_row(&wanted.keys_among(&entries, rules))?;
    if row.is_none() {
        check_width((copies, truncates), rules, wanted, key.starts_with(FIELD))?;
    }
    Ok(row)
}

/// Stops at a key that can never match, because it has another number of values than a stage gives those of the table.
fn check_width(
    (copies, truncates): (&[&LocalCopy], &[Origin]),
    rules: &EqualKeys,
    wanted: &Key,
    is_field: bool,
) -> Result<(), StateError> {
    let KeyNames { columns, record_width, .. } = &rules.names;
    let Some(width) = wanted.width().filter(|width| !columns.is_empty() && *width != columns.len()) else {
        return Ok(());
    };
    let is_mistake = match record_width.filter(|_| !is_field) {
        // The record is from before an edit of its writer, or has an odd value.
        Some(planned) if planned == columns.len() => false,
        Some(planned) if planned == width && width > 1 => true,
        // Release 0.4 was right if only a few records have such a key.
        _ => rules.ignores_quotes,
    };
    let width_of_first = |range| {
        let mut first = None;
        table_rows::scan(copies, truncates, range, 1, &mut |key, _| {
            first = Key::parse(key).map(|key| key.values.len());
            ControlFlow::Break(())
        })
        .map(|()| first)
    };
    // The only column of the table may hold whole keys.
    let may_be_whole = || -> Result<bool, StateError> {
        Ok(width_of_first(Vec::new()..vec![u8::MAX])? != Some(1)
            || width_of_first(b"[".to_vec()..b"\\".to_vec())? == Some(width))
    };
    if !is_mistake || (columns.len() == 1 && may_be_whole()?) {
        return Ok(());
    }
    Err(StateError::Fatal(format!(
        "the key {} can never match the key ({}) of the table: list one field for each of its columns in the stage's `by`, \
         or filter such records out before the lookup",
        String::from_iter(String::from_utf8_lossy(&wanted.plain(&wanted.values)).chars().take(100)),
        columns.join(", ")
    )))
}

/// Returns the keys whose rows [`look_up`] would find in a table with this index.
pub(super) fn candidates(key: &[u8], rules: &EqualKeys, index: &BTreeSet<Vec<u8>>) -> Vec<Vec<u8>> {
    let Some(wanted) = Key::parse(key) else { return vec![key.to_vec()] };
    let prefix = wanted.prefix_in_index();
    let entries = index.range(prefix.clone()..).take_while(|entry| entry.starts_with(&prefix));
    [wanted.usual_keys(key, rules), wanted.keys_among(entries, rules)].concat()
}

impl Key {
    /// Returns the equal keys that need no index. `bytes` are its own.
    fn usual_keys(&self, bytes: &[u8], rules: &EqualKeys) -> Vec<Vec<u8>> {
        let mut usual = vec![bytes.to_vec(), self.plain(&self.values_for(&rules.names.table, rules))];
        usual.extend(self.values.first().filter(|_| !self.is_composite).map(|only| only.text.clone().into()));
        usual.retain(|key| self.finds_key(key, rules));
        // A stage writes a text as it is, even if that looks like JSON.
        if let (Some(writer), Some(Value { text, spelling: Spelling::Quoted })) =
            (&rules.names.writer, self.only())
        {
            usual.insert(0, text.clone().into());
            if matches!(writer, KeyWriter::Totals(_)) && twins::spells_value(text.as_bytes()) {
                usual.insert(0, twins::key_of_text(text.as_bytes()));
            }
        }
        usual
    }

    fn only(&self) -> Option<&Value> {
        self.values.first().filter(|_| !self.is_composite)
    }

    /// Returns the number of its values, unless it is a text that may spell a whole key.
    fn width(&self) -> Option<usize> {
        self.only().is_none_or(|only| !only.text.starts_with(['[', '{'])).then_some(self.values.len())
    }

    fn finds_key(&self, key: &[u8], rules: &EqualKeys) -> bool {
        Self::parse(key).is_some_and(|row| self.finds(&row, rules))
    }

    /// False if a row with an equal key shows that a stage has made that key of another value, like `1.10` of a text.
    fn is_key_of(&self, key: &[u8], row: &[u8], rules: &EqualKeys) -> Result<bool, StateError> {
        let (Some(KeyWriter::Stage(field) | KeyWriter::Totals(field)), Some(own)) =
            (&rules.names.writer, self.only())
        else {
            return Ok(true);
        };
        let is_shared = twins::is_shared(key) && own.spelling == Spelling::Quoted;
        if !is_shared && own.is_written_as(key) {
            return Ok(true);
        }
        // The key of a query has the type of its value.
        let is_typed = |row: &Self| {
            let is_own =
                |value: &Value| value.spelling == Spelling::Json || own.is_written_as(value.text.as_bytes());
            !row.names.is_empty() && row.only().is_some_and(is_own)
        };
        match KeyField::of(key, row, field) {
            KeyField::Null => Ok(false),
            KeyField::Text(text) => Ok(own.is_written_as(text.as_bytes())),
            KeyField::Other => Ok(true),
            // The first edition runs on.
            KeyField::Unknown
                if !rules.ignores_quotes || Self::parse(key).is_some_and(|row| is_typed(&row)) =>
            {
                Ok(true)
            }
            KeyField::Unknown => Err(StateError::Fatal(doubt_about(key))),
        }
    }

    /// Returns the equal keys among entries of an index.
    fn keys_among<'a>(
        &self,
        entries: impl IntoIterator<Item = &'a Vec<u8>>,
        rules: &EqualKeys,
    ) -> Vec<Vec<u8>> {
        let keys = entries.into_iter().map(|entry| &entry[INDEX.len() + size_of::<u32>()..]);
        keys.filter(|key| self.finds_key(key, rules)).map(<[u8]>::to_vec).collect()
    }

    /// Returns `None` for a key that is not text, or is too long.
    fn parse(key: &[u8]) -> Option<Self> {
        let text = str::from_utf8(key).ok().filter(|_| key.len() <= KEY_BYTES_MAX)?;
        let is_json = text.trim_start().starts_with(['{', '[', '"']) && nesting::check(key).is_ok();
        let parsed = is_json.then(|| Self::of_json(serde_json::from_str(text).ok()?)).flatten();
        parsed.or_else(|| Some(Self::single(Value { text: text.to_owned(), spelling: Spelling::Untyped })))
    }

    fn of_json(json: &RawValue) -> Option<Self> {
        let (names, values): (Vec<String>, Vec<&RawValue>) = match json.get().as_bytes() {
            [b'{', ..] => serde_json::Deserializer::from_str(json.get()).deserialize_map(Members).ok()?,
            [b'[', ..] => (Vec::new(), serde_json::from_str(json.get()).ok()?),
            _ => return Some(Self::single(Value::of(json))),
        };
        match values[..] {
            // The wrapper of Kafka Connect.
            [_, payload] if names == ["schema", "payload"] => Self::of_json(payload),
            [only] if !names.is_empty() => {
                let inner = Self::of_json(only)?;
                Some(if inner.is_composite || !inner.names.is_empty() {
                    inner
                } else {
                    Self { names, ..inner }
                })
            }
            _ => {
                Some(Self { values: values.into_iter().map(Value::of).collect(), names, is_composite: true })
            }
        }
    }

    fn single(value: Value) -> Self {
        Self { values: vec![value], names: Vec::new(), is_composite: false }
    }

    /// Returns the plain key that has these values.
    fn plain(&self, values: &[Value]) -> Vec<u8> {
        let json = |value: &Value| match value.spelling {
            Spelling::Quoted if !is_shortest_value(&value.text) => {
                serde_json::Value::from(&*value.text).to_string()
            }
            _ => value.shortest(),
        };
        match values {
            [only] if !self.is_composite => only.shortest().into_bytes(),
            _ => format!("[{}]", Vec::from_iter(values.iter().map(json)).join(",")).into_bytes(),
        }
    }

    fn prefix_in_index(&self) -> Vec<u8> {
        let mut values = Vec::from_iter(self.values.iter().map(Value::shortest));
        values.sort_unstable();
        [INDEX, &fnv1a(values.join("\0").as_bytes()).to_be_bytes()].concat()
    }

    /// Returns the values of a record's key in the order of these columns.
    fn values_for(&self, columns: &[String], rules: &EqualKeys) -> Vec<Value> {
        let names = if self.names.is_empty() { &rules.names.record } else { &self.names };
        match moved_places(columns, names).filter(|places| places.len() == self.values.len()) {
            Some(places) => places.into_iter().map(|at| self.values[at].clone()).collect(),
            None => self.values.clone(),
        }
    }

    /// True if a record with this key gets the row with another.
    fn finds(&self, row: &Self, rules: &EqualKeys) -> bool {
        if self.is_composite != row.is_composite || self.values.len() != row.values.len() {
            return false;
        }
        // A field with another name identifies another kind of row.
        let has_name = |name: &String| row.names.iter().any(|other| other.eq_ignore_ascii_case(name));
        if !row.names.is_empty() && !self.names.iter().all(has_name) {
            return false;
        }
        if !self.is_composite {
            return self.values[0].finds(&row.values[0]);
        }
        let columns = if row.names.is_empty() { &rules.names.table } else { &row.names };
        self.values_for(columns, rules).iter().zip(&row.values).all(|(own, other)| {
            match (own.spelling, other.spelling) {
                (Spelling::Quoted, Spelling::Quoted) => own.text == other.text,
                (Spelling::Quoted, _) => {
                    rules.ignores_quotes && is_shortest_value(&own.text) && own.text == other.shortest()
                }
                (_, Spelling::Quoted) => {
                    rules.ignores_quotes && is_shortest_value(&other.text) && other.text == own.shortest()
                }
                _ => own.shortest() == other.shortest(),
            }
        })
    }
}

impl Value {
    fn of(json: &RawValue) -> Self {
        match serde_json::from_str(json.get()) {
            Ok(text) => Self { text, spelling: Spelling::Quoted },
            Err(_) => Self { text: json.get().to_owned(), spelling: Spelling::Json },
        }
    }

    /// A text like `007` or `"1e2"` is an id, and not a number.
    fn number(&self) -> Option<Decimal> {
        let is_id = self.spelling == Spelling::Quoted && self.text.contains(['e', 'E']);
        if is_id { None } else { number_in(&self.text) }
    }

    /// Returns the shortest form of a number, and any other value as it is.
    fn shortest(&self) -> String {
        self.number().map_or_else(|| self.text.clone(), |number| number.to_string())
    }

    /// Returns `12` for `12.0`, unless it is in quotes.
    fn without_fraction(&self) -> Option<&str> {
        let (whole, fraction) = self.text.split_once('.').unwrap_or((&self.text, ""));
        let is_whole = self.spelling == Spelling::Untyped && fraction.bytes().all(|digit| digit == b'0');
        (is_whole && self.number().is_some()).then_some(whole)
    }

    /// Compares two whole keys. A number finds `1.50` for 1.5, but the text `1.1` does not find `1.10`.
    fn finds(&self, row: &Self) -> bool {
        use Spelling::{Json, Quoted};
        if self.text == "null" && matches!((self.spelling, row.spelling), (Quoted, Json) | (Json, Quoted)) {
            return false;
        }
        self.text == row.text
            || (self.spelling == Json && self.shortest() == row.shortest())
            || (row.spelling == Json && self.text == row.shortest())
            || self.without_fraction().is_some_and(|whole| row.without_fraction() == Some(whole))
    }

    /// True if a stage makes this key of the value. It writes a number in its shortest form.
    fn is_written_as(&self, key: &[u8]) -> bool {
        match self.spelling {
            Spelling::Json => self.shortest().as_bytes() == key,
            _ => {
                self.text.as_bytes() == key
                    || self.without_fraction().is_some_and(|whole| whole.as_bytes() == key)
            }
        }
    }
}

/// Reads the names and the values of an object in their order.
struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = (Vec<String>, Vec<&'de RawValue>);

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry::<String, &RawValue>().transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_are_written_alike_have_one_style() {
        let styles = [
            &["7", "x", "1.5", r#"[7,"a"]"#, "007"][..],
            &[r#"[7, "a"]"#, r#"[77, "b7"]"#],
            &[r#"[7 ,"a"]"#],
            &[r#"{"id1":1}"#, r#"{"id1":23}"#],
            &[r#"{"id1":"1"}"#],
            &[r#"{"a":1,"b":1}"#, r#"{"a":2,"b":3}"#],
            &[r#"{"b":1,"a":1}"#],
            &["12.0", "3.0"],
            &["12.00"],
            &[r#""\u00e9""#],
            &[r#""\u00E9""#],
        ]
        .map(|keys| BTreeSet::from_iter(keys.iter().map(|key| style_of(key.as_bytes()))));
        assert_eq!(styles[0], BTreeSet::from([PLAIN]));
        assert!(styles.iter().all(|of| of.len() == 1), "{styles:?}");
        assert_eq!(BTreeSet::from_iter(&styles).len(), styles.len());
    }
}
