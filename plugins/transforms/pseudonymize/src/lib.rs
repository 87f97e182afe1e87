//! Replaces fields of records whose value is a JSON object by pseudonyms. Equal values get equal pseudonyms, and only
//! the owner of the key can find out the value. Use it for a view that others may read and join, or for a topic that
//! leaves your organization.
//!
//! ```yaml
//! plugins:
//!   pseudonymize:
//!     file: builtin:pseudonymize
//!     grants: {secrets: [pseudonyms]}     # the key: at least 16 bytes, for example from `openssl rand -hex 32`
//! # in the stage or view that uses the plugin
//! config:
//!   fields: [user, email]
//! ```
//!
//! A pseudonym is the first half of an HMAC-SHA-256 (RFC 2104), in 32 hexadecimal digits. Its input is the field's
//! name as configured, a zero byte, and the value as compact JSON. `user.email` is the field `email` of the object `user`.
//! Other fields keep their bytes and their order. Fields that don't exist or are null stay so. A record whose value is
//! null is unchanged. One whose value is not a JSON object is rejected.
//!
//! In a captured change, a column of `after` gets the same pseudonym in `before` and in the key, also in a tombstone.

mod compact;

use change_fields::{Field, KeyCopies, UNCHANGED, has_inner_row};
use hmac::{Hmac, KeyInit, Mac};
use millstream_sdk::description::{Description, Keys, Reads};
use millstream_sdk::prelude::*;
use millstream_sdk::{Expected, JsonObject};
use serde::Deserialize;
use sha2::Sha256;

const KEY_BYTES_MIN: usize = 16;
const PSEUDONYM_BYTES: usize = 16;

/// The pipeline's `config:`.
#[derive(Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The fields to replace.
    fields: Vec<String>,
    /// The name of the granted secret that is the key. The secret has 16 bytes or more. Default: `pseudonyms`.
    #[serde(default = "key_name")]
    key: String,
    /// `replace` gives each key, also that of a tombstone, the pseudonym of its bytes as the field `$key`. Without the
    /// option, a key that shows one of the fields stops a stage, and a view leaves it out.
    record_key: Option<RecordKey>,
    /// True lets a path in `before` leave the same column of `after` readable. Default: `false`.
    #[serde(default)]
    only_before: bool,
}

/// The handling of the keys of all records.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, ConfigSchema)]
#[serde(rename_all = "lowercase")]
enum RecordKey {
    Keep,
    Remove,
    Replace,
}

fn key_name() -> String {
    "pseudonyms".to_owned()
}

struct Pseudonymize {
    fields: Vec<(Expected, Field, KeyCopies)>,
    pseudonyms: Pseudonyms,
    record_key: Option<RecordKey>,
}

struct Pseudonyms(Hmac<Sha256>);

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    let keys = if config.record_key == Some(RecordKey::Remove) { Keys::Changed } else { Keys::Converted };
    Ok(Description {
        keys,
        keeps_records: true,
        keeps_time: true,
        reads: Reads::Json,
        ..Description::default()
    })
}

#[transform]
impl Transform for Pseudonymize {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let Config { fields, key, record_key, only_before } = config;
        if fields.is_empty() {
            return Err(Error::stop("`fields` names none"));
        }
        let secret = millstream_sdk::secret(&key)?;
        if secret.len() < KEY_BYTES_MIN {
            return Err(Error::stop(format!("the key {key:?} is shorter than {KEY_BYTES_MIN} bytes")));
        }
        let mac = Hmac::new_from_slice(&secret).map_err(|error| Error::stop(error.to_string()))?;
        let fields = fields
            .iter()
            .map(|path| (Expected::field(path), Field::new(path, &fields, only_before), KeyCopies::default()))
            .collect();
        Ok(Self { fields, pseudonyms: Pseudonyms(mac), record_key })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        // The guessed header line of a CSV file may be a row of data.
        let mut output = out.record(&record).remove_header(millstream_csv::HEADER);
        let mut value = record.value().map(|_| record.json_object()).transpose()?;
        let mut key = None;
        let mut made = 0;
        let compared = record.key().filter(|_| self.record_key.is_none()).map(String::from_utf8_lossy);
        if let Some(value) = &mut value {
            let is_change = has_inner_row(value);
            self.fields.iter().try_for_each(|(_, field, _)| field.check_reach(&record, value, is_change))?;
        }
        for (expected, field, copies) in &mut self.fields {
            copies.clear();
            let in_key = field.in_key(&record, value.as_ref());
            let label = if in_key.is_some() { field.common_path() } else { &field.path };
            if let Some(path) = in_key.filter(|_| label == field.path) {
                key = key.or_else(|| change_fields::key(&record));
                key.as_mut()
                    .map(|key| self.pseudonyms.replace(key, path, label, |_| made += 1))
                    .transpose()?;
            }
            let Some(value) = &mut value else { continue };
            expected.note(self.pseudonyms.replace(value, &field.path, label, |json| {
                made += 1;
                if let Some(key) = &compared {
                    copies.note(key, &field.path, json);
                }
            })?);
            if let Some(twin) = field.twin(value) {
                self.pseudonyms.replace(value, twin, label, |_| made += 1)?;
            }
        }
        metrics::counter("pseudonyms", made)?;
        let mut removes_key = self.record_key == Some(RecordKey::Remove);
        for (_, field, copies) in self.fields.iter_mut().filter(|_| compared.is_some() && key.is_none()) {
            removes_key |=
                copies.must_remove(&record, &field.path, value.as_ref(), "replace, remove or keep")?;
        }
        if removes_key {
            output = output.null_key();
        } else if let Some(key) = record.key().filter(|_| self.record_key == Some(RecordKey::Replace)) {
            output = output.key(self.pseudonyms.pseudonym("$key", key));
        } else if let Some(key) = &key {
            output = output.key(key);
        }
        match &value {
            Some(value) => output.value(value).emit(),
            None => output.emit(),
        }
    }
}

