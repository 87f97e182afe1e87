//! The group coordinator: classic groups, consumer groups (KIP-848), and their committed offsets.
//!
//! ```text
//!   api -> GroupCoordinator (handle) -> one actor per partition of __consumer_offsets
//!                                          |  owns a Shard: the pure core
//!                                          |    event -> step(now) -> commands
//!                                          +-> TopicLog (port): append, read
//! ```
//! A group belongs to the partition that its id hashes to, and the leader of that partition coordinates the group.
//! The group's state is stored in the partition's records: a change is durable there before its client gets an
//! answer, and a new leader replays the records before it serves requests.
//!
//! The core is split by task: `join`, `static_member`, `sync`, `membership` (heartbeat and leave) and `commit` handle
//! requests; `rebalance` moves a group from one generation to the next; `classic_group` holds the members and their
//! invariants; `writes` defines what happens when records are durable. Only `record_codec` knows the binary format of
//! records. Consumer groups are in `consumer`.
//!
//! A producer may commit offsets in a transaction. They are stored as pending offsets, and `shard/transactions` turns
//! them into normal commits when the transaction commits.

mod ids;

mod assignor;
mod cluster_view;
mod config;
mod consumer_messages;
mod consumer_record;
mod error;
mod group_state;
mod pattern;
mod pattern_matcher;
mod record;
mod reply;
mod request;

mod classic_group;
mod committed;
mod consumer_protocol;
mod member;
mod offsets;
mod pending_offsets;
mod producers;
mod step;
mod writes;

mod commit;
mod consumer;
mod join;
mod membership;
mod rebalance;
mod static_member;
mod sync;

mod shard;

mod coordinator;
mod record_codec;
mod restored;

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod testing;

pub use assignor::Assignor;
pub use cluster_view::{ClusterView, ConsumerTiming, Settings};
pub(crate) use committed::CommittedTopics;
pub use config::GroupConfig;
pub(crate) use config::OFFSETS_TOPIC;
pub use consumer_messages::{
    Assignment, ConsumerDescription, ConsumerGroupDescription, ConsumerHeartbeat, ConsumerHeartbeatReply,
    MemberEpoch, PatternMatch, TopicNames, UpdatePattern, by_topic,
};
pub use consumer_record::{
    ClassicProfile, ConsumerRecord, CurrentAssignment, GroupEpoch, MemberProfile, TargetEpoch,
};
pub use coordinator::GroupCoordinator;
pub use error::GroupError;
pub use group_state::{GroupState, GroupType};
pub use ids::{GenerationId, GroupId, GroupInstanceId, MemberId};
pub(crate) use pattern_matcher::{PatternMatcher, TopicList};
pub use record::{CommittedOffset, GroupMetadata, GroupRecord, MemberMetadata, OffsetKey, PendingOffset};
pub use reply::{
    FetchedTopic, GroupDescription, JoinRefused, Joined, JoinedMember, ListedGroup, MemberLeft, Reply, Synced,
};
pub use request::{
    CommitOffsets, DeleteOffsets, FetchOffsets, FetchOffsetsTopic, Heartbeat, JoinGroup, LeaveGroup,
    LeavingMember, ListGroups, OffsetToCommit, Protocol, Request, SyncGroup, VerifiedProducer,
};
pub(crate) use restored::only_offsets;
pub use shard::{Event, Shard};
pub use step::Command;
