//! The record formats of `__consumer_offsets`. They are Kafka's, so that Kafka's tools can read this broker's
//! records, and this broker can read Kafka's.
//!
//! The offsets of open transactions are an exception. Kafka writes them as normal commits in transactional batches, and
//! this topic has no such batches here. They have a key type that Kafka's tools and older releases of this broker skip:
//! ```text
//! key:   10000 i16 | producer id i64    | the key of a commit, with its type
//! value: 0 i16     | producer epoch i16 | the value of a commit, with its version
//! ```
//! The first field of the value is the version of this format.

mod consumer;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use millstream_wire::group_metadata_key::GroupMetadataKey;
use millstream_wire::group_metadata_value::{GroupMetadataValue, MemberMetadata as WireMember};
use millstream_wire::offset_commit_key::OffsetCommitKey;
use millstream_wire::offset_commit_value::OffsetCommitValue;
use millstream_wire::{
    CoordinatorKey, DecodeError, EncodeError, Message, Reader, coordinator_record_type,
    decode_coordinator_key, decode_versioned, encode_coordinator_key, encode_versioned,
};
use uuid::Uuid;

use super::{
    CommittedOffset, GenerationId, GroupId, GroupInstanceId, GroupMetadata, GroupRecord, MemberId,
    MemberMetadata, OffsetKey, PendingOffset,
};
use crate::coordinator::LogRecord;
use crate::ids::{
    LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicId, TopicName, TopicNameError,
};

/// The version in which Kafka 4.3 writes group metadata.
const GROUP_METADATA_VERSION: i16 = 3;
/// The version with topic ids.
const OFFSET_COMMIT_VERSION: i16 = 4;
/// The only version with an expiry time for each offset.
const OFFSET_COMMIT_EXPIRING_VERSION: i16 = 1;

/// The key type of commits from before Kafka 0.9. It has the same fields.
const OFFSET_COMMIT_OLD_RECORD_TYPE: i16 = 0;

/// The key type of offsets in open transactions. Far away from Kafka's types, which count up from 0.
const PENDING_OFFSET_RECORD_TYPE: i16 = 10_000;
const PENDING_OFFSET_VERSION: i16 = 0;

