//! The HTTP client of the tests.
#![allow(dead_code, reason = "each test crate takes what it needs")]

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ureq::http::request::Builder;
use ureq::tls::TlsConfig;
use ureq::{Agent, AsSendBody};

/// Returns a client that uses no proxy, trusts any certificate, and returns responses of any status.
pub(crate) fn agent(timeout: Option<Duration>) -> Agent {
    let tls =
        TlsConfig::builder().unversioned_rustls_crypto_provider(Arc::new(millstream_auth::crypto_provider()));
    let tls = tls.disable_verification(true).build();
    let config = Agent::config_builder().proxy(None).tls_config(tls).http_status_as_error(false);
    config.timeout_global(timeout).build().into()
}

/// Begins a request of a user whose password is `password-of-USER`.
pub(crate) fn request_as(user: &str, method: &str, url: String) -> Builder {
    let login = BASE64_STANDARD.encode(format!("{user}:password-of-{user}"));
    Builder::new().method(method).uri(url).header("authorization", format!("Basic {login}"))
}

/// Returns the status and the text of the response.
pub(crate) fn send(request: Builder, body: impl AsSendBody) -> (u16, String) {
    let mut response = agent(None).run(request.body(body).expect("a valid request")).expect("a response");
    (response.status().as_u16(), response.body_mut().read_to_string().expect("the response is text"))
}

pub(crate) fn metrics(admin: SocketAddr) -> String {
    let (status, text) = send(Builder::new().uri(format!("http://{admin}/metrics")), ());
    assert_eq!(status, 200, "{text}");
    text
}
