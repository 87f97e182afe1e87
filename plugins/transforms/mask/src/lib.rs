//! Masks fields of records whose value is a JSON object, for a view or a topic that others may read.
//!
//! ```yaml
//! config:
//!   hide: [Source]                    # the value becomes ***
//!   remove: [EventID]                 # the field is removed
//!   round: {Latitude: 0, Longitude: 0}    # numbers are rounded to this number of decimal places
//! ```
//!
//! `user.email` is the field `email` of the object `user`. All other fields keep their bytes and their order. Fields that
//! don't exist are not added. A record whose value is null is unchanged. A record is rejected if its value is not a JSON
//! object, or if a field to be rounded is not a number.
//!
//! In a captured change, a column of `after` is also masked in `before`. A column of its key stops the plugin.

use std::collections::BTreeMap;

use change_fields::{Field, KeyCopies, UNCHANGED, has_inner_row};
use millstream_sdk::description::{Description, Keys, Reads};
use millstream_sdk::prelude::*;
use millstream_sdk::{Decimal, Expected, JsonObject, Number, json_number};
use serde::Deserialize;

/// The pipeline's `config:`.
#[derive(Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// Fields whose value becomes ***.
    #[serde(default)]
    hide: Vec<String>,
    /// Fields that are left out.
    #[serde(default)]
    remove: Vec<String>,
    /// Numbers, and the decimal places that each keeps, from 0 to 15, like {price: 0}.
    #[serde(default)]
    round: BTreeMap<String, u32>,
    /// The handling of the keys of all records. Without it, a key that shows one of the fields stops a stage, and a
    /// view leaves it out.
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
}

struct Mask {
    /// In the order in which they are changed.
    fields: Vec<(Field, Change, Expected, KeyCopies)>,
    record_key: Option<RecordKey>,
}

#[derive(Clone, Copy)]
enum Change {
    Hide,
    Remove,
    Round(u32),
}

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    let keys = if config.record_key == Some(RecordKey::Remove) { Keys::Changed } else { Keys::Kept };
    Ok(Description {
        keys,
        keeps_records: true,
        keeps_time: true,
        reads: Reads::Json,
        ..Description::default()
    })
}

#[transform]
impl Transform for Mask {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let Config { hide, remove, round, record_key, only_before } = config;
        if hide.is_empty() && remove.is_empty() && round.is_empty() {
            return Err(Error::stop("nothing is masked: name fields in `hide`, `remove` or `round`"));
        }
        if let Some((name, places)) = round.iter().find(|(_, places)| **places > 15) {
            return Err(Error::stop(format!(
                "`round` keeps {places} decimal places of {name:?}: use at most 15"
            )));
        }
        let named: Vec<_> = hide.iter().chain(&remove).chain(round.keys()).cloned().collect();
        let hide = hide.into_iter().map(|path| (path, Change::Hide));
        let remove = remove.into_iter().map(|path| (path, Change::Remove));
        let round = round.into_iter().map(|(path, places)| (path, Change::Round(places)));
        let field = |(path, change): (String, Change)| {
            (Field::new(&path, &named, only_before), change, Expected::field(&path), KeyCopies::default())
        };
        let mut fields: Vec<_> = hide.chain(remove).chain(round).map(field).collect();
        // Columns come first, because an envelope is not recognised once its `op` is removed.
        fields.sort_by_key(|(field, ..)| !field.is_column());
        Ok(Self { fields, record_key })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        let mut object = record.value().map(|_| record.json_object()).transpose()?;
        let key = record.key().filter(|_| self.record_key.is_none());
        // The lossy conversion is slower, even for valid text.
        let key =
            key.map(|key| str::from_utf8(key).map_or_else(|_| String::from_utf8_lossy(key), Into::into));
        if key.as_ref().is_some_and(|key| key.trim_ascii_end().ends_with('}'))
            && let Some(column) =
                self.fields.iter().find_map(|(field, ..)| field.in_key(&record, object.as_ref()))
        {
            return Err(Error::stop(format!(
                "the column {column:?} is a part of the row's key: it would stay readable there, and masked rows could not \
                 be told apart. Use builtin:pseudonymize, which also replaces it in the key"
            )));
        }
        if let Some(object) = &mut object
            && let Err(error) = self.change(&record, key.as_deref(), object)
        {
            // The tombstone of a rejected row has its key, too.
            for (field, .., copies) in self.fields.iter_mut().filter(|(.., copies)| copies.has_copy()) {
                copies.must_remove(&record, &field.path, Some(object), "remove or keep")?;
            }
            return Err(error);
        }
        let mut removes_key = self.record_key == Some(RecordKey::Remove);
        for (field, .., copies) in self.fields.iter_mut().filter(|_| key.is_some()) {
            removes_key |= copies.must_remove(&record, &field.path, object.as_ref(), "remove or keep")?;
        }
        let mut output = out.record(&record);
        if record.headers().len() > 0 {
            // The guessed header line of a CSV file may be a row of data.
            output = output.remove_header(millstream_csv::HEADER);
        }
        if removes_key {
            output = output.null_key();
        }
        match &object {
            Some(object) => output.value(object).emit(),
            None => output.emit(),
        }
    }
}

