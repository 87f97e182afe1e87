//! Compares the records of a topic or a plugin with the expected ones, and describes the differences.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use millstream_base::gather::Gather as _;
use serde_json::Value;

use super::records::{Actual, Binary, Record};
use super::values::{as_comparable, bytes, comparable, difference, is_same};
use super::yaml;

/// The most records that are shown for a topic, the most fields for a record, and the most characters of each.
const RECORDS_SHOWN_MAX: usize = 10;
const FIELDS_SHOWN_MAX: usize = 5;
const CHARACTERS_SHOWN_MAX: usize = 400;

/// Pairs as many actual records as possible with expected ones that they fit. Returns the index of the expected record for
/// each actual one. Equal records are paired in their order.
pub(in crate::cli) fn pair(expected: &[Record], actual: &[Actual]) -> Vec<Option<usize>> {
    let canonical =
        |value: &[u8]| comparable(value).map_or_else(|| value.to_vec(), |json| json.to_string().into());
    let mut by_value: HashMap<Option<Vec<u8>>, Vec<usize>> = HashMap::new();
    for (at, output) in actual.iter().enumerate() {
        by_value.entry(output.record.value.as_deref().map(canonical)).or_default().push(at);
    }
    let all: Vec<usize> = (0..actual.len()).collect();
    let candidates = |of: usize| match expected[of].value.as_ref().map(bytes) {
        Some(value) => by_value.get(&value.as_deref().map(canonical)).map_or(&[][..], Vec::as_slice),
        None => &all,
    };
    let fits = |of: usize, at: usize| differences(&expected[of], &actual[at]).is_empty();
    let (mut owners, mut unpaired) = (vec![None::<usize>; actual.len()], Vec::new());
    // The number of paired records at the beginning of each list of candidates. Many equal records would be slow without it.
    let mut taken = HashMap::new();
    for of in 0..expected.len() {
        let list = candidates(of);
        let taken: &mut usize = taken.entry((list.first(), list.len())).or_default();
        *taken += list[*taken..].iter().take_while(|at| owners[**at].is_some()).count();
        match list[*taken..].iter().find(|at| owners[**at].is_none() && fits(of, **at)) {
            Some(at) => owners[*at] = Some(of),
            None => unpaired.push(of),
        }
    }
    // An expected record with few fields may have taken the only record that fits another one. It then moves on.
    let mut reached: Vec<Option<(usize, Option<usize>)>> = vec![None; actual.len()];
    for first in unpaired {
        let (mut queue, mut free) = (VecDeque::from([(first, None)]), None);
        while let Some((of, held)) = queue.pop_front().filter(|_| free.is_none()) {
            for &at in candidates(of) {
                if reached[at].is_none() && fits(of, at) {
                    reached[at] = Some((of, held));
                    free = free.or(owners[at].is_none().then_some(at));
                    queue.extend(owners[at].map(|owner| (owner, Some(at))));
                }
            }
        }
        let is_found = free.is_some();
        while let Some((at, (of, held))) = free.and_then(|at| Some((at, reached[at]?))) {
            (owners[at], free) = (Some(of), held);
        }
        if is_found {
            reached.fill(None);
        }
    }
    owners
}

