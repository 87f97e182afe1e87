//! The pipeline's `config:`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use millstream_sdk::ConfigSchema;
use millstream_sdk::schema::{Either, OneOrMany};
use millstream_sdk::window::configured_time;
use serde::Deserialize;
use serde_json::Value;

use crate::waiting::Json;

/// The keys are described on the crate's page.
#[derive(Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The two topics, or {NAME: TOPIC, NAME: TOPIC} with names for the output.
    #[schema(Either<Vec<String>, BTreeMap<String, String>>)]
    topics: Value,
    /// The longest time between two records that belong together, like 10m.
    #[schema(String)]
    within: Value,
    /// How far records may be out of order; 0s by default.
    #[schema(Option<String>)]
    grace: Option<Value>,
    /// The names whose records are also written without a partner.
    #[schema(Option<OneOrMany<String>>)]
    unmatched: Option<Value>,
    /// "join", the default, "drop" or "reject": records that may have missed a partner.
    #[serde(default)]
    late: Late,
}

/// Decides what happens to a record that may have missed a partner.
#[derive(Clone, Copy, Debug, Default, Deserialize, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Late {
    /// It is joined with the partners that are left.
    #[default]
    Join,
    Drop,
    Reject,
}

/// A checked configuration.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) sides: [Side; 2],
    /// The longest time between two records that belong together.
    pub(crate) within_ms: i64,
    /// The time after which a record no longer waits for another one.
    pub(crate) wait_ms: i64,
    pub(crate) late: Late,
}

/// One of the two topics.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Side {
    pub(crate) topic: String,
    /// The name of its values in the output, as JSON.
    pub(crate) name: String,
    /// True if its records are also written without a partner.
    pub(crate) writes_unmatched: bool,
}

impl Config {
    pub(crate) fn check(&self) -> Result<Plan, String> {
        let [first, second] = topics(&self.topics)?;
        if first.1 == second.1 {
            return Err(format!("`topics` names {:?} twice: a join needs two topics", first.1));
        }
        let unmatched = self.unmatched.as_ref().map_or(Ok(Vec::new()), names)?;
        if let Some(unknown) = unmatched.iter().find(|name| **name != first.0 && **name != second.0) {
            let (first, second) = (&first.0, &second.0);
            return Err(format!("`unmatched` names {unknown:?}: use {first:?}, {second:?} or both"));
        }
        let side = |(name, topic): (String, String)| Side {
            topic,
            writes_unmatched: unmatched.contains(&name),
            name: Value::from(name).to_string(),
        };
        let within_ms = time("within", &self.within)?;
        let grace_ms = self.grace.as_ref().map_or(Ok(0), |grace| time("grace", grace))?;
        Ok(Plan {
            sides: [side(first), side(second)],
            within_ms,
            wait_ms: within_ms.saturating_add(grace_ms),
            late: self.late,
        })
    }
}

impl Plan {
    pub(crate) fn side_of(&self, topic: &str) -> Option<usize> {
        self.sides.iter().position(|side| side.topic == topic)
    }

    /// Returns the timestamps of the records that belong to one with the timestamp `at`.
    pub(crate) fn partner_times(&self, at: i64) -> RangeInclusive<i64> {
        at.saturating_sub(self.within_ms)..=at.saturating_add(self.within_ms)
    }

    /// Returns the first time at which a record no longer waits.
    pub(crate) fn end_of_wait(&self, at: i64) -> i64 {
        at.saturating_add(self.wait_ms).saturating_add(1)
    }

    /// Returns the value of an output. `side` is the topic of `value`, and `partner` is from the other one.
    pub(crate) fn output(&self, side: usize, value: &Json, partner: Option<&Json>) -> String {
        let (value, partner) = (value.text(), partner.map_or("null", Json::text));
        let [first, second] = if side == 0 { [value, partner] } else { [partner, value] };
        let [first_name, second_name] = self.sides.each_ref().map(|side| side.name.as_str());
        ["{", first_name, ":", first, ",", second_name, ":", second, "}"].concat()
    }
}

/// Reads two topics with their names in the output.
fn topics(value: &Value) -> Result<[(String, String); 2], String> {
    let topics: Option<Vec<(String, String)>> = match value {
        Value::Array(topics) => topics
            .iter()
            .map(|topic| topic.as_str().map(|topic| (topic.to_owned(), topic.to_owned())))
            .collect(),
        Value::Object(topics) => {
            topics.iter().map(|(name, topic)| Some((name.clone(), topic.as_str()?.to_owned()))).collect()
        }
        _ => None,
    };
    topics.and_then(|topics| topics.try_into().ok()).ok_or_else(|| {
        format!("`topics` is {value}: use two topics, like [orders, payments] or {{order: orders, payment: payments}}")
    })
}

/// Reads one name, or a list.
fn names(value: &Value) -> Result<Vec<String>, String> {
    let names = match value {
        Value::String(name) => Some(vec![name.clone()]),
        Value::Array(names) => names.iter().map(|name| name.as_str().map(str::to_owned)).collect(),
        _ => None,
    };
    names.ok_or_else(|| format!("`unmatched` is {value}: use names of `topics`, like [orders]"))
}

/// Reads a time in milliseconds.
fn time(name: &str, value: &Value) -> Result<i64, String> {
    Ok(i64::try_from(configured_time(name, value)?.as_millis()).unwrap_or(i64::MAX))
}
