//! The protocol between brokers.
//!
//! The framing is Kafka's: a length of 4 bytes, then a request with its API key, version and correlation id, or a
//! response with that id and a status. The API keys are private, and the bodies are values of the
//! [codec](crate::codec). A connection begins with a `Hello`, by which both sides check that they belong to the same
//! cluster and that each is the broker that the other expects. Before it, a broker reads at most 4 KiB, and answers
//! only the question for its cluster (`run/seeds.rs`).
//!
//! With TLS, the connection is made through other implementations of `Connect` and `Accept`: see
//! `security/peer_tls.rs`.
//!
//! ```text
//! ConnectionPool -> Connection (one request at a time) == TCP ==> listen -> serve -> Service
//!                       | attach                                              | Attached
//!                       +--- replication, or a Kafka client of another broker-+
//! ```

mod connection;
mod listen;
mod message;
mod pool;
mod serve;
#[cfg(test)]
mod tests;
mod transport;

pub(crate) use self::connection::{Connection, PeerError, call_without_hello};
pub(crate) use self::listen::listen;
pub(crate) use self::message::{Accepted, Call, Hello, Member, NO_CLUSTER, Welcome, calls, unknown_request};
pub(crate) use self::pool::ConnectionPool;
#[cfg(test)]
pub(crate) use self::serve::serve;
pub(crate) use self::serve::{Answer, Attached, Service};
pub(crate) use self::transport::{Accept, Incoming, TcpAcceptor, connect_tcp};
pub use self::transport::{BoxedStream, Connect, Stream, TcpConnector};
