//! The records of a case: the input, and the expected output.

use std::collections::BTreeMap;

use millstream_runtime::printable::printable;
use millstream_runtime::trial::TrialRecord;
use serde::Deserialize;
use serde_json::Value;

/// Bytes of a key, value or header that a problem shows.
const SHOWN_BYTES_MAX: usize = 4096;
/// Number of outputs without an expected one that are shown.
const UNEXPECTED_MAX: usize = 20;

/// An input record. A value that is not text is written as JSON.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Input {
    /// Replaces the other fields, which can't have any bytes.
    #[serde(skip)]
    sample: Option<TrialRecord>,
    #[serde(default)]
    key: Value,
    #[serde(default)]
    value: Value,
    #[serde(default)]
    headers: BTreeMap<String, Value>,
    #[serde(default)]
    timestamp: i64,
}

/// An expected output record. Fields that are missing are not compared.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Expected {
    #[serde(default, deserialize_with = "present")]
    key: Option<Value>,
    #[serde(default, deserialize_with = "present")]
    value: Option<Value>,
    headers: Option<BTreeMap<String, Value>>,
    timestamp: Option<i64>,
    topic: Option<String>,
    partition: Option<i32>,
}

/// Deserializes a field that is present, so that null is an expected value, too.
pub(in crate::cli) fn present<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}

/// An actual output record.
pub(super) struct Actual<'a> {
    pub(super) topic: &'a str,
    /// None if the partition is chosen from the key.
    pub(super) partition: Option<i32>,
    pub(super) record: &'a TrialRecord,
}

/// Compares the outputs, in their order, with the expected ones, and adds the differences to `problems`.
pub(super) fn compare_outputs(expected: &[Expected], actual: Vec<Actual<'_>>, problems: &mut Vec<String>) {
    if actual.len() != expected.len() {
        problems.push(format!("{} outputs instead of {}", actual.len(), expected.len()));
        let unexpected = actual.iter().skip(expected.len());
        let lines =
            unexpected.take(UNEXPECTED_MAX).map(|actual| format!("not expected: {}", shown(actual.record)));
        problems.extend(lines);
        let more = actual.len().saturating_sub(expected.len() + UNEXPECTED_MAX);
        if more > 0 {
            problems.push(format!("not expected: {more} more"));
        }
    }
    for (number, (expected, actual)) in expected.iter().zip(&actual).enumerate() {
        expected.compare(actual, |problem| problems.push(format!("output {number}: {problem}")));
    }
}

impl From<TrialRecord> for Input {
    fn from(record: TrialRecord) -> Self {
        Self { sample: Some(record), ..Self::default() }
    }
}

impl Input {
    pub(super) fn to_record(&self) -> TrialRecord {
        if let Some(record) = &self.sample {
            return record.clone();
        }
        let header = |(key, value): (&String, &Value)| (key.clone(), bytes(value));
        TrialRecord {
            timestamp: self.timestamp,
            key: bytes(&self.key),
            value: bytes(&self.value),
            headers: self.headers.iter().map(header).collect(),
        }
    }
}

/// Returns the bytes of a field: text as it is, none for null, and any other value as JSON.
pub(in crate::cli) fn bytes(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone().into_bytes()),
        value => Some(value.to_string().into_bytes()),
    }
}

impl Expected {
    fn compare(&self, actual: &Actual<'_>, mut differs: impl FnMut(String)) {
        let Actual { topic, partition, record } = actual;
        for (what, expected, found) in
            [("key", &self.key, &record.key), ("value", &self.value, &record.value)]
        {
            if let Some(expected) = expected
                && !is_same(expected, found.as_deref())
            {
                differs(format!("{what} is {}", difference(found.as_deref(), bytes(expected).as_deref())));
            }
        }
        if let Some(expected) = &self.headers {
            let found: BTreeMap<&str, Option<&[u8]>> =
                record.headers.iter().map(|(key, value)| (key.as_str(), value.as_deref())).collect();
            let same = expected.len() == found.len()
                && expected
                    .iter()
                    .all(|(key, value)| found.get(key.as_str()).is_some_and(|found| is_same(value, *found)));
            if !same {
                let found: Vec<_> =
                    found.iter().map(|(key, value)| format!("{key}={}", text(*value))).collect();
                differs(format!("headers are {}", found.join(", ")));
            }
        }
        if let Some(expected) = self.timestamp.filter(|expected| *expected != record.timestamp) {
            differs(format!("timestamp is {}, not {expected}", record.timestamp));
        }
        if let Some(expected) = self.topic.as_ref().filter(|expected| expected.as_str() != *topic) {
            differs(format!("topic is {topic:?}, not {expected:?}"));
        }
        if let Some(expected) = self.partition.filter(|expected| Some(*expected) != *partition) {
            differs(format!("partition is {partition:?}, not {expected}"));
        }
    }
}

