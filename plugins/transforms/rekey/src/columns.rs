//! Gives the keys of two tables the same columns in the same order, so that a join can compare them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use millstream_sdk::description::KEY_FIELDS_HEADER;
use millstream_sdk::prelude::*;
use millstream_sdk::{Decimal, check_json_nesting, json_members};
use record_identity::canonical;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Columns {
    /// The key that all rows get.
    common: Key,
    /// The keys that the planner knows, by topic.
    topics: BTreeMap<String, Key>,
}

#[derive(Deserialize)]
struct Key {
    names: Vec<String>,
    form: Form,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
enum Form {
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
    /// Returns the common form of a [plain key](table_rows::plain_key), unless it has that form. A key that can't equal
    /// any of the other table is rejected.
    pub(crate) fn arrange(&self, record: &Record<'_>, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let (common, known) = (&self.common, self.topics.get(record.topic()));
        let found = Found::of(record, key, known)?;
        if let ([name], false) = (&common.names[..], common.form == Form::Beginning) {
            return match found {
                Some(Found { values, .. }) if known.is_some() && is_key_of_twin(&values) => Err(format!(
                    "{name} has both the text {} and that value without quotes, which are one key in a join: give the field one type",
                    values[0]
                )
                .into()),
                Some(Found { values, .. }) if known.is_none() && values.len() > 1 => Err(self.mismatch(key)),
                _ => Ok(None),
            };
        }
        match found.and_then(|found| Some((found.places_of(common)?, found))) {
            Some((places, found)) => {
                let arranged = common.write(places.into_iter().map(|at| found.values[at]))?;
                Ok((arranged != key).then_some(arranged))
            }
            // Nothing says that the other table has no such key.
            None if common.form == Form::Beginning => Ok(None),
            None => Err(self.mismatch(key)),
        }
    }

    fn mismatch(&self, key: &[u8]) -> Error {
        let shown: String = String::from_utf8_lossy(key).chars().take(100).collect();
        Error::reject(format!(
            "its key {shown} can never match the key ({}) of the other table: give both keys the same columns, or name \
             a foreign key in the join's `by`",
            self.common.names.join(", ")
        ))
    }
}

/// True for `["404"]`, which totals write for the text 404 while the number is a group, too.
fn is_key_of_twin(values: &[&str]) -> bool {
    let [only] = values else { return false };
    let text = only.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    text.is_some_and(|text| matches!(text, "null" | "true" | "false") || Decimal::parse(text).is_some())
}

impl Key {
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
        let is_json = matches!(key, [b'[' | b'{', ..])
            && check_json_nesting(key).is_ok()
            && serde_json::from_slice::<&RawValue>(key).is_ok();
        let Some(json) = str::from_utf8(key).ok().filter(|_| is_json) else { return Ok(None) };
        if json.starts_with('{') {
            let (names, values) = json_members(json)?.map(|(name, value)| (name.into_owned(), value)).unzip();
            return Ok(Some(Self { values, names, is_object: true }));
        }
        let values: Vec<&str> =
            serde_json::from_str::<Vec<&RawValue>>(json)?.into_iter().map(RawValue::get).collect();
        let of_header = || serde_json::from_slice(record.header(KEY_FIELDS_HEADER)?.value?).ok();
        // A tombstone may lack the header, and must get the same key as its row.
        let mut names: Vec<String> =
            known.map(|key| key.names.clone()).or_else(of_header).unwrap_or_default();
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
        let mut places: Vec<Option<usize>> = vec![None; count];
        let mut pairs = Vec::new();
        for (at, name) in common.names.iter().enumerate() {
            let of_name = self.names.iter().enumerate().map(|(place, own)| (likeness(own, name), at, place));
            pairs.extend(of_name.filter(|(likeness, ..)| *likeness > 0));
        }
        // If two names match equally well, the column at the same position wins.
        pairs.sort_by_key(|&(likeness, at, place)| (Reverse(likeness), at != place));
        for (_, at, place) in pairs {
            if places[at].is_none() && !places.contains(&Some(place)) {
                places[at] = Some(place);
            }
        }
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

/// Grows with the steps at the end of two paths that are equal, like those of `after.shop.id` and `Shop.id`. It is 0
/// if their last steps differ. The planner compares names in the same way.
fn likeness(one: &str, other: &str) -> usize {
    let pairs = one.rsplit(['.', '/']).zip(other.rsplit(['.', '/']));
    2 * pairs.take_while(|(one, other)| one.eq_ignore_ascii_case(other)).count() + usize::from(one == other)
}
