//! Gives the keys of a join's inputs the same columns in the same order, so that the join can compare them.

use std::collections::BTreeMap;

use millstream_sdk::description::KEY_FIELDS_HEADER;
use millstream_sdk::json_members;
use millstream_sdk::prelude::*;
use millstream_value::key::{is_pairing_unclear, places_by_name};
use millstream_value::key_field::{KeyField, doubt_about};
use record_identity::{canonical, ignores_quotes};
use serde::Deserialize;
use serde_json::Value;
use table_rows::columns::{places_of_listed, places_of_namesakes, places_of_selected, values_of};
use table_rows::{names_in_key, plain_key, twins, unpadded};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Columns {
    /// The key that all records get. A join with a foreign key has none.
    common: Option<Key>,
    /// The keys that the planner knows, by topic.
    topics: BTreeMap<String, Key>,
    /// True if the keys of all compared inputs are known.
    #[serde(default)]
    knows_all: bool,
}

#[derive(Deserialize)]
struct Key {
    names: Vec<String>,
    form: Form,
    /// True if no value is an array or an object.
    #[serde(default)]
    has_scalars: bool,
    /// True if the keys of a user's plugin may have another form.
    #[serde(default)]
    is_presumed: bool,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
enum Form {
    /// Fields that the file lists. A single one may hold a whole composite key.
    Listed,
    Array,
    Object,
    /// An array that may have further values.
    Beginning,
}

/// The values of a record's key, and the names of those that have one.
struct Found<'k> {
    values: Vec<&'k str>,
    names: Vec<String>,
    is_object: bool,
}

impl Columns {
    /// True if a key that looks like JSON may be the text of a single field, like `"x"` with its quotes.
    pub(crate) fn is_text(&self, record: &Record<'_>, key: &[u8]) -> bool {
        let is_bare = |key: &Key| key.names.len() == 1 && matches!(key.form, Form::Listed | Form::Array);
        let has_scalars = || self.topics.values().any(|key| is_bare(key) && key.has_scalars);
        matches!(key, [b'"' | b'{' | b'[', ..])
            && self.topics.get(record.topic()).is_some_and(is_bare)
            && (key.starts_with(b"\"") || has_scalars())
    }

    /// True if such a text can be compared as it is. A producer's key with the same bytes would be read as JSON.
    pub(crate) fn knows_all(&self) -> bool {
        self.knows_all
    }

    /// Returns the field of which a stage makes the keys of a record's topic, if the record keeps its own key.
    fn key_field(&self, record: &Record<'_>) -> Option<&str> {
        self.topics.get(record.topic())?.only_field()
    }

    /// Returns the same field of the other input.
    pub(crate) fn key_field_of_other(&self, record: &Record<'_>) -> Option<&str> {
        self.topics.iter().find(|(topic, _)| *topic != record.topic())?.1.only_field()
    }

    /// Returns what a row shows about its key, if a stage has made that of one field, and another field could misread it.
    pub(crate) fn field_of_key(&self, record: &Record<'_>, key: &[u8]) -> Result<Option<KeyField>> {
        let Some((field, row)) = self.key_field(record).zip(record.value()) else { return Ok(None) };
        // The plain key of a number in an object has its shortest form.
        let is_padded = key.contains(&b'.') && unpadded(&plain_key(key, false)?).is_some();
        Ok((key == b"null" || is_padded).then(|| KeyField::of(key, row, field)))
    }

    /// Says if a key that [may be a text](Self::is_text) is JSON, which a producer has written to a stage's table. Returns
    /// `None` if the row does not show that. The second edition stops then.
    pub(crate) fn is_json(&self, record: &Record<'_>, key: &[u8]) -> Result<Option<bool>> {
        let Some((field, row)) = self.key_field(record).zip(record.value()) else { return Ok(Some(false)) };
        // Another writer may make its keys of another field.
        let is_own_field = |name: &String| {
            let members = str::from_utf8(row).ok().and_then(|row| json_members(row).ok());
            name == field || members.is_some_and(|mut members| members.any(|(own, _)| own == **name))
        };
        match KeyField::of(key, row, field) {
            KeyField::Text(text) if text.as_bytes() == key => Ok(Some(false)),
            KeyField::Unknown if matches!(&names_in_key(key)?[..], [name] if is_own_field(name)) => {
                Ok(Some(true))
            }
            // No other key has a second reading.
            KeyField::Unknown if plain_key(key, true)? == key || key.starts_with(b"[") => Ok(Some(false)),
            KeyField::Unknown if ignores_quotes() => Err(Error::stop(doubt_about(key))),
            KeyField::Unknown => Ok(None),
            _ => Ok(Some(true)),
        }
    }