impl Pseudonyms {
    /// Replaces the fields at a path by their pseudonyms under `label`, and passes their JSON to `note`.
    /// Returns true if there is a field.
    fn replace(
        &self,
        object: &mut JsonObject<'_>,
        path: &str,
        label: &str,
        mut note: impl FnMut(&str),
    ) -> Result<bool> {
        let mut is_found = false;
        object.change_path(path, |object, name| {
            is_found = true;
            let Some(json) = object.get(name).filter(|json| *json != "null") else { return Ok(()) };
            if json == UNCHANGED {
                // It is set, because an earlier field with the same name may have a real value.
                return object.set_json(name, UNCHANGED);
            }
            let pseudonym = self.pseudonym(label, compact::json(json)?.as_bytes());
            note(json);
            object.set(name, &pseudonym)
        })?;
        Ok(is_found)
    }

    fn pseudonym(&self, field: &str, value: &[u8]) -> String {
        let mut mac = self.0.clone();
        mac.update(field.as_bytes());
        mac.update(&[0]);
        mac.update(value);
        let bytes = mac.finalize().into_bytes();
        hex::encode(&bytes[..PSEUDONYM_BYTES])
    }
}

#[cfg(test)]
mod tests {
    use millstream_sdk::testing::{Harness, Input};

    use super::Pseudonymize;

    const KEY: (&str, &str) = ("pseudonyms", "0123456789abcdef");

