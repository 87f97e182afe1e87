//! Holds back the new topics of a pattern until all members have had time to match them.
//!
//! Each member matches its pattern at its own heartbeat, with its own permissions. The first one would otherwise get all
//! partitions of a new topic, and give most of them up again.

use std::collections::BTreeMap;
use std::time::Duration;

use super::group::ConsumerGroup;
use crate::group::step::Step;
use crate::group::{MemberId, PatternMatch};

/// The longest time for which a topic that is due waits for later ones, so that one rebalance serves them all.
const BATCH_TIME_MAX: Duration = Duration::from_secs(5);

/// The names that the assignor does not see yet, each with the time at which it is due.
#[derive(Debug, Default)]
pub(super) struct NewTopics(BTreeMap<String, Duration>);

impl NewTopics {
    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Lets the assignor see the topics that are due. Returns true if there were any.
    pub(super) fn release(&mut self, now: Duration) -> bool {
        let are_all_due = self.0.values().max().is_some_and(|due_at| *due_at <= now);
        let releases = are_all_due || self.0.values().any(|due_at| *due_at + BATCH_TIME_MAX <= now);
        if releases {
            self.0.retain(|_, due_at| *due_at > now);
        }
        releases
    }
}

impl ConsumerGroup {
    /// Holds back the topics that a member is the first to match, if another member has the same pattern.
    pub(super) fn hold_new_topics(&mut self, id: &MemberId, matched: &PatternMatch, step: &Step<'_>) {
        let Some(cluster) = &step.settings.cluster else { return };
        let names: Vec<_> = matched.topics.iter().filter(|name| !self.is_subscribed_to(name)).collect();
        let mut others = self.members().iter().filter(|(other_id, _)| *other_id != id);
        if names.is_empty()
            || !others.any(|(_, other)| other.profile.pattern.as_ref() == Some(&matched.pattern))
        {
            return;
        }
        let due_at = step.now.monotonic + cluster.timing(&self.id).heartbeat_interval * 3 / 2;
        for name in names {
            self.new_topics.0.entry(name.clone()).or_insert(due_at);
        }
    }
}
