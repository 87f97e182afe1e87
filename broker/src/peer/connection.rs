//! One connection to another broker, for one request at a time.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;
use tokio_rustls::rustls;

use super::message::{
    Accepted, Call, FRAME_BYTES_MAX, HELLO_BYTES_MAX, Hello, MessageError, NO_CLUSTER, Request, Welcome,
    read_frame, split_response, unknown_request, write_frame,
};
use super::transport::{BoxedStream, Connect};
use crate::codec;

/// Longest time to connect, and again to get the welcome.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);

/// The reason why a call has no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerError {
    #[error("can't reach {address}")]
    Unreachable {
        address: String,
        #[source]
        source: io::Error,
    },
    /// The other broker has received the request and refused it.
    #[error("{address} refused: {reason}")]
    Refused { address: String, reason: String },
    #[error("the connection to {address} broke")]
    Broken {
        address: String,
        #[source]
        source: MessageError,
    },
}

impl PeerError {
    /// Returns true if the other broker has an older release, which does not know the request.
    pub(crate) fn is_unknown_request(&self, api_key: i16) -> bool {
        matches!(self, Self::Refused { reason, .. } if *reason == unknown_request(api_key))
    }
}

/// A connection that was accepted by the other broker. If a call is dropped before its response, no further call can be
/// made.
pub(crate) struct Connection {
    stream: BoxedStream,
    address: String,
    next_correlation: i32,
    /// A call is running, or was dropped before its response.
    is_busy: bool,
    /// The identity of the other broker.
    pub(crate) peer: Welcome,
}

impl Connection {
    /// Connects and sends `hello`. If the broker at `address` is not the one that `hello` names, it refuses the
    /// connection itself.
    pub(crate) async fn open(
        connector: &Arc<dyn Connect>,
        address: &str,
        hello: &Hello,
    ) -> Result<Self, PeerError> {
        let (stream, welcome) = begin(connector, address, encode(hello, address)?, HELLO_BYTES_MAX).await?;
        let peer = decode::<Hello>(&welcome, address)?;
        Ok(Self { stream, address: address.to_owned(), next_correlation: 1, is_busy: false, peer })
    }

    /// False after a call that broke the connection or was dropped.
    pub(crate) fn is_usable(&self) -> bool {
        !self.is_busy
    }

    /// True if the peer has not closed the connection, as far as this side knows. An idle connection may have been
    /// closed.
    pub(crate) fn is_open(&mut self) -> bool {
        // A peer sends nothing without a request, so anything to read means that the connection has ended.
        !self.is_busy && self.stream.read(&mut [0]).now_or_never().is_none()
    }

    /// Sends `call`, after which the connection is used for another protocol. Returns its stream.
    pub(crate) async fn attach<C: Call<Response = Accepted>>(
        mut self,
        call: &C,
    ) -> Result<BoxedStream, PeerError> {
        let request = encode(call, &self.address)?;
        let answer = self.exchange_within(request, CONNECT_TIME_MAX).await?;
        decode::<C>(&answer, &self.address)?;
        Ok(self.stream)
    }

    pub(crate) async fn call<C: Call>(&mut self, call: &C) -> Result<C::Response, PeerError> {
        let request = encode(call, &self.address)?;
        let answer = self.exchange(request).await?;
        decode::<C>(&answer, &self.address)
    }

    /// Returns the response's body. Fails if it does not arrive within `time_max`.
    pub(super) async fn exchange_within(
        &mut self,
        request: Request,
        time_max: Duration,
    ) -> Result<Bytes, PeerError> {
        let answered = timeout(time_max, self.exchange(request)).await;
        answered.unwrap_or_else(|_| Err(broken(&self.address, io::Error::from(io::ErrorKind::TimedOut))))
    }

