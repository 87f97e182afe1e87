//! Consumer groups: their members, their offsets and their lag.
//!
//! The name of a group is a query parameter. It may be any text, such as `..`, and browsers and proxies change paths.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::pipelines::ResetOffset;

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupListParameters {
    /// Only groups whose names contain each word of this text, in any case.
    pub search: Option<String>,
    /// Only groups with an offset or an assignment in this topic. `lag` is then their lag in this topic.
    pub topic: Option<String>,
    /// Sorts all pages by this field; by name if it is not given. Unknown values come last.
    pub sort: Option<GroupSort>,
    /// Puts the largest value first.
    pub descending: Option<bool>,
    /// The number of groups to skip.
    pub offset: Option<usize>,
    /// The number of groups, at most 500; 50 if it is not given.
    pub limit: Option<usize>,
}

/// The orders by members and lag get status 422 if more than 2,000 groups match.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum GroupSort {
    #[default]
    Name,
    State,
    GroupType,
    Members,
    Lag,
}

/// A page of the groups that the client may list.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GroupList {
    pub groups: Vec<ListedGroup>,
    /// The number of groups on all pages.
    pub total: usize,
    /// With `topic`: the number of groups that were not examined, because there are too many. `search` selects fewer.
    pub not_examined: usize,
    /// Brokers that have not answered. Their groups are missing, and the lag in their partitions is null.
    pub silent_brokers: Vec<i32>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ListedGroup {
    pub name: String,
    /// Kafka's name of the state, such as `Stable` or `Empty`.
    pub state: String,
    pub protocol_type: String,
    /// `classic`, or `consumer` for the protocol of KIP-848. Apache Kafka also has `share` and `streams`.
    pub group_type: String,
    /// Null if the client may not describe the group, or if its coordinator has not answered.
    pub members: Option<usize>,
    /// The topics in which the group has offsets or assignments, if the client may describe them.
    pub topics: Vec<String>,
    /// Null if it is not known.
    pub lag: Option<i64>,
    pub stage: Option<GroupStage>,
}

/// The stage or sink that reads with a group. It is only named if the client may describe its pipeline.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GroupStage {
    pub pipeline: String,
    pub stage: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupParameters {
    /// The name of the group.
    pub name: String,
}

/// A group. Topics that the client may not describe are left out.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Group {
    pub name: String,
    /// Kafka's name of the state, such as `Stable` or `Empty`.
    pub state: String,
    pub protocol_type: String,
    /// For consumers, the name of the assignor.
    pub protocol: String,
    /// `classic`, or `consumer` for the protocol of KIP-848.
    pub group_type: String,
    /// Grows when members, subscriptions or subscribed topics change. Null in a classic group.
    pub group_epoch: Option<i32>,
    /// The group epoch for which the target assignment was computed. Null in a classic group.
    pub assignment_epoch: Option<i32>,
    /// The broker that coordinates the group.
    pub coordinator: i32,
    pub members: Vec<GroupMember>,
    /// The partitions that have a committed offset or are assigned.
    pub partitions: Vec<GroupPartition>,
    /// The sum over all partitions with a committed offset. Null if the lag of one of them is not known.
    pub lag: Option<i64>,
    pub stage: Option<GroupStage>,
    /// The operations that the client may do on the group, such as `READ` and `DELETE`.
    pub allowed: Vec<String>,
    /// Brokers that have not answered. The lag in their partitions is null.
    pub silent_brokers: Vec<i32>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GroupMember {
    pub member_id: String,
    /// The id of a static member.
    pub instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// `classic` or `consumer`. A group that migrates has both. Null if the coordinator does not tell.
    pub member_type: Option<String>,
    /// The assignment epoch that the member has reached; -2 while a static member is away. Null in a classic group.
    pub member_epoch: Option<i32>,
    pub assignment: Vec<AssignedPartition>,
    /// The partitions that the member has when the rebalance has ended. Null in a classic group.
    pub target_assignment: Option<Vec<AssignedPartition>>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AssignedPartition {
    pub topic: String,
    pub partition: i32,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GroupPartition {
    pub topic: String,
    pub partition: i32,
    pub committed_offset: Option<i64>,
    pub start_offset: Option<i64>,
    /// The high watermark.
    pub end_offset: Option<i64>,
    /// The number of offsets that the group has not read yet and still can. Null without a committed offset, or if the
    /// partition's leader has not answered.
    pub lag: Option<i64>,
    /// The text that was committed with the offset.
    pub metadata: Option<String>,
    /// The member to which the partition is assigned.
    pub member_id: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetGroupParameters {
    /// The name of the group. If it does not exist, it is created with the new offsets.
    pub name: String,
    /// Only returns the new offsets, and commits nothing.
    pub dry_run: Option<bool>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GroupReset {
    /// False after a dry run.
    pub executed: bool,
    pub partitions: Vec<ResetOffset>,
}
