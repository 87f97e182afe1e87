//! Tests of the requests, and of what becomes of the answers.

use millstream_sdk::testing::{Harness, Input};
use serde_json::json;

use super::*;

fn harness(config: &Value) -> Harness<Http> {
    Harness::new(&config.to_string()).unwrap()
}

#[test]
fn the_text_of_a_record_stays_text() {
    let body = json!({"id": "{value.id}", "list": ["say {\"a\": 1} \\{to} {value.name}", "{key}", 1]});
    let mut harness = harness(&json!({"url": "http://a.test/{value.name}?id={value.id}", "body": body}));
    harness.http(|request| {
        assert_eq!(request.url(), "http://a.test/..%2F%22%C3%A4%22%26?id=9007199254740993");
        let expected =
            json!({"id": 9_007_199_254_740_993_u64, "list": ["say {\"a\": 1} {to} ../\"ä\"&", "7", 1]});
        assert_eq!(serde_json::from_slice::<Value>(request.sent_body()).unwrap(), expected);
        Ok(Response::new(200, "{\r\n  \"n\": 1.10\r\n}\n"))
    });
    let values = [r#"{"id":9007199254740993,"name":"../\"ä\"&"}"#, r#"{"id":1,"name":".."}"#, "{}", "text"];
    let outcome = harness.run(values.map(|value| Input::value(value).key("7"))).unwrap();
    assert!(outcome.outputs[0].text().ends_with(r#","response":{"n": 1.10}}"#));
    assert_eq!((outcome.outputs.len(), outcome.rejected.len()), (1, 3));
}

#[test]
fn the_status_decides_what_happens_to_a_record() {
    let run = |status, setting: &str, value: &str| {
        let mut harness = harness(&json!({"url": "http://a.test/", setting: value}));
        let outcome = harness.http(move |_| Ok(Response::new(status, r#"{"a":["b"]}"#))).run(["{}"])?;
        Ok((outcome.outputs.iter().map(|output| output.text()).collect::<String>(), outcome.rejected.len()))
    };
    assert_eq!(run(200, "select", "a.0"), Ok((r#"{"response":"b"}"#.into(), 0)));
    assert_eq!(run(404, "missing", "keep"), Ok((r#"{"response":null}"#.into(), 0)));
    assert_eq!(run(404, "missing", "drop"), Ok((String::new(), 0)));
    for rejected in [run(200, "select", "b"), run(400, "missing", "keep"), run(503, "unavailable", "reject")]
    {
        assert_eq!(rejected, Ok((String::new(), 1)));
    }
    assert!(matches!(run(503, "missing", "keep"), Err(Error::Retry(_))));
    assert!(matches!(run(401, "unavailable", "reject"), Err(Error::Stop(_))));
}

#[test]
fn mistakes_in_the_configuration_are_named() {
    for (config, reason) in [
        (json!({"url": "http://a.test{key}/"}), "in its host"),
        (json!({"url": "http://a.test/{id}"}), "write {value.id}"),
        (json!({"url": "http://a.test", "body": {"a": {"value.a": null}}}), "without quotes"),
    ] {
        assert!(Harness::<Http>::new(&config.to_string()).err().unwrap().reason().contains(reason));
    }
}

#[test]
fn an_answer_is_decoded_by_its_charset() {
    let answers: [(&str, &[u8], Option<&str>); 9] = [
        ("text/plain; charset=ISO-8859-1", b"K\xf6ln", Some("Köln")),
        ("text/plain; charset=ISO-8859-1", "Köln".as_bytes(), Some("Köln")),
        ("application/json;v=1; Charset=\"iso-8859-15\"", b"\"\xa4\"", Some("€")),
        ("text/plain; charset=Shift_JIS", b"\x93\xfa", Some("日")),
        ("text/plain; charset=utf-16be", b"\0a", Some("a")),
        ("text/plain", b"\xff\xfea\0", Some("a")),
        ("text/plain; charset=other", b"a", Some("a")),
        ("text/plain; charset=Shift_JIS", b"\x93", None),
        ("text/plain", b"K\xf6ln", None),
    ];
    for (kind, body, text) in answers {
        let mut harness = harness(&json!({"url": "http://a.test/"}));
        harness.http(move |_| Ok(Response::new(200, body).with_header("Content-Type", kind)));
        let found = harness.run(["{}"]).unwrap().outputs.first().map(|output| output.text().to_string());
        assert_eq!(found, text.map(|text| json!({"response": text}).to_string()), "{kind}");
    }
}
