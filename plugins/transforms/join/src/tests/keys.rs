//! Joins keys that are written in different ways.

use millstream_sdk::description::ROW_HEADER;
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
