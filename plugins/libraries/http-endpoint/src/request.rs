//! The request that `http` or `http-sink` makes of a record.

use millstream_sdk::run::http::Request;
use millstream_sdk::{Error, Result};
use serde_json::Value;

use crate::Endpoint;
use crate::template::{Found, Parts, Place, Template};

pub struct RequestTemplate {
    method: String,
    url: Template,
    /// The body and its content type.
    body: Option<(Template, &'static str)>,
}

impl RequestTemplate {
    /// Checks the settings of these names.
    pub fn new(
        method: &str,
        url: &str,
        body: Option<&Value>,
        text: Option<&str>,
        form: Option<&str>,
    ) -> Result<Self> {
        if url.split(['/', '?']).nth(2).is_some_and(|host| host.contains('{')) {
            return Err(Error::stop(
                "`url` has a placeholder in its host: a record must not choose who gets the credentials",
            ));
        }
        let body = match (body, text, form) {
            (None, None, None) => None,
            (Some(Value::String(text)), None, None) if !text.starts_with("{value") => {
                return Err(Error::stop("`body` is a text: write it as a mapping, or use `text` or `form`"));
            }
            (Some(json), None, None) => Some((Template::of_json(json)?, "application/json")),
            (None, Some(text), None) => {
                Some((Template::of_text(text, Place::Plain)?, "text/plain; charset=utf-8"))
            }
            (None, None, Some(form)) => {
                Some((Template::of_text(form, Place::Url)?, "application/x-www-form-urlencoded"))
            }
            _ => return Err(Error::stop("`body`, `text` and `form` exclude each other: keep one of them")),
        };
        let method = method.to_uppercase();
        if !["GET", "POST", "PUT", "PATCH", "DELETE"].contains(&method.as_str()) {
            return Err(Error::stop("`method` must be GET, POST, PUT, PATCH or DELETE"));
        }
        Ok(Self { method, url: Template::of_text(url, Place::Url)?, body })
    }

    pub fn has_body(&self) -> bool {
        self.body.is_some()
    }

    pub fn url(&self, record: &impl Parts) -> Found<String> {
        self.url.fill(record)
    }

    pub fn fill(&self, endpoint: &Endpoint<'_>, record: &impl Parts) -> Found<Request> {
        let body = self.body.as_ref().map_or(Ok(Ok(String::new())), |(body, _)| body.fill(record))?;
        let (url, body) = match (self.url(record)?, body) {
            (Ok(url), Ok(body)) => (url, body),
            (Err(why), _) | (_, Err(why)) => return Ok(Err(why)),
        };
        let mut request = endpoint.request(&url, |url| Request::new(&self.method, url))?;
        if let Some((_, kind)) = self.body.as_ref().filter(|_| !endpoint.headers.has("content-type")) {
            request = request.header("content-type", *kind);
        }
        Ok(Ok(request.body(body)))
    }
}

/// Returns the error for a status that is not one of success. No error shows the body, in which servers repeat keys.
pub fn refusal(status: u16) -> Error {
    let said = format!("the service answers {status}");
    match status {
        401 | 403 => {
            Error::stop(said + ": check `token`, `basic_auth`, `headers` or `query`, and their secrets")
        }
        407 => Error::stop("the proxy answers 407: check `proxy_secret`"),
        300..=399 => Error::reject(said + ", and redirects are not followed: set `url` to the target"),
        _ => Error::reject(said),
    }
}
