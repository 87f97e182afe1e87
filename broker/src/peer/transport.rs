//! Opens connections to other brokers, and accepts theirs. TLS and simulations have implementations of their own.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::refusals::Refusal;

/// A peer that is silent for this long gets a TCP keepalive probe every [`KEEPALIVE_INTERVAL`]. After
/// [`KEEPALIVE_PROBES`] probes without an answer, the connection is closed. Without probes, the connections of a host
/// that lost its power or its network would stay open.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 3;

/// A stream of bytes in both directions.
pub trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for S {}

pub type BoxedStream = Box<dyn Stream>;

/// Opens connections.
pub trait Connect: Send + Sync + 'static {
    /// `address` is `HOST:PORT`.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>>;

    /// Returns without an error if something listens at `address`, whether it is able to answer or not.
    fn probe<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { self.connect(address).await.map(drop) })
    }
}

/// Connects over the operating system's TCP.
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpConnector;

impl Connect for TcpConnector {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(async move { Ok(Box::new(connect_tcp(address).await?) as BoxedStream) })
    }
}

/// Opens a TCP connection to another broker.
pub(crate) async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    prepare(&stream)?;
    Ok(stream)
}

/// A connection that a listener has accepted.
pub(crate) enum Incoming {
    /// The client may be a broker. Its hello says which one.
    Peer(BoxedStream),
    /// The client has no TLS, which this listener requires.
    Plaintext(TcpStream),
    /// The connection served another purpose, and has ended.
    Ended,
}

/// Prepares the connections of the inter-broker listener. The counterpart of [`Connect`].
pub(crate) trait Accept: Send + Sync + 'static {
    /// `from` is the address of the client. An error has a detail for the log.
    fn accept(&self, stream: TcpStream, from: IpAddr) -> BoxFuture<'_, Result<Incoming, (Refusal, String)>>;
}

/// Accepts connections without TLS.
pub(crate) struct TcpAcceptor;

impl Accept for TcpAcceptor {
    fn accept(&self, stream: TcpStream, _from: IpAddr) -> BoxFuture<'_, Result<Incoming, (Refusal, String)>> {
        Box::pin(async move { Ok(Incoming::Peer(Box::new(stream))) })
    }
}

/// Sets the options of a connection between brokers, at either end.
pub(super) fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    Ok(sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// Regression: connections of dead hosts stayed open for ever, and took the places of others.
    #[tokio::test]
    async fn connections_between_brokers_have_keepalive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (_opened, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
        let (stream, _) = accepted.unwrap();
        prepare(&stream).unwrap();
        assert!(sockopt::socket_keepalive(&stream).unwrap());
        assert_eq!(sockopt::tcp_keepidle(&stream).unwrap(), KEEPALIVE_IDLE);
    }
}
