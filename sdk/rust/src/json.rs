//! JSON objects in which a plugin changes some fields and leaves the others as they are, and fields that it only reads.

mod fields;
mod inner;
mod nesting;
mod writer;

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;

use millstream_value::scan::{self, unquoted};
use serde::de::{Deserializer, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

pub use fields::JsonFields;
pub use nesting::{JSON_LEVELS_MAX, check_json_nesting};
pub use writer::JsonWriter;

use crate::Result;

/// A JSON object whose fields can be changed one by one. All others keep their bytes and their order, for example the
/// digits of a long number, an escape, or a blank.
///
/// ```
/// use millstream_sdk::prelude::*;
/// # use millstream_sdk::testing::Harness;
///
/// #[transform]
/// fn hide_card(record: Record, out: &mut Output) -> Result<()> {
///     let mut order = record.json_object()?;
///     order.set("card", "***")?;
///     out.record(&record).value(&order).emit()
/// }
/// # let order = r#"{"id": 653247040368672768123, "card": "4111"}"#;
/// # let outcome = Harness::<hide_card>::new("null").unwrap().run([order]).unwrap();
/// # assert_eq!(outcome.outputs[0].text(), r#"{"id": 653247040368672768123, "card": "***"}"#);
/// ```
#[derive(Clone, Debug)]
pub struct JsonObject<'a> {
    text: &'a str,
    fields: Vec<Field<'a>>,
    /// New fields: their names, and their text as `"name":value`.
    added: Vec<(String, String)>,
}

#[derive(Clone, Debug)]
struct Field<'a> {
    name: Cow<'a, str>,
    /// From the name's quote to the end of the value.
    place: Range<usize>,
    value: Range<usize>,
    change: Change,
}

#[derive(Clone, Debug)]
enum Change {
    None,
    Set(String),
    Remove,
}

/// Returns the name and the JSON of each field of an object, in their order. A name may occur more than once.
pub fn json_members(text: &str) -> Result<impl ExactSizeIterator<Item = (Cow<'_, str>, &str)>> {
    Ok(JsonObject::parse(text)?.fields.into_iter().map(|field| (field.name, &text[field.value])))
}

/// Returns the text of a valid JSON value that is a string, or `None` for any other value. A string with half of a
/// surrogate pair is an error.
pub fn json_text(json: &str) -> Result<Option<Cow<'_, str>>> {
    match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        None => Ok(None),
        Some(text) if crate::find_byte(text.as_bytes(), *b"\\").is_none() => Ok(Some(Cow::Borrowed(text))),
        Some(_) => match serde_json::from_str(json) {
            Ok(text) => Ok(Some(Cow::Owned(text))),
            Err(_) => Err("the string has half of a surrogate pair, which is not Unicode".into()),
        },
    }
}

/// Returns the text of a JSON value that counts as a [`Number`](crate::Number). A number in quotes counts, too, as CSV
/// files and databases write it: `"12.50"`, `" +7 "`.
#[must_use]
pub fn json_number(json: &str) -> Option<Cow<'_, str>> {
    let text = match json_text(json).ok()?.unwrap_or(json.into()) {
        Cow::Borrowed(text) => Cow::Borrowed(text.trim()),
        Cow::Owned(text) => Cow::Owned(text.trim().to_owned()),
    };
    crate::Number::parse(&text).is_some().then_some(text)
}

impl<'a> JsonObject<'a> {
    /// Reads an object, which may be nested up to [`JSON_LEVELS_MAX`] levels deep.
    pub fn parse(text: &'a str) -> Result<Self> {
        let fields = scan_fields(text).map_or_else(|| Self::read_fields(text), Ok)?;
        Ok(Self { text, fields, added: Vec::new() })
    }

