//! Keeps idle connections to other brokers for later requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::connection::{Connection, PeerError, decode, encode};
use super::message::{Call, Hello};
use super::transport::Connect;
use crate::ids::BrokerId;

/// Most idle connections to one address. A call needs a connection of its own, and the transactions of many producers
/// begin and end at the same time. With fewer connections, each of these bursts would open new ones, with a TLS
/// handshake each. A broker has places for those of more than 200 others.
const IDLE_MAX: usize = 64;

pub(crate) struct ConnectionPool {
    pub(crate) connector: Arc<dyn Connect>,
    /// Never held across an await.
    idle: Mutex<BTreeMap<String, Vec<Connection>>>,
}

impl ConnectionPool {
    pub(crate) fn new(connector: Arc<dyn Connect>) -> Self {
        Self { connector, idle: Mutex::default() }
    }

    /// Sends a request and returns the response. `hello` is sent if a new connection is needed. That connection is
    /// not kept if `is_stranger` is true of its broker: a name may still resolve to the address that another has taken.
    pub(crate) async fn call<C: Call>(
        &self,
        address: &str,
        hello: &Hello,
        call: &C,
        time_max: Duration,
        is_stranger: impl FnOnce(BrokerId) -> bool,
    ) -> Result<C::Response, PeerError> {
        let request = encode(call, address)?;
        let idle = self.take(address);
        let is_new = idle.is_none();
        let mut connection = match idle {
            Some(connection) => connection,
            None => Connection::open(&self.connector, address, hello).await?,
        };
        let answered = connection.exchange_within(request, time_max).await;
        if !(is_new && is_stranger(connection.peer.member.id)) {
            self.keep(address, connection);
        }
        decode::<C>(&answered?, address)
    }

    /// Keeps a connection for a later request, if it is usable.
    pub(crate) fn keep(&self, address: &str, connection: Connection) {
        if connection.is_usable() {
            let mut idle = self.idle.lock();
            let idle = idle.entry(address.to_owned()).or_default();
            if idle.len() < IDLE_MAX {
                idle.push(connection);
            }
        }
    }

    /// Returns an idle connection that is still open.
    pub(crate) fn take(&self, address: &str) -> Option<Connection> {
        let mut all = self.idle.lock();
        let idle = all.get_mut(address)?;
        while let Some(mut connection) = idle.pop() {
            if connection.is_open() {
                return Some(connection);
            }
        }
        all.remove(address);
        None
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::{BoxFuture, join_all};
    use millstream_base::testing::patience;
    use tokio::net::TcpListener;
    use tokio::sync::Barrier;
    use tokio_util::sync::CancellationToken;
    use uuid::Uuid;

    use super::*;
    use crate::codec;
    use crate::ids::ClusterId;
    use crate::peer::{Answer, BoxedStream, Member, Service, TcpAcceptor, TcpConnector, Welcome, listen};

    /// Counts its connections.
    #[derive(Default)]
    struct Counted(AtomicUsize);

    impl Connect for Counted {
        fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
            self.0.fetch_add(1, Ordering::SeqCst);
            Box::pin(async move { TcpConnector.connect(address).await })
        }
    }

    /// Answers each request with its welcome, once as many have come as the pool keeps connections.
    struct Together(Barrier);

    fn welcome() -> Welcome {
        let member = Member { id: BrokerId(2), incarnation: Uuid::nil() };
        Welcome { cluster_id: ClusterId(Uuid::nil()), member }
    }

    impl Service for Together {
        fn greet(&self, _hello: &Hello) -> Result<Welcome, String> {
            Ok(welcome())
        }

        async fn answer(&self, _peer: &Hello, _api_key: i16, _body: &[u8]) -> Result<Answer, String> {
            self.0.wait().await;
            Ok(Answer::Value(codec::encode(&welcome()).unwrap()))
        }

        fn lost(&self, _peer: &Hello) {}
    }

    /// With 4 idle connections, each burst of calls opened nearly all of its connections again.
    #[tokio::test]
    async fn a_second_burst_of_calls_uses_the_connections_of_the_first() {
        let (connector, stop) = (Arc::new(Counted::default()), CancellationToken::new());
        let pool = ConnectionPool::new(connector.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let service = Arc::new(Together(Barrier::new(IDLE_MAX)));
        let served = listen(listener, Arc::new(TcpAcceptor), service, stop.clone());
        let hello = Hello { cluster_id: None, from: welcome().member, to: None };
        let called = async {
            // The connections of the first burst reach another broker than the address stands for.
            for is_stranger in [true, false, false] {
                let calls = (0..IDLE_MAX)
                    .map(|_| pool.call(&address, &hello, &hello, patience(), move |_| is_stranger));
                assert!(join_all(calls).await.iter().all(Result::is_ok));
            }
            stop.cancel();
        };
        tokio::join!(served, called);
        assert_eq!(connector.0.load(Ordering::SeqCst), 2 * IDLE_MAX);
    }
}
