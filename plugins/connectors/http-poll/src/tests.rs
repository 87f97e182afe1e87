//! Runs the plugin with the responses of a test.

use std::cell::RefCell;
use std::rc::Rc;

use millstream_sdk::run::http::{Request, Response};
use millstream_sdk::testing::{RunDone, RunTest};

use super::*;

fn config(json: &str) -> Config {
    let mut config: serde_json::Value = serde_json::from_str(json).unwrap();
    if config["url"].is_null() {
        config["url"] = "https://api.example.com/items".into();
    }
    serde_json::from_value(config).unwrap()
}

/// Runs the plugin for as many requests as there are answers.
fn run_with(
    config: &Config,
    position: Option<&str>,
    answers: Vec<Result<Response>>,
) -> (RunDone, Vec<Request>) {
    let sleeps = u32::try_from(answers.len()).unwrap() - 1;
    let (asked, mut answers) = (Rc::new(RefCell::new(Vec::new())), answers.into_iter());
    let seen = Rc::clone(&asked);
    let mut test = RunTest::new().secret("token", "s3cret").sleeps(sleeps).http(move |request| {
        seen.borrow_mut().push(request.clone());
        answers.next().expect("no more requests than answers")
    });
    if let Some(position) = position {
        test = test.position(position);
    }
    let done = test.source(|source| http_poll(source, config));
    let asked = asked.take();
    (done, asked)
}

fn ok(body: &str) -> Result<Response> {
    Ok(Response::new(200, body))
}

fn values(done: &RunDone) -> Vec<&str> {
    done.written.iter().map(|message| std::str::from_utf8(message.value()).unwrap()).collect()
}

fn position(done: &RunDone) -> Position {
    serde_json::from_slice(done.position.as_deref().unwrap()).unwrap()
}