    /// Reads the fields with serde_json, which says what is wrong with a text.
    fn read_fields(text: &'a str) -> Result<Vec<Field<'a>>> {
        check_json_nesting(text.as_bytes())?;
        let mut deserializer = serde_json::Deserializer::from_str(text);
        let fields = deserializer.deserialize_map(Fields(text)).and_then(|fields| {
            deserializer.end()?;
            Ok(fields)
        });
        fields.map_err(|error| format!("the value is not the JSON it should be: {error}").into())
    }

    /// Returns the JSON of a field. If several fields have this name, returns the last one.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        let added = self.added.iter().find(|(added, _)| added == name);
        added.map(|(_, json)| json.as_str()).or_else(|| {
            let field = self.fields.iter().rev().find(|field| field.is_named(name))?;
            match &field.change {
                Change::None => Some(&self.text[field.value.clone()]),
                Change::Set(json) => Some(json),
                Change::Remove => None,
            }
        })
    }

    /// Returns the value of a field, or `None` if it is missing or null.
    pub fn read<'s, T: Deserialize<'s>>(&'s self, name: &str) -> Result<Option<T>> {
        let read = self.get(name).map_or(Ok(None), serde_json::from_str);
        read.map_err(|error| format!("{name} is not what it should be: {error}").into())
    }

    /// Sets the value of a field, or adds the field after the others.
    pub fn set<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> Result<()> {
        let json = serde_json::to_string(value);
        self.put(name, json.map_err(|error| format!("{name} can't be written as JSON: {error}"))?);
        Ok(())
    }

    /// Does the same as [`set`](Self::set), with a value that is JSON already.
    pub fn set_json(&mut self, name: &str, json: &str) -> Result<()> {
        if let Some(json) = scan::trimmed(json) {
            self.put(name, json.to_owned());
            return Ok(());
        }
        check_json_nesting(json.as_bytes())?;
        let json: &RawValue =
            serde_json::from_str(json).map_err(|error| format!("{name} would not be JSON: {error}"))?;
        self.put(name, json.get().to_owned());
        Ok(())
    }

    /// Removes a field. Returns false if there is none.
    pub fn remove(&mut self, name: &str) -> bool {
        let is_there = self.get(name).is_some();
        self.added.retain(|(added, _)| added != name);
        self.change(name, Change::Remove);
        is_there
    }

    /// Returns the same as `to_string`. The text usually needs one allocation.
    pub(crate) fn to_text(&self) -> String {
        let added = self.added.iter().map(|(name, json)| name.len() + json.len() + r#","":"#.len());
        let mut text = String::with_capacity(self.text.len() + added.sum::<usize>());
        self.write(&mut text).expect("a string takes any text");
        text
    }

    /// Sets all fields with this name. Otherwise a value that must be hidden could remain in a duplicate.
    fn put(&mut self, name: &str, json: String) {
        let is_there = self.fields.iter().any(|field| field.is_named(name) && field.is_kept());
        if is_there {
            self.change(name, Change::Set(json));
        } else {
            self.added.retain(|(added, _)| added != name);
            self.added.push((name.to_owned(), json));
        }
    }

    fn change(&mut self, name: &str, change: Change) {
        let mut named = self.fields.iter_mut().filter(|field| field.is_named(name) && field.is_kept());
        if let Some(first) = named.next() {
            named.for_each(|field| field.change = change.clone());
            first.change = change;
        }
    }
}

impl Field<'_> {
    #[inline(always)]
    fn is_named(&self, name: &str) -> bool {
        millstream_value::search::is_equal(self.name.as_bytes(), name.as_bytes())
    }

    fn is_kept(&self) -> bool {
        !matches!(self.change, Change::Remove)
    }
}

impl fmt::Display for JsonObject<'_> {
    /// Writes the object, with the original text between its fields.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f)
    }
}

