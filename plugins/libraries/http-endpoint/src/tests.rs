//! Sends requests to the responses of a test.

use std::cell::RefCell;
use std::rc::Rc;

use millstream_sdk::testing::RunTest;
use serde_json::{from_value, json};

use super::*;

const URL: &str = "https://a.b/items";

fn redirect(status: u16, location: &str) -> Response {
    Response::new(status, "").with_header("Location", location)
}

/// Sends a request with all kinds of credentials. The last response repeats. Returns the description of the final
/// status, and the requests.
fn send(body: &str, responses: Vec<Response>) -> (Result<String>, Vec<Request>) {
    let headers = json!({"Accept": "text/csv", "X-Plain": 7, "X-Key": {"secret": "key", "prefix": "Key "}});
    let endpoint = Endpoint {
        url: URL,
        token: None,
        basic_auth: Some(&from_value(json!({"user": "ada", "password": {"secret": "key"}})).unwrap()),
        headers: &from_value(headers).unwrap(),
        query: &from_value(json!({"key": {"secret": "key"}})).unwrap(),
    };
    let asked = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&asked);
    let test = RunTest::new().secret("key", "s3/cret").http(move |request| {
        let number = seen.borrow().len().min(responses.len() - 1);
        seen.borrow_mut().push(request.clone());
        Ok(responses[number].clone())
    });
    let mut failure = String::new();
    let done = test.source(|_| {
        failure = endpoint.send(URL, |url| Request::get(url).body(body))?.failure();
        Ok(())
    });
    (done.result.map(|()| failure), asked.take())
}

#[test]
fn credentials_follow_a_redirect_only_within_the_origin() {
    let away = redirect(302, "https://a.b:8443/c?key=s3%2Fcret&d");
    let (failure, asked) =
        send("", vec![redirect(301, "/new"), away, redirect(307, URL), Response::new(401, "")]);
    let urls: Vec<_> = asked.iter().map(Request::url).collect();
    let home = ["https://a.b/items?key=s3%2Fcret", "https://a.b/new?key=s3%2Fcret"];
    assert_eq!(urls, [home, ["https://a.b:8443/c?d", URL]].concat());
    let headers =
        |at: usize| ["accept", "x-plain", "x-key", "authorization"].map(|name| asked[at].header_value(name));
    let all = ["text/csv", "7", "Key [secret key]", "Basic YWRhOnMzL2NyZXQ="].map(Some);
    let public = [Some("text/csv"), None, None, None];
    assert_eq!([0, 1, 2, 3].map(headers), [all, all, public, public]);
    assert!(failure.unwrap().contains("gets no credentials"));
}

#[test]
fn loops_and_users_in_redirects_are_errors() {
    let (failure, asked) = send("", vec![redirect(302, "/items")]);
    assert!(failure.unwrap_err().reason().contains("more than 10 times") && asked.len() == 11);
    let (failure, asked) = send("", vec![redirect(302, "https://me:hunter2@a.b/")]);
    assert!(!failure.unwrap_err().reason().contains("hunter2") && asked.len() == 1);
}

#[test]
fn a_body_follows_only_307_and_308() {
    let (failure, asked) = send("body", vec![redirect(307, "/a"), redirect(308, "/b"), redirect(302, "/c")]);
    assert_eq!(asked.iter().map(Request::sent_body).collect::<Vec<_>>(), [b"body"; 3]);
    assert!(failure.unwrap().starts_with("the server answers 302, a redirect that can't be followed"));
}

#[test]
fn invalid_settings_are_refused_without_their_values() {
    let headers = |value| from_value::<Headers>(value).err();
    for (error, expected) in [
        (headers(json!(["X-Key: hunter2"])), "must be a mapping"),
        (headers(json!({"X-Key: hunter2": null})), "invalid name"),
        (headers(json!({"X-Key": "hunter2\r\nX: y"})), "one line of text"),
        (headers(json!({"X-Key": {"secrets": "hunter2"}})), "{secret: NAME}"),
        (headers(json!({"Content-Length": 1})), "only the node"),
        (headers(json!({"a": 1, "A": 2})), "twice"),
        (from_value::<Query>(json!({"key": "hunter2"})).err(), "must be a secret"),
        (from_value::<BasicAuth>(json!({"user": "a", "password": "hunter2"})).err(), "must be a secret"),
        (from_value::<BasicAuth>(json!("a:hunter2")).err(), "{user: USER"),
    ] {
        let error = error.unwrap().to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}
