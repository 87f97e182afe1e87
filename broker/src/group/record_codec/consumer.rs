//! The formats of the records of consumer groups: Kafka's types 3, 5 to 8, and 16.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use millstream_wire::consumer_group_current_member_assignment_key::ConsumerGroupCurrentMemberAssignmentKey as CurrentKey;
use millstream_wire::consumer_group_current_member_assignment_value::{
    ConsumerGroupCurrentMemberAssignmentValue as CurrentValue, TopicPartitions,
};
use millstream_wire::consumer_group_member_metadata_key::ConsumerGroupMemberMetadataKey as MemberKey;
use millstream_wire::consumer_group_member_metadata_value::{
    ClassicMemberMetadata, ClassicProtocol, ConsumerGroupMemberMetadataValue as MemberValue,
};
use millstream_wire::consumer_group_metadata_key::ConsumerGroupMetadataKey as EpochKey;
use millstream_wire::consumer_group_metadata_value::ConsumerGroupMetadataValue as EpochValue;
use millstream_wire::consumer_group_regular_expression_key::ConsumerGroupRegularExpressionKey as PatternKey;
use millstream_wire::consumer_group_regular_expression_value::ConsumerGroupRegularExpressionValue as PatternValue;
use millstream_wire::consumer_group_target_assignment_member_key::ConsumerGroupTargetAssignmentMemberKey as TargetKey;
use millstream_wire::consumer_group_target_assignment_member_value::{
    ConsumerGroupTargetAssignmentMemberValue as TargetValue, TopicPartition,
};
use millstream_wire::consumer_group_target_assignment_metadata_key::ConsumerGroupTargetAssignmentMetadataKey as TargetEpochKey;
use millstream_wire::consumer_group_target_assignment_metadata_value::ConsumerGroupTargetAssignmentMetadataValue as TargetEpochValue;
use millstream_wire::{CoordinatorKey, EncodeError, Message, encode_coordinator_key, encode_versioned};

use super::{RecordError, key_of, value_of};
use crate::coordinator::LogRecord;
use crate::group::consumer_record::HeldPartitions;
use crate::group::{
    Assignment, ClassicProfile, ConsumerRecord, CurrentAssignment, GroupEpoch, GroupId, GroupInstanceId,
    GroupRecord, MemberEpoch, MemberId, MemberProfile, Protocol, TargetEpoch, TopicNames, by_topic,
};
use crate::ids::{PartitionIndex, TopicId};

/// The only version of all these values.
const VERSION: i16 = 0;

/// Kafka's states of a member.
const STABLE: i8 = 0;
const UNREVOKED_PARTITIONS: i8 = 1;
const UNRELEASED_PARTITIONS: i8 = 2;

pub(super) fn encode(group_id: &GroupId, record: &ConsumerRecord) -> Result<LogRecord, EncodeError> {
    let group_id = Cow::Borrowed(group_id.as_str());
    match record {
        ConsumerRecord::Epoch(value) => {
            let value =
                value.map(|value| EpochValue { epoch: value.epoch, metadata_hash: value.topics_hash });
            pair(&EpochKey { group_id }, value.as_ref())
        }
        ConsumerRecord::Member(id, value) => {
            let key = MemberKey { group_id, member_id: id.as_str().into() };
            pair(&key, value.as_ref().map(member_value).as_ref())
        }
        ConsumerRecord::TargetEpoch(value) => {
            let value = value.map(|TargetEpoch { epoch, timestamp_ms }| TargetEpochValue {
                assignment_epoch: epoch,
                assignment_timestamp: timestamp_ms,
            });
            pair(&TargetEpochKey { group_id }, value.as_ref())
        }
        ConsumerRecord::Target(id, value) => {
            let key = TargetKey { group_id, member_id: id.as_str().into() };
            pair(&key, value.as_ref().map(target_value).as_ref())
        }
        ConsumerRecord::Current(id, value) => {
            let key = CurrentKey { group_id, member_id: id.as_str().into() };
            pair(&key, value.as_ref().map(current_value).as_ref())
        }
        ConsumerRecord::Pattern(pattern, value) => {
            // The version and the time tell Kafka when to match again. Here, each heartbeat checks the match.
            let value = value.as_ref().map(|names| PatternValue {
                topics: borrowed(names),
                version: 0,
                timestamp: 0,
            });
            pair(&PatternKey { group_id, regular_expression: (**pattern).into() }, value.as_ref())
        }
    }
}

