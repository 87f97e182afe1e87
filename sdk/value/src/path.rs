//! The path of a field, and the values to which it leads.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::de::IgnoredAny;

use crate::scan::{self, mistake};
use crate::ways::{Ways, unescape};

/// Most names in a path.
const STEPS_MAX: usize = 32;
/// The longest path. It is read again for each element of an array, and the host has no limit of CPU time for that.
const BYTES_MAX: usize = 1024;

/// The path of a field in JSON: names with dots between them, or a JSON Pointer (RFC 6901).
///
/// | path | leads to |
/// | --- | --- |
/// | `user.name`, `/user/name` | the field `name` of the object `user` |
/// | `items.0.sku` | the field `sku` of the first element of the array `items` |
/// | `items.sku` | the field `sku` of each element |
/// | `http.status` | also a field whose name has that dot |
///
/// The first two are *direct*: each name is one step. A direct field counts before all others.
///
/// ```
/// # use millstream_value::FieldPath;
/// let order = br#"{"items": [{"sku": 7}, {"sku": 8}]}"#;
/// assert_eq!(FieldPath::new("items.sku")?.all(order)?, ["7", "8"]);
/// assert_eq!(FieldPath::new("items.1.sku")?.one(order)?, Some("8"));
/// # Ok::<(), String>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldPath {
    steps: Vec<String>,
    /// The path as it is written. `None` if only the direct field counts.
    text: Option<String>,
}

fn with_remedy((message, remedy): (String, String)) -> String {
    format!("{message}: {remedy}")
}

impl FieldPath {
    /// Reads a path.
    pub fn new(path: &str) -> Result<Self, String> {
        Self::parse(path).map_err(with_remedy)
    }

    /// Like [`Self::new`], for the host, which shows the message and the remedy of an error separately.
    #[doc(hidden)]
    pub fn parse(path: &str) -> Result<Self, (String, String)> {
        if path.len() > BYTES_MAX {
            let message = format!("the path of a field has {} bytes", path.len());
            return Err((message, format!("use up to {BYTES_MAX}")));
        }
        let steps: Vec<_> = match path.strip_prefix('/') {
            Some(pointer) => pointer.split('/').map(unescape).collect(),
            None => path.split('.').map(str::to_owned).collect(),
        };
        if !path.starts_with('/') && steps.iter().any(String::is_empty) {
            let remedy = "use names with dots between them, like user.name";
            return Err((format!("{path:?} is not a field"), remedy.to_owned()));
        }
        Ok(Self { text: Some(path.to_owned()), ..Self::of_steps(steps)? })
    }

    /// Returns a path that leads only to the direct field with these names.
    pub fn direct(steps: Vec<String>) -> Result<Self, String> {
        Self::of_steps(steps).map_err(with_remedy)
    }

    fn of_steps(steps: Vec<String>) -> Result<Self, (String, String)> {
        if !(1..=STEPS_MAX).contains(&steps.len()) {
            return Err((format!("a field has {} names", steps.len()), format!("use up to {STEPS_MAX}")));
        }
        Ok(Self { steps, text: None })
    }

    /// Returns the names of the direct field.
    #[must_use]
    pub fn steps(&self) -> &[String] {
        &self.steps
    }

    /// Returns for each step the other names through which the path can lead.
    #[must_use]
    pub fn detours(&self) -> Vec<Vec<String>> {
        let Some(text) = &self.text else { return vec![Vec::new(); self.steps.len()] };
        Ways::of(text, |top| {
            let mut ways = top.clone();
            let others = |step: &String| {
                let names = ways.names().filter(|name| name != step).map(str::to_owned).collect();
                ways = ways.in_field(step);
                names
            };
            self.steps.iter().map(others).collect()
        })
    }

    /// Returns the JSON of each field as it is written. If a name occurs twice in an object, the last one counts. A byte
    /// order mark before the JSON is ignored. A value that is not JSON is an error.
    pub fn all<'j>(&self, json: &'j [u8]) -> Result<Vec<&'j str>, String> {
        let json = json.strip_prefix(b"\xef\xbb\xbf").unwrap_or(json);
        let mut direct = None;
        let place = scan::whole(json, |at| find_direct::<false>(json, at, 0, &self.steps, &mut direct));
        let start = place.ok_or_else(|| mistake(json))?.start;
        let mut found = Vec::from_iter(direct);
        if let (None, Some(text), b'{') = (direct, &self.text, json[start]) {
            Ways::of(text, |ways| find_all(json, start, ways, &mut found)).ok_or_else(|| mistake(json))?;
        }
        Ok(found)
    }

    /// Returns the direct field of valid JSON, however deeply that is nested. This is for sources, which pass records on.
    #[must_use]
    pub fn direct_field<'j>(&self, json: &'j [u8]) -> Option<&'j str> {
        let mut found = None;
        scan::whole(json, |at| find_direct::<true>(json, at, 0, &self.steps, &mut found))?;
        found
    }

    /// Does the same as [`all`](Self::all) for a reader that needs one value. Several are an error.
    pub fn one<'j>(&self, json: &'j [u8]) -> Result<Option<&'j str>, String> {
        match self.all(json)?[..] {
            [] => Ok(None),
            [one] => Ok(Some(one)),
            ref several => Err(format!(
                "the field {} has {} values, and one is needed: name an element by its number, as in items.0.sku, or \
                 make a record of each element first",
                self.text.as_deref().unwrap_or_default(),
                several.len()
            )),
        }
    }
}

