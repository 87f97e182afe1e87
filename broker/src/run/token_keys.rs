//! Reads the keys that a listener checks tokens with, at the start and whenever they may have changed.

use std::sync::Arc;
use std::time::Duration;

use crate::admin::Problem;
use crate::blocking::blocking;
use crate::broker::Broker;
use crate::config::SaslMechanism;
use crate::security::{ListenerSecurity, TokenKeysError, TokenKeysPlace, token_issuer_authorities};

/// Shortest time between two attempts to read the keys, and the time until the next one after an error.
const RETRY: Duration = Duration::from_secs(10);

/// Reads the keys, and again from time to time. Until that has succeeded once, no token is valid.
pub(super) async fn refresh(broker: Arc<Broker>, listener: Arc<ListenerSecurity>) {
    let Some(place) = listener.token_keys_place() else { return };
    let name = &listener.name;
    let interval_ms = broker
        .config
        .of_mechanism(name, SaslMechanism::OauthBearer)
        .sasl_oauthbearer_jwks_endpoint_refresh_ms;
    let mut has_keys = false;
    loop {
        let read = read(&broker, name, &place).await.and_then(|text| listener.set_token_keys(&text));
        has_keys |= read.is_ok();
        let problem = read.err().map(|error| problem(name, has_keys, &error));
        let pause = match &problem {
            None => Duration::from_millis(interval_ms.unsigned_abs()),
            Some(Problem { what, .. }) => {
                tracing::error!("{what}");
                RETRY
            }
        };
        broker.problems.set(&format!("token keys of {name}"), problem);
        // Clients with unknown keys can't cause more than one attempt in this time.
        if !broker.sleep(pause.min(RETRY)).await {
            return;
        }
        tokio::select! {
            is_running = broker.sleep(pause.saturating_sub(RETRY)) => if !is_running {
                return;
            },
            () = listener.unknown_token_key() => {}
        }
    }
}

/// The text does not have the URL, which may contain a secret.
fn problem(listener: &str, has_keys: bool, error: &TokenKeysError) -> Problem {
    let effect = match has_keys {
        true => "checks OAUTHBEARER tokens with old keys",
        false => "has no keys for OAUTHBEARER tokens, and refuses all of them",
    };
    Problem {
        what: format!("listener {listener} {effect}: can't read sasl.oauthbearer.jwks.endpoint.url: {error}"),
        remedy: format!(
            "check the URL and its server; if the server's certificate is not trusted, add its authority to \
             ssl.truststore.location. The broker tries again every {} seconds",
            RETRY.as_secs()
        ),
    }
}

async fn read(broker: &Broker, listener: &str, place: &TokenKeysPlace) -> Result<Vec<u8>, TokenKeysError> {
    match place {
        TokenKeysPlace::File(path) => {
            let path = path.clone();
            let read = blocking(move || std::fs::read(path)).await;
            read.map_err(|error| TokenKeysError::Fetch(error.to_string()))
        }
        TokenKeysPlace::Url(url) => {
            let stores = broker.config.token_issuer_trust(listener);
            let (authorities, unreadable) = blocking(move || token_issuer_authorities(&stores)).await;
            let fetched = broker.hooks.urls.fetch_url(url.clone(), authorities).await;
            let unreadable = unreadable.map(|error| format!("; a truststore is unusable: {error}"));
            fetched.map_err(|error| TokenKeysError::Fetch(error + &unreadable.unwrap_or_default()))
        }
    }
}
