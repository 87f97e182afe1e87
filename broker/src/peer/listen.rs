//! The inter-broker listener.

use std::net::IpAddr;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::message::MessageError;
use super::serve::{Service, refuse, serve};
use super::transport::{Accept, Incoming, prepare};
use crate::address_counts::{AddressCounts, Counted};
use crate::refusals::{Refusal, Refusals, report_ticks};

/// Most connections at a time: some for each broker, and for each client of a stage that uses another broker.
const CONNECTIONS_MAX: usize = 16 * 1024;
/// Most connections of one address whose TLS handshake is not finished. Without a certificate, a client gets no
/// further, so it can't take the places of the brokers.
const HANDSHAKES_MAX: i32 = 1024;
/// The response to a broker without TLS. It continues a sentence about this broker's address.
const TLS_REQUIRED: &str = "it serves only brokers with TLS: set INTER_BROKER:SSL in listener.security.protocol.map, \
                            ssl.keystore.location and ssl.truststore.location";
/// A detail of the log line about a client with TLS, if this listener has none.
const TLS_UNEXPECTED: &str =
    "if it is a broker, only one of the two has INTER_BROKER:SSL in listener.security.protocol.map";

/// Serves brokers until `stop` fires. Then closes all connections at once, because the peers can use other brokers.
pub(crate) async fn listen(
    listener: TcpListener,
    acceptor: Arc<dyn Accept>,
    service: Arc<impl Service>,
    stop: CancellationToken,
) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let handshakes = Arc::new(AddressCounts::default());
    let connections = TaskTracker::new();
    let refusals = Arc::new(Refusals::new("the inter-broker listener"));
    let mut reports = report_ticks();
    while let Some((stream, address)) = refusals.accept(&listener, &mut reports, &stop).await {
        let Ok(place) = Arc::clone(&places).try_acquire_owned() else {
            let limit = format!("{CONNECTIONS_MAX} are open");
            refusals.refused(address.ip(), Refusal::TooManyConnections, limit);
            continue;
        };
        let Some(handshake) = handshakes.enter(address.ip(), HANDSHAKES_MAX) else {
            let limit = format!("{HANDSHAKES_MAX} TLS handshakes of this address are not finished");
            refusals.refused(address.ip(), Refusal::TooManyConnections, limit);
            continue;
        };
        let (acceptor, service) = (Arc::clone(&acceptor), Arc::clone(&service));
        let (refusals, stop) = (Arc::clone(&refusals), stop.clone());
        connections.spawn(async move {
            let _place = place;
            let served = serve_client(stream, address.ip(), handshake, &*acceptor, service, &refusals);
            if let Some(Err(error)) = stop.run_until_cancelled(served).await {
                tracing::debug!(%address, %error, "a broker's connection ended");
            }
        });
    }
    connections.close();
    connections.wait().await;
}

/// Serves one connection, and logs if its client is refused.
async fn serve_client(
    stream: TcpStream,
    address: IpAddr,
    handshake: Counted,
    acceptor: &dyn Accept,
    service: Arc<impl Service>,
    refusals: &Refusals,
) -> Result<(), MessageError> {
    prepare(&stream)?;
    let accepted = acceptor.accept(stream, address).await;
    drop(handshake);
    let served = match accepted {
        Ok(Incoming::Peer(stream)) => serve(stream, service).await,
        Ok(Incoming::Plaintext(stream)) => {
            refusals.refused(address, Refusal::PlaintextClient, String::new());
            refuse(stream, TLS_REQUIRED).await
        }
        Ok(Incoming::Ended) => Ok(()),
        Err((refusal, detail)) => {
            refusals.refused(address, refusal, detail);
            Ok(())
        }
    };
    if let Err(MessageError::NoBroker(refusal)) = &served {
        let detail = if *refusal == Refusal::TlsClient { TLS_UNEXPECTED } else { "" };
        refusals.refused(address, *refusal, detail.to_owned());
    }
    served
}
