//! One member of a consumer group.

use std::time::Duration;

use super::reports::Reports;
use crate::group::{
    Assignment, ConsumerDescription, CurrentAssignment, MemberEpoch, MemberId, MemberProfile, TopicNames,
};

#[derive(Debug, Default)]
pub(super) struct Consumer {
    pub(super) profile: MemberProfile,
    /// The topics that its pattern matches.
    pub(super) matched: TopicNames,
    pub(super) target: Assignment,
    pub(super) current: CurrentAssignment,
    /// True if an answer has carried its assigned partitions since they changed.
    pub(super) is_told: bool,
    /// True if the member has reported just its assigned partitions since they changed.
    pub(super) has_confirmed: bool,
    pub(super) reports: Reports,
    /// The snapshot that has its last change.
    pub(super) snapshot: u64,
    /// The time of the last change of `current`, on the monotonic clock.
    pub(super) changed_at: Duration,
}

impl Consumer {
    /// Returns the topics that it subscribes to. A topic may come twice: by its name and by the pattern.
    pub(super) fn topics(&self) -> impl Iterator<Item = &String> {
        self.profile.topics.iter().chain(self.matched.iter())
    }

    pub(super) fn subscribes_to(&self, topic: &str) -> bool {
        self.profile.topics.contains(topic) || self.matched.contains(topic)
    }

    pub(super) fn is_classic(&self) -> bool {
        self.profile.classic.is_some()
    }

    /// True for a static member that has left, and whose partitions wait for its successor.
    pub(super) fn is_away(&self) -> bool {
        self.current.epoch == MemberEpoch::LEAVE_STATIC
    }

    pub(super) fn assigned(&self) -> Assignment {
        self.current.assigned.keys().copied().collect()
    }

    pub(super) fn rebalance_timeout(&self) -> Duration {
        millis(self.profile.rebalance_timeout_ms)
    }

    pub(super) fn describe(&self, id: &MemberId) -> ConsumerDescription {
        ConsumerDescription {
            member_id: id.clone(),
            member_epoch: self.current.epoch,
            profile: self.profile.clone(),
            assignment: self.assigned(),
            target: self.target.clone(),
        }
    }
}

/// Converts a client's timeout. At least a millisecond, so that its deadline is in the future.
pub(super) fn millis(ms: i32) -> Duration {
    Duration::from_millis(ms.max(1).unsigned_abs().into())
}
