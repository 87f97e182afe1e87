//! Checks a request that a plugin hands over as a whole.

use bytes::Bytes;
use http::{HeaderName, Method, Request, Uri};

use super::{HEAD_BYTES_MAX, REQUEST_BODY_BYTES_MAX};
use crate::outputs::cut;

/// The largest response. The node's memory holds all of it before the plugin's memory does.
pub(crate) const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The most headers of a request. The limit on a plugin's host calls alone would allow millions.
pub(crate) const HEADERS_MAX: usize = 100;
const METHOD_BYTES_MAX: usize = 32;

/// Headers that only the host may set, because they control how a message is sent. Otherwise the server and the host
/// could disagree about where the message ends.
pub(crate) const OWN_HEADERS: [&str; 9] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// The error says why the request is invalid. It shows neither the URL nor a header's value, because they may contain a secret.
pub(crate) fn checked_request(
    method: &str,
    url: &str,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
) -> Result<Request<Bytes>, String> {
    let head_bytes = url.len() + headers.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
    if method.len() > METHOD_BYTES_MAX || headers.len() > HEADERS_MAX || head_bytes > HEAD_BYTES_MAX {
        return Err(format!(
            "a method of {} bytes, {} headers, and with the URL {head_bytes} bytes: {METHOD_BYTES_MAX}, {HEADERS_MAX} and \
             {HEAD_BYTES_MAX} at most",
            method.len(),
            headers.len()
        ));
    }
    let method = Method::from_bytes(method.as_bytes())
        .map_err(|_| format!("{:?} is not an HTTP method", cut(method)))?;
    let uri: Uri = url.parse().map_err(|error| format!("the address is not a URL: {error}"))?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) {
        return Err("the URL begins with neither https:// nor http://".to_owned());
    }
    if body.len() as u64 > REQUEST_BODY_BYTES_MAX {
        return Err(format!("a body of {} bytes: {REQUEST_BODY_BYTES_MAX} at most", body.len()));
    }
    let mut request = Request::new(Bytes::from(body));
    *request.method_mut() = method;
    *request.uri_mut() = uri;
    for (name, value) in headers {
        let key: HeaderName =
            name.parse().map_err(|_| format!("{:?} is not a valid header name", cut(&name)))?;
        if OWN_HEADERS.contains(&key.as_str()) {
            return Err(format!("only the host can set the header {key}"));
        }
        let value =
            value.parse().map_err(|_| format!("the value of the header {key} has control characters"))?;
        let added = request.headers_mut().try_append(key, value);
        added.map_err(|_| "there are too many headers".to_owned())?;
    }
    Ok(request)
}