    /// True if a key has another number of columns than the writer of its topic makes, as one from before an edit has. A reader
    /// meets such a row long before its tombstone, so it must not stop the join.
    pub(crate) fn is_of_other_columns(&self, record: &Record<'_>, key: &[u8]) -> Result<bool> {
        let Some(known) = self.topics.get(record.topic()).filter(|known| !known.is_presumed) else {
            return Ok(false);
        };
        Ok(match known.form {
            Form::Listed | Form::Beginning => false,
            // Totals name the fields of a key only if there are several.
            _ if known.names.len() == 1 => {
                let is_totals = known.has_scalars && key.starts_with(b"[");
                (is_totals && record.header(KEY_FIELDS_HEADER).is_some())
                    || (known.form == Form::Object && names_in_key(key)?.len() > 1)
            }
            _ => values_of(&plain_key(key, false)?).map_or(1, |values| values.len()) != known.names.len(),
        })
    }

    /// True if the keys that are compared have one column.
    pub(crate) fn has_one_column(&self) -> bool {
        self.common.as_ref().is_some_and(|common| common.names.len() == 1)
    }

    pub(crate) fn has_foreign_key(&self) -> bool {
        self.common.is_none()
    }

    pub(crate) fn writes_objects(&self) -> bool {
        self.common.as_ref().is_some_and(|common| common.form == Form::Object)
    }

    /// Returns the names of the values in a key that a foreign key refers to, as far as they are known.
    pub(crate) fn names_of(&self, record: &Record<'_>, key: &[u8]) -> Result<Vec<String>> {
        if key.starts_with(b"[") {
            return Ok(names_of_array(record, self.topics.get(record.topic())));
        }
        let names = names_in_key(key)?;
        Ok(if names.len() > 1 { names } else { Vec::new() })
    }

    /// Returns the columns of a query's composite key, in the order in which it selects them.
    pub(crate) fn selected(&self, record: &Record<'_>) -> Option<&[String]> {
        let key = self.topics.get(record.topic()).filter(|key| key.form == Form::Object)?;
        (key.names.len() > 1).then_some(&key.names)
    }

    /// Rejects the key `["404"]`, which totals write for the text 404 while the number is a group, too.
    pub(crate) fn check_twin(&self, record: &Record<'_>, key: &[u8]) -> Result<()> {
        let Some((value, row)) = twins::value_in_key(key).zip(record.value()) else { return Ok(()) };
        let Some(Key { names, has_scalars: true, .. }) = self.topics.get(record.topic()) else {
            return Ok(());
        };
        let third = twins::json_of_third(value);
        match &names[..] {
            [name] if !row.windows(third.len()).any(|part| part == third) => Err(format!(
                "{name} has both the text \"{}\" and that value without quotes, which are one key in a join: give the field one \
                 type, and pass this record with `on_error: {{dead_letter: TOPIC}}`",
                String::from_utf8_lossy(value)
            )
            .into()),
            _ => Ok(()),
        }
    }

    /// Returns the plain form of a key. An object that a list of other names meets keeps the order of its values,
    /// unless the list follows the SELECT of its query.
    pub(crate) fn plain(&self, record: &Record<'_>, key: &[u8]) -> Result<Vec<u8>> {
        let listed =
            self.common.as_ref().filter(|common| common.form == Form::Listed && common.names.len() > 1);
        let is_by_position = match listed {
            Some(listed) if key.starts_with(b"{") => {
                places_by_name(&listed.names, &names_in_key(key)?).contains(&None)
            }
            _ => false,
        };
        let plain = plain_key(key, !is_by_position)?;
        let Some((listed, selected)) = listed.zip(self.selected(record)).filter(|_| is_by_position) else {
            return Ok(plain);
        };
        let names = names_in_key(key)?;
        let Some(values) =
            values_of(&plain).filter(|of| of.len() == listed.names.len() && of.len() == names.len())
        else {
            return Ok(plain);
        };
        let arranged = places_of_selected(&listed.names, &names, selected).into_iter().map(|at| values[at]);
        Ok(format!("[{}]", Vec::from_iter(arranged).join(",")).into_bytes())
    }

