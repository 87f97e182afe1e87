//! Runs the plugin with the responses of a test.

use std::cell::RefCell;
use std::rc::Rc;

use millstream_sdk::run::http::{Request, Response};
use millstream_sdk::testing::{RunDone, RunTest};

use super::*;

const URL: &str = "https://hooks.example.com/in";

fn config(json: &str) -> Config {
    let mut config: serde_json::Value = serde_json::from_str(json).unwrap();
    config["url"] = URL.into();
    serde_json::from_value(config).unwrap()
}

/// Runs the plugin with two records and these answers, and returns its requests.
fn run_with(config: &Config, sleeps: u32, answers: Vec<Result<Response>>) -> (RunDone, Vec<Request>) {
    let (asked, mut answers) = (Rc::new(RefCell::new(Vec::new())), answers.into_iter());
    let seen = Rc::clone(&asked);
    let test = RunTest::new().message("in", 0, 7, r#"{"a":1}"#).message("in", 0, 8, vec![0xff]);
    let test = test.secret("token", "s3cret").sleeps(sleeps).http(move |request| {
        seen.borrow_mut().push(request.clone());
        answers.next().expect("no more requests than answers")
    });
    let done = test.sink(|sink| webhook(sink, config));
    let asked = asked.take();
    (done, asked)
}

fn status(status: u16) -> Result<Response> {
    Ok(Response::new(status, ""))
}

#[test]
fn a_url_without_a_scheme_is_refused() {
    let refused = serde_json::from_str::<Config>(r#"{"url": "hooks.example.com"}"#).err().unwrap();
    assert!(refused.to_string().contains("https://"), "{refused}");
}

#[test]
fn a_batch_is_committed_when_the_server_has_accepted_it() {
    let (done, asked) = run_with(&config(r#"{"token": "token"}"#), 0, vec![status(204)]);
    assert_eq!((&done.result, done.committed("in", 0)), (&Ok(()), Some(9)));
    assert_eq!(done.counters["delivered"], 2);
    let [request] = &asked[..] else { panic!("{asked:?}") };
    assert_eq!((request.method(), request.url()), ("POST", URL));
    assert_eq!(request.header_value("content-type"), Some("application/json"));
    assert_eq!(request.header_value("authorization"), Some("Bearer [secret token]"));
    let body: serde_json::Value = serde_json::from_slice(request.sent_body()).unwrap();
    let expected = serde_json::json!([
        {"topic": "in", "partition": 0, "offset": 7, "timestamp": 0, "key": null, "value": {"a": 1}, "headers": []},
        {"topic": "in", "partition": 0, "offset": 8, "timestamp": 0, "key": null, "value": {"base64": "/w=="},
         "headers": []},
    ]);
    assert_eq!(body, expected);
}

#[test]
fn json_and_headers_are_sent_unchanged() {
    let value = "{\"id\": 12345678901234567890123, \"n\":1.10,\n \"b\":1, \"a\":2, \"a\":3}";
    let body = |format: &str| {
        let bodies = Rc::new(RefCell::new(Vec::new()));
        let seen = Rc::clone(&bodies);
        let test = RunTest::new().message("in", 0, 7, value);
        let test = test.header("h", "1").header("g", vec![0xff]).header("h", "2").http(move |request| {
            seen.borrow_mut().push(String::from_utf8(request.sent_body().to_vec()).unwrap());
            status(200)
        });
        let config = config(&format!(r#"{{"format": "{format}"}}"#));
        assert_eq!(test.sink(|sink| webhook(sink, &config)).result, Ok(()));
        bodies.take().remove(0)
    };
    let sent = body("json");
    assert!(sent.contains(&format!("\"value\":{value},")), "{sent}");
    let headers = r#""headers":[{"key":"h","value":"1"},{"key":"g","value":{"base64":"/w=="}},{"key":"h","value":"2"}]"#;
    assert!(sent.contains(headers), "{sent}");
    // Each event has one line.
    let sent = body("ndjson");
    assert!(sent.contains(&value.replace('\n', " ")) && sent.lines().count() == 1, "{sent}");
}

#[test]
fn lines_and_small_batches_are_possible() {
    let (done, asked) =
        run_with(&config(r#"{"format": "ndjson", "max_records": 1}"#), 0, vec![status(200), status(200)]);
    assert_eq!(done.committed("in", 0), Some(9));
    assert_eq!(asked.len(), 2);
    assert_eq!(asked[0].header_value("content-type"), Some("application/x-ndjson"));
    assert_eq!(asked[0].header_value("authorization"), None);
    let body = String::from_utf8(asked[0].sent_body().to_vec()).unwrap();
    assert!(body.ends_with("}\n") && body.lines().count() == 1, "{body}");
}

#[test]
fn bare_values_are_posted_one_by_one() {
    let (done, asked) = run_with(&config(r#"{"format": "value"}"#), 0, vec![status(200), status(200)]);
    assert_eq!((&done.result, done.committed("in", 0)), (&Ok(()), Some(9)));
    let [json, bytes] = &asked[..] else { panic!("{asked:?}") };
    assert_eq!(json.sent_body(), br#"{"a":1}"#);
    assert_eq!(json.header_value("content-type"), Some("application/json"));
    assert_eq!(bytes.sent_body(), [0xff]);
    assert_eq!(bytes.header_value("content-type"), Some("application/octet-stream"));
}

#[test]
fn temporary_errors_are_retried_before_the_commit() {
    let answers = || vec![status(503), Err(Error::retry("no connection")), status(429), status(200)];
    let (done, asked) = run_with(&config("{}"), 3, answers());
    assert_eq!((&done.result, done.committed("in", 0), asked.len()), (&Ok(()), Some(9), 4));
    assert_eq!(done.counters["retries"], 3);
    // The host stops the plugin while it waits.
    let (done, asked) = run_with(&config("{}"), 1, answers());
    assert_eq!((&done.result, done.committed("in", 0), asked.len()), (&Ok(()), None, 2));
    // The host stops the plugin while it sends.
    let (done, _) = run_with(&config("{}"), 0, vec![Err(Error::Stopping)]);
    assert_eq!((&done.result, done.committed("in", 0)), (&Ok(()), None));
}

/// Runs the plugin with the records 0 to 99. `status` gets the offsets of each request. Returns the offsets that were
/// accepted.
fn run_hundred(config: &Config, status: fn(&[i64]) -> u16) -> (RunDone, Vec<i64>) {
    let accepted = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&accepted);
    let test = (0..100).fold(RunTest::new(), |test, offset| test.message("in", 0, offset, "{}"));
    let test = test.sleeps(100).http(move |request| {
        let events: Vec<serde_json::Value> = serde_json::from_slice(request.sent_body()).unwrap();
        let offsets: Vec<i64> = events.iter().map(|event| event["offset"].as_i64().unwrap()).collect();
        let response = Response::new(status(&offsets), "");
        if response.is_success() {
            seen.borrow_mut().extend(offsets);
        }
        Ok(response)
    });
    (test.sink(|sink| webhook(sink, config)), accepted.take())
}

#[test]
fn a_bad_record_is_rejected_and_its_neighbours_are_delivered_once_in_their_order() {
    let others: Vec<i64> = (0..100).filter(|offset| *offset != 37).collect();
    let bad = |offsets: &[i64]| if offsets.contains(&37) { 422 } else { 200 };
    let (done, accepted) = run_hundred(&config("{}"), bad);
    assert_eq!((&done.result, done.committed("in", 0), &accepted), (&Ok(()), Some(100), &others));
    assert_eq!(done.rejected("in", 0, 37), Some("the server answers 422"));
    assert_eq!((done.counters["delivered"], done.counters["refused"]), (99, 1));
    let (done, accepted) = run_hundred(&config(r#"{"on_refused": "skip"}"#), bad);
    assert_eq!((done.rejected("in", 0, 37), done.committed("in", 0), &accepted), (None, Some(100), &others));
    let crashing = |offsets: &[i64]| if offsets.contains(&37) { 500 } else { 200 };
    let (done, accepted) = run_hundred(&config(r#"{"attempts": 2}"#), crashing);
    assert_eq!((done.rejected("in", 0, 37), &accepted), (Some("the server answers 500, 2 times"), &others));
}

#[test]
fn a_batch_that_is_too_large_is_halved() {
    let (done, accepted) = run_hundred(&config("{}"), |offsets| if offsets.len() > 10 { 413 } else { 200 });
    assert_eq!((done.committed("in", 0), accepted), (Some(100), (0..100).collect()));
    assert!(!done.counters.contains_key("refused"));
}

#[test]
fn accepted_halves_are_committed_before_the_sink_stops() {
    let (done, accepted) = run_hundred(&config("{}"), |offsets| match offsets {
        _ if offsets.len() > 25 => 413,
        [78, ..] => 401,
        _ => 200,
    });
    assert_eq!((done.result.is_err(), done.committed("in", 0), accepted.len()), (true, Some(78), 78));
}

#[test]
fn a_wrong_url_or_wrong_credentials_stop_the_sink_unless_it_skips() {
    let skipping = config(r#"{"on_refused": "skip"}"#);
    for code in [302, 401, 403, 404, 405, 415] {
        let (done, _) = run_with(&skipping, 0, vec![status(code)]);
        assert_eq!((&done.result, done.committed("in", 0), done.counters["refused"]), (&Ok(()), Some(9), 2));
        let (done, asked) = run_with(&config("{}"), 0, vec![status(code)]);
        let Err(Error::Stop(reason)) = &done.result else { panic!("{:?}", done.result) };
        assert!(reason.contains(&format!("the server answers {code}")), "{reason}");
        assert_eq!((done.committed("in", 0), done.rejected("in", 0, 7), asked.len()), (None, None, 1));
    }
    // For example, a host that is not granted.
    let (done, _) = run_with(&skipping, 0, vec![Err(Error::stop("denied"))]);
    assert_eq!((&done.result, done.committed("in", 0)), (&Err(Error::stop("denied")), None));
}

#[test]
fn after_the_last_attempt_a_batch_stops_the_sink_or_is_skipped() {
    let (done, _) = run_with(&config(r#"{"attempts": 2}"#), 1, vec![status(503), status(503)]);
    assert_eq!(done.result, Err(Error::stop("2 records from in-0 at 7 on: the server answers 503, 2 times")));
    assert_eq!(done.committed("in", 0), None);
    let answers = vec![status(503), status(503)];
    let (done, _) = run_with(&config(r#"{"on_refused": "skip", "attempts": 2}"#), 1, answers);
    assert_eq!((&done.result, done.committed("in", 0), done.counters["refused"]), (&Ok(()), Some(9), 2));
}

#[test]
fn the_wait_is_the_longer_of_retry_after_and_the_backoff() {
    let busy = |code, wait| Ok(Response::new(code, "").with_header("Retry-After", wait));
    let answers = vec![busy(429, "0"), busy(429, "0"), busy(403, "7"), busy(503, "1"), busy(503, "9999")];
    let (done, _) = run_with(&config("{}"), 4, answers);
    assert_eq!(done.waits, [500, 1000, 7000, 4000, 300_000].map(Duration::from_millis));
}

#[test]
fn headers_replace_the_content_type_but_not_the_token() {
    let (_, asked) =
        run_with(&config(r#"{"headers": {"Content-Type": "text/plain"}}"#), 0, vec![status(200)]);
    assert_eq!(asked[0].header_value("content-type"), Some("text/plain"));
    let both = serde_json::json!({"url": URL, "token": "a", "headers": {"authorization": "b"}});
    assert!(serde_json::from_value::<Config>(both).err().unwrap().to_string().contains("keep one"));
}
