//! Gets tokens with OAuth's client credentials flow (RFC 6749, section 4.4), from a file, or for MSK. All connections
//! of a worker or of a command share a token, until most of its lifetime is over.

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_auth::{ExpectedName, Trust};
use millstream_bucket::MskTokens;
use millstream_client::{TokenError, TokenSource};
use millstream_http::tls_config;
use millstream_pipelines::regular_file;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::time::Instant;
use ureq::Agent;
use zeroize::Zeroizing;

const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 256 * 1024;

/// The lifetime of a token whose issuer names none.
const LIFETIME_UNKNOWN: Duration = Duration::from_secs(10);
/// No token is used for longer, whatever its issuer says.
const LIFETIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// How long a failure is remembered, so that many connections don't flood the issuer.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct ClientCredentials {
    pub(super) url: String,
    pub(super) id: String,
    pub(super) secret: Zeroizing<String>,
    /// True if the id and the secret are URL-encoded in the header. Kafka's clients don't do that by default.
    pub(super) is_encoded: bool,
    pub(super) scope: Option<String>,
}

/// The source of new tokens.
pub(super) enum Issuer {
    Endpoint(ClientCredentials, Agent),
    /// Another program keeps a valid token in this file.
    File(PathBuf),
    Msk(Box<MskTokens>),
}

type Token = Zeroizing<String>;

impl Issuer {
    pub(super) fn endpoint(credentials: ClientCredentials, trust: Trust) -> Self {
        let config = millstream_http::config(REQUEST_TIME_MAX);
        Self::Endpoint(
            credentials,
            millstream_http::agent(config, tls_config(trust, ExpectedName::Host, None)),
        )
    }

    /// Blocks until it has a token, and returns it with its lifetime.
    fn issue(&self) -> Result<(Token, Duration), String> {
        let (token, lifetime) = match self {
            Self::Endpoint(credentials, agent) => request(credentials, agent)?,
            Self::File(path) => (read(path)?, Duration::ZERO),
            Self::Msk(tokens) => {
                let (token, lifetime) = tokens.issue().map_err(|error| error.to_string())?;
                (Zeroizing::new(token), lifetime)
            }
        };
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("the token is empty, or is not one word: check sasl.oauthbearer.token.endpoint.url"
                .to_owned());
        }
        Ok((token, lifetime.min(LIFETIME_MAX)))
    }
}

fn read(path: &Path) -> Result<Token, String> {
    let bytes = regular_file::read(path, ANSWER_BYTES_MAX)
        .map_err(|error| format!("can't read {}: {error}", path.display()));
    let bytes = Zeroizing::new(bytes?);
    Ok(Zeroizing::new(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').trim().to_owned()))
}

fn request(credentials: &ClientCredentials, agent: &Agent) -> Result<(Token, Duration), String> {
    let ClientCredentials { url, id, secret, is_encoded, scope } = credentials;
    let encoded = |text: &str| if *is_encoded { url_encoded(text) } else { text.to_owned() };
    let header =
        Zeroizing::new(format!("Basic {}", STANDARD.encode(format!("{}:{}", encoded(id), encoded(secret)))));
    let form = [("grant_type", "client_credentials")]
        .into_iter()
        .chain(scope.as_deref().map(|scope| ("scope", scope)));
    let unreachable = |error: ureq::Error| {
        let reason = error.to_string().replace(url, "the URL");
        format!(
            "the token endpoint does not answer ({reason}): check sasl.oauthbearer.token.endpoint.url and https.ca.location"
        )
    };
    let request =
        agent.post(url).header("Authorization", header.as_str()).header("Accept", "application/json");
    let response = request.send_form(form).map_err(unreachable)?;
    let status = response.status();
    let body = response.into_body().with_config().limit(ANSWER_BYTES_MAX as u64).read_to_vec();
    let answer: Value = serde_json::from_slice(&body.map_err(unreachable)?).unwrap_or_default();
    let Some(token) = answer["access_token"].as_str().filter(|_| status.is_success()) else {
        let said = ["error", "error_description"].into_iter().filter_map(|field| answer[field].as_str());
        let said: String = said.map(|text| format!(", {text:.200}")).collect();
        return Err(format!(
            "the token endpoint has sent no access_token ({status}{said}): check the client's id, secret and scope"
        ));
    };
    // Some issuers write the number as a text.
    let seconds = &answer["expires_in"];
    let seconds = seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok());
    Ok((Zeroizing::new(token.to_owned()), seconds.map_or(LIFETIME_UNKNOWN, Duration::from_secs)))
}

fn url_encoded(text: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'*');
    utf8_percent_encode(text, ENCODED).collect()
}

pub(super) struct Tokens {
    issuer: Issuer,
    /// Locked while the issuer is asked, so that the other connections wait for the same token.
    last: Mutex<Option<Issued>>,
}

/// The last answer of the issuer.
struct Issued {
    token: Result<Token, TokenError>,
    refresh_at: Instant,
    expires_at: Instant,
}

impl Tokens {
    pub(super) fn new(issuer: Issuer) -> Self {
        Self { issuer, last: Mutex::default() }
    }

    /// Returns a token that is valid now. Blocks while the issuer is asked.
    pub(super) fn current(&self) -> Result<Token, TokenError> {
        let mut last = self.last.lock();
        let asked_at = Instant::now();
        if let Some(last) = last.as_ref().filter(|last| asked_at < last.refresh_at) {
            return last.token.clone();
        }
        let issued = self.issuer.issue();
        let now = Instant::now();
        let next = match (issued, last.take()) {
            // A connection logs in again after three quarters of its session, and must find a new token then.
            (Ok((token, lifetime)), _) => Issued {
                token: Ok(token),
                refresh_at: asked_at + lifetime / 3 * 2,
                expires_at: asked_at + lifetime,
            },
            (Err(reason), Some(old)) if now < old.expires_at => {
                tracing::warn!(%reason, "can't refresh the token: using the previous one until it expires");
                Issued { refresh_at: old.expires_at.min(now + RETRY_INTERVAL), ..old }
            }
            (Err(reason), _) => {
                Issued { token: Err(TokenError(reason)), refresh_at: now + RETRY_INTERVAL, expires_at: now }
            }
        };
        last.insert(next).token.clone()
    }
}

/// The tokens for the connections of Millstream's own client.
pub(super) struct AsyncTokens {
    pub(super) tokens: Arc<Tokens>,
    /// The connections take turns, so that an issuer that hangs does not block a thread for each of them.
    pub(super) turn: tokio::sync::Mutex<()>,
}

impl TokenSource for AsyncTokens {
    fn token(&self) -> Pin<Box<dyn Future<Output = Result<Token, TokenError>> + Send + '_>> {
        Box::pin(async move {
            let _turn = self.turn.lock().await;
            let tokens = Arc::clone(&self.tokens);
            let token = tokio::task::spawn_blocking(move || tokens.current()).await;
            token.unwrap_or_else(|error| Err(TokenError(error.to_string())))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_last_token_is_used_until_it_expires_if_there_is_no_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        let tokens = Tokens::new(Issuer::File(path.clone()));
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        let token = Ok(Zeroizing::new("old".to_owned()));
        *tokens.last.lock() = Some(Issued { token, refresh_at: now, expires_at: now + 10 * second });
        assert_eq!(*tokens.current().unwrap(), "old");
        tokio::time::advance(10 * second).await;
        assert!(tokens.current().unwrap_err().0.starts_with("can't read"));
        std::fs::write(&path, "new\r\n").unwrap();
        tokio::time::advance(RETRY_INTERVAL).await;
        assert_eq!(*tokens.current().unwrap(), "new");
    }
}