impl Mask {
    /// Masks all fields, and looks for their values in `key`.
    fn change(&mut self, record: &Record<'_>, key: Option<&str>, object: &mut JsonObject<'_>) -> Result<()> {
        let is_change = has_inner_row(object);
        self.fields.iter_mut().for_each(|(.., copies)| copies.clear());
        self.fields.iter().try_for_each(|(field, ..)| field.check_reach(record, object, is_change))?;
        for (field, change, expected, copies) in &mut self.fields {
            let mut is_found = false;
            let changed = object.change_path(&field.path, |object, name| {
                is_found = true;
                let json = object.get(name).unwrap_or_default();
                if let Some(key) = key {
                    copies.note(key, &field.path, json);
                }
                change.apply(json == UNCHANGED, object, name)
            });
            expected.note(is_found);
            changed?;
            if let Some(twin) = field.twin(object) {
                object.change_path(twin, |object, name| {
                    change.apply(object.get(name) == Some(UNCHANGED), object, name)
                })?;
            }
        }
        Ok(())
    }
}

impl Change {
    fn apply(self, is_unchanged: bool, object: &mut JsonObject<'_>, name: &str) -> Result<()> {
        match self {
            Self::Remove => {
                object.remove(name);
                Ok(())
            }
            // It is set, because an earlier field with the same name may have a real value.
            _ if is_unchanged => object.set_json(name, UNCHANGED),
            Self::Hide => object.set_json(name, r#""***""#),
            Self::Round(places) => round(object, name, places),
        }
    }
}

fn round(object: &mut JsonObject<'_>, name: &str, places: u32) -> Result<()> {
    let Some(json) = object.get(name).filter(|json| *json != "null") else { return Ok(()) };
    let number = Number::parse(json)
        .map(Decimal::from)
        .or_else(|| Number::parse(&json_number(json)?).map(Decimal::from));
    let number = number.ok_or_else(|| Error::reject(format!("{name} is not a number")))?;
    let rounded = number.rounded(places);
    let mut text = rounded.to_string();
    // Readers may distinguish whole numbers from others by the point.
    if places > 0 && !text.contains(['.', 'e']) {
        text.push_str(".0");
    }
    if rounded == number {
        json.clone_into(&mut text);
    } else if json.starts_with('"') {
        text = format!("\"{text}\"");
    }
    object.set_json(name, &text)
}

#[cfg(test)]
mod tests {
    use millstream_sdk::testing::{Harness, Input};

    use super::Mask;

