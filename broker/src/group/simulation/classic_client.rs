//! A consumer of the classic protocol. An eager one gives up all partitions before it joins. A cooperative one gives up
//! only those that it loses, and then joins again.

use bytes::Bytes;
use millstream_wire::consumer_protocol_assignment::{self as assignment, ConsumerProtocolAssignment};
use millstream_wire::consumer_protocol_subscription::{self as subscription, ConsumerProtocolSubscription};
use millstream_wire::{FrameWriter, Message, Reader};
use uuid::Uuid;

use super::super::testing::{join, leave};
use super::super::{
    Assignment, ClusterView as _, GenerationId, GroupError, GroupId, Heartbeat, JoinGroup, Joined, MemberId,
    Protocol, Reply, Request, SyncGroup, by_topic,
};
use super::client::{Answer, Client, Observed};
use super::server::Topics;
use super::{GROUP, HEARTBEAT_INTERVAL, Ms, REBALANCE_TIMEOUT, SESSION_TIMEOUT, is_transient};
use crate::coordinator::model_tests::Random;
use crate::ids::PartitionIndex;

const VERSION: i16 = 3;

#[derive(Default)]
enum Phase {
    #[default]
    Join,
    Sync(Joined),
    Stable,
}

#[derive(Default)]
pub(super) struct Classic {
    phase: Phase,
    /// The version of the topics at the last join. `None` if the member must join once more.
    topics_version: Option<u64>,
    /// The generation of the last assignment.
    synced_generation: i32,
    /// The last time at which the member is sure that it owed no partitions. Its rebalance timeout begins later.
    owed_nothing_at: Ms,
    /// True if the last join was answered by a consumer group, in which no client is the leader.
    was_translated: bool,
}

impl Classic {
    pub(super) fn leave(client: &Client) -> Option<Request> {
        client.instance_id.is_none().then(|| leave(GROUP, &[(client.member_id.as_str(), None)]))
    }

    pub(super) fn request(&mut self, client: &mut Client, topics: &Topics, random: &mut Random) -> Request {
        let (group_id, generation_id) = (GroupId::new(GROUP), GenerationId(client.epoch));
        let (member_id, group_instance_id) = (client.member_id.clone(), client.instance_id.clone());
        match &self.phase {
            Phase::Stable if !client.has_changed && self.topics_version == Some(topics.version) => {
                Request::Heartbeat(Heartbeat { group_id, generation_id, member_id, group_instance_id })
            }
            Phase::Sync(joined) => Request::Sync(SyncGroup {
                group_id,
                generation_id,
                member_id,
                group_instance_id,
                protocol_type: joined.protocol_type.clone(),
                protocol_name: joined.protocol_name.clone(),
                assignments: if joined.skip_assignment { Vec::new() } else { assign(joined, topics) },
            }),
            Phase::Join | Phase::Stable => {
                (self.phase, client.has_changed) = (Phase::Join, false);
                // A static member that returns starts no rebalance, even if its predecessor has left one undone.
                self.topics_version = (!member_id.is_empty()).then_some(topics.version);
                if !client.is_cooperative {
                    client.owned.clear();
                }
                Request::Join(JoinGroup {
                    member_id,
                    group_instance_id,
                    session_timeout_ms: SESSION_TIMEOUT as i32,
                    rebalance_timeout_ms: REBALANCE_TIMEOUT as i32,
                    protocols: vec![Protocol {
                        name: "turns".into(),
                        metadata: self.metadata(client, topics),
                    }],
                    random: Uuid::from_u128(random.below(usize::MAX) as u128),
                    ..join(GROUP)
                })
            }
        }
    }

    fn metadata(&self, client: &Client, topics: &Topics) -> Bytes {
        let owned = by_topic(client.owned.keys()).into_iter().filter_map(|(id, partitions)| {
            Some(subscription::TopicPartition { topic: topics.name(id)?.to_string().into(), partitions })
        });
        encode(&ConsumerProtocolSubscription {
            topics: client.topics.iter().map(Into::into).collect(),
            owned_partitions: owned.collect(),
            generation_id: self.synced_generation,
            ..Default::default()
        })
    }

