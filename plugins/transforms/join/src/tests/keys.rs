//! Joins keys that are written in different ways.

use millstream_sdk::description::{NUMBER_HEADER, ROW_HEADER};
use millstream_sdk::testing::Input;

use super::{Test, outputs};

#[test]
fn a_foreign_key_follows_the_row_that_it_equals() {
    for (field, key, count) in [
        (r#""\"Best\"""#, r#""Best""#, 1),
        (r#""\"Best\"""#, r#"{"id":"\"Best\""}"#, 1),
        (r#""\"Best\"""#, r#"{"id":"Best"}"#, 0),
        (r#""[1, 2]""#, "[1, 2]", 1),
        ("2.50", "2.50", 1),
        ("10", r#"{"id":"10.00"}"#, 1),
        (r#""1.1""#, "1.10", 0),
    ] {
        let mut test = Test::new(r#"{"topics": ["a", "b"], "by": {"a": "f"}}"#);
        let mut change = |topic: &str, input: Input| {
            let outcome = test.0.topic(topic).run([input.header(ROW_HEADER, "0 0")]).unwrap();
            outputs(&outcome).len() + test.wait(1).len()
        };
        assert_eq!(change("a", Input::value(format!(r#"{{"f":{field}}}"#)).key("k")), 0);
        assert_eq!(change("b", Input::value("1").key(key)), count, "{key}");
        assert_eq!(change("b", Input::null().key(key)), count, "{key}");
        assert!(test.0.state("padded").is_empty());
    }
}

/// Returns a record as the shuffle writes it for a key that spells 1.1, or with `number` for that number in a field.
fn spelled(spelling: &str, at: i64) -> Input {
    let input = Input::value(format!("{spelling:?}")).key("1.1").timestamp(at);
    match spelling {
        "number" => input.header(NUMBER_HEADER, ""),
        "1.1" => input,
        longer => input.header(NUMBER_HEADER, longer),
    }
}

/// Returns the key and the two values of each result.
fn results_of(mode: &str, a: &[&str], b: &[&str]) -> Vec<String> {
    let mut test = Test::new(&format!(r#"{{"topics": ["a", "b"], {mode}, "unmatched": "a"}}"#));
    let mut results =
        test.0.topic("b").run(b.iter().zip(1..).map(|(key, at)| spelled(key, at))).unwrap().outputs;
    results.extend(test.0.topic("a").run(a.iter().map(|key| spelled(key, 9))).unwrap().outputs);
    results.extend(test.0.advance_event_time(100).unwrap().outputs);
    assert!(results.iter().all(|result| result.headers.is_empty()), "{results:?}");
    let mut lines = Vec::new();
    for result in results {
        let pair: serde_json::Value = serde_json::from_str(&result.text()).unwrap();
        let [a, b] = ["a", "b"].map(|side| pair[side].as_str().unwrap_or("-"));
        lines.push(format!("{}: {a} {b}", String::from_utf8(result.key.unwrap()).unwrap()));
    }
    lines.sort_unstable();
    lines
}

#[test]
fn a_number_is_paired_with_each_spelling_and_a_text_with_its_own() {
    const WITHIN: &str = r#""within": "10ms""#;
    assert_eq!(
        results_of(WITHIN, &["number", "1.1", "1.10", "1.100"], &["1.1", "1.10"]),
        ["1.100: 1.100 -", "1.10: 1.10 1.10", "1.1: 1.1 1.1", "1.1: number 1.1", "1.1: number 1.10"]
    );
    assert_eq!(results_of(WITHIN, &["1.10"], &["number", "1.1"]), ["1.1: 1.10 number"]);
}

#[test]
fn a_number_gets_the_version_of_another_spelling_unless_it_has_its_own() {
    const AS_OF: &str = r#""as_of": "b""#;
    assert_eq!(
        results_of(AS_OF, &["number", "1.1", "1.10", "1.100"], &["1.1", "1.10"]),
        ["1.100: 1.100 -", "1.10: 1.10 1.10", "1.1: 1.1 1.1", "1.1: number 1.1"]
    );
    assert_eq!(results_of(AS_OF, &["number", "1.1"], &["1.10"]), ["1.1: 1.1 -", "1.1: number 1.10"]);
    assert_eq!(results_of(AS_OF, &["number"], &["1.10", "1.1000", "1.100"]), ["1.1: number 1.100"]);
    assert_eq!(results_of(AS_OF, &["1.1", "1.10"], &["number"]), ["1.10: 1.10 number", "1.1: 1.1 number"]);
    assert_eq!(results_of(AS_OF, &["1.10"], &["number", "1.10"]), ["1.10: 1.10 1.10"]);
}
