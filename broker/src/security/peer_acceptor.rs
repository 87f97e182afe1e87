//! The inter-broker listener with TLS. It serves brokers, and new brokers that ask for a certificate.
//!
//! A new broker has no certificate. So anyone can begin that exchange, and it has separate limits.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tokio_rustls::StartHandshake;

use super::invitations::{Refused, redeem};
use super::join_exchange::{read_request, write_answer};
use super::peer_tls::{Opened, PeerTls};
use crate::clock::SharedClock;
use crate::config::BrokerConfig;
use crate::metadata::Metadata;
use crate::peer::{Accept, Incoming};
use crate::refusals::Refusal;

/// Longest exchange with a new broker.
const JOIN_TIME_MAX: Duration = Duration::from_secs(15);
/// Most exchanges at a time.
const JOINING_MAX: usize = 32;
/// The most attempts of one address in each [`ATTEMPTS_INTERVAL`].
const ATTEMPTS_MAX: u32 = 20;
const ATTEMPTS_INTERVAL: Duration = Duration::from_secs(60);
/// Most addresses whose attempts are counted. Attempts from further addresses are refused until the interval ends.
const ADDRESSES_MAX: usize = 1_000;

pub(crate) struct PeerAcceptor {
    tls: Arc<PeerTls>,
    config: BrokerConfig,
    metadata: Metadata,
    clock: SharedClock,
    joining: Semaphore,
    attempts: Mutex<Attempts>,
}

/// The attempts to get a certificate, by address.
struct Attempts {
    began: Instant,
    of: HashMap<IpAddr, u32>,
}

/// The reason why a new broker got no certificate, for the log.
#[derive(Debug, thiserror::Error)]
enum JoinError {
    #[error("a new broker has tried more than {ATTEMPTS_MAX} times in a minute")]
    Attempts,
    #[error("{JOINING_MAX} new brokers ask for a certificate at the same time")]
    Busy,
    #[error("a new broker needed more than {JOIN_TIME_MAX:?}")]
    Late,
    #[error("the connection of a new broker broke: {0}")]
    Broken(#[from] io::Error),
    #[error("a new broker got no certificate: {0}")]
    Refused(#[from] Refused),
}

impl PeerAcceptor {
    pub(crate) fn new(
        tls: Arc<PeerTls>,
        config: BrokerConfig,
        metadata: Metadata,
        clock: SharedClock,
    ) -> Self {
        let (joining, attempts) = (Semaphore::new(JOINING_MAX), Mutex::new(Attempts::new()));
        Self { tls, config, metadata, clock, joining, attempts }
    }

    /// Gives a certificate to a new broker that has a valid token.
    async fn join(&self, start: StartHandshake<TcpStream>, from: IpAddr) -> Result<(), JoinError> {
        if !self.attempts.lock().count(from) {
            return Err(JoinError::Attempts);
        }
        let _place = self.joining.try_acquire().map_err(|_| JoinError::Busy)?;
        timeout(JOIN_TIME_MAX, self.exchange(start)).await.map_err(|_| JoinError::Late)??;
        tracing::info!(%from, "a new broker got a certificate");
        Ok(())
    }

    async fn exchange(&self, start: StartHandshake<TcpStream>) -> Result<(), JoinError> {
        let mut stream = self.tls.accept_joining(start).await?;
        let (secret, request) = read_request(&mut stream).await?;
        let now_ms = self.clock.wall_ms();
        let signed = redeem(&self.config, &self.metadata, now_ms, &secret, request).await;
        let answer = match &signed {
            Ok(certificate) => Ok(format!("{certificate}{}", self.tls.authorities())),
            Err(refused) => Err(refused.to_string()),
        };
        write_answer(&mut stream, &answer).await?;
        signed?;
        Ok(())
    }
}

impl Accept for PeerAcceptor {
    fn accept(&self, stream: TcpStream, from: IpAddr) -> BoxFuture<'_, Result<Incoming, (Refusal, String)>> {
        Box::pin(async move {
            match self.tls.accept(stream, from).await? {
                Opened::Incoming(incoming) => Ok(incoming),
                Opened::Joining(start) => match self.join(*start, from).await {
                    Ok(()) => Ok(Incoming::Ended),
                    Err(error) => Err((Refusal::Unauthenticated, error.to_string())),
                },
            }
        })
    }
}

/// A broker without metadata knows no tokens.
impl Accept for PeerTls {
    fn accept(&self, stream: TcpStream, from: IpAddr) -> BoxFuture<'_, Result<Incoming, (Refusal, String)>> {
        Box::pin(async move {
            match PeerTls::accept(self, stream, from).await? {
                Opened::Incoming(incoming) => Ok(incoming),
                Opened::Joining(_) => Ok(Incoming::Ended),
            }
        })
    }
}

impl Attempts {
    fn new() -> Self {
        Self { began: Instant::now(), of: HashMap::new() }
    }

    /// Counts an attempt. Returns false if it is one too many.
    fn count(&mut self, from: IpAddr) -> bool {
        if self.began.elapsed() >= ATTEMPTS_INTERVAL {
            *self = Self::new();
        }
        if self.of.len() >= ADDRESSES_MAX && !self.of.contains_key(&from) {
            return false;
        }
        let count = self.of.entry(from).or_default();
        *count += 1;
        *count <= ATTEMPTS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_address_has_a_limited_number_of_attempts() {
        let (one, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let mut attempts = Attempts::new();
        for _ in 0..ATTEMPTS_MAX {
            assert!(attempts.count(one));
        }
        assert!(!attempts.count(one) && attempts.count(other));
        tokio::time::advance(ATTEMPTS_INTERVAL).await;
        assert!(attempts.count(one));
        for address in 0..ADDRESSES_MAX as u32 {
            attempts.count(IpAddr::V4(address.into()));
        }
        assert!(!attempts.count(other), "there are too many addresses");
        assert!(attempts.count(one));
    }
}
