//! Finds fields of a JSON text in one pass, without parsing the rest into values.
//!
//! That pass finds direct fields. If one is missing and its path may lead elsewhere, its [`FieldPath`] searches again.

use std::ops::Range;

use millstream_value::search::is_equal;
use millstream_value::{FieldPath, scan};

use crate::Result;

/// Marks a field that its path must search. No JSON is empty.
const UNSURE: &str = "";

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
    paths: Vec<FieldPath>,
}

/// A value that paths lead to or through.
#[derive(Clone, Debug, Default)]
struct Node {
    /// The number of the field, if a path ends here.
    field: Option<usize>,
    inner: Vec<(String, Node)>,
    /// The numbers of the fields whose paths can lead here without being direct.
    detours: Vec<usize>,
}

impl JsonFields {
    /// Adds a field by its [path](FieldPath), and returns its number, which counts from 0. A path that is added again has
    /// the same number.
    pub fn add(&mut self, path: &str) -> Result<usize, String> {
        FieldPath::new(path).map(|path| self.add_path(path))
    }

    /// Does the same as [`add`](Self::add). Of two paths with the same steps, the first one counts.
    pub fn add_path(&mut self, path: FieldPath) -> usize {
        let end = path.steps().iter().cloned().fold(&mut self.root, Node::inner);
        let field = *end.field.get_or_insert(self.paths.len());
        if field == self.paths.len() {
            let mut node = &mut self.root;
            for (step, detours) in path.steps().iter().zip(path.detours()) {
                detours.into_iter().for_each(|name| node.inner(name).detours.push(field));
                node = node.inner(step.clone());
            }
            self.paths.push(path);
        }
        field
    }

