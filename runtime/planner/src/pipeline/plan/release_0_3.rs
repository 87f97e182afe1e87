//! The built-in plugins up to release 0.3, which can't describe themselves. No other module knows a plugin by its name.
//!
//! The descriptions serve files that have no plan: those that were applied below cluster level 4, and those that are read
//! without their plugins.

use std::collections::BTreeSet;

use millstream_description::{
    Description, Ends, GroupField, Groups, Growth, Keys, Kind, Reads, Takes, Waits,
};
use serde_json::Value;

/// The settings at level 1 of the built-in plugins that have more of them now.
pub(in super::super) const OLD_SETTINGS: [(&str, &str); 6] = [
    ("aggregate", "by window grace late emit values"),
    ("csv-lines", "columns numbers separator decimal output key routes"),
    ("enrich", "table by as missing"),
    ("filter", "field header action equals not_equals in matches exists gt gte lt lte"),
    ("join", "topics within grace unmatched"),
    ("rekey", "by"),
];

/// Those whose components of this release need level 2.
pub const NEW_STATE: [&str; 2] = ["aggregate", "join"];
/// Those whose shuffles or imports brokers below level 3 lack.
pub const OF_LEVEL_3: [&str; 5] = ["dedupe", "jq", "parse", "s3", "throttle"];
/// Those whose components of this release need the shuffle of a plan.
pub const OF_LEVEL_4: [&str; 1] = ["access-log-errors"];
/// Those whose components of this release write state that those of 0.3 can't read.
pub const STATE_OF_LEVEL_4: [&str; 1] = ["join"];
/// Those whose components of this release import the queue, which brokers of 0.4 lack.
pub const OF_LEVEL_5: [&str; 2] = ["http-sink", "webhook"];
const DAY_MS: u64 = 86_400_000;
const KEEPING_TIME: &str = "access-log-errors aggregate csv-lines decode dedupe encode enrich filter join mask parse \
    pseudonymize rekey sample throttle validate";

/// `name` is empty for a plugin that is not built in.
pub fn description(name: &str, config: &Value) -> Description {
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
        takes: match name {
            "aggregate" if config["changes"] != "count" => Takes::Events,
            "postgres" if config["mode"] == "insert" => Takes::Changes,
            "postgres" if config["mode"] == "upsert" || has("key") => Takes::Rows,
            "postgres" => Takes::MarkedRows,
            _ => Takes::Any,
        },
        window_ms: Some(milliseconds("window"))
            .filter(|size| name == "aggregate" && !has("zone") && DAY_MS.checked_rem(*size) == Some(0)),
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
        state_is_optional: OF_LEVEL_4.contains(&name),
        has_state: is_gate || matches!(name, "aggregate" | "enrich" | "join"),
        ..for_warnings(name, config)
    }
}

/// Returns the fields that change no result.
fn for_warnings(name: &str, config: &Value) -> Description {
    let has = |key: &str| !config[key].is_null();
    Description {
        reads: match name {
            "validate" | "filter" if !has("field") => Reads::Bytes,
            "jq" if config["raw_input"] != true => Reads::Json,
            "aggregate" | "enrich" | "filter" | "join" | "mask" | "postgres" | "pseudonymize" | "rekey"
            | "s3" => Reads::Json,
            _ => Reads::Unknown,
        },
        encodes: name == "encode",
        sets_time: config["timestamp"] == "request" || config["start"].is_string(),
        ends: match name {
            "file-lines" | "files" if config["follow"] != true => Ends::Certainly,
            "generate" if has("count") => Ends::Certainly,
            _ => Ends::Unknown,
        },
        grows_with: has("window")
            .then_some(Growth::Windows)
            .or(has("within").then_some(Growth::RecentRecords)),
        state: matches!(name, "aggregate" | "dedupe" | "join" | "throttle").then(|| name.to_owned()),
        joins: name == "join",
        ..Description::default()
    }
}

/// For `jq`, returns whether its program needs a one-line array as one record, as sources sent it up to release 0.3.
///
/// Only such a program asks for large calls. Brokers of 0.4 would refuse a description with a field of its own for this.
pub(in super::super) fn needs_whole_arrays(name: &str, description: &Description) -> Option<bool> {
    (name == "jq").then_some(description.reads == Reads::Json && !description.is_slow)
}

/// True if the configuration of `jq` has a program that gives the same outputs for an array and for its split elements.
pub(in super::super) fn iterates_arrays(config: &Value) -> bool {
    config["program"].as_str().is_some_and(|program| program.trim_start().starts_with(".[]"))
}

/// Returns the option with which a source sends such an array in that way.
pub fn array_option(name: &str) -> Option<&'static str> {
    matches!(name, "file-lines" | "files").then_some("keep_array")
}

/// Returns the `grants: {subjects: …}` for which the name of a plugin is short. A description can't grant them.
pub(in super::super) fn subjects(
    name: &str,
    config: &Value,
    inputs: &[&String],
    outputs: &[&String],
) -> BTreeSet<String> {
    let topics = match name {
        "encode" => outputs,
        "decode" | "validate" => inputs,
        _ => return BTreeSet::new(),
    };
    let parts = [("subject", "value"), ("key_subject", "key")].into_iter();
    let subjects =
        parts.filter(|(_, end)| config[*end] != false).flat_map(|(key, end)| match config[key].as_str() {
            Some(subject) => vec![subject.to_owned()],
            None => topics.iter().map(|topic| format!("{topic}-{end}")).collect(),
        });
    subjects.collect()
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
