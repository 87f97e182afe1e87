//! A machine on which a consumer runs, with the state that both protocols have. It has one request in flight at most.

use std::collections::{BTreeMap, BTreeSet};

use super::super::{Assignment, GroupInstanceId, MemberId, Reply, Request};
use super::classic_client::Classic;
use super::consumer_client::Consumer;
use super::server::Topics;
use super::{Caller, Ms, Partition, STEP, TOPICS};
use crate::coordinator::model_tests::Random;

enum Program {
    Consumer(Consumer),
    Classic(Classic),
}

#[derive(Default)]
pub(super) struct Client {
    number: usize,
    /// Counts starts and stops.
    pub(super) process: u64,
    program: Option<Program>,
    pub(super) is_cooperative: bool,
    pub(super) instance_id: Option<GroupInstanceId>,
    pub(super) topics: BTreeSet<String>,
    /// True if the client subscribes to all topics with a pattern.
    pub(super) has_pattern: bool,
    /// True until the coordinator has got the subscription.
    pub(super) has_changed: bool,
    pub(super) member_id: MemberId,
    /// The member's epoch, or its generation.
    pub(super) epoch: i32,
    /// The partitions that the client believes to have, each with the time at which it got it.
    pub(super) owned: BTreeMap<Partition, Ms>,
    /// From this time on, the coordinator may have removed the member.
    pub(super) lease_end: Ms,
    /// The time at which the request in flight was sent.
    sent_at: Option<Ms>,
    pub(super) next_request_at: Ms,
    pub(super) paused_until: Ms,
}

/// The outcome of a request.
pub(super) struct Answer {
    pub(super) sent_at: Ms,
    pub(super) now: Ms,
    /// `None` if the connection has failed.
    pub(super) reply: Option<Reply>,
}

/// The kind of event that an answer shows, or the rule that it breaks.
pub(super) type Observed = Result<Option<&'static str>, String>;

impl Client {
    pub(super) fn new(number: usize, is_cooperative: bool, random: &mut Random) -> Self {
        let mut client = Self {
            number,
            is_cooperative,
            instance_id: random.chance(35).then(|| GroupInstanceId::new(&format!("i{number}"))),
            member_id: MemberId::unknown(),
            ..Self::default()
        };
        client.subscribe(random);
        client
    }

    pub(super) fn caller(&self) -> Caller {
        Caller { client: self.number, process: self.process }
    }

    pub(super) fn is_classic(&self) -> bool {
        matches!(self.program, Some(Program::Classic(_)))
    }

    /// Returns the time since which its listener has been taking partitions.
    pub(super) fn taking_since(&self) -> Option<Ms> {
        match &self.program {
            Some(Program::Consumer(consumer)) => consumer.taking_since(),
            _ => None,
        }
    }

    pub(super) fn owns(&self, now: Ms, partition: &Partition) -> bool {
        now < self.lease_end && self.owned.contains_key(partition)
    }

    /// Returns the names of the topics that a running client wants.
    pub(super) fn subscription(&self) -> BTreeSet<String> {
        if self.program.is_some() { self.topics.clone() } else { BTreeSet::new() }
    }

    pub(super) fn subscribe(&mut self, random: &mut Random) {
        self.has_pattern = random.chance(25);
        let numbers = (0..TOPICS).filter(|_| self.has_pattern || random.chance(75));
        self.topics = numbers.map(|number| format!("t{number}")).collect();
        self.has_changed = true;
    }

    pub(super) fn start(&mut self, now: Ms, is_classic: bool, random: &mut Random) {
        if self.program.is_some() || now < self.next_request_at {
            return;
        }
        self.process += 1;
        let own_id = MemberId::new(&format!("c{}-{}", self.number, self.process));
        (self.member_id, self.epoch, self.program) = match is_classic {
            true => (MemberId::unknown(), -1, Some(Program::Classic(Classic::default()))),
            false => (own_id, 0, Some(Program::Consumer(Consumer::new(random)))),
        };
    }

    /// Ends the process. Returns the request with which it leaves the group, unless it has crashed.
    pub(super) fn stop(&mut self, now: Ms, random: &mut Random) -> Option<Request> {
        let leave = match self.program.take()? {
            Program::Consumer(_) => Some(Consumer::leave(self, random)),
            Program::Classic(_) => Classic::leave(self),
        };
        self.process += 1;
        self.owned.clear();
        // The requests of this process arrive before those of the next one.
        (self.sent_at, self.next_request_at, self.paused_until, self.lease_end) =
            (None, now + 4 * STEP, 0, 0);
        leave
    }

    /// Returns the next request, if one is due.
    pub(super) fn poll(&mut self, now: Ms, topics: &Topics, random: &mut Random) -> Option<Request> {
        let mut program = self.program.take()?;
        if let Program::Consumer(consumer) = &mut program {
            consumer.run_listener(self, now);
        }
        let request = (self.sent_at.is_none() && now >= self.next_request_at).then(|| match &mut program {
            Program::Consumer(consumer) => consumer.request(self, topics),
            Program::Classic(classic) => classic.request(self, topics, random),
        });
        self.sent_at = self.sent_at.or(request.as_ref().map(|_| now));
        self.program = Some(program);
        request
    }

    pub(super) fn answer(
        &mut self,
        now: Ms,
        reply: Option<Reply>,
        topics: &Topics,
        random: &mut Random,
    ) -> Observed {
        let answer = Answer { sent_at: self.sent_at.take().expect("a request is in flight"), now, reply };
        let mut program = self.program.take().expect("the process runs");
        self.next_request_at = now + 2 * STEP;
        let observed = match &mut program {
            Program::Consumer(consumer) => consumer.answer(self, answer, topics, random),
            Program::Classic(classic) => classic.answer(self, answer, topics),
        };
        self.program = Some(program);
        observed
    }

    pub(super) fn take(&mut self, partitions: &Assignment, now: Ms) {
        for partition in partitions {
            self.owned.entry(*partition).or_insert(now);
        }
    }

    /// Gives up all other partitions. Returns true if there were any.
    pub(super) fn keep_only(&mut self, partitions: &Assignment) -> bool {
        let before = self.owned.len();
        self.owned.retain(|partition, _| partitions.contains(partition));
        self.owned.len() < before
    }

    /// Gives up everything, because the coordinator does not know the member. That must not happen to an owner.
    pub(super) fn was_removed(&mut self, now: Ms) -> Result<(), String> {
        if now < self.lease_end && !self.owned.is_empty() {
            return Err(format!("an owner was removed: {:?}", self.caller()));
        }
        self.owned.clear();
        Ok(())
    }
}
