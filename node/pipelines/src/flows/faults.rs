//! Decides how long each fault of the cluster holds event time back. Pure: time is an argument.
//!
//! After a fault, producers deliver their records at different times, and not always in order. So it would not be enough
//! to keep partitions from becoming idle: the first producer that recovers would close the windows of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use derive_more::Display;
use millstream_base::ids::BrokerId;
use millstream_runtime::time::retry_time;

use crate::backend::Health;

/// How long producers may wait for a broker that hangs. librdkafka gives a request up after 60 s (`socket.timeout.ms`),
/// and Java after 30 s (`request.timeout.ms`). Both can lose 30 s more if they ask the same broker for the new leader.
/// Java gives the record up after this time (`delivery.timeout.ms`).
const SILENT_BROKER_WAIT: Duration = Duration::from_secs(120);
/// librdkafka connects again within 10 s (`reconnect.backoff.max.ms`), and Java within 1 s.
const RESTART_WAIT: Duration = Duration::from_secs(15);
/// Clients look for a new leader at least once a second (`retry.backoff.max.ms`).
const ELECTION_WAIT: Duration = Duration::from_secs(5);
/// After a longer time without an observation, this process was suspended.
const GAP_MAX: Duration = Duration::from_secs(6);

/// Causes come before their effects, because the status shows the first one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Display)]
enum Fault {
    #[display("broker {_0} stopped answering")]
    Silent(BrokerId),
    #[display("a node lost contact with the cluster")]
    CutOff,
    #[display("a node was suspended")]
    Suspended,
    #[display("a broker restarted")]
    Restarted,
    #[display("topic {_0} stopped accepting records")]
    Unwritable(String),
    #[display("topic {_0} got a new leader")]
    Election(String),
}

/// The present and the recent faults.
#[derive(Default)]
pub(super) struct Faults {
    /// The faults that last, and when each began.
    present: BTreeMap<Fault, Duration>,
    /// The faults that have ended, and until when producers may retry.
    recent: BTreeMap<Fault, Duration>,
    /// The fenced brokers for which no producer waits any more.
    abandoned: BTreeSet<BrokerId>,
    health: Health,
    observed_at: Option<Duration>,
}

impl Faults {
    pub(super) fn note_restart(&mut self, now: Duration) {
        self.wait_until(Fault::Restarted, now + RESTART_WAIT);
    }

    /// Notes that the address of a fenced broker refuses connections. Its clients have lost theirs, and don't wait.
    pub(super) fn note_refusal(&mut self, broker: BrokerId) {
        self.abandoned.insert(broker);
    }

    /// Returns the brokers for which producers may still wait, if their addresses are known.
    pub(super) fn silent_brokers(&self) -> Vec<(BrokerId, String)> {
        let silent = self.health.fenced.iter().filter(|(broker, _)| !self.abandoned.contains(broker));
        silent.filter_map(|(broker, address)| Some((*broker, address.clone()?))).collect()
    }

    pub(super) fn observe(&mut self, health: Health, now: Duration) {
        self.note_gap(now);
        self.recent.retain(|_, until| *until > now);
        self.abandoned.retain(|broker| health.fenced.contains_key(broker));
        let mut found = Vec::new();
        found.extend(health.is_cut_off.then_some(Fault::CutOff));
        for broker in health.fenced.keys() {
            let fault = Fault::Silent(*broker);
            if self.present.get(&fault).is_some_and(|began| now >= *began + SILENT_BROKER_WAIT) {
                self.present.remove(&fault);
                self.abandoned.insert(*broker);
            } else if !self.abandoned.contains(broker) {
                found.push(fault);
            }
        }
        for (name, topic) in &health.topics {
            if !topic.is_writable {
                found.push(Fault::Unwritable(name.clone()));
            }
            if self.health.topics.get(name).is_some_and(|before| before.leader_epochs < topic.leader_epochs) {
                self.wait_until(Fault::Election(name.clone()), now + ELECTION_WAIT);
            }
        }
        let mut ended = std::mem::take(&mut self.present);
        for fault in found {
            let began = ended.remove(&fault).unwrap_or(now);
            self.present.insert(fault, began);
        }
        for (fault, began) in ended {
            self.wait_until(fault, now + retry_time(now.saturating_sub(began)));
        }
        self.health = health;
        self.observed_at = Some(now);
    }

    /// Describes a fault that may still delay records. `is_used` is true for the topics that the records need.
    ///
    /// The fault of a broker concerns all topics: a producer may wait there for its transaction, or for another topic.
    pub(super) fn holding(&mut self, is_used: impl Fn(&str) -> bool, now: Duration) -> Option<String> {
        self.note_gap(now);
        let matters = |fault: &Fault| match fault {
            Fault::Unwritable(topic) | Fault::Election(topic) => is_used(topic),
            _ => true,
        };
        let (fault, until) = match self.present.iter().find(|(fault, _)| matters(fault)) {
            Some((fault @ Fault::Silent(_), began)) => (fault, *began + SILENT_BROKER_WAIT),
            Some((fault, _)) => return Some(format!("a fault: {fault}")),
            None => {
                let recent = self.recent.iter().map(|(fault, until)| (fault, *until));
                let holding = recent.filter(|(fault, until)| *until > now && matters(fault));
                holding.max_by_key(|(_, until)| *until)?
            }
        };
        let seconds = until.saturating_sub(now).as_millis().div_ceil(1000);
        Some(format!("a fault: {fault}, and producers get {seconds} s more to deliver"))
    }

    fn note_gap(&mut self, now: Duration) {
        let gap = self.observed_at.map_or(Duration::ZERO, |at| now.saturating_sub(at));
        if gap > GAP_MAX {
            self.wait_until(Fault::Suspended, now + retry_time(gap));
        }
    }

    fn wait_until(&mut self, fault: Fault, until: Duration) {
        let known = self.recent.entry(fault).or_default();
        *known = until.max(*known);
    }
}

#[cfg(test)]
mod tests;
