//! The login (SASL) on a new socket: PLAIN or SCRAM.

use millstream_auth::{ScramClient, ScramMechanism};
use millstream_wire::sasl_authenticate_request::SaslAuthenticateRequest;
use millstream_wire::sasl_handshake_request::SaslHandshakeRequest;
use millstream_wire::{Api, ErrorCode, Message, Reader, Request, decode_response_header, encode_request};
use tokio::io::AsyncWriteExt;
use uuid::Uuid;
use zeroize::Zeroizing;

use super::{OpenError, SecurityError, Socket};
use crate::stream_transport::read_frame;

/// The first version after which the messages of the mechanism come in requests of their own.
const HANDSHAKE_VERSION: i16 = 1;
const AUTHENTICATE_VERSION: i16 = 2;

/// A user with a password.
pub struct Login {
    /// None for the mechanism PLAIN.
    pub scram: Option<ScramMechanism>,
    pub user: String,
    pub password: Zeroizing<String>,
}

impl Login {
    pub(super) async fn log_in(&self, socket: &mut impl Socket, client_id: &str) -> Result<(), OpenError> {
        let mut session = Session { socket, client_id };
        let Some(scram) = self.scram else {
            session.choose("PLAIN").await?;
            let message: [&[u8]; 4] = [b"\0", self.user.as_bytes(), b"\0", self.password.as_bytes()];
            return session.exchange(&Zeroizing::new(message.concat())).await.map(drop);
        };
        session.choose(scram.as_str()).await?;
        let client = ScramClient::new(scram, &self.user, Uuid::new_v4().simple().to_string());
        let challenge = session.exchange(client.first_message().as_bytes()).await?;
        let (answer, proof) = client.answer(&challenge, &self.password).map_err(SecurityError::Scram)?;
        let last = session.exchange(answer.as_bytes()).await?;
        Ok(proof.check(&last).map_err(SecurityError::Scram)?)
    }
}

/// The requests of one login. They don't go through a transport, which would not clear the password from memory.
struct Session<'a, S> {
    socket: &'a mut S,
    client_id: &'a str,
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
        let answer = self.call(&request, AUTHENTICATE_VERSION, |response| match response.error_code {
            ErrorCode::NONE => Ok(response.auth_bytes.into_owned()),
            code => {
                let reason = response.error_message.as_deref().unwrap_or(code.message());
                Err(SecurityError::Login(reason.to_owned()))
            }
        });
        Ok(answer.await.ok_or(OpenError::NoAnswer)??)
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
        let login = Login { scram, user: "alice".to_owned(), password: Zeroizing::new("secret".to_owned()) };
        let mut received = Vec::new();
        let mut broker = tokio::io::join(answers.as_slice(), &mut received);
        let outcome = login.log_in(&mut broker, "test").now_or_never().expect("the answers are ready");
        (outcome, String::from_utf8_lossy(&received).into_owned())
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
