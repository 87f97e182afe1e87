//! Tests the keys of records.

use millstream_sdk::testing::{Harness, Input};

use super::Rekey;

/// Returns the key that a record with this value gets, or the reason why it is rejected.
fn key(config: &str, value: &str) -> Result<String, String> {
    let mut outcome = Harness::<Rekey>::new(config).unwrap().run([value]).unwrap();
    match outcome.rejected.pop() {
        Some(rejected) => Err(rejected.reason),
        None => Ok(String::from_utf8(outcome.outputs[0].key.clone().unwrap()).unwrap()),
    }
}

#[track_caller]
fn check(config: &str, value: &str, expect: &str) {
    assert_eq!(key(config, value).as_deref(), Ok(expect), "{config} {value}");
}

#[track_caller]
fn check_rejected(value: &str, expect: &str) {
    let reason = key(r#"{"by":["a.b","c"]}"#, value).unwrap_err();
    assert!(reason.starts_with(expect), "{reason}");
}

#[test]
fn the_text_of_a_field_becomes_the_key() {
    let one = r#"{"by":"a.b"}"#;
    check(one, r#"{"a":{"b":"eve"}}"#, "eve");
    check(one, r#"{"a":{"b":"\u0065v\"e"}}"#, "ev\"e");
    check(one, r#"{"a":{"b":""}}"#, "");
    for (number, expect) in
        [("7", "7"), ("1.50", "1.5"), ("-7.0", "-7"), ("653247040368672768123", "653247040368672768123")]
    {
        check(one, &format!(r#"{{"a":{{"b":{number}}}}}"#), expect);
    }
    check(one, r#"{"a":{"b":true}}"#, "true");
    check(one, r#"{"a":{"b":[1, {"c":2}]}}"#, r#"[1, {"c":2}]"#);
    check(r#"{"by":["/a~1b"]}"#, r#"{"a/b":"eve"}"#, "eve");
}

#[test]
fn several_fields_become_an_array() {
    let two = r#"{"by":["a","b"]}"#;
    check(two, r#"{"b":7.0,"a":"\u0065ve"}"#, r#"["eve",7]"#);
    check(two, r#"{"a":"eve,7","b":"x"}"#, r#"["eve,7","x"]"#);
}

#[test]
fn only_the_key_changes() {
    let input = Input::value(r#"{"a":"eve"}"#).key("old").header("h", "x").timestamp(7);
    let outcome = Harness::<Rekey>::new(r#"{"by":"a"}"#).unwrap().run([input]).unwrap();
    let output = &outcome.outputs[0];
    assert_eq!((output.text(), output.timestamp), (r#"{"a":"eve"}"#.into(), 7));
    assert_eq!(output.headers.len(), 1);
}

#[test]
fn a_record_without_the_field_is_rejected() {
    check_rejected(r#"{"a":{"b":1}}"#, "the field c is missing");
    check_rejected(r#"{"a":{"b":null},"c":1}"#, "the field a.b is null");
    check_rejected("plain text", "the value is not JSON: ");
    let outcome = Harness::<Rekey>::new(r#"{"by":"a"}"#).unwrap().run([Input::null()]).unwrap();
    assert!(outcome.rejected[0].reason.starts_with("the field a is missing"), "{:?}", outcome.rejected);
}

#[test]
fn each_topic_has_its_own_key() {
    let config = r#"{"by":{"orders":"id","payments":"$key","both":["$key","id"]},"source_header":"from"}"#;
    let output = |topic: &str| {
        let outcome =
            Harness::<Rekey>::new(config).unwrap().topic(topic).run([Input::value(r#"{"id":7}"#).key("own")]);
        outcome.map(|outcome| (outcome.outputs[0].key.clone().unwrap(), outcome.outputs[0].headers.len()))
    };
    assert_eq!(output("orders").unwrap(), (b"7".to_vec(), 1));
    assert_eq!(output("payments").unwrap(), (b"own".to_vec(), 1));
    assert_eq!(output("both").unwrap(), (br#"["own",7]"#.to_vec(), 1));
    assert!(output("other").unwrap_err().reason().contains("add `other: FIELD`"));
}

#[test]
fn the_own_key_needs_neither_json_nor_a_key() {
    let outcome = Harness::<Rekey>::new(r#"{"by":"$key"}"#).unwrap().run(["plain text"]).unwrap();
    assert_eq!((outcome.outputs.len(), &outcome.outputs[0].key), (1, &None));
    for value in ["{}", "plain text"] {
        assert!(key(r#"{"by":"key"}"#, value).unwrap_err().ends_with("write `by: $key`"));
    }
}

#[test]
fn the_records_of_a_group_get_one_key() {
    let groups = r#"{"groups":["shop",{"first":4,"of":"day"}]}"#;
    check(groups, r#"{"shop":1.0,"day":"20\u00326-03"}"#, r#"[1,"2026"]"#);
    check(groups, r#"{"day":20260301}"#, "[null,20260301]");
    check(groups, r#"{"shop":null,"day":20260301}"#, "[null,20260301]");
    check(r#"{"groups":[]}"#, "plain text", "[]");
}

#[test]
fn an_invalid_configuration_is_refused() {
    for (config, expect) in [
        ("null", "missing field `by`"),
        (r#"{"by":7}"#, "`by` is neither a field nor a list of fields"),
        (r#"{"by":[]}"#, "`by` names no field"),
        (r#"{"by":"a..b"}"#, "`by`: \"a..b\" is not a field"),
        (r#"{"by":"a","to":"b"}"#, "unknown field `to`"),
    ] {
        let refused = Harness::<Rekey>::new(config).err().expect("the configuration is refused");
        assert!(refused.reason().contains(expect), "{refused:?}");
    }
}
