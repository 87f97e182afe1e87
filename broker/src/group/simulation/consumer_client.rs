//! A consumer with `group.protocol=consumer`. It sends only changed fields, and all of them after an error.

use std::sync::Arc;

use super::super::{Assignment, ConsumerHeartbeat, GroupError, GroupId, MemberEpoch, Reply, Request};
use super::client::{Answer, Client, Observed};
use super::server::Topics;
use super::{FAULTS_END, GROUP, Ms, REBALANCE_TIMEOUT, SESSION_TIMEOUT, is_transient};
use crate::coordinator::model_tests::Random;

/// The rebalance timeout of a consumer with a slow listener.
const SLOW_REBALANCE_TIMEOUT: Ms = 25_000;

/// A call of the application's listener with new partitions. The application has them, but heartbeats don't list them.
struct Taking {
    partitions: Assignment,
    since: Ms,
    until: Ms,
}

#[derive(Default)]
pub(super) struct Consumer {
    is_slow: bool,
    taking: Option<Taking>,
    /// True if it has not begun to take some partitions of the last assignment.
    has_skipped: bool,
    assignor: Option<Arc<str>>,
    sends_all: bool,
    /// Like librdkafka, it sends only what has changed after a lost answer.
    ignores_losses: bool,
    has_sent_change: bool,
    /// The partitions that were reported last.
    reported: Assignment,
    /// The partitions to keep, and the time at which the others are given up.
    revoking: Option<(Assignment, Ms)>,
    /// The time of the last heartbeat that succeeded.
    confirmed_at: Ms,
    /// The earliest time at which the coordinator may have begun to wait for a report.
    asked_at: Option<Ms>,
}

impl Consumer {
    pub(super) fn new(random: &mut Random) -> Self {
        Self {
            is_slow: random.chance(40),
            assignor: [None, None, Some("uniform"), Some("range")][random.below(4)].map(Arc::from),
            sends_all: true,
            ignores_losses: random.below(2) == 0,
            ..Self::default()
        }
    }

    pub(super) fn leave(client: &Client, random: &mut Random) -> Request {
        let returns = client.instance_id.is_some() && random.chance(80);
        let member_epoch = if returns { MemberEpoch::LEAVE_STATIC } else { MemberEpoch::LEAVE };
        Request::ConsumerHeartbeat(ConsumerHeartbeat { member_epoch, ..unchanged(client) })
    }

    pub(super) fn taking_since(&self) -> Option<Ms> {
        self.taking.as_ref().map(|taking| taking.since)
    }

    fn rebalance_timeout(&self) -> Ms {
        if self.is_slow { SLOW_REBALANCE_TIMEOUT } else { REBALANCE_TIMEOUT }
    }

    /// Ends the calls of the listener whose time has come, and reports that at once. One call runs at a time.
    pub(super) fn run_listener(&mut self, client: &mut Client, now: Ms) {
        if self.taking.take_if(|taking| now >= FAULTS_END.min(taking.until)).is_some() {
            client.next_request_at = now;
        }
        if self.taking.is_some() {
            return;
        }
        if let Some((kept, _)) = self.revoking.take_if(|(_, at)| now >= FAULTS_END.min(*at)) {
            client.keep_only(&kept);
            client.next_request_at = now;
        }
    }

    pub(super) fn request(&mut self, client: &mut Client, topics: &Topics) -> Request {
        let mut heartbeat = unchanged(client);
        if std::mem::take(&mut client.has_changed) || self.sends_all {
            let names = if client.has_pattern { Default::default() } else { client.topics.clone() };
            heartbeat.topics = Some(Arc::new(names));
            heartbeat.pattern = Some(topics.matching(if client.has_pattern { ".*" } else { "" }));
        }
        if self.sends_all {
            heartbeat.rebalance_timeout_ms = Some(self.rebalance_timeout() as i32);
            heartbeat.assignor.clone_from(&self.assignor);
        }
        let mut listed: Assignment = client.owned.keys().copied().collect();
        if let Some(taking) = &self.taking {
            listed = &listed - &taking.partitions;
        }
        if self.sends_all || self.reported != listed {
            self.reported = listed;
            heartbeat.owned = Some(self.reported.clone());
        }
        self.has_sent_change = heartbeat.owned.is_some() || heartbeat.topics.is_some();
        Request::ConsumerHeartbeat(heartbeat)
    }