    /// Returns the common form of a [plain key](table_rows::plain_key), unless it has that form. A key that can't equal
    /// any of the other input is rejected.
    pub(crate) fn arrange(&self, record: &Record<'_>, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let Some(common) = &self.common else { return Ok(None) };
        if common.names.len() == 1 && common.form != Form::Beginning {
            let is_free = || common.form == Form::Listed || self.topics.contains_key(record.topic());
            let is_composite = matches!(key, [b'[' | b'{', ..])
                && !is_free()
                && Found::of(record, key, None)?.is_some_and(|found| found.values.len() > 1);
            return if is_composite { Err(common.mismatch(key)) } else { Ok(None) };
        }
        let known = match self.topics.get(record.topic()) {
            // Two lists are paired by position, so that `[from, to]` can meet `[to, from]`.
            Some(Key { form: Form::Listed, names, .. }) if names.len() > 1 => return Ok(None),
            known => known.filter(|known| known.form != Form::Listed),
        };
        match Found::of(record, key, known)?.and_then(|found| Some((found.places_of(common)?, found))) {
            Some((places, found)) => {
                let arranged = common.write(places.into_iter().map(|at| found.values[at]))?;
                Ok((arranged != key).then_some(arranged))
            }
            // Nothing says that the other input has no such key.
            None if common.form == Form::Beginning => Ok(None),
            None => Err(common.mismatch(key)),
        }
    }
}

fn names_of_array(record: &Record<'_>, known: Option<&Key>) -> Vec<String> {
    let of_header = || serde_json::from_slice(record.header(KEY_FIELDS_HEADER)?.value?).ok();
    match known {
        Some(Key { form: Form::Beginning, names, .. }) => of_header().unwrap_or_else(|| names.clone()),
        // A tombstone may lack the header, and must get the same key as its row.
        Some(key) => key.names.clone(),
        None => of_header().unwrap_or_default(),
    }
}

impl Key {
    fn only_field(&self) -> Option<&str> {
        match &self.names[..] {
            [field] if self.form != Form::Beginning => Some(field),
            _ => None,
        }
    }

    fn mismatch(&self, key: &[u8]) -> Error {
        let shown: String = String::from_utf8_lossy(key).chars().take(100).collect();
        Error::reject(format!(
            "its key {shown} can never match the key ({}) of the other input: give both keys the same columns, or name \
             the fields to compare in `by`",
            self.names.join(", ")
        ))
    }

    fn write<'v>(&self, values: impl Iterator<Item = &'v str>) -> Result<Vec<u8>> {
        if self.form != Form::Object {
            return Ok(format!("[{}]", Vec::from_iter(values).join(",")).into_bytes());
        }
        let field = |(name, value): (&String, &str)| format!("{}:{value}", Value::from(name.as_str()));
        let object = format!("{{{}}}", Vec::from_iter(self.names.iter().zip(values).map(field)).join(","));
        Ok(canonical(&object)?.as_bytes().to_vec())
    }
}

impl<'k> Found<'k> {
    /// Returns `None` for a key that is neither an array nor an object.
    fn of(record: &Record<'_>, key: &'k [u8], known: Option<&Key>) -> Result<Option<Self>> {
        if !names_in_key(key)?.is_empty() {
            let members = json_members(str::from_utf8(key)?)?;
            let (names, values) = members.map(|(name, value)| (name.into_owned(), value)).unzip();
            return Ok(Some(Self { values, names, is_object: true }));
        }
        let Some(values) = values_of(key) else { return Ok(None) };
        let mut names = names_of_array(record, known);
        if names.len() > values.len() {
            names.clear();
        }
        Ok(Some(Self { values, names, is_object: false }))
    }

    /// Returns the place of each value that the common key needs. Columns with equal names are paired. The others are
    /// paired by their order, if that is beyond doubt.
    fn places_of(&self, common: &Key) -> Option<Vec<usize>> {
        let (count, wanted) = (self.values.len(), common.names.len());
        if count < wanted || (count > wanted && common.form != Form::Beginning) {
            return None;
        }
        if common.form == Form::Listed {
            // An object never matched a list in release 0.4, so no file relies on its order.
            let pair = if self.is_object { places_of_namesakes } else { places_of_listed };
            let is_unclear = ignores_quotes() && is_pairing_unclear(&common.names, &self.names);
            return (!is_unclear).then(|| pair(&common.names, &self.names));
        }
        let mut places = places_by_name(&common.names, &self.names);
        places.resize(count, None);
        let unnamed = places[..wanted].iter().filter(|place| place.is_none()).count();
        let has_moved = places.iter().enumerate().any(|(at, place)| place.is_some_and(|place| place != at));
        let is_certain = match (self.is_object, common.form) {
            // An object has no order for its further values.
            (true, Form::Beginning) => unnamed == 0 && count <= wanted + 1,
            (true, _) | (_, Form::Object) => unnamed <= 1,
            (false, _) => unnamed == 0 || !has_moved,
        };
        let mut rest = Vec::from_iter((0..count).filter(|place| !places.contains(&Some(*place)))).into_iter();
        places.iter().map(|place| place.or_else(|| rest.next())).collect::<Option<_>>().filter(|_| is_certain)
    }
}
