//! The requests and responses between brokers, and their frames.

use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use uuid::Uuid;

use crate::codec::{self, DecodeError, EncodeError, Encoded, Kind, VALUE_BYTES_MAX};
use crate::ids::{BrokerId, ClusterId};
use crate::refusals::Refusal;

/// The version of every message.
pub(super) const VERSION: i16 = 0;
/// Largest frame: a value, and the headers of the frame and the codec.
pub(super) const FRAME_BYTES_MAX: usize = VALUE_BYTES_MAX + 1024;
/// Lower keys are Kafka's.
pub(super) const PRIVATE_API_KEY_MIN: i16 = 10_000;
/// Most bytes that are read from a peer before its hello is accepted.
pub(super) const HELLO_BYTES_MAX: usize = 4 * 1024;
/// Longest text of an error.
const REASON_BYTES_MAX: usize = 4 * 1024;

/// The refusal of a hello by a broker that has no metadata yet. Other brokers recognize it, so it never changes.
pub(crate) const NO_CLUSTER: &str = "it has no data, and waits for its cluster";

/// A type of request.
pub(crate) trait Call: Encoded + Send + Sync {
    /// At least `PRIVATE_API_KEY_MIN`, which Kafka's own keys will not reach.
    const API_KEY: i16;
    type Response: Encoded + Send;
}

/// Makes each type on the left a request, with the type on the right as its response. Both get the numbers that have
/// their names in `codec/numbers.rs`.
macro_rules! calls {
    ($($request:ident -> $response:ident;)+) => {$(
        $crate::codec::kinds! { $request => $request, $response => $response, }

        impl $crate::peer::Call for $request {
            const API_KEY: i16 = $crate::codec::PeerApiKey::$request as i16;
            type Response = $response;
        }
    )+};
}
pub(crate) use calls;

/// A broker's id, and the id of its disk. A broker that comes back with another disk is another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) id: BrokerId,
    pub(crate) incarnation: Uuid,
}

/// The first message of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// `None` if the broker belongs to no cluster yet, and wants to join this one.
    pub(crate) cluster_id: Option<ClusterId>,
    pub(crate) from: Member,
    /// The broker that the sender expects at the other end. `None` if it knows only an address.
    pub(crate) to: Option<BrokerId>,
}

/// The identity of the broker that accepts a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Welcome {
    pub(crate) cluster_id: ClusterId,
    pub(crate) member: Member,
}

calls! {
    Hello -> Welcome;
}

/// The response to a request after which the connection is used for another protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Accepted;

impl Encoded for Accepted {
    const KIND: u8 = Kind::Accepted as u8;
}

/// Returns the response to a request that this broker does not know. Other brokers recognize it, so it never changes.
pub(crate) fn unknown_request(api_key: i16) -> String {
    format!("there is no request {api_key}")
}

/// An error of a message, or of the connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MessageError {
    #[error("the client is not a broker")]
    NoBroker(Refusal),
    #[error("a frame declares an invalid length of {0} bytes")]
    Length(i32),
    #[error("a frame of {0} bytes is cut off")]
    Truncated(usize),
    #[error("the response is for request {found}, not {expected}")]
    Correlation { expected: i32, found: i32 },
    #[error("unknown status {0}")]
    Status(i16),
    #[error(transparent)]
    Encode(#[from] EncodeError),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The header of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RequestHeader {
    pub(super) api_key: i16,
    pub(super) version: i16,
    pub(super) correlation_id: i32,
}

const REQUEST_HEADER_BYTES: usize = 8;
const RESPONSE_HEADER_BYTES: usize = 6;

/// An encoded call. The code that sends it is compiled once, not for each type of call.
pub(super) struct Request {
    api_key: i16,
    body: Vec<u8>,
}

impl Request {
    pub(super) fn new<C: Call>(call: &C) -> Result<Self, EncodeError> {
        Ok(Self { api_key: C::API_KEY, body: codec::encode(call)? })
    }

    pub(super) fn into_frame(self, correlation_id: i32) -> Vec<u8> {
        let header =
            [&self.api_key.to_be_bytes()[..], &VERSION.to_be_bytes(), &correlation_id.to_be_bytes()].concat();
        framed(&header, &self.body)
    }
}

/// Returns the frame of a response. `Err` has the reason why the request was refused.
pub(super) fn response(correlation_id: i32, answer: &Result<Vec<u8>, String>) -> Vec<u8> {
    let (status, body) = match answer {
        Ok(body) => (0i16, &body[..]),
        Err(reason) => (1, &reason.as_bytes()[..reason.floor_char_boundary(REASON_BYTES_MAX)]),
    };
    framed(&[&correlation_id.to_be_bytes()[..], &status.to_be_bytes()].concat(), body)
}

fn framed(header: &[u8], body: &[u8]) -> Vec<u8> {
    let length = i32::try_from(header.len() + body.len()).expect("the codec bounds a value");
    [&length.to_be_bytes()[..], header, body].concat()
}

pub(super) fn split_request(frame: &[u8]) -> Result<(RequestHeader, &[u8]), MessageError> {
    let (header, body) =
        frame.split_first_chunk::<REQUEST_HEADER_BYTES>().ok_or(MessageError::Truncated(frame.len()))?;
    let [k0, k1, v0, v1, correlation @ ..] = *header;
    let header = RequestHeader {
        api_key: i16::from_be_bytes([k0, k1]),
        version: i16::from_be_bytes([v0, v1]),
        correlation_id: i32::from_be_bytes(correlation),
    };
    Ok((header, body))
}

/// Returns the body of a response. `Ok(Err(..))` has the reason why the other side refused the request.
pub(super) fn split_response(
    frame: Vec<u8>,
    correlation_id: i32,
) -> Result<Result<Bytes, String>, MessageError> {
    let (header, body) =
        frame.split_first_chunk::<RESPONSE_HEADER_BYTES>().ok_or(MessageError::Truncated(frame.len()))?;
    let [c0, c1, c2, c3, status @ ..] = *header;
    let found = i32::from_be_bytes([c0, c1, c2, c3]);
    if found != correlation_id {
        return Err(MessageError::Correlation { expected: correlation_id, found });
    }
    match i16::from_be_bytes(status) {
        0 => Ok(Ok(Bytes::from(frame).slice(RESPONSE_HEADER_BYTES..))),
        1 => Ok(Err(String::from_utf8_lossy(body).into_owned())),
        status => Err(MessageError::Status(status)),
    }
}

/// Returns the next frame, or `None` if the peer closed the connection between two frames. Memory is allocated for the
/// bytes that arrive, not for the declared length.
pub(super) async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> Result<Option<Vec<u8>>, MessageError> {
    let mut length = [0; 4];
    match stream.read_exact(&mut length).await {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error.into()),
    }
    let declared = i32::from_be_bytes(length);
    let wanted = usize::try_from(declared).ok().filter(|wanted| *wanted <= bytes_max);
    let wanted = wanted.ok_or(MessageError::Length(declared))?;
    let mut frame = Vec::new();
    let read = stream.take(wanted as u64).read_to_end(&mut frame).await?;
    if read < wanted {
        return Err(MessageError::Truncated(read));
    }
    Ok(Some(frame))
}

pub(super) async fn write_frame(
    stream: &mut (impl AsyncWrite + Unpin),
    frame: &[u8],
) -> Result<(), MessageError> {
    stream.write_all(frame).await?;
    Ok(stream.flush().await?)
}
