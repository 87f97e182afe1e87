//! Lets a revocation wait until the member has reported that it has the partitions.
//!
//! A list without a partition proves a revocation only if an earlier list had that partition. Before that, the member may
//! still be taking it: clients send their old list while the application's listener runs. Or the member has missed the
//! answer with it, has nothing to give up, and would never send a list.

use std::time::Duration;

use super::group::ConsumerGroup;
use crate::group::consumer_record::HeldPartitions;
use crate::group::step::{Step, TimerKey};
use crate::group::{Assignment, CurrentAssignment, GroupError, MemberId};

/// How long a revocation waits for a partition of a topic that the member no longer subscribes to. The member may never
/// learn that topic's name, and is then told to join again.
const UNSUBSCRIBED_WAIT_MAX: Duration = Duration::from_secs(15);

/// The coordinator's knowledge of a member's lists of partitions. It is not stored.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// The assigned partitions that the member has not listed since it got them. `None` before its first list.
    pub(super) missing: Option<Assignment>,
    /// The time since which a revocation waits for some of them, on the monotonic clock.
    pub(super) awaited_since: Option<Duration>,
}

impl Reports {
    /// Notes a list of the member's partitions.
    pub(super) fn note(&mut self, owned: &Assignment, current: &CurrentAssignment) {
        let missing = self.missing.get_or_insert_with(|| current.assigned.keys().copied().collect());
        missing.retain(|partition| !owned.contains(partition));
    }

    /// Follows a change of the member's partitions, which ends any wait.
    pub(super) fn follow(&mut self, old: &CurrentAssignment, next: &CurrentAssignment) {
        self.awaited_since = None;
        if let Some(missing) = &mut self.missing {
            missing.retain(|partition| next.assigned.contains_key(partition));
            missing.extend(next.assigned.keys().filter(|partition| !old.assigned.contains_key(partition)));
        }
    }
}

/// True unless a member's list has none of these partitions. Without a list, a member has confirmed nothing.
pub(super) fn may_own(owned: Option<&Assignment>, partitions: &HeldPartitions) -> bool {
    partitions.keys().any(|partition| owned.is_none_or(|owned| owned.contains(partition)))
}

impl ConsumerGroup {
    /// Returns true if the member must report partitions before it can lose them. It has its rebalance timeout for that.
    /// An error asks for a request that the member would not send by itself.
    pub(super) fn await_report(
        &mut self,
        id: &MemberId,
        owned: Option<&Assignment>,
        step: &mut Step<'_>,
    ) -> Result<bool, GroupError> {
        let member = &self.members()[id];
        if member.current.has_reached(self.target_epoch)
            || may_own(owned, &member.current.revoking)
            || member.current.assigned.keys().all(|partition| member.target.contains(partition))
        {
            return Ok(false);
        }
        let (Some(missing), Some(view)) = (&member.reports.missing, &step.settings.cluster) else {
            // The member has not noticed a failover. After this error, it keeps its partitions and sends all fields.
            return Err(GroupError::CoordinatorNotAvailable);
        };
        // The partitions of a deleted topic get no other owner.
        let topics: Vec<_> =
            missing.difference(&member.target).filter_map(|(topic, _)| view.topic_name(*topic)).collect();
        if topics.is_empty() {
            return Ok(false);
        }
        let Some(since) = member.reports.awaited_since else {
            // This list may have ended an earlier revocation, and the member won't send it again.
            let current = CurrentAssignment { revoking: HeldPartitions::new(), ..member.current.clone() };
            self.set_current(id, current, step);
            self.start_waiting(id, step);
            return Ok(true);
        };
        let is_late = step.now.monotonic >= since + UNSUBSCRIBED_WAIT_MAX;
        if is_late && !topics.iter().all(|name| member.subscribes_to(name.as_str())) {
            tracing::info!(group = %self.id, member = %id, "fencing member that has not taken a topic it has unsubscribed from");
            // It sends no heartbeat until it has given up everything, and holds its partitions until then.
            step.timers.cancel(&TimerKey::ConsumerSession(self.id.clone(), id.clone()));
            return Err(GroupError::FencedMemberEpoch);
        }
        Ok(true)
    }
}
