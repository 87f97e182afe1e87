//! The first part of a connection on a listener with SASL: the client authenticates. Until then, no other requests are
//! answered, no request is read ahead, and the client can use only little memory and time.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millstream_wire::{ApiKey, ErrorCode};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

use super::ConnectionError;
use super::frame::{FrameError, FrameReader};
use crate::api::{self, Peer, in_memory};
use crate::broker::Broker;
use crate::security::AuthenticationError;

/// The connection is closed if the client has not authenticated within this time.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(30);
/// Most requests and messages of a login. It takes about six: the versions of the APIs, the choice of the mechanism,
/// and the mechanism's own messages.
const LOGIN_MESSAGES_MAX: usize = 20;
/// The longest time for sending the answer to a refused client.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(5);
/// From this version of SaslHandshake on, the messages of the mechanism come in SaslAuthenticate requests. Before, they
/// come without a request around them.
const REQUESTS_VERSION: i16 = 1;

/// The end of a login.
enum Login {
    Authenticated,
    /// The client has closed the connection.
    Closed,
    /// The client could not authenticate. `answer` is the response that says so. It is empty if there was no request.
    Refused {
        reason: String,
        answer: Vec<Bytes>,
    },
}

/// Answers requests until the client has authenticated. Returns false if it has closed the connection.
pub(super) async fn login<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    frames: &mut FrameReader<R>,
    writer: &mut W,
    peer: &mut Peer,
    broker: &Arc<Broker>,
) -> Result<bool, ConnectionError> {
    let (reason, answer) = match timeout(LOGIN_TIME_MAX, authenticate(frames, writer, peer, broker)).await {
        Ok(Ok(Login::Authenticated)) => return Ok(true),
        Ok(Ok(Login::Closed)) => return Ok(false),
        Ok(Ok(Login::Refused { reason, answer })) => (reason, answer),
        Ok(Err(ConnectionError::Login(reason))) => (reason, Vec::new()),
        Ok(Err(error)) => return Err(error),
        Err(_) => return Err(ConnectionError::Login(format!("no login within {LOGIN_TIME_MAX:?}"))),
    };
    // As in Kafka, the answer is delayed, too. Otherwise, a client that guesses passwords could try the next one at
    // once, on another connection.
    let delay = broker.config.connection_failed_authentication_delay_ms.unsigned_abs();
    tokio::time::sleep(Duration::from_millis(delay.into())).await;
    let answered = async {
        write(writer, &answer).await?;
        writer.shutdown().await
    };
    // The client may be gone.
    let _ = timeout(REFUSAL_TIME_MAX, answered).await;
    Err(ConnectionError::Login(reason))
}

async fn authenticate<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    frames: &mut FrameReader<R>,
    writer: &mut W,
    peer: &mut Peer,
    broker: &Arc<Broker>,
) -> Result<Login, ConnectionError> {
    let mut comes_without_requests = false;
    for _ in 0..LOGIN_MESSAGES_MAX {
        let frame = frames.next().await.map_err(|error| match error {
            FrameError::TooLarge { declared, limit } => ConnectionError::Login(format!(
                "a request of {declared} bytes came before the login, more than sasl.server.max.receive.size = {limit}"
            )),
            error => error.into(),
        });
        let Some(frame) = frame? else { return Ok(Login::Closed) };
        broker.metrics.bytes_in.inc_by(frame.len() as u64);
        let answer = match comes_without_requests {
            true => step(peer, broker, &frame).await,
            false => {
                let (api, version) = api_of(&frame)?;
                comes_without_requests = api == ApiKey::SaslHandshake && version < REQUESTS_VERSION;
                api::begin(broker, peer, frame, true)?.outcome.await?.map(in_memory).unwrap_or_default()
            }
        };
        if let Some(reason) = peer.session.failure() {
            return Ok(Login::Refused { reason, answer });
        }
        write(writer, &answer).await.map_err(ConnectionError::Write)?;
        if let Some(principal) = peer.session.principal() {
            peer.principal = principal;
            return Ok(Login::Authenticated);
        }
    }
    Err(ConnectionError::Login(format!("no login after {LOGIN_MESSAGES_MAX} requests")))
}

/// Returns the API and version of a request. Fails if the request may not come before the login.
fn api_of(frame: &[u8]) -> Result<(ApiKey, i16), ConnectionError> {
    let code = |at: usize| frame.get(at..at + 2).map(|bytes| i16::from_be_bytes([bytes[0], bytes[1]]));
    let api = code(0).and_then(|key| ApiKey::try_from(key).ok());
    match (api, code(2)) {
        (
            Some(api @ (ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)),
            Some(version),
        ) => Ok((api, version)),
        (Some(api), _) => Err(ConnectionError::Login(format!("{api} came before the login"))),
        (None, _) => Err(ConnectionError::Login("the first bytes are not a Kafka request".to_owned())),
    }
}

/// Answers a message that comes without a request around it, as clients of Kafka before 1.0 send them. An error closes
/// the connection: there is no other way to answer it.
async fn step(peer: &Peer, broker: &Broker, message: &[u8]) -> Vec<Bytes> {
    let Some(listener) = &peer.listener else { return Vec::new() };
    let image = broker.metadata.image();
    match listener.authentication.step(&peer.session, &image, message).await {
        Ok(step) => {
            let length = i32::try_from(step.message.len()).expect("it is short");
            vec![Bytes::copy_from_slice(&length.to_be_bytes()), step.message.into()]
        }
        Err(error) => {
            broker.metrics.error(ApiKey::SaslAuthenticate, ErrorCode::SASL_AUTHENTICATION_FAILED);
            // Every error must end this connection, but `fail` ignores `NotExpected`.
            peer.session.fail(match &error {
                AuthenticationError::NotExpected => &AuthenticationError::NoHandshake,
                error => error,
            });
            Vec::new()
        }
    }
}

async fn write<W: AsyncWrite + Unpin>(writer: &mut W, chunks: &[Bytes]) -> io::Result<()> {
    for chunk in chunks {
        writer.write_all(chunk).await?;
    }
    writer.flush().await
}