/// Describes how the actual records differ; none if they don't. `label` returns the words that name the record with an
/// index. A missing record has its index among the expected ones.
pub(in crate::cli) fn describe(
    expected: &[Record],
    actual: &[Actual],
    owners: &[Option<usize>],
    any_order: bool,
    label: fn(usize) -> String,
) -> Option<String> {
    let paired: BTreeSet<usize> = owners.iter().flatten().copied().collect();
    let missing: Vec<usize> = (0..expected.len()).filter(|of| !paired.contains(of)).collect();
    let mut surplus: VecDeque<usize> = (0..actual.len()).filter(|at| owners[*at].is_none()).collect();
    let found = |at: usize| cut(yaml::actual(&actual[at], expected));
    let labelled = |at: usize| format!("{}{}", label(at), found(at));
    if missing.is_empty() && surplus.is_empty() {
        let is_swapped =
            |at: &usize| actual[at - 1].is_ordered_with(&actual[*at]) && owners[at - 1] > owners[*at];
        let at = (1..actual.len()).find(is_swapped).filter(|_| !any_order)?;
        return Some(format!(
            "the records have another order; if that does not matter, add `any_order: true`\n  found       {}\n  before      {}",
            labelled(at - 1),
            labelled(at)
        ));
    }
    let mut lines = vec![match actual.len() == expected.len() {
        true => format!("{} of {} record(s) differ", missing.len(), expected.len()),
        false => format!("{} record(s) instead of {}", actual.len(), expected.len()),
    }];
    for &of in missing.iter().take(RECORDS_SHOWN_MAX) {
        let record = &expected[of];
        let nearest =
            (0..surplus.len().min(100)).min_by_key(|at| differences(record, &actual[surplus[*at]]).len());
        match nearest.and_then(|at| surplus.remove(at)) {
            Some(at) => {
                lines.push(format!(
                    "  expected    {}\n  found       {}",
                    cut(yaml::expected(record)),
                    found(at)
                ));
                let fields = differences(record, &actual[at]).into_iter().take(FIELDS_SHOWN_MAX);
                lines.extend(fields.map(|difference| format!("                {}{difference}", label(at))));
            }
            None => lines.push(format!("  missing     {}{}", label(of), cut(yaml::expected(record)))),
        }
    }
    let room = RECORDS_SHOWN_MAX.saturating_sub(missing.len());
    lines.extend(surplus.iter().take(room).map(|at| format!("  unexpected  {}", labelled(*at))));
    let more = missing.len().saturating_sub(RECORDS_SHOWN_MAX).max(surplus.len().saturating_sub(room));
    lines.extend((more > 0).then(|| format!("  and {more} more")));
    Some(lines.join("\n"))
}

/// Describes each field in which a record is not the expected one.
fn differences(expected: &Record, output: &Actual) -> Vec<String> {
    let (record, mut found) = (&output.record, Vec::new());
    for (name, value, binary, actual) in [
        ("key", &expected.key, &expected.key_base64, record.key.as_deref()),
        ("value", &expected.value, &expected.value_base64, record.value.as_deref()),
    ] {
        if let Some(value) = value {
            compare_field(name, value, actual, &mut found);
        }
        if binary.as_ref().is_some_and(|Binary(bytes)| actual != Some(bytes)) {
            found.push(format!("{name} has other bytes"));
        }
    }
    if let Some(fields) = &expected.fields {
        let (fields, json) =
            (as_comparable(&fields.clone().into()), record.value.as_deref().and_then(comparable));
        compare_json("value", Some(&fields), json.as_ref(), true, &mut found);
    }
    if let Some(headers) = &expected.headers {
        let actual: BTreeMap<_, _> =
            record.headers.iter().map(|(key, value)| (key, value.as_deref())).gather();
        for (key, value) in headers {
            match actual.get(key) {
                Some(actual) => compare_field(&format!("header {key}"), value, *actual, &mut found),
                None => found.push(format!("header {key} is missing")),
            }
        }
        let surplus = actual.keys().filter(|key| !headers.contains_key(**key) && !output.is_of_host(key));
        found.extend(surplus.map(|key| format!("header {key} is not expected")));
    }
    if let Some(ms) = expected.timestamp.map(|time| time.ms).filter(|ms| *ms != record.timestamp) {
        found.push(format!("timestamp is {}, not {}", yaml::time(record.timestamp), yaml::time(ms)));
    }
    if let Some((topic, actual)) = expected.topic.as_ref().zip(output.topic.as_ref())
        && topic != actual
    {
        found.push(format!("topic is {actual}, not {topic}"));
    }
    if let Some(partition) = expected.partition.filter(|partition| Some(*partition) != output.partition) {
        let actual =
            output.partition.map_or_else(|| "that of the key".to_owned(), |actual| actual.to_string());
        found.push(format!("partition is {actual}, not {partition}"));
    }
    match (&expected.error, expected.error.as_ref().and_then(|_| yaml::error_of(record))) {
        (Some(_), None) => found.push("it is not a dead letter".to_owned()),
        (Some(part), Some(reason)) if !reason.contains(part) => {
            found.push(format!("error does not contain {part:?}"))
        }
        _ => {}
    }
    found
}

