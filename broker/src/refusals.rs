//! Logs refused connections: for each address and reason, a line a minute with a count, and a line for each new detail,
//! up to a limit.
//!
//! Each listener has its own [`Refusals`]. The first refusal of an address is logged at once.
//! [`Refusals::accept`] logs the refusals that came within a minute after a line.

use std::collections::HashMap;
use std::collections::hash_map::{DefaultHasher, Entry};
use std::fmt;
use std::hash::{Hash as _, Hasher as _};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

/// Pause after an accept error such as "too many open files", which would otherwise spin.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Time between two calls of [`Refusals::report`].
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Shortest time between two lines of one address and reason.
const LINE_INTERVAL: Duration = Duration::from_secs(60);
/// Most pairs of address and reason with a count of their own. Further ones are counted together.
const KEYS_MAX: usize = 1_000;
/// Most bytes of a client's data that are logged.
const RECEIVED_BYTES_MAX: usize = 64;
/// Most details of one address and reason that get a line of their own within a minute. A client may choose its
/// details.
const DETAILS_MAX: usize = 5;
/// Most bytes of a detail. It may name a user, and a client that has not authenticated chooses that name.
const DETAIL_BYTES_MAX: usize = 512;

/// The reason why a listener refused a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Refusal {
    TlsClient,
    /// On a listener with TLS.
    PlaintextClient,
    TlsHandshake,
    Unauthenticated,
    HttpClient,
    /// Only on the inter-broker listener.
    KafkaClient,
    InvalidRequest,
    TooManyConnections,
}

impl Refusal {
    /// Returns the protocol of a client that sent these first bytes, or `None` if they may be the length of a request.
    pub(crate) fn of_first_bytes(bytes: [u8; 4]) -> Option<Self> {
        match &bytes {
            // A record of a TLS handshake.
            [0x16, 0x03, 0x00..=0x04, _] => Some(Self::TlsClient),
            b"GET " | b"HEAD" | b"POST" | b"PUT " | b"DELE" | b"OPTI" | b"PATC" | b"CONN" | b"PRI " => {
                Some(Self::HttpClient)
            }
            _ => None,
        }
    }

    fn describe(self, listener: &str) -> String {
        match self {
            Self::TlsClient => format!("a TLS client connected to {listener}, which speaks plain text"),
            Self::PlaintextClient => {
                format!("a client without TLS connected to {listener}, which speaks TLS only")
            }
            Self::TlsHandshake => format!("a TLS handshake with {listener} failed"),
            Self::Unauthenticated => format!("a client could not authenticate at {listener}"),
            Self::HttpClient => format!("an HTTP client connected to {listener}; admin.listener serves HTTP"),
            Self::KafkaClient => format!("a Kafka client connected to {listener}, which serves brokers only"),
            Self::InvalidRequest => format!("{listener} received an invalid request"),
            Self::TooManyConnections => format!("{listener} has too many connections"),
        }
    }
}

/// Returns the first line that a client sent, escaped and truncated. It ends at a question mark, because a secret may
/// follow.
pub(crate) fn first_line(received: &[u8]) -> String {
    let line = received.split(|byte| b"\r\n?".contains(byte)).next().unwrap_or_default();
    line[..line.len().min(RECEIVED_BYTES_MAX)].escape_ascii().to_string()
}

/// Returns a detail for the log: cut off, and with control characters escaped, because a client could write lines of
/// its own with them.
fn printable(detail: &str) -> String {
    let mut text = String::new();
    for character in detail[..detail.floor_char_boundary(DETAIL_BYTES_MAX)].chars() {
        match character.is_control() {
            true => text.extend(character.escape_default()),
            false => text.push(character),
        }
    }
    text
}

fn hash(detail: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    detail.hash(&mut hasher);
    hasher.finish()
}

/// The refused connections of one listener.
pub(crate) struct Refusals {
    listener: String,
    known: Mutex<HashMap<Key, Known>>,
}

/// `None` stands for the addresses that are counted together.
type Key = (Option<IpAddr>, Refusal);

struct Known {
    logged: Instant,
    /// Refusals since the last line.
    count: u64,
    detail: String,
    /// Hashes of the details that have had a line since `logged`.
    details: Vec<u64>,
}

/// A line of the log.
#[derive(Debug, PartialEq, Eq)]
struct Line {
    address: Option<IpAddr>,
    count: u64,
    text: String,
}

