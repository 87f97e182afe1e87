//! Finds the fields of JSON objects that are columns.
//!
//! Most records have the fields of the one before, in the same order. Then the text between two values is only compared.

use std::ops::Range;

use millstream_sql_value::append;
use millstream_value::scan;
use millstream_value::search::is_equal;

/// The layout of an object with more text between its values is not kept.
const GAPS_BYTES_MAX: usize = 16 << 10;

pub(crate) struct Finder {
    /// The name of each column, and its place in the last value.
    columns: Vec<(Vec<u8>, Range<usize>)>,
    layout: Layout,
}

/// The fields of a value that may wrap its row.
#[derive(Default)]
pub(crate) struct Wrapping {
    pub(crate) has_op: bool,
    pub(crate) has_schema: bool,
    pub(crate) payload: Option<Range<usize>>,
    pub(crate) fields: usize,
}

/// An object that wraps no row, without its values.
#[derive(Default)]
struct Layout {
    /// The text before each value, and that behind the last one. Empty if no layout is known.
    gaps: Vec<u8>,
    /// For each value: the length of the text before it, and the index of its column.
    values: Vec<(usize, Option<usize>)>,
}

impl Finder {
    pub(crate) fn new<'n>(names: impl Iterator<Item = &'n str>) -> Self {
        Self { columns: names.map(|name| (name.into(), 0..0)).collect(), layout: Layout::default() }
    }

    /// Returns the place of each column in the last value. It is empty if the field is missing.
    pub(crate) fn places(&self) -> impl Iterator<Item = Range<usize>> {
        self.columns.iter().map(|(_, place)| place.clone())
    }

    /// Notes the places of the columns. Returns `None` unless the value is a JSON object.
    pub(crate) fn find(&mut self, json: &[u8]) -> Option<Wrapping> {
        if self.follow_layout(json) == Some(true) {
            return Some(Wrapping { fields: self.layout.values.len(), ..Wrapping::default() });
        }
        let found = self.search(json);
        let wraps = |found: &Wrapping| found.has_op || found.has_schema || found.payload.is_some();
        if found.as_ref().is_none_or(wraps) || self.layout.gaps.len() > GAPS_BYTES_MAX {
            self.layout.gaps.clear();
        }
        found
    }

    /// Returns true if the value has the known layout. The columns that it lacks have been missing since its search.
    #[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
    fn follow_layout(&mut self, json: &[u8]) -> Option<bool> {
        let mut gaps = Some(&self.layout.gaps[..]).filter(|gaps| !gaps.is_empty())?;
        let mut end = 0;
        for &(gap_bytes, column) in &self.layout.values {
            let start = end + gap_bytes;
            if !is_equal(gaps.split_off(..gap_bytes)?, json.get(end..start)?) {
                return None;
            }
            end = scan::value_end(json, start, 1)?;
            if let Some(column) = column {
                self.columns[column].1 = start..end;
            }
        }
        Some(is_equal(gaps, json.get(end..)?))
    }

    /// Reads the names of the fields, and notes the layout.
    #[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
    fn search(&mut self, json: &[u8]) -> Option<Wrapping> {
        let Self { columns, layout: Layout { gaps, values } } = self;
        columns.iter_mut().for_each(|(_, place)| *place = 0..0);
        gaps.clear();
        values.clear();
        let mut found = Wrapping::default();
        let start = scan::after_blanks(json, 0);
        if *json.get(start)? != b'{' {
            return None;
        }
        let mut gap_start = 0;
        let end = scan::object_end(json, start, |name, at| {
            let end = scan::value_end(json, at, 1)?;
            let unescaped;
            let name = if name.is_plain {
                json.get(name.place.start + 1..name.place.end - 1)?
            } else {
                unescaped = name.text(json)?;
                unescaped.as_bytes()
            };
            let column = columns.iter().position(|(wanted, _)| is_equal(wanted, name));
            if let Some(column) = column {
                columns[column].1 = at..end;
            }
            match name {
                b"op" => found.has_op = true,
                b"schema" => found.has_schema = true,
                b"payload" => found.payload = Some(at..end),
                _ => {}
            }
            found.fields += 1;
            if gaps.len() <= GAPS_BYTES_MAX {
                append(gaps, &json[gap_start..at]);
                values.push((at - gap_start, column));
            }
            gap_start = end;
            Some(end)
        })?;
        append(gaps, &json[gap_start..]);
        (scan::after_blanks(json, end) == json.len()).then_some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_before_has_no_effect_on_the_result() {
        let wide = format!(r#"{{"{}":1,"a":2}}"#, "n".repeat(GAPS_BYTES_MAX));
        let values = [
            r#"{"a":1,"b":"x"}"#,
            r#"{"a":[22,{"b":3}],"b":null}"#,
            r#"{"a": 1,"b":"x"}"#,
            r#"{"a":1,"b":"x"} "#,
            r#"{"a":1,"b":"x"}x"#,
            r#"{"a":1,"b":"x","a":2}"#,
            r#"{"a":1,"b":"x""#,
            r#"{"a":01,"b":"x"}"#,
            r#"{"a":,"b":"x"}"#,
            r#"{"\u0061":5}"#,
            r#"{"b":1}"#,
            r#"{"a":1,"op":"c"}"#,
            r#"{"schema":1,"payload":{"a":1}}"#,
            "{}",
            "7",
            "",
            &wide,
        ];
        let result = |finder: &mut Finder, json: &str| {
            let Wrapping { has_op, has_schema, payload, fields } = finder.find(json.as_bytes())?;
            Some((has_op, has_schema, payload, fields, Vec::from_iter(finder.places())))
        };
        let new = || Finder::new(["a", "b"].into_iter());
        assert_eq!(result(&mut new(), values[5]), Some((false, false, None, 3, vec![19..20, 11..14])));
        let mut finder = new();
        for json in values.iter().flat_map(|one| values.iter().flat_map(move |next| [one, next, one])) {
            assert_eq!(result(&mut finder, json), result(&mut new(), json), "{json}");
        }
    }
}
