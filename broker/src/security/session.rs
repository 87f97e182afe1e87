//! The authentication of a connection: the steps of the SASL exchange, and the time until its result expires.
//!
//! ```text
//! Idle --SaslHandshake--> Chosen --SaslAuthenticate--> [Challenged --SaslAuthenticate-->] authenticated
//! ```
//! A client may authenticate again on the same connection (KIP-368), as the same principal.

use std::time::Duration;

use parking_lot::Mutex;

use super::scram::{Challenge, ScramError};
use super::token::TokenError;
use crate::config::SaslMechanism;
use crate::ids::Principal;

/// The reason why a client is not authenticated. The log gets the whole error, the client only
/// [`AuthenticationError::answer`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuthenticationError {
    #[error("this listener has no SASL, or the client has authenticated already")]
    NotExpected,
    #[error("SaslAuthenticate came before SaslHandshake")]
    NoHandshake,
    #[error("the SASL mechanism {0:?} is not enabled")]
    Mechanism(String),
    #[error("the message of {0} is malformed")]
    Malformed(SaslMechanism),
    #[error("user {0:?} is unknown, or the password is wrong")]
    Credentials(String),
    #[error(transparent)]
    Scram(#[from] ScramError),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("the token was refused: {0}")]
    RefusedToken(String),
    #[error("a connection of {known} can't become one of {wanted}")]
    OtherPrincipal { known: Principal, wanted: Principal },
}

impl AuthenticationError {
    /// Returns the message for the client, which must not help to guess users or passwords.
    pub(crate) fn answer(&self) -> String {
        match self {
            Self::Credentials(_) | Self::Scram(ScramError::InvalidCredentials(_)) => {
                "authentication failed: the user is unknown, or the password is wrong".to_owned()
            }
            other => format!("authentication failed: {other}"),
        }
    }
}

/// The answer to a step of the exchange.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) message: Vec<u8>,
    /// The time until the client must authenticate again, or zero if it never must. `None` while the exchange is not
    /// finished.
    pub(crate) lifetime: Option<Duration>,
}

/// A client that has proved who it is.
#[derive(Debug, Clone)]
pub(super) struct Authenticated {
    pub(super) principal: Principal,
    /// The time when the authentication expires, on the broker's monotonic clock. `None` if it never does.
    pub(super) until: Option<Duration>,
}

/// The authentication of one connection.
pub(crate) struct Session {
    /// Empty where the listener has no SASL.
    mechanisms: Vec<SaslMechanism>,
    state: Mutex<State>,
}

struct State {
    progress: Progress,
    client: Option<Authenticated>,
    /// The reason why the connection must end.
    failure: Option<String>,
    /// The connection's place among those that are not authenticated. Dropped when the client has authenticated.
    place: Option<Box<dyn Send>>,
}

pub(super) enum Progress {
    Idle,
    Chosen(SaslMechanism),
    Challenged(Challenge),
    /// The token was refused for this reason. The client's next message acknowledges that.
    TokenRefused(String),
}

impl Session {
    /// A connection whose client is known without SASL.
    pub(crate) fn of(principal: Principal) -> Self {
        Self::new(Vec::new(), Some(Authenticated { principal, until: None }))
    }

    /// A connection whose client has to authenticate with one of these mechanisms.
    pub(crate) fn sasl(mechanisms: Vec<SaslMechanism>) -> Self {
        Self::new(mechanisms, None)
    }

    fn new(mechanisms: Vec<SaslMechanism>, client: Option<Authenticated>) -> Self {
        let state = State { progress: Progress::Idle, client, failure: None, place: None };
        Self { mechanisms, state: Mutex::new(state) }
    }

    /// Keeps `place` until the client has authenticated. It is the connection's place among those that are not
    /// authenticated.
    pub(crate) fn keep_until_authenticated(&self, place: impl Send + 'static) {
        let mut state = self.state.lock();
        if state.client.is_none() {
            state.place = Some(Box::new(place));
        }
    }

    pub(crate) fn principal(&self) -> Option<Principal> {
        self.state.lock().client.as_ref().map(|client| client.principal.clone())
    }

    /// Returns the reason why the connection must end, if an exchange has failed.
    pub(crate) fn failure(&self) -> Option<String> {
        self.state.lock().failure.clone()
    }

    /// Records that the client could not authenticate, which ends the connection. A SASL request at the wrong time is
    /// only refused, and does not end it.
    pub(crate) fn fail(&self, error: &AuthenticationError) {
        if !matches!(error, AuthenticationError::NotExpected) {
            self.state.lock().failure = Some(error.to_string());
        }
    }

    /// True if the client has to authenticate again before it may go on.
    pub(crate) fn has_expired(&self, now: Duration) -> bool {
        let until = self.state.lock().client.as_ref().and_then(|client| client.until);
        until.is_some_and(|until| now >= until)
    }

    /// The names of the mechanisms that the client may choose.
    pub(crate) fn mechanisms(&self) -> impl Iterator<Item = &'static str> {
        self.mechanisms.iter().map(|mechanism| mechanism.as_str())
    }

    /// Begins an exchange with the mechanism that the client has chosen.
    pub(crate) fn choose(&self, name: &str) -> Result<(), AuthenticationError> {
        let chosen = self.mechanisms.iter().find(|mechanism| mechanism.as_str() == name);
        let mut state = self.state.lock();
        // Only a client whose authentication expires may authenticate again.
        let is_expected = state.client.as_ref().is_none_or(|client| client.until.is_some());
        if self.mechanisms.is_empty() || !is_expected {
            return Err(AuthenticationError::NotExpected);
        }
        match chosen {
            Some(mechanism) => {
                state.progress = Progress::Chosen(*mechanism);
                Ok(())
            }
            None => Err(AuthenticationError::Mechanism(name.to_owned())),
        }
    }

    /// Takes the progress of the exchange, for its next step. Until `put` is called, the session is idle.
    pub(super) fn take(&self) -> Result<Progress, AuthenticationError> {
        let mut state = self.state.lock();
        match std::mem::replace(&mut state.progress, Progress::Idle) {
            Progress::Idle if self.mechanisms.is_empty() || state.client.is_some() => {
                Err(AuthenticationError::NotExpected)
            }
            Progress::Idle => Err(AuthenticationError::NoHandshake),
            progress => Ok(progress),
        }
    }

    pub(super) fn put(&self, progress: Progress) {
        self.state.lock().progress = progress;
    }

    /// Ends the exchange with a client that has proved who it is.
    pub(super) fn finish(&self, client: Authenticated) -> Result<(), AuthenticationError> {
        let mut state = self.state.lock();
        let known = state.client.as_ref().map(|client| client.principal.clone());
        match known {
            Some(known) if client.principal != known => {
                Err(AuthenticationError::OtherPrincipal { known, wanted: client.principal })
            }
            _ => {
                state.client = Some(client);
                state.place = None;
                Ok(())
            }
        }
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("principal", &self.principal()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_place_is_free_when_its_client_has_authenticated() {
        let place = Arc::new(());
        let kept_by = |session: &Session| {
            session.keep_until_authenticated(Arc::clone(&place));
            Arc::strong_count(&place) - 1
        };
        assert_eq!(kept_by(&Session::of(Principal::anonymous())), 0);
        let session = Session::sasl(vec![SaslMechanism::Plain]);
        assert_eq!(kept_by(&session), 1);
        session.finish(Authenticated { principal: Principal::user("alice"), until: None }).unwrap();
        assert_eq!(Arc::strong_count(&place), 1);
    }
}
