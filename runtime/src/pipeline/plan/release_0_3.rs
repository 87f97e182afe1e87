//! Describes the built-in plugins of release 0.3, which can't do that themselves. It serves files that have no plan: those
//! that were applied below cluster level 4, and those that are read without their plugins.

use millstream_description::{Description, GroupField, Groups, Keys, Kind, Takes, Waits};
use serde_json::Value;

const KEEPING_TIME: &str = "access-log-errors aggregate csv-lines decode dedupe encode enrich filter join mask parse \
    pseudonymize rekey sample throttle validate";

/// `name` is empty for a plugin that is not built in.
pub(in super::super) fn description(name: &str, config: &Value) -> Description {
    let has = |key: &str| !config[key].is_null();
    let is_gate = matches!(name, "dedupe" | "throttle");
    let milliseconds = |key: &str| {
        let time = config[key].as_str().and_then(|time| millstream_units::duration(time).ok());
        time.map_or(0, |time| time.as_millis().try_into().unwrap_or(u64::MAX))
    };
    let mut values = config["values"].as_object().into_iter().flat_map(|values| values.values());
    let has_members =
        name == "aggregate" && values.any(|of| !of["distinct"].is_null() || !of["top"].is_null());
    let has_own_topics =
        config["tables"][1].is_null() || config["topic"].as_str().is_some_and(|of| of.contains("{table}"));
    Description {
        groups: groups(name, &config["by"]),
        keys: match name {
            "rekey" => Keys::Hashed,
            "access-log-parser" => Keys::Changed,
            "csv-lines" | "parse" if has("key") => Keys::Changed,
            "jq" if config["program"].as_str().is_some_and(|program| program.contains("emit")) => {
                Keys::Changed
            }
            _ => Keys::Kept,
        },
        takes: if name == "aggregate" && config["changes"] != "count" { Takes::Events } else { Takes::Any },
        writes: match name {
            "aggregate" if !has("window") => Some(Kind::Table),
            "aggregate" if config["emit"] == "change" => Some(Kind::Updates),
            "aggregate" | "join" => Some(Kind::Events),
            "postgres-changes" if has_own_topics => Some(Kind::Table),
            "postgres-changes" => Some(Kind::Updates),
            _ => None,
        },
        marks_changes: name == "postgres-changes",
        keeps_records: matches!(name, "decode" | "encode" | "mask" | "pseudonymize" | "validate"),
        keeps_values: name == "filter",
        keeps_time: KEEPING_TIME.split(' ').any(|keeping| keeping == name),
        waits: match name {
            "" | "access-log-errors" | "aggregate" | "join" => Waits::ForTime,
            _ if has("grace") => Waits::ForTime,
            _ if is_gate => Waits::ForOrder,
            _ => Waits::Never,
        },
        delay_ms: match name {
            "join" => milliseconds("within").saturating_add(milliseconds("grace")),
            "aggregate" | "dedupe" | "throttle" => milliseconds("grace"),
            _ => 0,
        },
        looks_up: config["table"].as_str().filter(|_| name == "enrich").map(str::to_owned),
        decodes: name == "decode",
        reads_csv: name == "csv-lines",
        is_slow: is_gate || has_members || matches!(name, "jq" | "parse"),
        writes_once: matches!(name, "postgres" | "s3"),
        has_state: is_gate || matches!(name, "aggregate" | "enrich" | "join"),
        ..Description::default()
    }
}

/// The plugins report entries of `by` that are no fields.
fn groups(name: &str, by: &Value) -> Option<Groups> {
    let entries = by.as_array().map_or(std::slice::from_ref(by), Vec::as_slice).iter();
    Some(match name {
        "aggregate" if !by.is_null() => Groups::Fields(
            entries.filter_map(|entry| serde_json::from_value::<GroupField>(entry.clone()).ok()).collect(),
        ),
        "aggregate" | "join" => Groups::Key,
        "dedupe" if by.is_null() => Groups::Equal(vec!["$key".to_owned()]),
        "dedupe" | "throttle" => {
            Groups::Equal(entries.filter_map(Value::as_str).map(str::to_owned).collect())
        }
        _ => return None,
    })
}
