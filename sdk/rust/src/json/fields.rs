//! Finds fields of a JSON text in one pass, without parsing the rest into values.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::scan;
use crate::Result;

/// Most names in a path. serde_json refuses more than 128 levels.
const STEPS_MAX: usize = 32;

/// Fields of JSON values that a plugin reads, for example because its configuration names them.
///
/// ```
/// # use millstream_sdk::JsonFields;
/// let mut fields = JsonFields::default();
/// let (city, id) = (fields.add("address.city")?, fields.add("id")?);
/// let found = fields.find(Some(br#"{"id": 7.50, "address": {"city": "Oslo"}}"#))?;
/// assert_eq!((found[city], found[id]), (Some("\"Oslo\""), Some("7.50")));
/// # Ok::<(), millstream_sdk::Error>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct JsonFields {
    root: Node,
    count: usize,
}

/// A value that paths lead to or through.
#[derive(Clone, Debug, Default)]
struct Node {
    /// The number of the field, if a path ends here.
    field: Option<usize>,
    inner: Vec<(String, Node)>,
}

impl JsonFields {
    /// Adds a field, and returns its number, which counts from 0. The path is `a.b.0`, or a JSON Pointer (RFC 6901)
    /// like `/a/b/0`, which can express names with dots. A path that is added again has the same number.
    pub fn add(&mut self, path: &str) -> Result<usize, String> {
        let steps: Vec<_> = match path.strip_prefix('/') {
            Some(pointer) => {
                pointer.split('/').map(|step| step.replace("~1", "/").replace("~0", "~")).collect()
            }
            None => path.split('.').map(str::to_owned).collect(),
        };
        if !path.starts_with('/') && steps.iter().any(String::is_empty) {
            return Err(format!("{path:?} is not a field: use names with dots between them, like user.name"));
        }
        if steps.len() > STEPS_MAX {
            return Err(format!("a field has {} names: use up to {STEPS_MAX}", steps.len()));
        }
        let node = steps.into_iter().fold(&mut self.root, Node::inner);
        let field = *node.field.get_or_insert(self.count);
        self.count = self.count.max(field + 1);
        Ok(field)
    }

    /// Returns the JSON of each field as it is written, by the field's number. It may be an array or an object. A field
    /// that does not exist has none, and a record without a value has no fields. If a name occurs twice in an object,
    /// the last one counts. A byte order mark before the JSON is ignored. A value that is not JSON is an error.
    pub fn find<'j>(&self, json: Option<&'j [u8]>) -> Result<Vec<Option<&'j str>>> {
        let mut found = vec![None; self.count];
        self.find_into(json, &mut found)?;
        Ok(found)
    }

    /// Does the same as [`find`](Self::find), without an allocation. `found` must be as long as there are fields, and
    /// contain only `None`.
    pub fn find_into<'j>(&self, json: Option<&'j [u8]>, found: &mut [Option<&'j str>]) -> Result<()> {
        assert_eq!(found.len(), self.count, "each field has its place");
        let Some(json) = json.filter(|_| self.count > 0) else { return Ok(()) };
        let json = json.strip_prefix(b"\xef\xbb\xbf").unwrap_or(json);
        if scan::whole(json, |at| self.root.scan(json, at, 0, found)).is_some() {
            return Ok(());
        }
        found.fill(None);
        self.read(json, found)
    }

    /// Finds the fields with serde_json, which reads unusual JSON too, and says what is wrong with a text.
    fn read<'j>(&self, json: &'j [u8], found: &mut [Option<&'j str>]) -> Result<()> {
        super::check_json_nesting(json)?;
        let mut deserializer = serde_json::Deserializer::from_slice(json);
        let search = Search { node: &self.root, found }.deserialize(&mut deserializer);
        let searched = search.and_then(|()| deserializer.end());
        searched.map_err(|error| format!("the value is not JSON: {error}").into())
    }
}

impl Node {
    fn inner(&mut self, name: String) -> &mut Self {
        let at = self.inner.iter().position(|(other, _)| *other == name).unwrap_or_else(|| {
            self.inner.push((name, Self::default()));
            self.inner.len() - 1
        });
        &mut self.inner[at].1
    }

    /// Finds the fields in the value at a position, and returns its end. Returns `None` for invalid JSON, and also if a
    /// name has an escape, or a path leads into a string or a number.
    #[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
    fn scan<'j>(
        &self,
        json: &'j [u8],
        at: usize,
        level: usize,
        found: &mut [Option<&'j str>],
    ) -> Option<usize> {
        let end = match json.get(at)? {
            _ if self.inner.is_empty() => scan::value_end(json, at, level)?,
            b'{' => scan::object_end(json, at, |scan::Name { place, is_plain }, at| {
                let name = json.get(place.start + 1..place.end - 1)?;
                if !is_plain && str::from_utf8(name).ok()?.contains('\\') {
                    return None;
                }
                let Some((_, node)) = self.inner.iter().find(|(other, _)| is_equal(other.as_bytes(), name))
                else {
                    return scan::value_end(json, at, level + 1);
                };
                if !node.inner.is_empty() {
                    node.forget(found);
                }
                node.scan(json, at, level + 1, found)
            })?,
            b'[' => self.scan_array(json, at, level, found)?,
            b'n' | b't' | b'f' => scan::value_end(json, at, level)?,
            _ => return None,
        };
        if let Some(field) = self.field {
            found[field] = Some(str::from_utf8(json.get(at..end)?).ok()?);
        }
        Some(end)
    }

