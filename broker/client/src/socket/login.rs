//! The login (SASL) on a new socket: PLAIN, SCRAM or OAUTHBEARER.

use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_auth::{ScramClient, ScramMechanism};
use millstream_wire::sasl_authenticate_request::SaslAuthenticateRequest;
use millstream_wire::sasl_handshake_request::SaslHandshakeRequest;
use millstream_wire::{Api, ErrorCode, Message, Reader, Request, decode_response_header, encode_request};
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;
use uuid::Uuid;
use zeroize::Zeroizing;

use super::{OpenError, SecurityError, Socket};
use crate::stream_transport::read_frame;

/// The first version after which the messages of the mechanism come in requests of their own.
const HANDSHAKE_VERSION: i16 = 1;
const AUTHENTICATE_VERSION: i16 = 2;

/// Separates the parts of an OAUTHBEARER message (RFC 7628).
const SEPARATOR: &str = "\x01";

/// The way in which a client proves who it is.
pub enum Login {
    Password {
        /// None for the mechanism PLAIN.
        scram: Option<ScramMechanism>,
        user: String,
        password: Zeroizing<String>,
    },
    /// The mechanism OAUTHBEARER.
    Token {
        source: Box<dyn TokenSource>,
        /// Names and values that are sent with the token.
        extensions: Vec<(String, String)>,
    },
}

/// Gets the tokens of a client from its identity provider.
pub trait TokenSource: Send + Sync {
    /// Returns a token that is valid now.
    fn token(&self) -> BoxFuture<'_, Result<Zeroizing<String>, TokenError>>;
}

/// The reason why there is no token, with its remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("there is no token for the login: {0}")]
pub struct TokenError(pub String);

impl Login {
    /// Returns the time at which the client has to log in again, if the broker limits the session.
    pub(super) async fn log_in(
        &self,
        socket: &mut impl Socket,
        client_id: &str,
    ) -> Result<Option<Instant>, OpenError> {
        let mut session = Session { socket, client_id, renew_at: None };
        match self {
            Self::Password { scram: None, user, password } => {
                session.choose("PLAIN").await?;
                let message: [&[u8]; 4] = [b"\0", user.as_bytes(), b"\0", password.as_bytes()];
                session.exchange(&Zeroizing::new(message.concat())).await?;
            }
            Self::Password { scram: Some(scram), user, password } => {
                session.choose(scram.as_str()).await?;
                let client = ScramClient::new(*scram, user, Uuid::new_v4().simple().to_string());
                let challenge = session.exchange(client.first_message().as_bytes()).await?;
                let (answer, proof) = client.answer(&challenge, password).map_err(SecurityError::Scram)?;
                let last = session.exchange(answer.as_bytes()).await?;
                proof.check(&last).map_err(SecurityError::Scram)?;
            }
            Self::Token { source, extensions } => {
                session.choose("OAUTHBEARER").await?;
                let token = source.token().await.map_err(SecurityError::Token)?;
                let extensions: String =
                    extensions.iter().map(|(name, value)| format!("{name}={value}{SEPARATOR}")).collect();
                let message = ["n,,", SEPARATOR, "auth=Bearer ", &token, SEPARATOR, &extensions, SEPARATOR];
                let refusal = session.exchange(Zeroizing::new(message.concat()).as_bytes()).await?;
                // A broker that refuses the token answers with the reason, and without an error code.
                if !refusal.is_empty() {
                    return Err(SecurityError::Login(String::from_utf8_lossy(&refusal).into_owned()).into());
                }
            }
        }
        Ok(session.renew_at)
    }
}

/// The requests of one login. They don't go through a transport, which would not clear the password from memory.
struct Session<'a, S> {
    socket: &'a mut S,
    client_id: &'a str,
    /// The time at which three quarters of the session are over, if the broker limits it.
    renew_at: Option<Instant>,
}