#[test]
fn elements_are_produced_once_until_the_server_reports_a_change() {
    let first = Response::new(200, r#"{"data": [{"id": "a", "n": 1}, {"n": 2}]}"#);
    let first = first.with_header("ETag", "\"v1\"").with_header("Last-Modified", "Mon");
    let (done, asked) = run_with(
        &config(r#"{"items": "/data", "key": "/id", "token": "token"}"#),
        None,
        vec![Ok(first), Ok(Response::new(304, ""))],
    );
    assert_eq!(done.result, Ok(()));
    assert_eq!(
        done.written,
        [Outgoing::new(r#"{"id": "a", "n": 1}"#).key("a"), Outgoing::new(r#"{"n": 2}"#)]
    );
    assert_eq!(done.counters["records"], 2);
    assert_eq!(asked[0].header_value("authorization"), Some("Bearer [secret token]"));
    assert_eq!(asked[0].header_value("if-none-match"), None);
    let conditions = ["if-none-match", "if-modified-since"].map(|name| asked[1].header_value(name));
    assert_eq!(conditions, [Some("\"v1\""), Some("Mon")]);
    // A new run continues from the saved position.
    let kept = String::from_utf8(done.position.clone().unwrap()).unwrap();
    let (_, asked) = run_with(&config("{}"), Some(&kept), vec![Ok(Response::new(304, ""))]);
    assert_eq!(asked[0].header_value("if-none-match"), Some("\"v1\""));
}

#[test]
fn a_cursor_is_sent_with_the_next_request_and_kept_after_an_empty_answer() {
    let config =
        config(r#"{"url": "https://a.b/c?d=e", "cursor": {"parameter": "since", "pointer": "/at"}}"#);
    let (done, asked) =
        run_with(&config, None, vec![ok(r#"[{"at": 1}, {"at": "2 &x"}]"#), ok("[]"), ok("[]")]);
    let urls: Vec<_> = asked.iter().map(Request::url).collect();
    assert_eq!(
        urls,
        ["https://a.b/c?d=e", "https://a.b/c?d=e&since=2%20%26x", "https://a.b/c?d=e&since=2%20%26x"]
    );
    assert_eq!(position(&done).cursor.as_deref(), Some("2 &x"));
    assert_eq!(values(&done), [r#"{"at": 1}"#, r#"{"at": "2 &x"}"#]);
}

#[test]
fn elements_are_produced_unchanged() {
    let config =
        config(r#"{"items": "/a~1b/1", "key": "/k/0", "cursor": {"parameter": "after", "pointer": "/id"}}"#);
    let item = r#"{"id": 12345678901234567890123,  "n":1.10, "b":1, "a":2, "a":3, "k":["\u00e9"]}"#;
    let answer = format!(r#"{{"z": {{}}, "a/b": [0, [{item}, 1]]}}"#);
    let (done, asked) = run_with(&config, None, vec![ok(&answer), ok("{}")]);
    assert_eq!(done.written, [Outgoing::new(item).key("\u{e9}"), Outgoing::new("1")]);
    assert_eq!(asked[1].url(), "https://api.example.com/items?after=12345678901234567890123");
}

#[test]
fn paths_are_those_of_other_plugins_and_pointers_keep_their_meaning() {
    let deep = format!(r#"{{"z": {}{}, "a": {{"b": 7}}}}"#, "[".repeat(5000), "]".repeat(5000));
    for (key, item) in [
        ("a.0.b", r#"{"a": [{"b": 7}, {"b": 8}]}"#),
        ("a.b", r#"{"a": [{"b": 7}]}"#),
        ("a.b", r#"{"a.b": 7, "a": {"b": 8}}"#),
        ("a/b", r#"{"a/b": 8, "a": {"b": 7}}"#),
        ("/a/b", &deep),
        ("a.b", &deep),
    ] {
        let config = config(&format!(r#"{{"items": "data.list", "key": "{key}"}}"#));
        let (done, _) = run_with(&config, None, vec![ok(&format!(r#"{{"data": {{"list": [{item}]}}}}"#))]);
        assert_eq!(done.written, [Outgoing::new(item).key("7")], "{key}");
    }
    let config = config(r#"{"key": "a.b"}"#);
    let reason = split(br#"[{"a": [{"b": 7}, {"b": 8}]}]"#, &config).err().unwrap();
    assert!(reason.starts_with("the field a.b has 2 values"), "{reason}");
}

/// Symptom: the answers of some servers were "no JSON". Cause: a byte order mark before them.
#[test]
fn a_byte_order_mark_is_no_part_of_an_answer() {
    let (done, _) = run_with(&config(r#"{"key": "id"}"#), None, vec![ok("\u{feff}[{\"id\": 7}]")]);
    assert_eq!(done.written, [Outgoing::new("{\"id\": 7}").key("7")], "a pointer can begin without a slash");
    let (done, _) = run_with(&config(r#"{"split": "lines"}"#), None, vec![ok("\u{feff}a\nb")]);
    assert_eq!(values(&done), ["a", "b"]);
    let whole = config(r#"{"split": "none", "key": "/id"}"#);
    let (done, _) = run_with(&whole, None, vec![ok("\u{feff}{\"id\": 7}")]);
    assert_eq!(done.written, [Outgoing::new("\u{feff}{\"id\": 7}").key("7")]);
}

#[test]
fn a_url_without_a_scheme_is_refused() {
    for url in ["", "example.com/a", "ftp://example.com"] {
        let refused = serde_json::from_value::<Config>(serde_json::json!({"url": url})).err().unwrap();
        assert!(refused.to_string().contains("https://"), "{refused}");
    }
}

#[test]
fn lines_and_whole_answers_are_records_too() {
    let (done, _) = run_with(&config(r#"{"split": "lines"}"#), None, vec![ok("a\r\n\nb")]);
    assert_eq!(values(&done), ["a", "b"]);
    let (done, _) = run_with(&config(r#"{"split": "none"}"#), None, vec![ok("a\nb")]);
    assert_eq!(values(&done), ["a\nb"]);
}

#[test]
fn an_empty_answer_produces_no_record() {
    for split in ["json", "lines", "none"] {
        let config = config(&format!(r#"{{"split": "{split}"}}"#));
        let (done, asked) = run_with(&config, None, vec![Ok(Response::new(204, "")), ok(""), ok("[1]")]);
        assert_eq!((&done.result, asked.len(), done.written.len()), (&Ok(()), 3, 1), "{split}");
    }
}

#[test]
fn invalid_answers_are_retried_and_stop_the_source_after_five_in_a_row() {
    let page = || ok("<html>busy</html>");
    // Four in a row, twice.
    let answers = vec![page(), page(), page(), page(), ok("[1]"), page(), page(), page(), page(), ok("[2]")];
    let (done, _) = run_with(&config("{}"), None, answers);
    assert_eq!((&done.result, values(&done)), (&Ok(()), vec!["1", "2"]));
    for (items, body, reason) in [
        ("", "{", "the answer is not JSON"),
        ("/a", r#"{"error": "bad key"}"#, "the answer has an error, and no array"),
        ("", r#"{"a": 1}"#, "the answer has no array at \"items\": \"\", 5 times in a row"),
        ("/a", r#"{"b": {"c": [1]}}"#, "the answer has nothing at \"items\": \"/a\", 5 times in a row"),
    ] {
        let config = config(&format!(r#"{{"items": "{items}"}}"#));
        let (done, asked) = run_with(&config, None, (0..5).map(|_| ok(body)).collect());
        let Err(Error::Stop(told)) = done.result else { panic!("{:?}", done.result) };
        assert!(told.starts_with(reason) && asked.len() == 5, "{told}");
    }
}

#[test]
fn temporary_errors_are_retried_and_others_stop_the_source() {
    let (done, asked) = run_with(
        &config("{}"),
        None,
        vec![Err(Error::retry("no connection")), Ok(Response::new(503, "")), ok("[1]")],
    );
    assert_eq!((&done.result, values(&done), asked.len()), (&Ok(()), vec!["1"], 3));
    let stops = |answer| match run_with(&config("{}"), None, vec![answer]).0.result {
        Err(Error::Stop(reason)) => reason,
        other => panic!("{other:?}"),
    };
    assert_eq!(stops(Ok(Response::new(404, ""))), "the server answers 404: check `url`");
    assert!(
        stops(Ok(Response::new(302, "")))
            .starts_with("the server answers 302, a redirect that can't be followed")
    );
    assert_eq!(stops(Err(Error::stop("denied"))), "denied");
    let (done, _) = run_with(&config("{}"), Some("here"), vec![ok("[]")]);
    assert!(matches!(done.result, Err(Error::Stop(_))), "{:?}", done.result);
}

fn urls(asked: &[Request]) -> Vec<&str> {
    asked.iter().map(|request| request.url().trim_start_matches("https://api.example.com")).collect()
}

fn page(body: &str, next: &str) -> Result<Response> {
    Ok(Response::new(200, body).with_header("Link", format!("<{next}>; rel=\"next\"")))
}

fn saved(done: &RunDone) -> Option<&str> {
    done.position.as_deref().map(|position| std::str::from_utf8(position).unwrap())
}

const CURSOR: &str =
    r#"{"url": "https://api.example.com/?after=0&n=2", "cursor": {"parameter": "after", "pointer": ""}}"#;

#[test]
fn the_answers_of_an_idle_server_are_empty() {
    for (items, body) in [
        ("", "{ }"),
        ("", "null"),
        ("", "\r\n"),
        ("/items", "{}"),
        ("/items", "[]"),
        ("/items", r#"{"items": null, "error": null}"#),
        ("/items", r#"{"total": 0, "note": "\"[x]", "tags": [ ]}"#),
        ("/data/items", r#"{"data": null}"#),
    ] {
        let config = config(&format!(r#"{{"items": "{items}"}}"#));
        let (done, asked) = run_with(&config, None, (0..6).map(|_| ok(body)).collect());
        assert_eq!((&done.result, asked.len(), done.written.len()), (&Ok(()), 6, 0), "{body}");
    }
}

#[test]
fn the_cursor_replaces_its_parameter_and_repeated_elements_are_left_out() {
    let (done, asked) =
        run_with(&config(CURSOR), None, vec![ok("[1, 2]"), ok("[2]"), ok("[]"), ok("[2, 3]")]);
    assert_eq!(urls(&asked)[..2], ["/?after=0&n=2", "/?n=2&after=2"]);
    assert_eq!(values(&done), ["1", "2", "3"]);
    let (done, _) =
        run_with(&config(CURSOR), saved(&done), vec![ok("[2, 3]"), ok("[3, null]"), ok("[null]")]);
    assert_eq!((&done.result, values(&done)), (&Ok(()), vec!["null"]));
}

#[test]
fn a_cursor_that_no_element_has_stops_the_source_before_it_produces() {
    let config = config(r#"{"cursor": {"parameter": "after", "pointer": "/di"}}"#);
    let (done, _) = run_with(&config, None, vec![ok("[]"), ok(r#"[{"id": 1}]"#)]);
    let reason = "no element of the answer has a cursor at \"/di\": check `cursor.pointer`";
    assert_eq!((&done.result, done.written.len()), (&Err(Error::stop(reason)), 0));
}

#[test]
fn links_are_followed_at_once_and_a_restart_continues_at_the_next_page() {
    let config = config(r#"{"query": {"key": {"secret": "token"}}}"#);
    let moved = Ok(Response::new(301, "").with_header("Location", "/v2/items"));
    let (done, asked) =
        run_with(&config, None, vec![moved, page("[1]", "more?p=2&key=s3cret"), Err(Error::Stopping)]);
    assert_eq!(urls(&asked), ["/items?key=s3cret", "/v2/items?key=s3cret", "/v2/more?p=2&key=s3cret"]);
    assert_eq!((values(&done), &done.waits[..]), (vec!["1"], &[Duration::ZERO][..]));
    assert!(!saved(&done).unwrap().contains("s3cret"));
    let answers =
        vec![Ok(Response::new(503, "")), page("[2]", "https://other.example/3"), ok("[3]"), ok("[]")];
    let (again, asked) = run_with(&config, saved(&done), answers);
    let second = "/v2/more?p=2&key=s3cret";
    assert_eq!(urls(&asked), [second, second, "https://other.example/3", "/items?key=s3cret"]);
    assert_eq!(values(&again), ["2", "3"]);
    // The pages of one `url` mean nothing to another.
    let (_, asked) = run_with(&self::config(r#"{"url": "https://a.b/c"}"#), saved(&done), vec![ok("[]")]);
    assert_eq!(urls(&asked), ["https://a.b/c"]);
    let (_, asked) =
        run_with(&self::config(r#"{"pages": "first"}"#), None, vec![page("[1]", "?p=2"), ok("[]")]);
    assert_eq!(urls(&asked), ["/items", "/items"]);
}

#[test]
fn each_page_is_produced_again_only_if_it_has_changed() {
    let tagged = |response: Result<Response>, etag| Ok(response.unwrap().with_header("ETag", etag));
    let same = || Ok(Response::new(304, ""));
    let answers =
        vec![tagged(page("[1]", "?p=2"), "a"), tagged(ok("[2]"), "b"), same(), same(), same(), ok("[3]")];
    let (done, asked) = run_with(&config("{}"), None, answers);
    let etags: Vec<_> = asked.iter().map(|request| request.header_value("if-none-match")).collect();
    assert_eq!(etags, [None, None, Some("a"), Some("b"), Some("a"), Some("b")]);
    assert_eq!((values(&done), urls(&asked)[5]), (vec!["1", "2", "3"], "/items?p=2"));
}

#[test]
fn after_the_last_page_or_an_expired_link_the_cursor_takes_over() {
    let answers = vec![page("[1]", "/b"), ok("[2]"), page("[3]", "/c"), Ok(Response::new(410, "")), ok("[]")];
    let (_, asked) = run_with(&config(CURSOR), None, answers);
    assert_eq!(urls(&asked)[1..], ["/b", "/?n=2&after=2", "/c", "/?n=2&after=3"]);
}

#[test]
fn links_in_a_circle_and_empty_pages_cause_no_flood_of_requests() {
    let answers = vec![page("[1]", "/b"), page("[2]", "/c"), page("[3]", "/b"), page("[1]", "/items")];
    let (done, _) = run_with(&config("{}"), None, answers);
    assert_eq!(done.waits, [0, 0, 60, 60].map(Duration::from_secs));
    let answers = vec![page("[]", "/b"), page("[]", "/c"), page("[]", "/c"), page("[1]", "/d")];
    let (done, asked) = run_with(&config("{}"), None, answers);
    assert_eq!(done.waits, [500, 1000, 60_000, 0].map(Duration::from_millis));
    assert_eq!(urls(&asked), ["/items", "/b", "/c", "/c"]);
}

#[test]
fn the_position_of_a_long_list_stays_small() {
    let link = |number| format!("/{number}?{}", "x".repeat(2000));
    let (done, _) = run_with(&config("{}"), None, (0..50).map(|number| page("[1]", &link(number))).collect());
    assert!(saved(&done).unwrap().len() < 40_000);
    let (_, asked) = run_with(&config("{}"), saved(&done), vec![ok("[]")]);
    assert_eq!(urls(&asked), [link(49)]);
}

#[test]
fn a_position_of_the_last_release_is_read() {
    let old = Some(r#"{"etag":"a","last_modified":"Mon","cursor":"7"}"#);
    assert_eq!(run_with(&config("{}"), old, vec![ok("")]).1[0].header_value("if-none-match"), Some("a"));
    assert_eq!(urls(&run_with(&config(CURSOR), old, vec![ok("")]).1), ["/?n=2&after=7"]);
}

#[test]
fn the_wait_is_the_longest_of_interval_backoff_and_retry_after() {
    let busy = |wait| Ok(Response::new(429, "").with_header("Retry-After", wait));
    let answers = vec![busy("0"), busy("0"), busy("9"), ok("[]"), Err(Error::retry("no connection"))];
    let (done, _) = run_with(&config(r#"{"interval_ms": 600}"#), None, answers);
    assert_eq!(done.waits, [600, 1000, 9000, 600, 600].map(Duration::from_millis));
}

#[test]
fn an_unknown_encoding_stops_the_source() {
    let answer = Response::new(200, [0x1b, 0x03]).with_header("Content-Encoding", "br");
    let (done, _) = run_with(&config(r#"{"split": "lines"}"#), None, vec![Ok(answer)]);
    assert!(done.written.is_empty() && done.result.unwrap_err().reason().contains("\"br\""));
}