impl JsonObject<'_> {
    fn write(&self, f: &mut impl fmt::Write) -> fmt::Result {
        let Self { text, fields, added } = self;
        let (start, end) = match (fields.first(), fields.last()) {
            (Some(first), Some(last)) => (first.place.start, last.place.end),
            _ => text.find('{').map_or((0, 0), |at| (at + 1, at + 1)),
        };
        // The text between two changes is copied at once.
        let (mut copied, mut is_first) = (0..start, true);
        for (at, field) in fields.iter().enumerate().filter(|(_, field)| field.is_kept()) {
            let from =
                if std::mem::take(&mut is_first) { field.place.start } else { fields[at - 1].place.end };
            if from != copied.end {
                f.write_str(&text[copied.clone()])?;
                copied.start = from;
            }
            copied.end = field.value.end;
            if let Change::Set(json) = &field.change {
                f.write_str(&text[copied.start..field.value.start])?;
                f.write_str(json)?;
                copied.start = copied.end;
            }
        }
        if added.is_empty() && copied.end == end {
            return f.write_str(&text[copied.start..]);
        }
        f.write_str(&text[copied])?;
        for (name, json) in added {
            if !std::mem::take(&mut is_first) {
                f.write_str(",")?;
            }
            match name.bytes().any(|byte| matches!(byte, ..b' ' | b'"' | b'\\')) {
                true => write!(f, "{}:", serde_json::Value::from(name.as_str()))?,
                false => f.write_str("\"").and(f.write_str(name)).and(f.write_str("\":"))?,
            }
            f.write_str(json)?;
        }
        f.write_str(&text[end..])
    }
}

/// Returns the fields of a valid object.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
fn scan_fields(text: &str) -> Option<Vec<Field<'_>>> {
    /// Room for the fields of most objects.
    const FIELDS: usize = 16;
    let (json, mut fields) = (text.as_bytes(), Vec::with_capacity(FIELDS));
    let member = |scan::Name { place, is_plain }, at| {
        let end = scan::value_end(json, at, 1)?;
        let name = match is_plain {
            true => Cow::Borrowed(text.get(place.start + 1..place.end - 1)?),
            false => unquoted(text.get(place.clone())?),
        };
        fields.push(Field { name, place: place.start..end, value: at..end, change: Change::None });
        Some(end)
    };
    scan::whole(json, |at| if *json.get(at)? == b'{' { scan::object_end(json, at, member) } else { None })?;
    Some(fields)
}

/// Finds the fields in the text.
struct Fields<'a>(&'a str);

impl<'a> Visitor<'a> for Fields<'a> {
    type Value = Vec<Field<'a>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Vec::new();
        while let Some((name, value)) = map.next_entry::<&RawValue, &RawValue>()? {
            let (name_place, value) = (place_of(name.get(), self.0), place_of(value.get(), self.0));
            fields.push(Field {
                name: unquoted(name.get()),
                place: name_place.start..value.end,
                value,
                change: Change::None,
            });
        }
        Ok(fields)
    }
}