fn pair<'a>(
    key: &impl CoordinatorKey<'a>,
    value: Option<&impl Message<'a>>,
) -> Result<LogRecord, EncodeError> {
    let value = value.map(|value| encode_versioned(value, VERSION)).transpose()?;
    Ok(LogRecord { key: encode_coordinator_key(key)?, value })
}

fn borrowed(names: &TopicNames) -> Vec<Cow<'_, str>> {
    names.iter().map(|name| name.as_str().into()).collect()
}

fn member_value(profile: &MemberProfile) -> MemberValue<'_> {
    let protocols = profile.protocols().iter().map(|protocol| ClassicProtocol {
        name: (*protocol.name).into(),
        metadata: (&*protocol.metadata).into(),
    });
    MemberValue {
        instance_id: profile.instance_id.as_ref().map(|id| id.as_str().into()),
        rack_id: profile.rack_id.as_deref().map(Into::into),
        client_id: (*profile.client_id).into(),
        client_host: (*profile.client_host).into(),
        subscribed_topic_names: borrowed(&profile.topics),
        subscribed_topic_regex: Some(profile.pattern.as_deref().unwrap_or_default().into()),
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        server_assignor: profile.assignor.as_deref().map(Into::into),
        classic_member_metadata: profile.classic.as_ref().map(|classic| ClassicMemberMetadata {
            session_timeout_ms: classic.session_timeout_ms,
            supported_protocols: protocols.collect(),
        }),
    }
}

fn target_value(target: &Assignment) -> TargetValue {
    let topics = by_topic(target).into_iter();
    let topics = topics.map(|(topic_id, partitions)| TopicPartition { topic_id: topic_id.0, partitions });
    TargetValue { topic_partitions: topics.collect() }
}

fn current_value(current: &CurrentAssignment) -> CurrentValue {
    let topics = |held: &HeldPartitions| {
        let mut epochs = held.values().map(|epoch| epoch.0);
        let topic = |(topic_id, partitions): (TopicId, Vec<i32>)| TopicPartitions {
            topic_id: topic_id.0,
            assignment_epochs: Some(epochs.by_ref().take(partitions.len()).collect()),
            partitions,
        };
        by_topic(held.keys()).into_iter().map(topic).collect::<Vec<_>>()
    };
    CurrentValue {
        member_epoch: current.epoch.0,
        previous_member_epoch: current.previous_epoch.0,
        state: match (current.revoking.is_empty(), current.is_waiting) {
            (false, _) => UNREVOKED_PARTITIONS,
            (true, true) => UNRELEASED_PARTITIONS,
            (true, false) => STABLE,
        },
        assigned_partitions: topics(&current.assigned),
        partitions_pending_revocation: topics(&current.revoking),
    }
}