    #[test]
    fn fields_are_hidden_removed_and_rounded() {
        let config = r#"{"hide": ["a", "absent"], "remove": ["b"], "round": {"c": 1, "d": 0}}"#;
        let mut harness = Harness::<Mask>::new(config).unwrap();
        let inputs = [
            Input::value(r#"{"a": 1, "b": 2, "c": -3.14159, "d": 2.5, "e": "stays"}"#),
            Input::value(r#"{"c": null}"#),
            Input::null(),
            Input::value("[]"),
            Input::value(r#"{"c": "north"}"#),
        ];
        let outcome = harness.run(inputs).unwrap();
        let texts: Vec<_> = outcome.outputs.iter().map(|output| output.value.as_deref()).collect();
        let expected =
            [r#"{"a": "***", "c": -3.1, "d": 3, "e": "stays"}"#, r#"{"c": null}"#].map(str::as_bytes);
        assert_eq!(texts, [Some(expected[0]), Some(expected[1]), None]);
        assert_eq!(outcome.rejected.len(), 2);
        assert_eq!(outcome.rejected[1].reason, "c is not a number");
        assert_eq!(harness.missing(), [r#"the field "absent""#]);
    }

    /// Regression: long ids ended in other digits, and fields changed their order, because the whole value was parsed
    /// with floating point numbers and written again. So all fields that are not masked are copied.
    #[test]
    fn other_fields_stay_byte_for_byte() {
        let masked = |config: &str, value: &str| {
            let outcome = Harness::<Mask>::new(config).unwrap().run([Input::value(value)]).unwrap();
            assert_eq!(outcome.rejected, []);
            outcome.outputs[0].text()
        };
        let order = r#"{"id":653247040368672768123,"total":0.1234567890123456789,"max":1E400,"card":"4111"}"#;
        let hidden = order.replace("4111", "***");
        assert_eq!(masked(r#"{"hide": ["card"]}"#, order), hidden);
        assert_eq!(masked(r#"{"hide": ["card"], "round": {"id": 0, "max": 2}}"#, order), hidden);
        let rounded = order.replace("0.1234567890123456789", "0.12");
        assert_eq!(masked(r#"{"round": {"total": 2}}"#, order), rounded);
        assert_eq!(masked(r#"{"round": {"a": 1}}"#, r#"{"a":52.11,"a":2.96}"#), r#"{"a":3.0,"a":3.0}"#);
    }

    /// Symptom: records of some programs were "not the JSON it should be". Cause: a byte order mark before the object.
    #[test]
    fn a_byte_order_mark_is_no_part_of_the_object() {
        let mut harness = Harness::<Mask>::new(r#"{"hide": ["a"]}"#).unwrap();
        assert_eq!(harness.run(["\u{feff}{\"a\": 1}"]).unwrap().outputs[0].text(), r#"{"a": "***"}"#);
    }

    /// Symptom: with `hide: [user.email]`, the address stayed visible. Cause: only the object's own fields had names here,
    /// while `filter` also takes paths.
    #[test]
    fn a_path_leads_to_a_field_of_an_inner_object() {
        let order = r#"{"id": 1, "user": {"email": "eve", "born": 1999}, "items": [{"price": 2.5}, {"price": 3.49}]}"#;
        let config = r#"{"hide": ["user.email"], "remove": ["/user/born"], "round": {"items.price": 0}}"#;
        let outcome = Harness::<Mask>::new(config).unwrap().run([Input::value(order)]).unwrap();
        assert_eq!(
            outcome.outputs[0].text(),
            r#"{"id": 1, "user": {"email": "***"}, "items": [{"price": 3}, {"price": 3}]}"#
        );
    }

    #[test]
    fn elements_are_masked_by_their_numbers_and_numbers_keep_their_quotes() {
        let config = r#"{"hide": ["cards.0.n"], "remove": ["tags.0", "tags.1"], "round": {"a": 1}}"#;
        let order = r#"{"cards": [{"n": 1}, {"n": 2}], "tags": [3, 4, 5], "a": "12.55"}"#;
        let outcome = Harness::<Mask>::new(config).unwrap().run([order]).unwrap();
        assert_eq!(
            outcome.outputs[0].text(),
            r#"{"cards": [{"n": "***"}, {"n": 2}], "tags": [null, null, 5], "a": "12.6"}"#
        );
    }

    #[test]
    fn the_placeholder_of_an_unchanged_value_stays() {
        let mut harness =
            Harness::<Mask>::new(r#"{"hide": ["a"], "round": {"b": 0}, "remove": ["c"]}"#).unwrap();
        let fill = |text: &str| text.replace('?', super::UNCHANGED);
        let outcome = harness.run([Input::value(fill(r#"{"a":"eve","a":?,"b":?,"c":?}"#))]).unwrap();
        assert_eq!(outcome.outputs[0].text(), fill(r#"{"a":?,"a":?,"b":?}"#));
    }

    #[test]
    fn no_copy_of_a_column_stays_in_a_change() {
        let run = |input: Input| {
            let config = r#"{"hide": ["after.email", "phone"]}"#;
            Harness::<Mask>::new(config).unwrap().run([input]).map(|outcome| outcome.outputs[0].text())
        };
        let change = r#"{"before":{"email":"al"},"after":{"email":"al"},"source":{},"op":"u"}"#;
        assert_eq!(run(Input::value(change).key(r#"{"id":1}"#)).unwrap(), change.replace("al", "***"));
        let other = r#"{"before":{"email":"al"}}"#;
        assert_eq!(run(Input::value(other).key(r#"{"email":"al"}"#)).unwrap(), other);
        for in_key in [
            Input::value(change).key(r#"{"email":"al"}"#),
            Input::null().key(r#"{"email":"al"}"#),
            Input::value(r#"{"phone":1}"#).key(r#"{"phone":1}"#).header("cdc.op", "c"),
        ] {
            assert!(run(in_key).unwrap_err().reason().contains("builtin:pseudonymize"));
        }
    }

    #[test]
    fn no_copy_of_a_column_stays_in_a_change_that_kafka_connect_has_wrapped() {
        let run = |input: Input| {
            let config = r#"{"hide": ["payload.after.email"]}"#;
            Harness::<Mask>::new(config).unwrap().run([input]).map(|outcome| outcome.outputs[0].text())
        };
        let wrap = |json: &str| format!(r#"{{"schema":{{}},"payload":{json}}}"#);
        let change = wrap(r#"{"before":{"email":"eve"},"after":{"email":"eve"},"source":{},"op":"u"}"#);
        let masked = run(Input::value(change.clone()).key(wrap(r#"{"id":1}"#)));
        assert_eq!(masked.unwrap(), change.replace("eve", "***"));
        let key = r#"{"email":"eve"}"#;
        for in_key in [
            Input::value(change.clone()).key(key),
            Input::value(change).key(wrap(key)),
            Input::value(wrap("null")).key(wrap(key)),
            Input::null().key(wrap(key)),
        ] {
            assert!(run(in_key).unwrap_err().reason().contains("builtin:pseudonymize"));
        }
    }

    #[test]
    fn a_path_in_before_leaves_the_new_row_alone_on_request() {
        let mut harness = Harness::<Mask>::new(r#"{"remove": ["before.id"], "only_before": true}"#).unwrap();
        let change = r#"{"before":{"id":1},"after":{"id":1},"source":{},"op":"u"}"#;
        let outcome = harness.run([Input::value(change).key(r#"{"id":1}"#)]).unwrap();
        assert_eq!(outcome.outputs[0].text(), r#"{"before":{},"after":{"id":1},"source":{},"op":"u"}"#);
    }

    #[test]
    fn a_path_only_in_before_stops_the_plugin_behind_a_join() {
        let value =
            r#"{"a":{"before":{"m":1},"after":{"m":2},"op":"u"},"b":{"before":{"m":3},"after":{"m":4}}}"#;
        let run = |hide: &str| Harness::<Mask>::new(&format!(r#"{{"hide": {hide}}}"#)).unwrap().run([value]);
        assert!(run(r#"["a.before.m"]"#).unwrap_err().reason().contains("a.after.m"));
        assert!(run(r#"["/a/before/m"]"#).unwrap_err().reason().contains("/a/after/m"));
        for hide in [
            r#"["a.before.m", "/a/after/m"]"#,
            r#"["a.before.m", "a.after"]"#,
            r#"["a.before.m"], "only_before": true"#,
            r#"["b.before.m"]"#,
        ] {
            assert_eq!(run(hide).unwrap().outputs.len(), 1, "{hide}");
        }
    }

    #[test]
    fn the_old_value_is_masked_in_an_envelope_behind_a_join() {
        let value =
            r#"{"a":{"before":{"m":1},"after":{"m":2},"op":"u"},"b":{"before":{"m":3},"after":{"m":4}}}"#;
        let expected = r#"{"a":{"before":{},"after":{}},"b":{"before":{"m":3},"after":{}}}"#;
        for path in ["a.after.m", "/a/after/m"] {
            let config = format!(r#"{{"remove": ["a.op", "{path}", "b.after.m"]}}"#);
            assert_eq!(
                Harness::<Mask>::new(&config).unwrap().run([value]).unwrap().outputs[0].text(),
                expected
            );
        }
    }

    #[test]
    fn a_path_that_misses_a_column_of_a_change_stops_the_plugin() {
        let change = r#"{"before":{"m":"eve"},"after":{"m":"eve"},"source":{},"op":"u"}"#;
        let wrapped = format!(r#"{{"schema":{{}},"payload":{change}}}"#);
        let run = |paths: &str, value: &str| {
            Harness::<Mask>::new(&format!(r#"{{"remove": [{paths}]}}"#)).unwrap().run([value])
        };
        for (path, value) in [(r#""before.m""#, change), (r#""m""#, change), (r#""/after/m""#, &wrapped)] {
            assert!(run(path, value).unwrap_err().reason().contains("after.m"), "{path}");
        }
        for paths in [r#""m", "after.m""#, r#""op", "source", "after.m""#, r#""before.m", "/after/m""#] {
            assert!(!run(paths, change).unwrap().outputs[0].text().contains("eve"), "{paths}");
        }
    }

    #[test]
    fn a_key_shows_a_masked_value_only_on_request() {
        let mask = |more: &str| Harness::<Mask>::new(&format!(r#"{{"hide": ["m", "m_id"]{more}}}"#)).unwrap();
        for (key, json) in [
            ("eve", r#""eve""#),
            ("1234567", "1234567"),
            ("7", r#"0,"m_id":7"#),
            ("user:eve@example.com", r#""eve@example.com""#),
            (r#"["eve",1]"#, r#""eve""#),
            (r#"{"m":1}"#, "1"),
            ("eve@example.com", r#"{"to":"eve@example.com"}"#),
        ] {
            let inputs = || [Input::value(format!(r#"{{"m":{json}}}"#)).key(key), Input::null().key(key)];
            let keys = |mut mask: Harness<Mask>| -> Vec<_> {
                mask.run(inputs()).unwrap().outputs.into_iter().map(|output| output.key).collect()
            };
            assert!(mask("").run(inputs()).unwrap_err().reason().contains("`record_key`"), "{key}");
            assert_eq!(keys(mask(r#", "record_key": "remove""#)), [None, None]);
            assert_eq!(keys(mask(r#", "record_key": "keep""#)), vec![Some(key.as_bytes().to_vec()); 2]);
        }
    }

    #[test]
    fn a_key_that_equals_a_masked_value_by_chance_stays() {
        for value in [r#"{"id":7,"boss_id":7}"#, r#"{"age":7}"#] {
            let mut harness = Harness::<Mask>::new(r#"{"hide": ["age", "boss_id"]}"#).unwrap();
            let outcome = harness.run([Input::value(value).key("7")]).unwrap();
            assert_eq!(outcome.outputs[0].key, Some(b"7".to_vec()));
        }
    }

    #[test]
    fn a_mask_that_hides_nothing_is_refused() {
        for config in ["{}", r#"{"round": {"a": 16}}"#, r#"{"hidden": ["a"]}"#] {
            assert!(Harness::<Mask>::new(config).is_err(), "{config}");
        }
    }

    #[test]
    fn the_header_line_of_a_csv_file_is_removed() {
        let input = Input::value(r#"{"a": "Bo"}"#).header("line", "1");
        let inputs = [input.clone().header("csv-header", "Al,Rome"), input];
        let outputs = Harness::<Mask>::new(r#"{"hide": ["a"]}"#).unwrap().run(inputs).unwrap().outputs;
        assert_eq!(outputs[0].headers, outputs[1].headers);
    }
}
