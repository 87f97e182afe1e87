//! The server of the built-in plugins for HTTP: sends requests with the configured headers and credentials, and follows
//! redirects. This is a library, not a plugin.
//!
//! Credentials go only to the origin of the configured URL. No error shows a path, a query or the value of a header,
//! because each can be a secret.

mod backoff;
mod charset;
mod request;
mod settings;
mod template;
pub mod url;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_sdk::run::http::{Request, Response};
use millstream_sdk::{Error, Result, run};

pub use backoff::Backoff;
pub use charset::text_of;
pub use request::{RequestTemplate, refusal};
pub use settings::{BasicAuth, Headers, Query};
pub use template::{Found, Parts, is_json};

use settings::Text;

const REDIRECTS_MAX: usize = 10;

/// The headers that other origins get too. Any other header may be a key, even if it is not from a secret.
const PUBLIC_HEADERS: [&str; 5] =
    ["accept", "accept-encoding", "accept-language", "content-type", "user-agent"];

/// The settings that these plugins have.
pub struct Endpoint<'a> {
    pub url: &'a str,
    /// The name of the secret that is sent as `Authorization: Bearer`.
    pub token: Option<&'a str>,
    pub basic_auth: Option<&'a BasicAuth>,
    pub headers: &'a Headers,
    pub query: &'a Query,
}

/// The response at the end of all redirects.
pub struct Answer {
    pub response: Response,
    /// The URL that has answered, without secrets.
    url: String,
    has_credentials: bool,
}

/// Implements `endpoint()` for a configuration that has the fields of [`Endpoint`], and a `Deserialize` that checks them.
/// The type derives `Deserialize` with `#[serde(remote = "Self")]`. `#[serde(flatten)]` would allow unknown fields.
#[macro_export]
macro_rules! impl_endpoint {
    ($config:ty) => {
        impl $config {
            pub(crate) fn endpoint(&self) -> $crate::Endpoint<'_> {
                let Self { url, token, basic_auth, headers, query, .. } = self;
                let (token, basic_auth) = (token.as_deref(), basic_auth.as_ref());
                $crate::Endpoint { url, token, basic_auth, headers, query }
            }
        }

        impl<'de> serde::Deserialize<'de> for $config {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                // `remote = "Self"` has derived this function.
                let config = Self::deserialize(deserializer)?;
                config.endpoint().check().map_err(serde::de::Error::custom)?;
                Ok(config)
            }
        }
    };
}

impl Endpoint<'_> {
    /// Checks the settings when the pipeline is applied.
    pub fn check(&self) -> Result<(), &'static str> {
        if !self.url.starts_with("https://") && !self.url.starts_with("http://") {
            return Err("`url` does not begin with \"https://\" or \"http://\"");
        }
        let ways = [self.token.is_some(), self.basic_auth.is_some(), self.headers.has("authorization")];
        if ways.into_iter().filter(|is_set| *is_set).count() > 1 {
            return Err(
                "`token`, `basic_auth` and the header Authorization exclude each other: keep one of them",
            );
        }
        Ok(())
    }

    /// Sends the request that `request` makes for a URL, first to `url`. A request with a body follows only the
    /// redirects that keep the body: 307 and 308.
    pub fn send(&self, url: &str, request: impl Fn(String) -> Request) -> Result<Answer> {
        let mut url = self.without_secrets(url);
        let mut has_credentials = true;
        for redirects in 0..=REDIRECTS_MAX {
            if url::has_user(&url) {
                return Err(Error::stop(
                    "the URL contains a user: remove it, and set `basic_auth` or `token`",
                ));
            }
            // Another origin must not choose where the credentials go, so they stay away after a redirect back.
            has_credentials &= url::origin(&url) == url::origin(self.url);
            let request = match has_credentials {
                true => self.request(&url, &request)?,
                false => self.with_public_headers(request(url.clone())),
            };
            let response = request.send().map_err(|error| match error {
                Error::Stop(reason) if redirects > 0 => Error::stop(format!("after a redirect: {reason}")),
                error => error,
            })?;
            let is_followed = match response.status() {
                301..=303 => request.sent_body().is_empty(),
                status => matches!(status, 307 | 308),
            };
            match response.header("location").filter(|_| is_followed) {
                Some(location) => url = self.resolve(&url, location),
                None => return Ok(Answer { response, url, has_credentials }),
            }
        }
        Err(Error::stop(format!(
            "the server redirects more than {REDIRECTS_MAX} times in a row: check `url` and the credentials"
        )))
    }

    /// Returns the request that `request` makes, with the credentials. `url` must have the configured origin.
    pub fn request(&self, url: &str, request: impl FnOnce(String) -> Request) -> Result<Request> {
        self.with_credentials(request(self.with_secrets(url)?))
    }

    /// Returns the absolute URL of a link in an answer, without secrets.
    pub fn link(&self, answer: &Answer, target: &str) -> String {
        self.resolve(&answer.url, target)
    }

    fn resolve(&self, base: &str, target: &str) -> String {
        self.without_secrets(&url::resolve(base, target))
    }

    /// Servers repeat the query of a request in their links and redirects.
    fn without_secrets(&self, url: &str) -> String {
        self.query.0.keys().fold(url.to_owned(), |url, name| url::with_parameter(&url, name, None))
    }

    fn with_secrets(&self, url: &str) -> Result<String> {
        let mut url = url.to_owned();
        for (name, text) in &self.query.0 {
            url = url::with_parameter(&url, name, Some(&text.reveal()?));
        }
        Ok(url)
    }

    /// Secrets are read for each request, so that a changed one takes effect at once.
    fn with_credentials(&self, mut request: Request) -> Result<Request> {
        for (name, text) in &self.headers.0 {
            request = request.header(name, text.reference()?);
        }
        if let Some(token) = self.token {
            request = request.header("Authorization", format!("Bearer {}", run::secret_reference(token)?));
        }
        if let Some(BasicAuth { user, password }) = self.basic_auth {
            let password = password.as_ref().map(Text::reveal).transpose()?.unwrap_or_default();
            let pair = STANDARD.encode([user.reveal()?, password].join(&b':'));
            request = request.header("Authorization", format!("Basic {pair}"));
        }
        Ok(request)
    }

    fn with_public_headers(&self, request: Request) -> Request {
        self.headers.0.iter().fold(request, |request, (name, text)| match text {
            Text::Plain(value) if PUBLIC_HEADERS.contains(&name.as_str()) => {
                request.header(name, value.as_str())
            }
            _ => request,
        })
    }
}

impl Answer {
    /// Describes a status that is not one of success, with the remedy if there is one.
    pub fn failure(&self) -> String {
        let status = self.response.status();
        let remedy = match status {
            _ if self.response.is_retriable() => String::new(),
            401 | 403 if !self.has_credentials => format!(
                " at {}, which gets no credentials, because it is not the origin of `url`: change `url`",
                url::origin(&self.url)
            ),
            401 | 403 => ": check `token`, `basic_auth`, `headers` or `query`, and their secrets".to_owned(),
            300..=399 => ", a redirect that can't be followed: set `url` to its target".to_owned(),
            404 | 405 | 410 => ": check `url`".to_owned(),
            _ => String::new(),
        };
        format!("the server answers {status}{remedy}")
    }
}

#[cfg(test)]
mod tests;