/// Checks the value at a position, and returns its end.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
fn find_direct<'j, const IS_ANY_DEPTH: bool>(
    json: &'j [u8],
    at: usize,
    level: usize,
    steps: &[String],
    found: &mut Option<&'j str>,
) -> Option<usize> {
    let Some((step, rest)) = steps.split_first() else {
        let end = value_end::<IS_ANY_DEPTH>(json, at, level)?;
        *found = Some(str::from_utf8(&json[at..end]).ok()?);
        return Some(end);
    };
    *found = None;
    let mut inner = |is_step, at| match is_step {
        true => find_direct::<IS_ANY_DEPTH>(json, at, level + 1, rest, found),
        false => value_end::<IS_ANY_DEPTH>(json, at, level + 1),
    };
    let mut indexes = 0_usize..;
    match json.get(at)? {
        b'{' => scan::object_end(json, at, |name, at| inner(name.text(json)? == *step, at)),
        b'[' => scan::array_end(json, at, |at| inner(step.parse().ok() == indexes.next(), at)),
        _ => value_end::<IS_ANY_DEPTH>(json, at, level),
    }
}

#[inline(always)]
fn value_end<const IS_ANY_DEPTH: bool>(json: &[u8], at: usize, level: usize) -> Option<usize> {
    match scan::value_end(json, at, level) {
        // serde_json skips a value without recursion.
        None if IS_ANY_DEPTH => {
            let mut values = serde_json::Deserializer::from_slice(json.get(at..)?).into_iter::<IgnoredAny>();
            values.next()?.ok().map(|_| at + values.byte_offset())
        }
        end => end,
    }
}

/// Appends the fields inside the checked value at a position, and returns its end.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
fn find_all<'j>(json: &'j [u8], at: usize, ways: &Ways<'_>, found: &mut Vec<&'j str>) -> Option<usize> {
    let inner = |at, is_field, ways: Ways<'_>, found: &mut Vec<&'j str>| {
        let end = find_all(json, at, &ways, found)?;
        if is_field {
            found.push(str::from_utf8(&json[at..end]).ok()?);
        }
        Some(end)
    };
    match json.get(at).filter(|_| !ways.is_empty()) {
        Some(b'{') => {
            let mut by_name: BTreeMap<Cow<'_, str>, _> = BTreeMap::new();
            let end = scan::object_end(json, at, |name, at| {
                let name = name.text(json)?;
                let mut fields = Vec::new();
                let end =
                    inner(at, ways.last_names().any(|last| last == name), ways.in_field(&name), &mut fields);
                if !fields.is_empty() || by_name.contains_key(&name) {
                    by_name.insert(name, fields);
                }
                end
            });
            // The longest name comes first.
            found.extend(by_name.into_values().rev().flatten());
            end
        }
        Some(b'[') => {
            let mut indexes = 0_usize..;
            scan::array_end(json, at, |at| {
                let index = indexes.next()?;
                let inside = matches!(json.get(at)?, b'{' | b'[').then(|| ways.in_element(index));
                inner(at, ways.ends_at(index), inside.unwrap_or_default(), found)
            })
        }
        _ => scan::value_end(json, at, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_leads_through_arrays_and_names_with_dots() {
        for (path, json, expect) in [
            ("a.b", r#"{"a.b":1}"#, "1"),
            ("a.b", r#"{"a.b":1,"a":{"b":null}}"#, "null"),
            ("/a.b", r#"{"a.b":1,"a":{"b":2}}"#, "1"),
            ("a.b.c", r#"{"a":{"b.c":1,"b.c":2}}"#, "2"),
            ("a.b", r#"{"a":[{"b":1},2,[{"b":3}]]}"#, "1 3"),
            ("a.b", r#"{"a":[{"b":1}],"a":2}"#, ""),
            ("a.b.1", r#"{"a":[{"b":[1,2]},{"b":[3,4]}]}"#, "2 4"),
            ("a.2", r#"{"a":[[1,2,3]]}"#, ""),
            ("a.2024", r#"{"a":[{"2024":1}]}"#, "1"),
            ("a/b", r#"{"\u0061":{"b":1}}"#, "1"),
            ("/a~1b/c", r#"{"a/b":[{"c":1}]}"#, "1"),
            ("a", r#"[{"a":1}]"#, ""),
            ("0.a", "\u{feff} [{\"a\":1}]", "1"),
        ] {
            assert_eq!(
                FieldPath::new(path).unwrap().all(json.as_bytes()).unwrap().join(" "),
                expect,
                "{path} in {json}"
            );
        }
    }

    #[test]
    fn a_path_beyond_the_limit_is_refused() {
        assert!(FieldPath::new(&"a".repeat(BYTES_MAX)).is_ok());
        assert!(FieldPath::new(&"a".repeat(BYTES_MAX + 1)).unwrap_err().contains("1025 bytes"));
    }

    #[test]
    fn a_reader_of_one_value_does_not_choose_among_several() {
        let reason = FieldPath::new("a.b").unwrap().one(br#"{"a":[{"b":1},{"b":1}]}"#).unwrap_err();
        assert!(reason.starts_with("the field a.b has 2 values"), "{reason}");
    }
}
