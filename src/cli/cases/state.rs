//! The expected state of a transform after a batch.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use millstream_base::gather::Gather as _;
use millstream_runtime::trial::TrialEntry;
use serde_json::Value;

use super::values::{bytes, difference, is_same};

/// The expected values by store and key. Null stands for a key that is not there.
pub(in crate::cli) type Stores = BTreeMap<String, BTreeMap<String, Value>>;

/// Compares all entries of the expected stores, and adds the differences to `problems`. `entries` returns the actual
/// ones of a store.
pub(in crate::cli) fn compare_stores<E: Display>(
    expected: &Stores,
    entries: impl Fn(&str) -> Result<Vec<TrialEntry>, E>,
    problems: &mut Vec<String>,
) {
    for (store, expected) in expected {
        let found = match entries(store) {
            Ok(found) => found,
            Err(error) => {
                problems.push(format!("store {store:?}: {error}"));
                continue;
            }
        };
        let found = found.into_iter().map(|(key, value)| (String::from_utf8_lossy(&key).into_owned(), value));
        let found: BTreeMap<String, Vec<u8>> = found.gather();
        for key in expected.keys().chain(found.keys()).gather::<BTreeSet<&String>>() {
            let expected = expected.get(key).unwrap_or(&Value::Null);
            let found = found.get(key).map(Vec::as_slice);
            if !is_same(expected, found) {
                let difference = difference(found, bytes(expected).as_deref());
                problems.push(format!("store {store:?}: the value of {key:?} is {difference}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn all_entries_of_the_expected_stores_are_compared() {
        let entries = |store: &str| {
            let found: &[(&str, &str)] = match store {
                "counts" => &[("a", "1"), ("b", r#"{"x":1,"y":2}"#), ("c", "3")],
                _ => &[],
            };
            Ok::<_, String>(
                found
                    .iter()
                    .map(|(key, value)| (key.as_bytes().to_vec(), value.as_bytes().to_vec()))
                    .collect(),
            )
        };
        let problems = |expected: Value| {
            let mut problems = Vec::new();
            compare_stores(&serde_json::from_value(expected).unwrap(), entries, &mut problems);
            problems
        };
        assert!(problems(json!({})).is_empty());
        let same = json!({"counts": {"a": 1, "b": {"y": 2, "x": 1}, "c": "3", "d": null}, "others": {}});
        assert!(problems(same).is_empty());
        let found = problems(json!({"counts": {"a": 2, "b": {"x": 1, "y": 2}, "d": "4"}}));
        let expected = [("a", "\"1\", not \"2\""), ("c", "\"3\", not null"), ("d", "null, not \"4\"")];
        let expected = expected.map(|(key, is)| format!("store \"counts\": the value of {key:?} is {is}"));
        assert_eq!(found, expected);
    }
}