/// Compares a field with its expected value. JSON is compared as JSON, so the order of keys does not matter.
pub(in crate::cli) fn is_same(expected: &Value, found: Option<&[u8]>) -> bool {
    match (expected, found) {
        (Value::Null, found) => found.is_none(),
        (_, None) => false,
        (Value::String(text), Some(found)) => text.as_bytes() == found,
        (expected, Some(found)) => comparable(found).is_some_and(|found| found == as_comparable(expected)),
    }
}

/// Parses JSON for a comparison, in which `2.0` equals `2`.
pub(in crate::cli) fn comparable(json: &[u8]) -> Option<Value> {
    fn make_whole(value: &mut Value) {
        match value {
            Value::Number(number) => {
                if let Some(whole) = number
                    .as_f64()
                    .filter(|_| number.is_f64())
                    .and_then(|float| float.to_string().parse::<i64>().ok())
                {
                    *value = whole.into();
                }
            }
            Value::Array(items) => items.iter_mut().for_each(make_whole),
            Value::Object(fields) => fields.values_mut().for_each(make_whole),
            Value::Null | Value::Bool(_) | Value::String(_) => {}
        }
    }
    let mut value = serde_json::from_slice(json).ok()?;
    make_whole(&mut value);
    Some(value)
}

/// Prepares an expected value for a comparison. It passes the JSON parser as a record does, because that parser rounds the
/// last digit of a long number in another way than the YAML parser.
pub(in crate::cli) fn as_comparable(expected: &Value) -> Value {
    comparable(expected.to_string().as_bytes()).unwrap_or_else(|| expected.clone())
}

/// Describes two values that differ. Long ones are shown from their first difference on.
pub(super) fn difference(found: Option<&[u8]>, expected: Option<&[u8]>) -> String {
    if let (Some(found), Some(expected)) = (found, expected)
        && found.len().max(expected.len()) > SHOWN_BYTES_MAX
    {
        let same = found.iter().zip(expected).take_while(|(found, expected)| found == expected).count();
        let (found, expected) = (text(Some(&found[same..])), text(Some(&expected[same..])));
        return format!("{found} from byte {same} on, not {expected}");
    }
    format!("{}, not {}", text(found), text(expected))
}

/// Returns a field as it is shown: null, or the beginning of its text in quotes.
pub(super) fn text(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "null".to_owned() };
    let (shown, rest) = bytes.split_at(bytes.len().min(SHOWN_BYTES_MAX));
    let shown = format!("{:?}", String::from_utf8_lossy(shown));
    if rest.is_empty() { shown } else { format!("{shown} and {} more bytes", rest.len()) }
}

/// Returns an output as one line. The value has no quotes, so that JSON stays readable.
pub(super) fn output_line(topic: &str, record: &TrialRecord) -> String {
    let key = record.key.as_deref().map(|key| format!(" key={}", text(Some(key)))).unwrap_or_default();
    let headers: Vec<_> =
        record.headers.iter().map(|(name, value)| format!(" {name}={}", text(value.as_deref()))).collect();
    let value = record.value.as_deref().map_or("null".into(), String::from_utf8_lossy);
    printable(&format!("{topic}{key}{}: {value}", headers.concat()), SHOWN_BYTES_MAX)
}

fn shown(record: &TrialRecord) -> String {
    format!("key {}, value {}", text(record.key.as_deref()), text(record.value.as_deref()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(expected: &[&str], found: &[String]) -> Vec<String> {
        let record =
            |value: &String| TrialRecord { value: Some(value.clone().into()), ..TrialRecord::default() };
        let records: Vec<TrialRecord> = found.iter().map(record).collect();
        let actual = records.iter().map(|record| Actual { topic: "output", partition: None, record });
        let expected = expected.iter().map(|value| Expected {
            key: None,
            value: Some(Value::from(*value)),
            headers: None,
            timestamp: None,
            topic: None,
            partition: None,
        });
        let mut problems = Vec::new();
        compare_outputs(&expected.collect::<Vec<_>>(), actual.collect(), &mut problems);
        problems
    }

    #[test]
    fn a_long_value_is_shown_from_its_first_difference_on() {
        let same = "x".repeat(SHOWN_BYTES_MAX);
        let found = problems(&[&format!("{same}a")], &[format!("{same}b{same}")]);
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("output 0: value is \"bxx"), "{found:?}");
        assert!(found[0].ends_with("x\" and 1 more bytes from byte 4096 on, not \"a\""), "{found:?}");
    }

    #[test]
    fn only_the_first_unexpected_outputs_are_shown() {
        let found = problems(&["a"], &vec!["a".to_owned(); UNEXPECTED_MAX + 4]);
        assert_eq!(found[0], "24 outputs instead of 1");
        assert_eq!(found[1], "not expected: key null, value \"a\"");
        assert_eq!((found.len(), found[21].as_str()), (22, "not expected: 3 more"));
    }
}