    /// Returns the JSON of each field as it is written, by the field's number. It may be an array or an object. A field
    /// that does not exist has none, and a record without a value has no fields. If a name occurs twice in an object,
    /// the last one counts. A byte order mark before the JSON is ignored. A value that is not JSON is an error, and so is
    /// a path that leads to several values.
    pub fn find<'j>(&self, json: Option<&'j [u8]>) -> Result<Vec<Option<&'j str>>> {
        let mut found = vec![None; self.paths.len()];
        self.find_into(json, &mut found)?;
        Ok(found)
    }

    /// Does the same as [`find`](Self::find), without an allocation. `found` must be as long as there are fields, and
    /// contain only `None`.
    pub fn find_into<'j>(&self, json: Option<&'j [u8]>, found: &mut [Option<&'j str>]) -> Result<()> {
        assert_eq!(found.len(), self.paths.len(), "each field has its place");
        let Some(json) = json.filter(|_| !self.paths.is_empty()) else { return Ok(()) };
        let json = json.strip_prefix(b"\xef\xbb\xbf").unwrap_or(json);
        if scan::whole(json, |at| self.root.scan(json, at, 0, found)).is_none() {
            // A path says what is wrong with the text.
            found.fill(Some(UNSURE));
        }
        for (path, found) in
            self.paths.iter().zip(found).filter(|(_, found)| found.is_some_and(str::is_empty))
        {
            *found = path.one(json)?;
        }
        Ok(())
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

    #[inline(always)]
    fn named(&self, name: &[u8]) -> Option<&Self> {
        self.inner.iter().find(|(other, _)| is_equal(other.as_bytes(), name)).map(|(_, node)| node)
    }

    /// Takes a name in quotes, which may have escapes.
    #[cold]
    #[inline(never)]
    fn named_unusually(&self, quoted: &str) -> Option<&Self> {
        self.named(scan::unquoted(quoted).as_bytes())
    }

    /// Finds the fields in the value at a position, and returns its end. Returns `None` for invalid JSON.
    #[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
    fn scan<'j>(
        &self,
        json: &'j [u8],
        at: usize,
        level: usize,
        found: &mut [Option<&'j str>],
    ) -> Option<usize> {
        for field in &self.detours {
            found[*field].get_or_insert(UNSURE);
        }
        let end = match json.get(at)? {
            _ if self.inner.is_empty() => scan::value_end(json, at, level)?,
            b'{' => scan::object_end(json, at, |name, at| {
                let node = match name.is_plain {
                    true => self.named(json.get(name.place.start + 1..name.place.end - 1)?),
                    false => self.named_unusually(str::from_utf8(json.get(name.place)?).ok()?),
                };
                let Some(node) = node else { return scan::value_end(json, at, level + 1) };
                if !node.inner.is_empty() {
                    // The name may have occurred before.
                    node.doubt(true, found);
                } else if node.detours.is_empty() {
                    // This spares most fields a call.
                    return node.note(json, at..scan::value_end(json, at, level + 1)?, found);
                }
                node.scan(json, at, level + 1, found)
            })?,
            b'[' => {
                self.doubt(false, found);
                self.scan_array(json, at, level, found)?
            }
            _ => scan::value_end(json, at, level)?,
        };
        self.note(json, at..end, found)
    }

    /// Notes a value if a path ends here, and returns its end.
    #[inline(always)]
    fn note<'j>(&self, json: &'j [u8], place: Range<usize>, found: &mut [Option<&'j str>]) -> Option<usize> {
        if let Some(field) = self.field {
            found[field] = Some(str::from_utf8(json.get(place.clone())?).ok()?);
        }
        Some(place.end)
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

    /// Marks the fields inside this value that are found, or else those that are not.
    fn doubt(&self, is_found: bool, found: &mut [Option<&str>]) {
        for (_, node) in &self.inner {
            if let Some(field) = node.field.filter(|field| found[*field].is_some() == is_found) {
                found[field] = Some(UNSURE);
            }
            if !node.inner.is_empty() {
                node.doubt(is_found, found);
            }
        }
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
            ("a.b.c", Some(r#""x""#)),
            ("/d.e", Some("2.50")),
            ("/d.e/0", None),
            ("d.e", Some("2.50")),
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
        assert_eq!(fields.find(Some(document.as_bytes())).unwrap().iter().flatten().count(), 9);
        assert!(fields.find(None).unwrap().iter().all(Option::is_none));
        assert!(fields.find(Some(b"\xef\xbb\xbf7")).unwrap().iter().all(Option::is_none));
    }

    #[test]
    fn the_scan_finds_the_fields_that_each_path_finds() {
        for paths in [&["n", "é"][..], &["a.b.1.c", "a.b", "t.x", "1.n"], &["a", "a.c", "n.x", "0.1"]] {
            let mut fields = JsonFields::default();
            paths.iter().for_each(|path| drop(fields.add(path)));
            let mut scanned = 0;
            for json in crate::json::tests::near_json() {
                let expect: Result<Vec<_>> = fields.paths.iter().map(|path| Ok(path.one(&json)?)).collect();
                assert_eq!(fields.find(Some(&json)), expect, "{}", json.escape_ascii());
                scanned += usize::from(fields.root.scan(&json, 0, 0, &mut [None; 4]).is_some());
            }
            assert!(scanned > 100, "{paths:?}");
        }
    }

    #[test]
    fn the_scan_finds_the_fields_that_serde_json_finds() {
        use std::collections::BTreeMap;

        use serde_json::value::RawValue;

        fn inner<'j>(json: &'j str, step: &str) -> serde_json::Result<Option<&'j RawValue>> {
            Ok(match json.as_bytes()[0] {
                b'{' => serde_json::from_str::<BTreeMap<String, _>>(json)?.remove(step),
                b'[' => {
                    serde_json::from_str::<Vec<_>>(json)?.get(step.parse().unwrap_or(usize::MAX)).copied()
                }
                _ => None,
            })
        }
        let paths = ["n", "é", "a", "a.b", "a.b.1", "a.b.1.c", "a.c", "t.x", "1.n", "0.1"];
        let mut fields = JsonFields::default();
        for path in paths {
            fields.add_path(FieldPath::direct(path.split('.').map(str::to_owned).collect()).unwrap());
        }
        for text in crate::json::tests::near_json().iter().filter_map(|json| str::from_utf8(json).ok()) {
            let find = |path: &str| {
                let top: &RawValue = serde_json::from_str(text)?;
                let found = path
                    .split('.')
                    .try_fold(Some(top), |json, step| json.map_or(Ok(None), |json| inner(json.get(), step)));
                found.map(|found| found.map(RawValue::get))
            };
            let expect: serde_json::Result<Vec<_>> = paths.into_iter().map(find).collect();
            assert_eq!(fields.find(Some(text.as_bytes())).ok(), expect.ok(), "{text}");
        }
    }

    #[test]
    fn reading_and_changing_find_the_same_fields() {
        let mut texts = vec!["7".to_owned()];
        for _ in 0..4 {
            let forms = [r#"{"a":?}"#, r#"{"0":?}"#, r#"{"a.a":?}"#, r#"{"a/0":?}"#, "[?]", "[{},?]"];
            texts = texts.iter().flat_map(|text| forms.map(|form| form.replace('?', text))).collect();
        }
        for path in ["a", "a.a", "a.a.a", "a.0", "a.1.a", "a.0.a.a", "/a/0", "/a.a/a", "/a~10/a", "a/a"] {
            let mut fields = JsonFields::default();
            fields.add(path).unwrap();
            let mut count = 0;
            for text in texts.iter().filter(|text| text.starts_with('{')) {
                let mut changed = Vec::new();
                let note = |object: &mut crate::JsonObject<'_>, name: &str| {
                    changed.extend(object.get(name).map(str::to_owned));
                    Ok(())
                };
                crate::JsonObject::parse(text).unwrap().change_path(path, note).unwrap();
                let all = fields.paths[0].all(text.as_bytes()).unwrap();
                assert!(all.iter().all(|json| changed.iter().any(|other| other == json)), "{path} in {text}");
                assert_eq!(all.is_empty(), changed.is_empty(), "{path} in {text}");
                let found = fields.find(Some(text.as_bytes())).ok().map(|found| found[0]);
                assert_eq!(found, (all.len() < 2).then(|| all.first().copied()), "{path} in {text}");
                count += all.len();
            }
            assert!(count > 0, "{path}");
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