impl<S: Socket> Session<'_, S> {
    /// Tells the broker which mechanism follows.
    async fn choose(&mut self, mechanism: &str) -> Result<(), OpenError> {
        let request = SaslHandshakeRequest { mechanism: mechanism.into() };
        let chosen = self.call(&request, HANDSHAKE_VERSION, |response| match response.error_code {
            ErrorCode::NONE => Ok(()),
            _ if response.mechanisms.is_empty() => Err(SecurityError::TakesNoLogin),
            _ => Err(SecurityError::Mechanism(response.mechanisms.join(", "))),
        });
        Ok(chosen.await.ok_or(OpenError::NoAnswer)??)
    }

    /// Sends a message of the mechanism, and returns the broker's message.
    async fn exchange(&mut self, message: &[u8]) -> Result<Vec<u8>, OpenError> {
        let request = SaslAuthenticateRequest { auth_bytes: message.into() };
        let sent_at = Instant::now();
        let answer = self.call(&request, AUTHENTICATE_VERSION, |response| match response.error_code {
            ErrorCode::NONE => Ok((response.auth_bytes.into_owned(), response.session_lifetime_ms)),
            code => {
                let reason = response.error_message.as_deref().unwrap_or(code.message());
                Err(SecurityError::Login(reason.to_owned()))
            }
        });
        let (message, lifetime_ms) = answer.await.ok_or(OpenError::NoAnswer)??;
        let lifetime = u64::try_from(lifetime_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis);
        self.renew_at = lifetime.and_then(|lifetime| sent_at.checked_add(lifetime / 4 * 3));
        Ok(message)
    }

    /// Returns the result of `read` for the response; none if there is no valid response.
    async fn call<'r, R: Request<'r>, O>(
        &mut self,
        request: &R,
        version: i16,
        read: impl FnOnce(<R::Api as Api>::Response<'_>) -> O,
    ) -> Option<O> {
        let frame = encode_request(request, version, 0, Some(self.client_id)).ok()?;
        let frame = Zeroizing::new(Vec::<u8>::from(frame.into_bytes()));
        self.socket.write_all(&frame).await.ok()?;
        self.socket.flush().await.ok()?;
        let answer = read_frame(&mut *self.socket).await.ok()?;
        let mut reader = Reader::new(&answer);
        decode_response_header(&mut reader, R::API_KEY, version).ok()?;
        Some(read(<R::Api as Api>::Response::decode(&mut reader, version).ok()?))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use millstream_auth::ScramServerError;
    use millstream_wire::sasl_authenticate_response::SaslAuthenticateResponse;
    use millstream_wire::sasl_handshake_response::SaslHandshakeResponse;
    use millstream_wire::{Response, encode_response};

    use super::*;

    fn frame<'a, R: Response<'a>>(response: &R, version: i16) -> Vec<u8> {
        encode_response(response, version, 0).unwrap().into_bytes().to_vec()
    }

    fn chosen(error_code: ErrorCode, mechanisms: &[&'static str]) -> Vec<u8> {
        let mechanisms = mechanisms.iter().map(|name| (*name).into()).collect();
        frame(&SaslHandshakeResponse { error_code, mechanisms }, HANDSHAKE_VERSION)
    }

    fn authenticated(error_code: ErrorCode, message: Option<&'static str>) -> Vec<u8> {
        let error_message = message.map(Into::into);
        let response = SaslAuthenticateResponse { error_code, error_message, ..Default::default() };
        frame(&response, AUTHENTICATE_VERSION)
    }

    /// Logs in as alice, whose password is `secret`. Returns the outcome, and what the broker has received.
    fn log_in_at(mechanism: &str, answers: Vec<u8>) -> (Result<(), OpenError>, String) {
        let scram = ScramMechanism::ALL.into_iter().find(|scram| scram.as_str() == mechanism);
        let login = Login::Password {
            scram,
            user: "alice".to_owned(),
            password: Zeroizing::new("secret".to_owned()),
        };
        let mut received = Vec::new();
        let mut broker = tokio::io::join(answers.as_slice(), &mut received);
        let outcome = login.log_in(&mut broker, "test").now_or_never().expect("the answers are ready");
        (outcome.map(drop), String::from_utf8_lossy(&received).into_owned())
    }

    #[test]
    fn a_password_is_sent_if_the_mechanism_is_plain() {
        let known = chosen(ErrorCode::NONE, &["PLAIN"]);
        let answers = [known.clone(), authenticated(ErrorCode::NONE, None)].concat();
        let (outcome, received) = log_in_at("PLAIN", answers);
        assert_eq!(outcome, Ok(()));
        assert!(received.contains("\0alice\0secret"), "{received:?}");

        let message = "authentication failed: the user is unknown, or the password is wrong";
        let refusal = authenticated(ErrorCode::SASL_AUTHENTICATION_FAILED, Some(message));
        let (outcome, _) = log_in_at("PLAIN", [known, refusal].concat());
        assert_eq!(outcome, Err(OpenError::Security(SecurityError::Login(message.to_owned()))));
    }

    struct FixedToken;

    impl TokenSource for FixedToken {
        fn token(&self) -> BoxFuture<'_, Result<Zeroizing<String>, TokenError>> {
            std::future::ready(Ok(Zeroizing::new("a.b.c".to_owned()))).boxed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_is_sent_and_its_session_is_renewed_early() {
        let extensions = vec![("pool".to_owned(), "7".to_owned())];
        let login = Login::Token { source: Box::new(FixedToken), extensions };
        let log_in = |answer: &'static [u8]| {
            let response = SaslAuthenticateResponse {
                auth_bytes: answer.into(),
                session_lifetime_ms: 8000,
                ..Default::default()
            };
            let answers = [chosen(ErrorCode::NONE, &[]), frame(&response, AUTHENTICATE_VERSION)].concat();
            let mut received = Vec::new();
            let mut broker = tokio::io::join(answers.as_slice(), &mut received);
            let outcome = login.log_in(&mut broker, "test").now_or_never().expect("the answers are ready");
            (outcome, String::from_utf8_lossy(&received).into_owned())
        };
        let (outcome, received) = log_in(b"");
        assert_eq!(outcome, Ok(Some(Instant::now() + Duration::from_secs(6))));
        assert!(received.contains("n,,\x01auth=Bearer a.b.c\x01pool=7\x01\x01"), "{received:?}");
        assert_eq!(log_in(b"invalid_token").0, Err(SecurityError::Login("invalid_token".to_owned()).into()));
    }

    #[test]
    fn a_password_is_not_sent_otherwise() {
        let check = |mechanism: &str, answers: Vec<u8>, expected: OpenError| {
            let (outcome, received) = log_in_at(mechanism, answers);
            assert_eq!(outcome, Err(expected));
            assert!(!received.contains("secret"), "{received:?}");
        };
        check("PLAIN", Vec::new(), OpenError::NoAnswer);
        let refused = chosen(ErrorCode::UNSUPPORTED_SASL_MECHANISM, &["SCRAM-SHA-256", "SCRAM-SHA-512"]);
        let others = "SCRAM-SHA-256, SCRAM-SHA-512".to_owned();
        check("PLAIN", refused, OpenError::Security(SecurityError::Mechanism(others)));
        let refused = chosen(ErrorCode::ILLEGAL_SASL_STATE, &[]);
        check("PLAIN", refused, OpenError::Security(SecurityError::TakesNoLogin));
        // The broker accepts the client at once, and proves nothing.
        let accepted = [chosen(ErrorCode::NONE, &[]), authenticated(ErrorCode::NONE, None)].concat();
        check(
            "SCRAM-SHA-512",
            accepted,
            OpenError::Security(SecurityError::Scram(ScramServerError::Malformed)),
        );
    }
}