/// Returns the ticks for [`Refusals::accept`]. Those that a suspended process has missed would hold up its listeners.
pub(crate) fn report_ticks() -> Interval {
    let mut ticks = tokio::time::interval(REPORT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

impl Refusals {
    /// `listener` is the listener's name in the log.
    pub(crate) fn new(listener: &str) -> Self {
        Self { listener: listener.to_owned(), known: Mutex::default() }
    }

    /// Returns the next connection, or `None` when `stop` fires. Meanwhile, reports the refusals at each tick.
    pub(crate) async fn accept(
        &self,
        listener: &TcpListener,
        reports: &mut Interval,
        stop: &CancellationToken,
    ) -> Option<(TcpStream, SocketAddr)> {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return None,
                _ = reports.tick() => self.report(),
                accepted = listener.accept() => {
                    let Err(error) = accepted else { return accepted.ok() };
                    tracing::warn!(%error, "{} can't accept a connection", self.listener);
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    /// Counts a refused connection. Logs it unless the log has a line for its address, reason and detail from the last
    /// minute. `detail` may be empty.
    pub(crate) fn refused(&self, address: IpAddr, refusal: Refusal, detail: String) {
        if let Some(line) = self.count(address, refusal, detail) {
            line.log();
        }
    }

    /// Logs the refusals that were counted since a line that is at least a minute old.
    fn report(&self) {
        self.due().iter().for_each(Line::log);
    }

    fn count(&self, address: IpAddr, refusal: Refusal, detail: String) -> Option<Line> {
        let (now, detail) = (Instant::now(), printable(&detail));
        let mut known = self.known.lock();
        let mut key = (Some(address), refusal);
        if known.len() >= KEYS_MAX && !known.contains_key(&key) {
            key.0 = None;
        }
        match known.entry(key) {
            Entry::Vacant(entry) => {
                let line = self.line(key, 1, &detail);
                entry.insert(Known { logged: now, count: 0, details: vec![hash(&detail)], detail });
                Some(line)
            }
            Entry::Occupied(mut entry) => {
                let (known, hash) = (entry.get_mut(), hash(&detail));
                let is_recent = now - known.logged < LINE_INTERVAL;
                if is_recent && known.details.len() < DETAILS_MAX && !known.details.contains(&hash) {
                    known.details.push(hash);
                    return Some(self.line(key, 1, &detail));
                }
                known.count += 1;
                known.detail = detail;
                (!is_recent).then(|| self.next_line(key, known, now))
            }
        }
    }

    fn due(&self) -> Vec<Line> {
        let now = Instant::now();
        let mut lines = Vec::new();
        self.known.lock().retain(|key, known| {
            let is_due = now - known.logged >= LINE_INTERVAL;
            if is_due && known.count > 0 {
                lines.push(self.next_line(*key, known, now));
                return true;
            }
            !is_due
        });
        lines
    }

    fn next_line(&self, key: Key, known: &mut Known, now: Instant) -> Line {
        known.logged = now;
        known.details = vec![hash(&known.detail)];
        self.line(key, std::mem::take(&mut known.count), &known.detail)
    }

    fn line(&self, (address, refusal): Key, count: u64, detail: &str) -> Line {
        let mut text = refusal.describe(&self.listener);
        if !detail.is_empty() {
            text.push_str(": ");
            text.push_str(detail);
        }
        Line { address, count, text }
    }
}

impl Line {
    fn log(&self) {
        tracing::warn!(address = %self.address(), count = self.count, "connection refused: {}", self.text);
    }

    fn address(&self) -> &dyn fmt::Display {
        match &self.address {
            Some(address) => address,
            None => &"several",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 7));

    fn refused(refusals: &Refusals, refusal: Refusal) -> Option<u64> {
        refusals.count(ADDRESS, refusal, String::new()).map(|line| line.count)
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_has_a_line_for_each_reason_in_a_minute() {
        let refusals = Refusals::new("the Kafka listener");
        let first = refusals.count(ADDRESS, Refusal::TlsClient, String::new()).unwrap();
        assert_eq!(first.text, "a TLS client connected to the Kafka listener, which speaks plain text");
        assert_eq!((first.address, first.count), (Some(ADDRESS), 1));
        assert_eq!(refused(&refusals, Refusal::TlsClient), None);
        assert_eq!(refused(&refusals, Refusal::HttpClient), Some(1), "another reason");
        assert_eq!(refused(&refusals, Refusal::TlsClient), None);
        assert!(refusals.due().is_empty());
        tokio::time::advance(LINE_INTERVAL).await;
        let counts: Vec<u64> = refusals.due().iter().map(|line| line.count).collect();
        assert_eq!(counts, [2], "TLS refusals since the first line; there was no other HTTP refusal");
        assert_eq!(refused(&refusals, Refusal::TlsClient), None);
        tokio::time::advance(LINE_INTERVAL).await;
        assert_eq!(refused(&refusals, Refusal::TlsClient), Some(2));
        tokio::time::advance(LINE_INTERVAL).await;
        assert!(refusals.due().is_empty());
        assert!(refusals.known.lock().is_empty(), "addresses without new refusals are removed");
    }

    /// Symptom: the log did not say that a client's certificate had expired. Cause: another client of the same address
    /// had failed for another reason within the minute, and the log kept only the last detail. Fix: a new detail is
    /// logged at once.
    #[tokio::test(start_paused = true)]
    async fn each_new_detail_has_a_line_up_to_a_limit() {
        let refusals = Refusals::new("the Kafka listener");
        let count = |detail: &str| {
            let line = refusals.count(ADDRESS, Refusal::TlsHandshake, detail.to_owned());
            line.map(|line| (line.count, line.text.ends_with(detail)))
        };
        assert_eq!(count("UnknownIssuer"), Some((1, true)));
        assert_eq!(count("Expired"), Some((1, true)));
        assert_eq!((count("UnknownIssuer"), count("Expired")), (None, None));
        let lines = (0..100).filter_map(|number| count(&format!("detail {number}"))).count();
        assert_eq!(lines, DETAILS_MAX - 2);
        tokio::time::advance(LINE_INTERVAL).await;
        let suppressed = 2 + 100 - lines as u64;
        assert_eq!(count("Expired"), Some((suppressed + 1, true)));
        assert_eq!((count("Expired"), count("UnknownIssuer")), (None, Some((1, true))));
    }

    #[tokio::test]
    async fn very_many_addresses_are_counted_together() {
        let refusals = Refusals::new("the Kafka listener");
        let lines = (0..KEYS_MAX as u32 + 10).filter_map(|address| {
            refusals.count(IpAddr::V4(address.into()), Refusal::TooManyConnections, String::new())
        });
        assert_eq!(lines.count(), KEYS_MAX + 1);
        assert_eq!(refusals.known.lock().len(), KEYS_MAX + 1);
    }

    /// Regression: the reports kept the names of unknown users, each up to the size of a request, for up to 1,000
    /// addresses.
    #[tokio::test]
    async fn details_are_cut_off_and_escaped() {
        let refusals = Refusals::new("the Kafka listener");
        let detail = format!("user a\nb{}", "é".repeat(DETAIL_BYTES_MAX));
        let line = refusals.count(ADDRESS, Refusal::Unauthenticated, detail).unwrap();
        assert!(line.text.contains("user a\\nbé") && line.text.len() < 2 * DETAIL_BYTES_MAX, "{}", line.text);
    }

    #[test]
    fn protocols_are_recognized_by_their_first_bytes() {
        for (bytes, refusal) in [
            (*b"\x16\x03\x01\x02", Some(Refusal::TlsClient)),
            (*b"GET ", Some(Refusal::HttpClient)),
            (*b"PRI ", Some(Refusal::HttpClient)),
            (*b"\0\0\0\x20", None),
            (*b"\x06\x40\0\0", None),
        ] {
            assert_eq!(Refusal::of_first_bytes(bytes), refusal, "{bytes:?}");
        }
    }

    #[test]
    fn the_first_line_of_a_client_is_escaped_and_truncated() {
        assert_eq!(first_line(b"GET /metrics?token=x HTTP/1.1\r\nHost: a"), "GET /metrics");
        assert_eq!(first_line(b"GET /\x1b[31m\xff HTTP/1.1\n"), "GET /\\x1b[31m\\xff HTTP/1.1");
        assert_eq!(first_line(&[b'a'; 1000]).len(), RECEIVED_BYTES_MAX);
        assert_eq!(first_line(b""), "");
    }
}
