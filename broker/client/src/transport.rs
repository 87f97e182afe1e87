//! The interface through which requests reach a broker. The client does not depend on sockets.

use std::error::Error;

use bytes::Bytes;
use futures_util::future::BoxFuture;

/// The reason why a request has no answer. The request may have taken effect or not.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The request or its answer was lost; another attempt may succeed.
    #[error("reach the broker")]
    Unreachable(#[source] Box<dyn Error + Send + Sync>),
    /// The broker considers the request malformed, so a retry would fail, too.
    #[error("get the broker to accept the request")]
    Refused(#[source] Box<dyn Error + Send + Sync>),
}

/// The broker to connect to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Target {
    /// The closest broker, which is the one in this process.
    Any,
    /// The broker with this id.
    Broker(i32),
}

/// A connection for concurrent calls. Calls take effect in the order in which they are first polled. The first call
/// opens the connection, and the next call after an error opens it again.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request with its header, but without the length field. Returns the answer in chunks, also without its
    /// length field.
    fn call(&self, request: Bytes) -> BoxFuture<'_, Result<Vec<Bytes>, TransportError>>;
}

/// Creates connections to the brokers of one cluster. If a broker can't be reached, the first call fails.
pub trait Connector: Send + Sync + 'static {
    /// `principal` is the client's principal, for brokers that can't authenticate it otherwise.
    fn connect(&self, to: Target, client_id: &str, principal: &str) -> Box<dyn Transport>;

    /// Receives the address of a broker from an answer of the cluster, before the client connects to that broker.
    fn advertise(&self, _broker: i32, _host: &str, _port: i32) {}

    /// True if this broker runs in this process.
    fn is_local(&self, _broker: i32) -> bool {
        false
    }

    /// True if this process is not a node of the cluster, which may then be Apache Kafka.
    fn is_external(&self) -> bool {
        false
    }
}