    #[inline(never)]
    #[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
    fn scan_array<'j>(
        &self,
        json: &'j [u8],
        at: usize,
        level: usize,
        found: &mut [Option<&'j str>],
    ) -> Option<usize> {
        let mut indexes = 0_usize..;
        scan::array_end(json, at, |at| {
            let index = indexes.next()?;
            match self.inner.iter().find(|(name, _)| name.parse() == Ok(index)) {
                Some((_, node)) => node.scan(json, at, level + 1, found),
                None => scan::value_end(json, at, level + 1),
            }
        })
    }

    fn forget(&self, found: &mut [Option<&str>]) {
        if let Some(field) = self.field {
            found[field] = None;
        }
        self.inner.iter().for_each(|(_, inner)| inner.forget(found));
    }
}

/// Compares two names. Most of those with the same length differ in the first byte, which spares a call of `memcmp`.
#[inline(always)]
fn is_equal(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.first() == other.first() && one == other
}

/// Finds the fields in one value.
struct Search<'s, 'j> {
    node: &'s Node,
    found: &'s mut [Option<&'j str>],
}

impl<'j> DeserializeSeed<'j> for Search<'_, 'j> {
    type Value = ();

    fn deserialize<D: Deserializer<'j>>(self, deserializer: D) -> Result<(), D::Error> {
        let Some(field) = self.node.field else { return deserializer.deserialize_any(self) };
        let value: &RawValue = serde::Deserialize::deserialize(deserializer)?;
        self.found[field] = Some(value.get());
        if self.node.inner.is_empty() {
            return Ok(());
        }
        // Other paths lead into this field.
        serde_json::Deserializer::from_str(value.get()).deserialize_any(self).map_err(D::Error::custom)
    }
}

impl<'j> Visitor<'j> for Search<'_, 'j> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'j>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(inner) = map.next_key_seed(Named(&self.node.inner))? {
            match inner {
                Some(node) => {
                    if !node.inner.is_empty() {
                        node.forget(self.found);
                    }
                    map.next_value_seed(Search { node, found: self.found })?;
                }
                None => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'j>>(self, mut seq: A) -> Result<(), A::Error> {
        for at in 0_usize.. {
            let inner = self.node.inner.iter().find(|(name, _)| name.parse() == Ok(at));
            let element = match inner {
                Some((_, node)) => seq.next_element_seed(Search { node, found: self.found })?,
                None => seq.next_element::<IgnoredAny>()?.map(drop),
            };
            if element.is_none() {
                break;
            }
        }
        Ok(())
    }

    // Paths lead further, but these values have no fields.

    fn visit_bool<E: Error>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }
}

/// Returns the node of a name.
struct Named<'s>(&'s [(String, Node)]);

impl<'j, 's> DeserializeSeed<'j> for Named<'s> {
    type Value = Option<&'s Node>;

    fn deserialize<D: Deserializer<'j>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_identifier(self)
    }
}

impl<'s> Visitor<'_> for Named<'s> {
    type Value = Option<&'s Node>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
        Ok(self.0.iter().find(|(other, _)| other == name).map(|(_, node)| node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_fields_are_found_in_one_pass() {
        let document = r#"{"a":{"b":[1,{"c":"x"},null]},"d.e":2.50,"f/g":true,"twice":{"h":1,"i":2},
            "twice":{"i":3},"a~":[]}"#;
        let mut fields = JsonFields::default();
        for (path, expect) in [
            ("a.b.1.c", Some(r#""x""#)),
            ("a.b.1", Some(r#"{"c":"x"}"#)),
            ("/a/b/2", Some("null")),
            ("/a/b/3", None),
            ("a.b.c", None),
            ("/d.e", Some("2.50")),
            ("/d.e/0", None),
            ("d.e", None),
            ("/f~1g", Some("true")),
            ("/a~0", Some("[]")),
            ("twice.h", None),
            ("twice.i", Some("3")),
        ] {
            let field = fields.add(path).unwrap();
            assert_eq!(fields.add(path), Ok(field), "{path}");
            let found = fields.find(Some(document.as_bytes())).unwrap();
            assert_eq!(found[field], expect, "{path}");
        }
        assert_eq!(fields.find(Some(document.as_bytes())).unwrap().iter().flatten().count(), 7);
        assert!(fields.find(None).unwrap().iter().all(Option::is_none));
        assert!(fields.find(Some(b"\xef\xbb\xbf7")).unwrap().iter().all(Option::is_none));
    }

    #[test]
    fn the_scan_finds_the_fields_that_serde_json_finds() {
        for paths in [&["n", "é"][..], &["a.b.1.c", "a.b", "t.x", "1.n"], &["a", "a.c", "n.x", "0.1"]] {
            let mut fields = JsonFields::default();
            paths.iter().for_each(|path| drop(fields.add(path)));
            let mut scanned = 0;
            for json in scan::tests::near_json() {
                let mut expect = vec![None; paths.len()];
                let expect = fields.read(&json, &mut expect).map(|()| expect);
                assert_eq!(fields.find(Some(&json)), expect, "{}", json.escape_ascii());
                scanned += usize::from(fields.root.scan(&json, 0, 0, &mut [None; 4]).is_some());
            }
            assert!(scanned > 100, "{paths:?}");
        }
    }

    #[test]
    fn invalid_json_is_an_error() {
        let mut fields = JsonFields::default();
        assert!(fields.find(Some(b"no JSON")).is_ok(), "no field is needed");
        fields.add("a").unwrap();
        let deep = "[".repeat(100_000);
        for text in ["", "{", r#"{"a":1} x"#, r#"{"a":1,}"#, r#"{"b":tru}"#, "[1,", &deep] {
            assert!(fields.find(Some(text.as_bytes())).is_err(), "{text}");
        }
    }
}
