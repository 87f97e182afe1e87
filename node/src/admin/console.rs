//! Serves the files of the console, and adds the headers for browsers and proxies to all answers. The files need no
//! login: they are the same on every node.

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use millstream_console::{CONTENT_SECURITY_POLICY, File};

/// Returns the file that a request asks for.
pub(super) fn file_of(request: &Request) -> Option<&'static File> {
    File::at(request.uri().path()).filter(|_| matches!(*request.method(), Method::GET | Method::HEAD))
}

pub(super) async fn serve(request: Request, next: Next) -> Response {
    let mut response = match file_of(&request) {
        Some(file) => answer(file, request.headers()),
        None => next.run(request).await,
    };
    let is_stream =
        response.headers().get(header::CONTENT_TYPE).is_some_and(|of| of == "application/x-ndjson");
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONTENT_SECURITY_POLICY));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::X_FRAME_OPTIONS, HeaderValue::from_static("DENY"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    if is_stream {
        // Otherwise nginx holds lines back until its buffer is full.
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    }
    response
}

fn answer(file: &'static File, headers: &HeaderMap) -> Response {
    // Browsers ask each time whether a file has changed, so an upgrade takes effect at the next visit.
    let caching =
        [(header::ETAG, file.etag), (header::CACHE_CONTROL, "no-cache"), (header::VARY, "accept-encoding")];
    let media_type = [(header::CONTENT_TYPE, file.media_type)];
    if items(headers, "if-none-match").any(|etag| etag == file.etag) {
        (StatusCode::NOT_MODIFIED, caching).into_response()
    } else if items(headers, "accept-encoding").any(is_gzip) {
        (caching, media_type, [(header::CONTENT_ENCODING, "gzip")], Body::from(file.gzip)).into_response()
    } else {
        (caching, media_type, Body::from(file.decompressed())).into_response()
    }
}

/// Returns the items of a header that is a list.
fn items<'a>(headers: &'a HeaderMap, name: &'static str) -> impl Iterator<Item = &'a str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}

/// Returns true for `gzip`, unless its weight is 0.
fn is_gzip(encoding: &str) -> bool {
    let (name, weight) = encoding.split_once(';').unwrap_or((encoding, ""));
    let weight = weight.trim().strip_prefix("q=").and_then(|weight| weight.parse::<f32>().ok());
    name.trim().eq_ignore_ascii_case("gzip") && weight.is_none_or(|weight| weight > 0.0)
}
