//! Watches the certificates that the listeners use: shows how long they are valid as a metric, warns in time, and
//! reports refused files and expired certificates as problems of the broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use crate::admin::Problem;
use crate::broker::Broker;
use crate::security::{CertificateState, WatchedCertificate};

const INTERVAL: Duration = Duration::from_secs(1);
/// The log warns of certificates that expire within this time.
const WARNING_DAYS: i64 = 30;
const DAY_SECONDS: i64 = 24 * 60 * 60;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ListenerLabel {
    listener: String,
}

/// The certificates of all listeners with TLS.
pub(super) struct Certificates {
    valid_seconds: Family<ListenerLabel, Gauge>,
    reported: Mutex<Reported>,
}

#[derive(Default)]
struct Reported {
    listeners: Vec<(String, WatchedCertificate)>,
    problems: Vec<Problem>,
    warning: Option<String>,
}

impl Certificates {
    pub(super) fn new(registry: &mut Registry) -> Arc<Self> {
        let valid_seconds = Family::<ListenerLabel, Gauge>::default();
        registry.register_with_unit(
            "certificate_valid",
            "Time until the certificate that a listener uses expires",
            Unit::Seconds,
            valid_seconds.clone(),
        );
        Arc::new(Self { valid_seconds, reported: Mutex::default() })
    }

    /// Adds a listener's certificate. `None` stands for a listener without TLS.
    pub(super) fn add(&self, listener: &str, certificate: Option<WatchedCertificate>) {
        let mut reported = self.reported.lock();
        reported.listeners.extend(certificate.map(|certificate| (listener.to_owned(), certificate)));
    }

    /// Watches the certificates until the broker stops.
    pub(super) async fn watch(self: Arc<Self>, broker: Arc<Broker>) {
        while broker.sleep(INTERVAL).await {
            self.report(&broker);
        }
    }

    pub(super) fn report(&self, broker: &Broker) {
        let mut reported = self.reported.lock();
        let now_ms = broker.clock.wall_ms();
        let states: Vec<_> =
            reported.listeners.iter().map(|(name, watched)| (name.clone(), watched.state())).collect();
        let mut days = Vec::new();
        for (listener, state) in &states {
            let seconds = state.validity.not_after.saturating_sub(now_ms / 1000);
            self.valid_seconds.get_or_create(&ListenerLabel { listener: listener.clone() }).set(seconds);
            days.push((listener.as_str(), seconds.div_euclid(DAY_SECONDS)));
        }
        let warning = warning(&days);
        // The text changes once a day.
        if let Some(text) = warning.as_ref().filter(|_| warning != reported.warning) {
            tracing::warn!("{text}");
        }
        let problems = problems(&states, now_ms);
        for Problem { what, remedy } in problems.iter().filter(|problem| !reported.problems.contains(problem))
        {
            tracing::error!("{what}: {remedy}");
        }
        for index in 0..problems.len().max(reported.problems.len()) {
            broker.problems.set(&format!("certificate {index}"), problems.get(index).cloned());
        }
        reported.problems = problems;
        reported.warning = warning;
    }
}

/// Returns each problem once, with the listeners that have it.
fn problems(states: &[(String, CertificateState)], now_ms: i64) -> Vec<Problem> {
    const CORRECT: &str = "correct the file before the broker restarts: it is read again within seconds";
    const RENEW: &str = "replace the certificate: docs/guides/security.md says how";
    let mut found: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (listener, state) in states {
        let invalid = state.validity.check(now_ms, &state.place).err().map(|error| error.to_string());
        let reasons = [
            ("clients and brokers refuse the certificate", invalid, RENEW),
            ("other brokers may refuse the certificate", state.flaw.clone(), RENEW),
            (
                "the changed keystore is refused, and the old certificate stays in use",
                state.refused_keystore.clone(),
                CORRECT,
            ),
            (
                "the changed truststore is refused, and the old one stays in use",
                state.refused_truststore.clone(),
                CORRECT,
            ),
        ];
        for (effect, reason, remedy) in reasons {
            if let Some(reason) = reason {
                found.entry((effect, reason, remedy)).or_default().push(listener);
            }
        }
    }
    let problem = |((effect, reason, remedy), listeners): ((&str, String, &str), Vec<&str>)| Problem {
        what: format!("{effect} on {}: {reason}", listeners.join(", ")),
        remedy: remedy.to_owned(),
    };
    found.into_iter().map(problem).collect()
}

/// `certificates` are the names of listeners, each with the days until its certificate expires.
fn warning(certificates: &[(&str, i64)]) -> Option<String> {
    let (listeners, days): (Vec<&str>, Vec<i64>) =
        certificates.iter().copied().filter(|(_, days)| *days <= WARNING_DAYS).unzip();
    let when = match days.into_iter().min()? {
        ..0 => "has expired".to_owned(),
        days => format!("expires in {days} days"),
    };
    let listeners = listeners.join(", ");
    Some(format!("the certificate of {listeners} {when}: docs/guides/security.md says how to renew it"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_warning_names_the_listeners_whose_certificates_expire() {
        let warning =
            |days: [i64; 2]| super::warning(&[("ADMIN", days[0]), ("SASL_SSL", days[1])]).unwrap_or_default();
        assert_eq!(warning([31, 31]), "");
        assert!(warning([30, 31]).starts_with("the certificate of ADMIN expires in 30 days"));
        assert!(warning([30, 0]).starts_with("the certificate of ADMIN, SASL_SSL expires in 0 days"));
        assert!(warning([-1, 400]).starts_with("the certificate of ADMIN has expired"));
    }
}