    #[test]
    fn a_field_that_no_record_has_is_reported() {
        let mut harness =
            Harness::<Pseudonymize>::with_secrets(r#"{"fields": ["a", "emial"]}"#, [KEY]).unwrap();
        harness.run([r#"{"email": "eve"}"#, r#"{"a": null}"#]).unwrap();
        assert_eq!(harness.missing(), [r#"the field "emial""#]);
    }

    #[test]
    fn equal_values_get_equal_pseudonyms_that_depend_on_the_key_and_the_field() {
        let pseudonyms = |key: &str, fields: &str, record: &str| {
            let config = format!(r#"{{"fields": {fields}}}"#);
            let mut harness = Harness::<Pseudonymize>::with_secrets(&config, [(KEY.0, key)]).unwrap();
            let outcome = harness.run([Input::value(record)]).unwrap();
            let value = outcome.outputs[0].json();
            (value, harness.counter("pseudonyms"))
        };
        let record = r#"{"a": "eve", "b": "eve", "c": null, "d": 7}"#;
        let (first, count) = pseudonyms(KEY.1, r#"["a", "b", "c", "absent"]"#, record);
        assert_eq!(count, 2);
        // openssl: printf 'a\0"eve"' | openssl dgst -sha256 -hmac 0123456789abcdef
        assert_eq!(first["a"], "7b5693144b864c204b54533739f77b11");
        assert!(first["a"] != first["b"] && first["c"].is_null() && first["d"] == 7);
        assert_eq!(pseudonyms(KEY.1, r#"["a"]"#, record).0["a"], first["a"]);
        assert_ne!(pseudonyms("another key, long enough", r#"["a"]"#, record).0["a"], first["a"]);
    }

    /// Regression: two customers had the same pseudonym, because their long ids were parsed as floating point numbers,
    /// which were equal.
    #[test]
    fn long_numbers_get_different_pseudonyms_and_other_fields_stay() {
        let mut harness = Harness::<Pseudonymize>::with_secrets(r#"{"fields": ["id"]}"#, [KEY]).unwrap();
        let ids = ["653247040368672768123", "653247040368672768124", "[653247040368672768123]", "1E400"];
        let record = |id| Input::value(format!(r#"{{"z":1E400, "id": {id}, "a":1.10}}"#));
        let outcome = harness.run(ids.map(record)).unwrap();
        let mut pseudonyms: Vec<_> = outcome.outputs.iter().map(|output| output.text()).collect();
        assert!(pseudonyms.iter().all(|text| text.starts_with(r#"{"z":1E400, "id": ""#)), "{pseudonyms:?}");
        assert!(pseudonyms.iter().all(|text| text.ends_with(r#"", "a":1.10}"#)), "{pseudonyms:?}");
        pseudonyms.sort();
        pseudonyms.dedup();
        assert_eq!(pseudonyms.len(), ids.len());
    }

    #[test]
    fn a_value_that_is_no_object_is_rejected_and_a_tombstone_is_kept() {
        let mut harness = Harness::<Pseudonymize>::with_secrets(r#"{"fields": ["a"]}"#, [KEY]).unwrap();
        let outcome = harness.run([Input::null(), Input::value("[]"), Input::value("eve")]).unwrap();
        assert_eq!((outcome.outputs.len(), outcome.rejected.len()), (1, 2));
    }

    /// Regression: with `fields: [user.email]`, the address stayed visible.
    #[test]
    fn a_path_leads_to_a_field_of_an_inner_object() {
        let mut harness = Harness::<Pseudonymize>::with_secrets(r#"{"fields": ["u.m"]}"#, [KEY]).unwrap();
        let outcome = harness.run([r#"{"u": {"m": "eve"}}"#, r#"{"u": {"m": null}}"#]).unwrap();
        let values: Vec<_> = outcome.outputs.iter().map(|output| output.json()).collect();
        assert_eq!(values[0]["u"]["m"].as_str().map(str::len), Some(32));
        assert!(values[1]["u"]["m"].is_null());
        assert_eq!(harness.counter("pseudonyms"), 1);
    }

    #[test]
    fn the_placeholder_of_an_unchanged_value_stays() {
        let mut harness = Harness::<Pseudonymize>::with_secrets(r#"{"fields": ["a"]}"#, [KEY]).unwrap();
        let fill = |text: &str| text.replace('?', super::UNCHANGED);
        let outcome = harness.run([Input::value(fill(r#"{"a":"eve","a":?}"#))]).unwrap();
        assert_eq!(outcome.outputs[0].text(), fill(r#"{"a":?,"a":?}"#));
    }

    #[test]
    fn a_column_has_one_pseudonym_in_all_parts_of_a_change() {
        let key = r#"{"m":"eve"}"#;
        let change = r#"{"before":{"m":"eve"},"after":{"m":"eve"},"source":{},"op":"u"}"#;
        for config in [r#"{"fields": ["after.m"]}"#, r#"{"fields": ["before.m", "after.m"]}"#] {
            let mut harness = Harness::<Pseudonymize>::with_secrets(config, [KEY]).unwrap();
            let outputs =
                harness.run([Input::value(change).key(key), Input::null().key(key)]).unwrap().outputs;
            let pseudonym = outputs[0].json()["after"]["m"].as_str().unwrap().to_owned();
            assert_eq!((pseudonym.len(), outputs[0].text()), (32, change.replace("eve", &pseudonym)));
            let key = Some(key.replace("eve", &pseudonym).into_bytes());
            assert_eq!((&outputs[0].key, &outputs[1].key, &outputs[1].value), (&key, &key, &None));
        }
    }

    #[test]
    fn a_key_with_the_value_of_a_field_is_replaced_or_stops_the_plugin() {
        let run = |config| {
            let inputs = [
                Input::value(r#"{"a":"eve"}"#).key("eve"),
                Input::null().key("eve"),
                Input::null().key("al"),
            ];
            Harness::<Pseudonymize>::with_secrets(config, [KEY]).unwrap().run(inputs)
        };
        assert!(run(r#"{"fields": ["a"]}"#).unwrap_err().reason().contains("`record_key`"));
        let outputs = run(r#"{"fields": ["a"], "record_key": "replace"}"#).unwrap().outputs;
        assert_eq!(outputs[0].key.as_ref().map(Vec::len), Some(32));
        assert!(outputs[0].key == outputs[1].key && outputs[1].key != outputs[2].key);
    }

    #[test]
    fn a_missing_or_short_key_is_refused() {
        let new = |config: &str, key: (&str, &str)| {
            Harness::<Pseudonymize>::with_secrets(config, [key]).map(drop).unwrap_err().reason().to_owned()
        };
        let config = r#"{"fields": ["a"]}"#;
        assert!(new(config, ("other", KEY.1)).contains("no secret"));
        assert!(new(config, (KEY.0, "short")).contains("shorter"));
        assert!(new(r#"{"fields": []}"#, KEY).contains("names none"));
    }

    #[test]
    fn the_header_line_of_a_csv_file_is_removed() {
        let input = Input::value(r#"{"a": "Bo"}"#).header("line", "1");
        let inputs = [input.clone().header("csv-header", "Al,Rome"), input];
        let outputs = Harness::<Pseudonymize>::with_secrets(r#"{"fields": ["a"]}"#, [KEY])
            .unwrap()
            .run(inputs)
            .unwrap()
            .outputs;
        assert_eq!(outputs[0].headers, outputs[1].headers);
    }
}
