//! Finds the forms of a table's keys. Change data capture writes the key 7 as `{"id":7}`.
//!
//! Under the legacy rules, these are the only forms that a lookup finds. Otherwise they save a search in the host's index.

use std::borrow::Cow;

use millstream_sdk::state::Bytes;
use millstream_sdk::{Decimal, Result, json_members, json_text, prelude::State};

/// Most keys that are read to find the forms. Each leaves one more range to check.
const SAMPLES_MAX: usize = 16;

/// The form of a key that is JSON with one value.
#[derive(Debug)]
pub(crate) struct KeyForm {
    /// The texts before and behind the value, like `{"id": ` and `}`.
    pub(crate) before: String,
    behind: String,
    /// The name of the value's field.
    pub(crate) name: Option<String>,
    /// The value in the key that has shown this form.
    pub(crate) sample: String,
    has_decimals: bool,
}

impl KeyForm {
    /// Returns `None` for an object that does not have exactly one value.
    pub(crate) fn of(key: &str) -> Option<Self> {
        let mut value = key;
        let mut name = None;
        while value.starts_with('{') {
            (name, value) = match &Vec::from_iter(json_members(value).ok()?)[..] {
                [(name, only)] => (Some(name.to_string()), *only),
                [(first, _), (second, payload)] if first == "schema" && second == "payload" => {
                    (None, *payload)
                }
                _ => return None,
            };
        }
        let (before, behind) = key.rsplit_once(value)?;
        let has_decimals = value.contains('.') && Decimal::parse(value.trim_matches('"')).is_some();
        Some(Self { before: before.into(), behind: behind.into(), name, sample: value.into(), has_decimals })
    }

    /// Looks a key up in this form, without zeros behind a number. The caller has tried its plain text.
    pub(crate) fn get_unpadded(&self, table: &State<Bytes>, key: &FieldKey<'_>) -> Result<Option<Bytes>> {
        let Self { before, behind, sample, .. } = self;
        if before.is_empty() && !sample.starts_with('"') {
            return Ok(None);
        }
        key.spellings()
            .iter()
            .find_map(|json| table.get(format!("{before}{json}{behind}")).transpose())
            .transpose()
    }

    /// Does the same, and also finds a number with zeros.
    pub(crate) fn get(&self, table: &State<Bytes>, key: &FieldKey<'_>) -> Result<Option<Bytes>> {
        if let Some(value) = self.get_unpadded(table, key)? {
            return Ok(Some(value));
        }
        let Self { before, behind, .. } = self;
        let quote = if self.sample.starts_with('"') { "\"" } else { "" };
        // A number may have zeros behind its last digit.
        if !key.json.starts_with('"') && (self.has_decimals || key.json.contains('.')) {
            let point = if key.plain.contains('.') { "" } else { "." };
            let mut padded = format!("{before}{quote}{}{point}0", key.plain);
            while table.scan(padded.as_str())?.next().transpose()?.is_some() {
                if let Some(value) = table.get(format!("{padded}{quote}{behind}"))? {
                    return Ok(Some(value));
                }
                padded.push('0');
            }
        }
        Ok(None)
    }
}

/// The forms of a table's keys. Keys of one form are neighbours, so a new form shows as a key between the known ranges.
pub(crate) struct KeyForms {
    pub(crate) known: Vec<KeyForm>,
    /// The ranges that have had no key so far.
    gaps: Vec<[String; 2]>,
    samples: usize,
}

impl KeyForms {
    pub(crate) fn new() -> Self {
        // Objects, numbers and texts in quotes.
        let gaps = [["{", "{#"], ["-", ":"], ["\"", "#"]].map(|range| range.map(str::to_owned));
        Self { known: Vec::new(), gaps: gaps.into(), samples: 0 }
    }

    /// Adds the forms that are new in the table.
    pub(crate) fn update(&mut self, table: &State<Bytes>) -> Result<()> {
        let mut index = 0;
        while let Some([start, end]) = self.gaps.get(index).filter(|_| self.samples < SAMPLES_MAX) {
            let Some((key, _)) = table.range(start.as_str(), end.as_str())?.next().transpose()? else {
                index += 1;
                continue;
            };
            self.samples += 1;
            let [start, end] = self.gaps.remove(index);
            let Some(form) = str::from_utf8(&key).ok().and_then(KeyForm::of) else { continue };
            if !form.before.is_empty() {
                let rest = [[start, format!("{}\"", form.before)], [format!("{}{{", form.before), end]];
                self.gaps.extend(rest.into_iter().filter(|[start, end]| start < end));
            }
            // A field with another name identifies another kind of row.
            if form.name.is_none()
                || self.known.iter().all(|known| known.name.is_none() || known.name == form.name)
            {
                self.known.push(form);
            }
        }
        Ok(())
    }
}

/// The value of the field `by`.
#[derive(Debug)]
pub(crate) struct FieldKey<'a> {
    /// Text as it is, and a number in its shortest form, as builtin:rekey writes it.
    pub(crate) plain: Cow<'a, str>,
    pub(crate) json: &'a str,
}

impl<'a> FieldKey<'a> {
    /// Reads a value of a document that is valid JSON.
    pub(crate) fn new(json: &'a str) -> Result<Self> {
        let plain = match json_text(json)? {
            Some(text) => text,
            None => Decimal::parse(json).map_or(json.into(), |number| number.to_string().into()),
        };
        Ok(Self { plain, json })
    }

    /// Reads a record's own key, which can be any text.
    pub(crate) fn of_own_key(json: &'a str) -> Result<Self> {
        match json.starts_with('"') {
            true => Ok(Self { plain: serde_json::from_str(json)?, json }),
            false => Self::new(json),
        }
    }

    /// Returns the ways to write it in JSON. As in plain keys, 7 and "7" are the same.
    fn spellings(&self) -> Vec<String> {
        let quoted = serde_json::Value::from(&*self.plain).to_string();
        let escape = |unit| match u8::try_from(unit) {
            Ok(byte @ ..128) => char::from(byte).to_string(),
            _ => format!("\\u{unit:04x}"),
        };
        let escaped = (!quoted.is_ascii()).then(|| quoted.encode_utf16().map(escape).collect());
        let mut values = vec![self.json.to_owned(), quoted];
        values.extend(escaped.or_else(|| Decimal::parse(&self.plain).map(|_| self.plain.to_string())));
        values.sort_by_key(|value| *value != self.json);
        values.dedup();
        values
    }
}