/// Decodes a record. `None` if the type is none of a consumer group.
pub(super) fn decode(record_type: i16, stored: &LogRecord) -> Result<Option<GroupRecord>, RecordError> {
    let (group_id, record) = match record_type {
        EpochKey::RECORD_TYPE => {
            let key: EpochKey<'_> = key_of(stored)?;
            let value: Option<EpochValue> = value_of(stored, &key.group_id)?;
            let value =
                value.map(|value| GroupEpoch { epoch: value.epoch, topics_hash: value.metadata_hash });
            (key.group_id, ConsumerRecord::Epoch(value))
        }
        MemberKey::RECORD_TYPE => {
            let key: MemberKey<'_> = key_of(stored)?;
            let value = value_of(stored, &key.group_id)?.map(profile);
            (key.group_id, ConsumerRecord::Member(MemberId::new(&key.member_id), value))
        }
        TargetEpochKey::RECORD_TYPE => {
            let key: TargetEpochKey<'_> = key_of(stored)?;
            let value = value_of(stored, &key.group_id)?.map(|value: TargetEpochValue| TargetEpoch {
                epoch: value.assignment_epoch,
                timestamp_ms: value.assignment_timestamp,
            });
            (key.group_id, ConsumerRecord::TargetEpoch(value))
        }
        TargetKey::RECORD_TYPE => {
            let key: TargetKey<'_> = key_of(stored)?;
            let value = value_of(stored, &key.group_id)?.map(target);
            (key.group_id, ConsumerRecord::Target(MemberId::new(&key.member_id), value))
        }
        CurrentKey::RECORD_TYPE => {
            let key: CurrentKey<'_> = key_of(stored)?;
            let value = value_of(stored, &key.group_id)?.map(current);
            (key.group_id, ConsumerRecord::Current(MemberId::new(&key.member_id), value))
        }
        PatternKey::RECORD_TYPE => {
            let key: PatternKey<'_> = key_of(stored)?;
            let value = value_of(stored, &key.group_id)?.map(|value: PatternValue<'_>| owned(value.topics));
            (key.group_id, ConsumerRecord::Pattern(key.regular_expression.into(), value))
        }
        _ => return Ok(None),
    };
    Ok(Some(GroupRecord::Consumer { group_id: GroupId::new(&group_id), record }))
}

fn owned(names: Vec<Cow<'_, str>>) -> TopicNames {
    Arc::new(names.into_iter().map(Cow::into_owned).collect())
}

fn profile(value: MemberValue<'_>) -> MemberProfile {
    let protocol = |protocol: ClassicProtocol<'_>| Protocol {
        name: protocol.name.into(),
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    };
    MemberProfile {
        instance_id: value.instance_id.as_deref().map(GroupInstanceId::new),
        rack_id: value.rack_id.map(Arc::from),
        client_id: value.client_id.into(),
        client_host: value.client_host.into(),
        topics: owned(value.subscribed_topic_names),
        pattern: value.subscribed_topic_regex.filter(|pattern| !pattern.is_empty()).map(Arc::from),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        assignor: value.server_assignor.map(Arc::from),
        // Kafka reads a missing tag as metadata without protocols. Every classic member has a protocol.
        classic: value.classic_member_metadata.filter(|classic| !classic.supported_protocols.is_empty()).map(
            |classic| ClassicProfile {
                session_timeout_ms: classic.session_timeout_ms,
                protocols: classic.supported_protocols.into_iter().map(protocol).collect(),
            },
        ),
    }
}

fn target(value: TargetValue) -> Assignment {
    let partitions = |TopicPartition { topic_id, partitions }| {
        partitions.into_iter().map(move |index| (TopicId(topic_id), PartitionIndex(index)))
    };
    value.topic_partitions.into_iter().flat_map(partitions).collect()
}

fn current(value: CurrentValue) -> CurrentAssignment {
    // Records from before KIP-1251 have no epochs of partitions.
    let fallback = value.member_epoch.max(0);
    let held = |topics: Vec<TopicPartitions>| {
        let mut held = HeldPartitions::new();
        for topic in topics {
            let mut epochs = topic.assignment_epochs.into_iter().flatten();
            for index in topic.partitions {
                let epoch = MemberEpoch(epochs.next().unwrap_or(fallback));
                held.insert((TopicId(topic.topic_id), PartitionIndex(index)), epoch);
            }
        }
        held
    };
    CurrentAssignment {
        epoch: MemberEpoch(value.member_epoch),
        previous_epoch: MemberEpoch(value.previous_member_epoch),
        is_waiting: value.state != STABLE && value.partitions_pending_revocation.is_empty(),
        assigned: held(value.assigned_partitions),
        revoking: held(value.partitions_pending_revocation),
    }
}