    pub(super) fn answer(&mut self, client: &mut Client, answer: Answer, topics: &Topics) -> Observed {
        let Answer { sent_at, now, reply } = answer;
        match reply {
            Some(Reply::Join(Ok(joined))) => {
                (client.member_id, client.epoch) = (joined.member_id.clone(), joined.generation_id.0);
                let was_translated = std::mem::replace(&mut self.was_translated, joined.leader.is_empty());
                self.phase = Phase::Sync(joined);
                client.next_request_at = now;
                return Ok(match (was_translated, self.was_translated) {
                    (false, true) if self.synced_generation > 0 => Some("upgraded"),
                    (true, false) => Some("downgraded"),
                    _ => None,
                });
            }
            Some(Reply::Sync(Ok(synced))) => {
                let assignment = assigned(&synced.assignment, topics);
                if client.owned.is_empty() {
                    self.owed_nothing_at = sent_at;
                }
                client.take(&assignment, now);
                self.phase = if client.keep_only(&assignment) { Phase::Join } else { Phase::Stable };
                self.synced_generation = client.epoch;
            }
            Some(Reply::Heartbeat(Ok(()))) => self.owed_nothing_at = sent_at,
            Some(Reply::Join(Err(refused))) if refused.error == GroupError::MemberIdRequired => {
                client.member_id = refused.member_id;
                return Ok(None);
            }
            Some(Reply::Join(Err(refused))) => return self.refused(client, now, refused.error),
            Some(Reply::Sync(Err(error)) | Reply::Heartbeat(Err(error))) => {
                return self.refused(client, now, error);
            }
            None => return self.refused(client, now, GroupError::NotCoordinator),
            Some(other) => unreachable!("{other:?} answers a classic member"),
        }
        client.lease_end = (sent_at + SESSION_TIMEOUT).min(self.owed_nothing_at + REBALANCE_TIMEOUT);
        client.next_request_at = now + HEARTBEAT_INTERVAL;
        Ok(None)
    }

    fn refused(&mut self, client: &mut Client, now: Ms, error: GroupError) -> Observed {
        match error {
            _ if is_transient(error) && matches!(self.phase, Phase::Stable) => return Ok(None),
            _ if is_transient(error) => {}
            GroupError::RebalanceInProgress | GroupError::UnreleasedInstanceId => {}
            GroupError::IllegalGeneration => client.owned.clear(),
            GroupError::UnknownMemberId | GroupError::FencedInstanceId => {
                client.was_removed(now)?;
                (client.member_id, client.epoch) = (MemberId::unknown(), -1);
            }
            _ => return Err(format!("{:?} gets {error:?}", client.caller())),
        }
        self.phase = Phase::Join;
        Ok(None)
    }
}

/// Deals the partitions to their subscribers in turn, as a leader. A partition that another member still has gets no
/// owner in this generation.
fn assign(joined: &Joined, topics: &Topics) -> Vec<(MemberId, Bytes)> {
    let mut members: Vec<_> = joined.members.iter().collect();
    members.sort_by_key(|member| &member.member_id);
    let subscriptions: Vec<ConsumerProtocolSubscription<'_>> =
        members.iter().map(|member| decode(&member.metadata)).collect();
    let mut targets = vec![Assignment::new(); members.len()];
    let names: Vec<_> = subscriptions.iter().flat_map(|of| &of.topics).map(ToString::to_string).collect();
    for (turn, (id, index)) in topics.partitions(names.iter()).into_iter().enumerate() {
        let name = topics.name(id).unwrap().to_string();
        let subscribes = |member: &usize| subscriptions[*member].topics.iter().any(|topic| *topic == name);
        let taker = (0..members.len()).filter(subscribes).cycle().nth(turn).unwrap();
        let has_it = |member: usize| {
            subscriptions[member]
                .owned_partitions
                .iter()
                .any(|of| of.topic == name && of.partitions.contains(&index.0))
        };
        if !(0..members.len()).any(|member| member != taker && has_it(member)) {
            targets[taker].insert((id, index));
        }
    }
    let encode_target = |target: Assignment| {
        let named = by_topic(&target).into_iter().map(|(id, partitions)| assignment::TopicPartition {
            topic: topics.name(id).unwrap().to_string().into(),
            partitions,
        });
        encode(&ConsumerProtocolAssignment { assigned_partitions: named.collect(), user_data: None })
    };
    members
        .iter()
        .map(|member| member.member_id.clone())
        .zip(targets.into_iter().map(encode_target))
        .collect()
}

/// Reads the partitions of an assignment, without those of deleted topics.
fn assigned(bytes: &[u8], topics: &Topics) -> Assignment {
    let mut partitions = Assignment::new();
    if !bytes.is_empty() {
        for of in decode::<ConsumerProtocolAssignment<'_>>(bytes).assigned_partitions {
            let Some((id, _)) = topics.topic(&of.topic) else { continue };
            partitions.extend(of.partitions.into_iter().map(|index| (id, PartitionIndex(index))));
        }
    }
    partitions
}

fn encode<'a>(message: &impl Message<'a>) -> Bytes {
    let mut writer = FrameWriter::new();
    message.encode(&mut writer, VERSION).unwrap();
    [&VERSION.to_be_bytes()[..], &writer.into_body()].concat().into()
}

fn decode<'a, M: Message<'a>>(bytes: &'a [u8]) -> M {
    let mut reader = Reader::new(bytes);
    let version = reader.read_i16("version").unwrap();
    M::decode(&mut reader, version).unwrap()
}