fn compare_field(name: &str, expected: &Value, actual: Option<&[u8]>, found: &mut Vec<String>) {
    if is_same(expected, actual) {
        return;
    }
    match actual.and_then(comparable).filter(|_| !expected.is_string() && !expected.is_null()) {
        Some(json) => compare_json(name, Some(&as_comparable(expected)), Some(&json), false, found),
        None if actual.is_some_and(|actual| actual.len() > CHARACTERS_SHOWN_MAX) => {
            found.push(format!("{name} is {}", difference(actual, bytes(expected).as_deref())));
        }
        None => {
            let actual = actual.map_or(Value::Null, |bytes| String::from_utf8_lossy(bytes).into());
            found.push(format!(
                "{name} is {}, not {}",
                cut(yaml::of_value(&actual)),
                cut(yaml::of_value(expected))
            ));
        }
    }
}

/// Adds the differences below `path`. With `is_part`, objects may have more fields than the expected ones.
fn compare_json(
    path: &str,
    expected: Option<&Value>,
    actual: Option<&Value>,
    is_part: bool,
    found: &mut Vec<String>,
) {
    let shown = |value| cut(yaml::of_value(value));
    match (expected, actual) {
        (Some(Value::Object(expected)), Some(Value::Object(actual))) => {
            let keys: BTreeSet<_> = expected.keys().chain(actual.keys().filter(|_| !is_part)).collect();
            for key in keys {
                compare_json(&format!("{path}.{key}"), expected.get(key), actual.get(key), is_part, found);
            }
        }
        (Some(Value::Array(expected)), Some(Value::Array(actual))) => {
            for at in 0..expected.len().max(actual.len()) {
                compare_json(&format!("{path}[{at}]"), expected.get(at), actual.get(at), is_part, found);
            }
        }
        (Some(expected), Some(actual)) if expected != actual => {
            found.push(format!("{path} is {}, not {}", shown(actual), shown(expected)));
        }
        (Some(_), None) => found.push(format!("{path} is missing")),
        (None, Some(_)) => found.push(format!("{path} is not expected")),
        _ => {}
    }
}

fn cut(mut text: String) -> String {
    if let Some((at, _)) = text.char_indices().nth(CHARACTERS_SHOWN_MAX) {
        text.replace_range(at.., "…");
    }
    text
}

#[cfg(test)]
mod tests {
    use millstream_runtime::trial::TrialRecord;

    use super::*;

    /// `actual` has a partition and a value for each record.
    fn check(expected: &str, actual: &[(i32, &str)], any_order: bool) -> String {
        let expected: Vec<Record> = serde_saphyr::from_str(expected).unwrap();
        let output = |&(partition, value): &(i32, &str)| Actual {
            topic: None,
            partition: Some(partition),
            record: TrialRecord { value: Some(value.into()), ..TrialRecord::default() },
        };
        let actual: Vec<_> = actual.iter().map(output).collect();
        describe(&expected, &actual, &pair(&expected, &actual), any_order, |_| String::new())
            .unwrap_or_default()
    }

    #[test]
    fn the_order_counts_within_a_partition() {
        assert_eq!(check("[a, b, c]", &[(0, "b"), (1, "a"), (1, "c")], false), "");
        assert!(check("[a, b]", &[(0, "b"), (0, "a")], false).contains("another order"));
        assert_eq!(check("[a, b]", &[(0, "b"), (0, "a")], true), "");
    }

    #[test]
    fn each_record_is_paired_once() {
        assert!(check("[a, a]", &[(0, "a")], true).contains("missing     {value: a}"));
        assert!(check("[a]", &[(0, "a"), (0, "a")], true).contains("unexpected  {value: a}"));
        assert_eq!(check("[{}, {fields: {n: 1}}]", &[(0, r#"{"n":1,"m":2}"#), (0, "x")], true), "");
    }

    #[test]
    fn json_differs_by_field() {
        assert_eq!(check("[{value: {a: 2, b: 0.1}}]", &[(0, r#"{"b":0.10,"a":2.0}"#)], false), "");
        let found = check("[{value: {a: [1, 2], b: 1}}]", &[(0, r#"{"a":[1,3],"c":1}"#)], false);
        for expected in ["value.a[1] is 3, not 2", "value.b is missing", "value.c is not expected"] {
            assert!(found.contains(expected), "{found}");
        }
    }
}