    /// Returns the response's body.
    async fn exchange(&mut self, request: Request) -> Result<Bytes, PeerError> {
        assert!(!self.is_busy, "a connection whose call was left is dropped");
        self.is_busy = true;
        let correlation = self.next_correlation;
        self.next_correlation = correlation.wrapping_add(1);
        let answer = exchange(&mut self.stream, request, correlation, FRAME_BYTES_MAX).await;
        let answer = answer.map_err(|error| broken(&self.address, error))?;
        // A refusal leaves the connection usable.
        self.is_busy = false;
        answer.map_err(|reason| refused(&self.address, reason))
    }
}

/// Sends one request that needs no hello, on a connection of its own.
pub(crate) async fn call_without_hello<C: Call>(
    connector: &Arc<dyn Connect>,
    address: &str,
    call: &C,
) -> Result<C::Response, PeerError> {
    let (_, answer) = begin(connector, address, encode(call, address)?, FRAME_BYTES_MAX).await?;
    decode::<C>(&answer, address)
}

/// Connects, and sends the first request. Returns the stream and the response's body.
async fn begin(
    connector: &Arc<dyn Connect>,
    address: &str,
    request: Request,
    response_bytes_max: usize,
) -> Result<(BoxedStream, Bytes), PeerError> {
    let unreachable = |source| PeerError::Unreachable { address: address.to_owned(), source };
    let late = |_| unreachable(io::ErrorKind::TimedOut.into());
    let stream = timeout(CONNECT_TIME_MAX, connector.connect(address)).await.map_err(late)?;
    let mut stream = stream.map_err(unreachable)?;
    let answered = timeout(CONNECT_TIME_MAX, exchange(&mut stream, request, 0, response_bytes_max)).await;
    match answered.map_err(late)? {
        Ok(Ok(answer)) => Ok((stream, answer)),
        Err(MessageError::Io(error)) if is_tls_alert(&error) => {
            Err(unreachable(io::Error::new(error.kind(), CertificateRefused(error))))
        }
        // A refusal is final, but this broker is only like one that has not started yet.
        Ok(Err(reason)) if reason == NO_CLUSTER => Err(unreachable(io::Error::other(reason))),
        Ok(Err(reason)) => Err(refused(address, reason)),
        Err(error) => Err(broken(address, error)),
    }
}

pub(super) fn encode<C: Call>(call: &C, address: &str) -> Result<Request, PeerError> {
    Request::new(call).map_err(|error| broken(address, error))
}

pub(super) fn decode<C: Call>(answer: &[u8], address: &str) -> Result<C::Response, PeerError> {
    codec::decode(answer).map_err(|error| broken(address, error))
}

/// With TLS 1.3, a broker learns only from its first read that the other one has refused its certificate.
#[derive(Debug, thiserror::Error)]
#[error("it does not accept this broker's certificate, and its log has the reason")]
struct CertificateRefused(#[source] io::Error);

fn is_tls_alert(error: &io::Error) -> bool {
    let source = error.get_ref().and_then(|source| source.downcast_ref::<rustls::Error>());
    matches!(source, Some(rustls::Error::AlertReceived(_)))
}

fn broken(address: &str, source: impl Into<MessageError>) -> PeerError {
    PeerError::Broken { address: address.to_owned(), source: source.into() }
}

fn refused(address: &str, reason: String) -> PeerError {
    PeerError::Refused { address: address.to_owned(), reason }
}

/// The inner error is the reason of a refusal.
async fn exchange(
    stream: &mut BoxedStream,
    request: Request,
    correlation: i32,
    response_bytes_max: usize,
) -> Result<Result<Bytes, String>, MessageError> {
    write_frame(stream, &request.into_frame(correlation)).await?;
    let answer = read_frame(stream, response_bytes_max).await?;
    let answer = answer.ok_or(MessageError::Truncated(0))?;
    split_response(answer, correlation)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A refusal is only a text on the wire.
    #[test]
    fn the_refusals_of_earlier_releases_are_recognized() {
        let error = refused("broker:9093", "there is no request 1042".to_owned());
        assert!(error.is_unknown_request(1042) && !error.is_unknown_request(104));
        assert_eq!(NO_CLUSTER, "it has no data, and waits for its cluster");
    }
}
