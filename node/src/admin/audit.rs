//! The audit log: a line for each change through the admin listener, and for each request that was refused. All lines
//! have the target `millstream::audit`. They name paths, but neither queries nor bodies, which may have secrets.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use axum::http::{Method, StatusCode};
use millstream_runtime::printable::printable;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::time::Instant;

/// Shortest time between two lines about strangers from one address.
const LINE_INTERVAL: Duration = Duration::from_secs(60);
/// Most addresses with a count of their own. Further ones are counted together.
const ADDRESSES_MAX: usize = 1_000;
/// Longest text of a client in a line.
const TEXT_BYTES_MAX: usize = 300;

/// Counts and logs refused strangers: clients that have not logged in. Anyone can cause such lines, so an address gets
/// one of each kind in a minute.
pub(super) struct Audit {
    failed_logins: Counter,
    /// No address stands for those that are counted together.
    strangers: Mutex<HashMap<(Option<IpAddr>, Kind), Strangers>>,
}

/// The kind of a refusal. Each kind has its own log lines, so that other refusals don't hide failed logins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Kind {
    FailedLogin,
    Other,
}

/// The refused strangers from one address.
struct Strangers {
    logged: Instant,
    /// Refusals since the last line.
    count: u64,
}

impl Audit {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let failed_logins = Counter::default();
        registry.register(
            "admin_failed_logins",
            "Requests to the admin listener with a wrong password, or with an unknown or expired token",
            failed_logins.clone(),
        );
        Self { failed_logins, strangers: Mutex::default() }
    }

    /// Reports a client whose password or token is wrong.
    pub(super) fn failed_login(&self, address: IpAddr, why: &str) {
        self.failed_logins.inc();
        self.refused(address, Kind::FailedLogin, why);
    }

    pub(super) fn refused_stranger(&self, address: IpAddr, why: &str) {
        self.refused(address, Kind::Other, why);
    }

    fn refused(&self, address: IpAddr, kind: Kind, why: &str) {
        let Some((address, count)) = self.due_line(address, kind) else { return };
        let address = address.map_or_else(|| "several".to_owned(), |address| address.to_string());
        let why = printable(why, TEXT_BYTES_MAX);
        tracing::warn!(target: "millstream::audit", address, count, "refused: {why}");
    }

    /// Counts a refusal. If a line is due, returns its address, and the number of refusals since the last line.
    fn due_line(&self, address: IpAddr, kind: Kind) -> Option<(Option<IpAddr>, u64)> {
        let now = Instant::now();
        let mut strangers = self.strangers.lock();
        let mut address = Some(address);
        if strangers.len() >= ADDRESSES_MAX && !strangers.contains_key(&(address, kind)) {
            strangers.retain(|_, known| now - known.logged < LINE_INTERVAL);
            address = address.filter(|_| strangers.len() < ADDRESSES_MAX);
        }
        let Some(known) = strangers.get_mut(&(address, kind)) else {
            strangers.insert((address, kind), Strangers { logged: now, count: 0 });
            return Some((address, 1));
        };
        known.count += 1;
        if now - known.logged < LINE_INTERVAL {
            return None;
        }
        known.logged = now;
        Some((address, std::mem::take(&mut known.count)))
    }
}

/// A request of a client that is known. Its line is written when it is dropped, also if the client goes away before the
/// answer: the change may have been made.
pub(super) struct AuditedRequest {
    pub(super) principal: String,
    pub(super) address: IpAddr,
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) is_change: bool,
    /// `None` until the request is answered.
    pub(super) status: Option<StatusCode>,
}

impl AuditedRequest {
    /// Returns the outcome for the line; none if the request needs no line.
    fn outcome(&self) -> Option<String> {
        match self.status {
            Some(StatusCode::FORBIDDEN) => Some("refused".to_owned()),
            _ if !self.is_change => None,
            None => Some("unknown: the client went away".to_owned()),
            Some(status) if status.is_success() => Some("done".to_owned()),
            Some(status) => Some(format!("failed with {}", status.as_u16())),
        }
    }
}

impl Drop for AuditedRequest {
    fn drop(&mut self) {
        let Some(outcome) = self.outcome() else { return };
        // The debug format escapes what could be taken for another field or another line.
        let [principal, path] = [&self.principal, &self.path].map(|text| printable(text, TEXT_BYTES_MAX));
        let Self { address, method, .. } = self;
        tracing::info!(
            target: "millstream::audit",
            ?principal, %address, %method, ?path, outcome,
            "admin request"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_address_has_one_line_of_each_kind_in_a_minute() {
        let audit = Audit::new(&mut Registry::default());
        let [one, other] = [[10, 0, 0, 1], [10, 0, 0, 2]].map(IpAddr::from);
        assert_eq!(audit.due_line(one, Kind::Other), Some((Some(one), 1)));
        assert_eq!(audit.due_line(one, Kind::Other), None);
        assert_eq!(audit.due_line(one, Kind::FailedLogin), Some((Some(one), 1)));
        assert_eq!(audit.due_line(other, Kind::Other), Some((Some(other), 1)));
        tokio::time::advance(LINE_INTERVAL).await;
        assert_eq!(audit.due_line(one, Kind::Other), Some((Some(one), 2)));
        assert_eq!(audit.due_line(one, Kind::Other), None);
    }

    #[tokio::test(start_paused = true)]
    async fn very_many_addresses_are_counted_together() {
        let audit = Audit::new(&mut Registry::default());
        let address = |number: u32| IpAddr::V4(number.into());
        let due_line = |number: u32| audit.due_line(address(number), Kind::Other);
        let known = ADDRESSES_MAX as u32;
        let lines = (0..known + 10).filter_map(due_line);
        assert_eq!(lines.filter(|(address, _)| address.is_none()).count(), 1);
        assert_eq!(due_line(0), None, "it keeps its own count");
        tokio::time::advance(LINE_INTERVAL).await;
        assert_eq!(due_line(known), Some((Some(address(known)), 1)), "there is room again");
    }

    #[test]
    fn changes_and_refusals_have_lines() {
        let outcome = |is_change, status| {
            let request = AuditedRequest {
                principal: "User:alice".to_owned(),
                address: IpAddr::from([127, 0, 0, 1]),
                method: Method::POST,
                path: "/v1/users".to_owned(),
                is_change,
                status,
            };
            request.outcome()
        };
        assert_eq!(outcome(true, Some(StatusCode::NO_CONTENT)).as_deref(), Some("done"));
        assert_eq!(outcome(true, Some(StatusCode::CONFLICT)).as_deref(), Some("failed with 409"));
        assert!(outcome(true, None).is_some_and(|outcome| outcome.starts_with("unknown")));
        assert_eq!(outcome(false, Some(StatusCode::FORBIDDEN)).as_deref(), Some("refused"));
        assert_eq!(outcome(false, Some(StatusCode::OK)), None);
        assert_eq!(outcome(false, None), None);
    }
}