/// Returns the position of a part that was borrowed from the text.
fn place_of(part: &str, text: &str) -> Range<usize> {
    let start = part.as_ptr().addr() - text.as_ptr().addr();
    start..start + part.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns valid texts, and all that differ from them in one byte or end early.
    pub(super) fn near_json() -> Vec<Vec<u8>> {
        let texts = [
            r#"{"a":{"b":[1,{"c":"x"},null]},"n":-0.5e+3,"t":true,"a":{"b":[false,1e999]},"é":"a long text, é\n"}"#,
            r#" { "\u0061" : { "b" : [ ] , "c" : { } } , "n" : "\ud800\"\\" , "t" : 10 } "#,
            r#"[[0,"b"],{"n":1E2}]"#,
            "-12.5",
        ];
        let mut all = Vec::new();
        for text in texts.map(str::as_bytes) {
            for at in 0..text.len() {
                let (before, after) = (&text[..at], &text[at + 1..]);
                all.extend([text[..=at].to_vec(), [before, after].concat()]);
                for byte in b"\"\\{}[],: \t\x0c\x00\x7f\xff01-+.eun" {
                    all.extend([
                        [before, &[*byte], after].concat(),
                        [before, &[*byte], &text[at..]].concat(),
                    ]);
                }
            }
        }
        all
    }

    #[test]
    fn the_same_texts_are_valid_as_for_serde_json() {
        for text in near_json().iter().filter_map(|text| str::from_utf8(text).ok()) {
            let expect = serde_json::from_str(text).ok().map(RawValue::get);
            assert_eq!(scan::trimmed(text), expect, "{text}");
        }
    }

    #[track_caller]
    fn check(text: &str, change: impl FnOnce(&mut JsonObject<'_>), expect: &str) {
        let mut object = JsonObject::parse(text).unwrap();
        change(&mut object);
        assert_eq!(object.to_string(), expect);
    }

    #[test]
    fn unchanged_fields_keep_their_bytes_and_their_order() {
        let text = " {\"z\" : 1E400,\n \"id\":653247040368672768123, \"a\\u0062\":\"\\ud800\", \"é\": [1, {\"id\": 2.50}]} ";
        check(text, |_| {}, text);
        let hide = |name: &'static str| move |object: &mut JsonObject<'_>| object.set(name, "***").unwrap();
        check(text, hide("id"), &text.replace("653247040368672768123", "\"***\""));
        check(text, hide("ab"), &text.replace("\"\\ud800\"", "\"***\""));
        check(text, hide("é"), &text.replace("[1, {\"id\": 2.50}]", "\"***\""));
    }

    #[test]
    fn fields_are_removed_with_one_comma() {
        let without = |names: &'static [&'static str]| {
            move |object: &mut JsonObject<'_>| {
                names.iter().for_each(|name| assert!(object.remove(name), "{name}"))
            }
        };
        let text = r#"{"a": 1, "b": 2, "c": 3}"#;
        check(text, without(&["a"]), r#"{"b": 2, "c": 3}"#);
        check(text, without(&["b"]), r#"{"a": 1, "c": 3}"#);
        check(text, without(&["c"]), r#"{"a": 1, "b": 2}"#);
        check(text, without(&["a", "c"]), r#"{"b": 2}"#);
        check(text, without(&["a", "b", "c"]), "{}");
        check(text, |object| assert!(!object.remove("d")), text);
    }

    #[test]
    fn fields_are_added_behind_the_others() {
        check("{ }", |object| object.set("a\"", &1).unwrap(), r#"{"a\"":1 }"#);
        check(r#"{"a": 1}"#, |object| object.set_json("b", " 1.10 ").unwrap(), r#"{"a": 1,"b":1.10}"#);
        let again = |object: &mut JsonObject<'_>| {
            object.remove("a");
            object.set("a", &2).unwrap();
            object.set("a", &3).unwrap();
            assert_eq!((object.get("a"), object.read("a")), (Some("3"), Ok(Some(3))));
        };
        check(r#"{"a": 1}"#, again, r#"{"a":3}"#);
    }

    #[test]
    fn all_fields_with_the_same_name_are_changed() {
        let text = r#"{"card":1,"card":2}"#;
        check(text, |object| object.set("card", "***").unwrap(), r#"{"card":"***","card":"***"}"#);
        check(text, |object| assert!(object.remove("card")), "{}");
        assert_eq!(JsonObject::parse(text).unwrap().get("card"), Some("2"));
    }

    #[test]
    fn the_scan_finds_the_fields_that_serde_json_finds() {
        for text in near_json().iter().filter_map(|text| str::from_utf8(text).ok()) {
            let expect = JsonObject::read_fields(text).ok();
            assert_eq!(format!("{:?}", scan_fields(text)), format!("{expect:?}"), "{text}");
        }
    }

    #[test]
    fn a_value_that_is_not_an_object_is_refused() {
        for text in ["", "[]", "{} x", r#"{"a":1,}"#, r#"{"a" 1}"#, "null", "7"] {
            assert!(JsonObject::parse(text).is_err(), "{text}");
        }
        assert!(JsonObject::parse("{}").unwrap().set_json("a", "1, \"b\": 2").is_err());
    }
}