    pub(super) fn answer(
        &mut self,
        client: &mut Client,
        answer: Answer,
        topics: &Topics,
        random: &mut Random,
    ) -> Observed {
        let Answer { sent_at, now, reply } = answer;
        let sent_all = std::mem::replace(&mut self.sends_all, true);
        let reply = match reply {
            None => {
                self.sends_all = sent_all || self.has_sent_change || !self.ignores_losses;
                return Ok(None);
            }
            Some(Reply::ConsumerHeartbeat(Ok(reply))) => reply,
            Some(Reply::ConsumerHeartbeat(Err(error))) => return self.refused(client, now, error),
            Some(other) => unreachable!("{other:?} answers a heartbeat"),
        };
        self.sends_all = false;
        if client.epoch == 0 {
            self.confirmed_at = sent_at;
        }
        client.epoch = reply.member_epoch.0;
        client.next_request_at = now + reply.heartbeat_interval.as_millis() as Ms;
        if self.revoking.is_none() && !self.has_skipped && self.reported.iter().eq(client.owned.keys()) {
            self.asked_at = None;
        }
        if let Some(assignment) = reply.assignment {
            self.take(client, &assignment, topics, now, random);
            let delay = [0, 0, 300, 2_000, 2 * REBALANCE_TIMEOUT][random.below(5)];
            let at = self.revoking.take().map_or(now + delay, |(_, at)| at);
            if client.owned.keys().any(|partition| !assignment.contains(partition)) {
                self.asked_at.get_or_insert(self.confirmed_at);
                self.revoking = Some((assignment, at));
            }
        }
        self.confirmed_at = sent_at;
        client.lease_end = (sent_at + SESSION_TIMEOUT)
            .min(self.asked_at.map_or(Ms::MAX, |at| at + self.rebalance_timeout()));
        Ok(None)
    }

    /// Calls the listener with the new partitions, unless it is busy. Like Java, it finds only subscribed topics.
    fn take(
        &mut self,
        client: &mut Client,
        assignment: &Assignment,
        topics: &Topics,
        now: Ms,
        random: &mut Random,
    ) {
        let mut partitions = assignment & &topics.partitions(client.topics.iter());
        partitions.retain(|partition| !client.owned.contains_key(partition));
        if self.taking.is_none() && !partitions.is_empty() {
            client.take(&partitions, now);
            let delay = if self.is_slow { [300, 3_000, 22_000, 30_000][random.below(4)] } else { 0 };
            self.taking = Some(Taking { partitions, since: now, until: now + delay });
        }
        self.has_skipped = assignment.iter().any(|partition| !client.owned.contains_key(partition));
        if self.has_skipped || self.taking.is_some() {
            self.asked_at.get_or_insert(self.confirmed_at);
        }
    }

    fn refused(&mut self, client: &mut Client, now: Ms, error: GroupError) -> Observed {
        let observed = match error {
            _ if is_transient(error) => return Ok(None),
            GroupError::UnknownMemberId => {
                client.was_removed(now)?;
                if self.taking.is_some() {
                    "removed while taking"
                } else if self.revoking.is_some() {
                    "removed while revoking"
                } else {
                    "removed"
                }
            }
            GroupError::FencedMemberEpoch => "fenced",
            // Its supervisor starts it again, until the session of its predecessor has expired.
            GroupError::UnreleasedInstanceId if client.epoch == 0 => "instance id in use",
            _ => return Err(format!("{:?} gets {error:?}", client.caller())),
        };
        client.owned.clear();
        self.taking = None;
        (client.epoch, self.revoking, self.asked_at) = (0, None, None);
        Ok(Some(observed))
    }
}

fn unchanged(client: &Client) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group_id: GroupId::new(GROUP),
        member_id: client.member_id.clone(),
        member_epoch: MemberEpoch(client.epoch),
        instance_id: client.instance_id.clone(),
        rack_id: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        rebalance_timeout_ms: None,
        topics: None,
        pattern: None,
        assignor: None,
        owned: None,
    }
}
