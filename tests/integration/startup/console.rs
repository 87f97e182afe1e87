//! The files of the console and its session, as a client without a browser sees them. `tests/console` has the tests
//! with a browser.

use std::io::Read as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use ureq::http::Response;

use super::admin_access::{User, secured};
use crate::http_client;
use crate::node::Node;

fn get(node: &Node, path: &str, headers: &[(&str, &str)]) -> Response<Vec<u8>> {
    let request = http_client::agent(None).get(format!("http://{}{path}", node.admin()));
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.call().unwrap().map(|body| {
        let mut bytes = Vec::new();
        body.into_reader().read_to_end(&mut bytes).unwrap();
        bytes
    })
}

#[test]
fn strangers_get_the_files_and_users_their_permissions() {
    let node = secured("SASL_PLAINTEXT", &[]);
    let page = get(&node, "/", &[("accept-encoding", "br, gzip;q=0")]);
    assert!(page.body().starts_with(b"<!doctype html>"));
    assert!(page.headers()["content-security-policy"].to_str().unwrap().contains("frame-ancestors 'none'"));
    let compressed = get(&node, "/main.js", &[("accept-encoding", "deflate, gzip")]);
    assert!(compressed.body().starts_with(&[0x1f, 0x8b]));
    let cached = [("if-none-match", page.headers()["etag"].to_str().unwrap())];
    assert_eq!(get(&node, "/", &cached).status(), 304);
    assert_eq!(get(&node, "/main.js", &cached).status(), 200);
    assert_eq!(get(&node, "/missing.js", &[]).status(), 404);

    let challenge = |headers| get(&node, "/v1/status", headers).headers()["www-authenticate"].clone();
    assert!(challenge(&[]).as_bytes().starts_with(b"Basic"));
    assert!(challenge(&[("x-requested-with", "console")]).as_bytes().starts_with(b"Bearer"));

    let session = |headers: &[(&str, &str)]| {
        serde_json::from_slice::<Value>(get(&node, "/v1/session", headers).body()).unwrap()
    };
    let stranger = session(&[]);
    assert_eq!(
        json!([stranger["login"], stranger["user"], stranger["version"]]),
        json!(["password", null, ""])
    );
    assert_eq!(get(&node, "/v1/session", &[("authorization", "Bearer wrong")]).status(), 401);

    let admin = User::at(node.admin().to_string());
    admin.log_in("admin", "password-of-admin");
    admin.succeeds("acl add --allow-principal User:alice --operation describe --pipeline shop");
    admin.succeeds("acl add --allow-principal User:alice --operation create --topic orders");
    let login = format!("Basic {}", BASE64_STANDARD.encode("alice:password-of-alice"));
    let alice = session(&[("authorization", &login)]);
    assert_eq!(alice["user"], "alice");
    let expected = json!({
        "describe_cluster": false, "alter_cluster": false, "describe_pipelines": true, "alter_pipelines": false,
        "create_topics": true, "register_schemas": false,
    });
    assert_eq!(alice["may"], expected);
}