/// A record that can't be decoded.
#[derive(Debug, thiserror::Error)]
pub(super) enum RecordError {
    #[error("malformed record key")]
    Key(#[source] DecodeError),
    #[error("malformed value of group {group_id}")]
    Value { group_id: GroupId, source: DecodeError },
    #[error("malformed value of an offset in a transaction")]
    PendingValue(#[source] DecodeError),
    #[error("invalid topic name in a commit of group {group_id}")]
    Topic { group_id: GroupId, source: TopicNameError },
}

pub(super) fn encode(record: &GroupRecord) -> LogRecord {
    const BOUNDED: &str = "what a record holds came in through the protocol's own limits";
    match record {
        GroupRecord::Consumer { group_id, record } => consumer::encode(group_id, record).expect(BOUNDED),
        GroupRecord::GroupMetadata { group_id, value } => {
            let key = encode_coordinator_key(&GroupMetadataKey { group: group_id.as_str().into() });
            let value = value.as_ref().map(|value| encode_group(value).expect(BOUNDED));
            LogRecord { key: key.expect(BOUNDED), value }
        }
        GroupRecord::OffsetCommit { key, value } => {
            let value = value.as_ref().map(|value| encode_offset(value).expect(BOUNDED));
            LogRecord { key: encode_offset_key(key).expect(BOUNDED), value }
        }
        GroupRecord::PendingOffset { producer_id, key, value } => {
            let key = encode_offset_key(key).expect(BOUNDED);
            let value = value.as_ref().map(|value| {
                let offset = encode_offset(&value.offset).expect(BOUNDED);
                let epoch = value.producer_epoch.0;
                join([&PENDING_OFFSET_VERSION.to_be_bytes(), &epoch.to_be_bytes(), &offset])
            });
            let record_type = PENDING_OFFSET_RECORD_TYPE.to_be_bytes();
            LogRecord { key: join([&record_type, &producer_id.0.to_be_bytes(), &key]), value }
        }
    }
}

fn join(parts: [&[u8]; 3]) -> Bytes {
    parts.concat().into()
}

fn encode_group(value: &GroupMetadata) -> Result<Bytes, EncodeError> {
    let members = value.members.iter().map(|member| WireMember {
        member_id: member.member_id.as_str().into(),
        group_instance_id: member.group_instance_id.as_ref().map(|id| id.as_str().into()),
        client_id: (*member.client_id).into(),
        client_host: (*member.client_host).into(),
        rebalance_timeout: member.rebalance_timeout_ms,
        session_timeout: member.session_timeout_ms,
        subscription: (&*member.subscription).into(),
        assignment: (&*member.assignment).into(),
    });
    let value = GroupMetadataValue {
        protocol_type: value.protocol_type.as_deref().unwrap_or_default().into(),
        generation: value.generation_id.0,
        protocol: value.protocol_name.as_deref().map(Into::into),
        leader: value.leader.as_ref().map(|leader| leader.as_str().into()),
        current_state_timestamp: value.state_timestamp_ms.unwrap_or(-1),
        members: members.collect(),
    };
    encode_versioned(&value, GROUP_METADATA_VERSION)
}

fn encode_offset_key(key: &OffsetKey) -> Result<Bytes, EncodeError> {
    encode_coordinator_key(&OffsetCommitKey {
        group: key.group_id.as_str().into(),
        topic: key.topic.as_str().into(),
        partition: key.partition.0,
    })
}

fn encode_offset(value: &CommittedOffset) -> Result<Bytes, EncodeError> {
    let version = match value.expire_timestamp_ms {
        Some(_) => OFFSET_COMMIT_EXPIRING_VERSION,
        None => OFFSET_COMMIT_VERSION,
    };
    let value = OffsetCommitValue {
        offset: value.offset.0,
        leader_epoch: value.leader_epoch.map_or(-1, |epoch| epoch.0),
        metadata: (*value.metadata).into(),
        commit_timestamp: value.commit_timestamp_ms,
        expire_timestamp: value.expire_timestamp_ms.unwrap_or(-1),
        topic_id: value.topic_id.map_or(Uuid::nil(), |id| id.0),
    };
    encode_versioned(&value, version)
}

/// Decodes a record. `None` for kinds that this broker does not use, such as other group types and future kinds.
pub(super) fn decode(record: &LogRecord) -> Result<Option<GroupRecord>, RecordError> {
    let record_type = coordinator_record_type(&record.key).map_err(RecordError::Key)?;
    match record_type {
        GroupMetadataKey::RECORD_TYPE => decode_group(record).map(Some),
        OffsetCommitKey::RECORD_TYPE | OFFSET_COMMIT_OLD_RECORD_TYPE => {
            let (key, value) = decode_offset(record)?;
            Ok(Some(GroupRecord::OffsetCommit { key, value }))
        }
        PENDING_OFFSET_RECORD_TYPE => decode_pending_offset(record).map(Some),
        _ => consumer::decode(record_type, record),
    }
}

fn value_of<'a, V: Message<'a>>(stored: &'a LogRecord, group_id: &str) -> Result<Option<V>, RecordError> {
    let value = stored.value.as_deref().map(decode_versioned::<V>).transpose();
    let value = value.map_err(|source| RecordError::Value { group_id: GroupId::new(group_id), source })?;
    Ok(value.map(|(_, value)| value))
}

fn key_of<'a, K: CoordinatorKey<'a>>(stored: &'a LogRecord) -> Result<K, RecordError> {
    decode_coordinator_key(&stored.key).map_err(RecordError::Key)
}

fn decode_group(record: &LogRecord) -> Result<GroupRecord, RecordError> {
    let key: GroupMetadataKey<'_> = key_of(record)?;
    let group_id = GroupId::new(&key.group);
    let Some(value) = value_of::<GroupMetadataValue<'_>>(record, &key.group)? else {
        return Ok(GroupRecord::GroupMetadata { group_id, value: None });
    };
    let members = value.members.into_iter().map(|member| MemberMetadata {
        member_id: MemberId::new(&member.member_id),
        group_instance_id: member.group_instance_id.as_deref().map(GroupInstanceId::new),
        client_id: member.client_id.into(),
        client_host: member.client_host.into(),
        // Version 0 has only the session timeout.
        rebalance_timeout_ms: match member.rebalance_timeout {
            -1 => member.session_timeout,
            timeout => timeout,
        },
        session_timeout_ms: member.session_timeout,
        subscription: Bytes::copy_from_slice(&member.subscription),
        assignment: Bytes::copy_from_slice(&member.assignment),
    });
    let value = GroupMetadata {
        protocol_type: Some(value.protocol_type).filter(|name| !name.is_empty()).map(Arc::from),
        generation_id: GenerationId(value.generation),
        protocol_name: value.protocol.map(Arc::from),
        leader: value.leader.as_deref().map(MemberId::new),
        state_timestamp_ms: Some(value.current_state_timestamp).filter(|timestamp| *timestamp != -1),
        members: members.collect(),
    };
    Ok(GroupRecord::GroupMetadata { group_id, value: Some(value) })
}

fn decode_offset(record: &LogRecord) -> Result<(OffsetKey, Option<CommittedOffset>), RecordError> {
    let key: OffsetCommitKey<'_> = key_of(record)?;
    let group_id = GroupId::new(&key.group);
    let topic = match TopicName::new(&key.topic) {
        Ok(topic) => topic,
        Err(source) => return Err(RecordError::Topic { group_id, source }),
    };
    let value = value_of(record, &key.group)?.map(committed_offset);
    Ok((OffsetKey { group_id, topic, partition: PartitionIndex(key.partition) }, value))
}

fn decode_pending_offset(record: &LogRecord) -> Result<GroupRecord, RecordError> {
    let (producer_id, key) = split_pending_key(&record.key).map_err(RecordError::Key)?;
    let value = record.value.as_ref().map(split_pending_value).transpose();
    let (producer_epoch, value) = value.map_err(RecordError::PendingValue)?.unzip();
    let (key, offset) = decode_offset(&LogRecord { key, value })?;
    let value = producer_epoch.zip(offset);
    let value = value.map(|(producer_epoch, offset)| PendingOffset { producer_epoch, offset });
    Ok(GroupRecord::PendingOffset { producer_id, key, value })
}

/// Returns the producer, and the key of the commit.
fn split_pending_key(key: &Bytes) -> Result<(ProducerId, Bytes), DecodeError> {
    let mut reader = Reader::new(key);
    reader.read_i16("PendingOffsetKey.RecordType")?;
    let producer_id = ProducerId(reader.read_i64("PendingOffsetKey.ProducerId")?);
    Ok((producer_id, key.slice_ref(reader.rest())))
}

/// Returns the producer's epoch, and the value of the commit.
fn split_pending_value(value: &Bytes) -> Result<(ProducerEpoch, Bytes), DecodeError> {
    let mut reader = Reader::new(value);
    let version = reader.read_i16("PendingOffsetValue.Version")?;
    if version != PENDING_OFFSET_VERSION {
        return Err(DecodeError::UnsupportedVersion { message: "PendingOffsetValue", version });
    }
    let producer_epoch = ProducerEpoch(reader.read_i16("PendingOffsetValue.ProducerEpoch")?);
    Ok((producer_epoch, value.slice_ref(reader.rest())))
}

fn committed_offset(value: OffsetCommitValue<'_>) -> CommittedOffset {
    CommittedOffset {
        offset: Offset(value.offset),
        leader_epoch: (value.leader_epoch >= 0).then_some(LeaderEpoch(value.leader_epoch)),
        metadata: value.metadata.into(),
        commit_timestamp_ms: value.commit_timestamp,
        expire_timestamp_ms: (value.expire_timestamp != -1).then_some(value.expire_timestamp),
        topic_id: (!value.topic_id.is_nil()).then_some(TopicId(value.topic_id)),
    }
}
