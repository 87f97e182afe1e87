//! `millstream group describe`.

use std::collections::BTreeMap;

use clap::Args;
use millstream_api::groups::AssignedPartition as Assigned;
use millstream_client::{GroupDescription, MemberDescription};
use millstream_runtime::stage::{self, consumer_lag};
use serde::Serialize;

use crate::kafka::connection::Connection;
use crate::kafka::groups::find_group;
use crate::kafka::queries::{Cluster, Topic, TopicPartition};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, joined, or_dash};

#[derive(Debug, Args)]
pub(crate) struct DescribeArgs {
    #[command(flatten)]
    connection: Connection,

    /// The groups to describe
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
}

#[derive(Serialize)]
struct Description {
    group: String,
    state: String,
    protocol_type: String,
    protocol: String,
    group_type: String,
    group_epoch: Option<i32>,
    assignment_epoch: Option<i32>,
    members: Vec<MemberRow>,
    partitions: Vec<PartitionRow>,
    /// Number of offsets that the group has not read yet and still can, over all partitions with a committed offset.
    lag: i64,
}

#[derive(Serialize)]
struct MemberRow {
    member_id: String,
    client_id: String,
    client_host: String,
    member_type: Option<&'static str>,
    member_epoch: Option<i32>,
    assignment: Vec<Assigned>,
    target_assignment: Option<Vec<Assigned>>,
}

#[derive(Serialize)]
struct PartitionRow {
    topic: String,
    partition: i32,
    committed_offset: Option<i64>,
    log_end_offset: i64,
    lag: Option<i64>,
    metadata: Option<String>,
    member_id: Option<String>,
}

pub(super) fn run(args: &DescribeArgs, output: &mut Output) -> Result<(), Failure> {
    let cluster = Cluster::connect(&args.connection)?;
    for name in &args.groups {
        let group = find_group(&args.connection, &cluster, name)?
            .ok_or_else(|| Failure::UnknownGroup { group: name.clone() })?;
        let of_group = Cluster::connect_for_group(&args.connection, name)?;
        let description = describe(&cluster, &of_group, group)?;
        if output.json() {
            output.document(&description)?;
        } else {
            print(&description, output)?;
        }
    }
    Ok(())
}

fn describe(cluster: &Cluster, of_group: &Cluster, group: GroupDescription) -> Result<Description, Failure> {
    let known: Vec<TopicPartition> = cluster.topics()?.iter().flat_map(Topic::topic_partitions).collect();
    let mut committed = of_group.committed(&known)?;
    let mut owners: BTreeMap<TopicPartition, &MemberDescription> = BTreeMap::new();
    for member in &group.members {
        for of in &member.assignment {
            owners.insert((of.topic.to_string(), of.partition), member);
        }
    }
    // A partition that is assigned is shown even if no offset is committed for it yet. A partition of a deleted topic
    // is left out, because it has no end offset.
    let shown: Vec<TopicPartition> =
        known.into_iter().filter(|key| committed.contains_key(key) || owners.contains_key(key)).collect();
    let mut partitions = Vec::new();
    // Records behind an open transaction count as lag, too.
    for (key, held) in of_group.held(&shown)? {
        let (committed_offset, metadata) = committed.remove(&key).map(|of| (of.offset, of.metadata)).unzip();
        partitions.push(PartitionRow {
            committed_offset,
            log_end_offset: held.end,
            lag: committed_offset.map(|offset| consumer_lag(offset, held.start, held.end)),
            metadata: metadata.filter(|text| !text.is_empty()),
            member_id: owners.get(&key).map(|member| member.member_id.clone()),
            topic: key.0,
            partition: key.1,
        });
    }
    let mut members: Vec<MemberRow> = group.members.into_iter().map(member_row).collect();
    members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
    Ok(Description {
        lag: partitions.iter().filter_map(|row| row.lag).sum(),
        partitions,
        members,
        group: group.name,
        state: group.state,
        protocol_type: group.protocol_type,
        protocol: group.protocol,
        group_type: group.group_type,
        group_epoch: group.group_epoch,
        assignment_epoch: group.assignment_epoch,
    })
}

fn member_row(member: MemberDescription) -> MemberRow {
    let partition =
        |of: stage::TopicPartition| Assigned { topic: of.topic.to_string(), partition: of.partition };
    let assigned = |all: Vec<_>| all.into_iter().map(partition).collect();
    MemberRow {
        assignment: assigned(member.assignment),
        target_assignment: member.target_assignment.map(assigned),
        member_type: member.member_type,
        member_epoch: member.member_epoch,
        member_id: member.member_id,
        client_id: member.client_id,
        client_host: member.client_host,
    }
}

fn print(description: &Description, output: &mut Output) -> Result<(), Failure> {
    let Description { group, state, members, lag, .. } = description;
    output.line(format_args!("group {group}: {state}, {} member(s), lag {lag}", members.len()))?;
    output.line(protocol_line(description))?;
    if !members.is_empty() {
        print_members(description, output)?;
    }
    if description.partitions.is_empty() {
        return Ok(());
    }
    let mut partitions = Table::new(["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER"]);
    for row in &description.partitions {
        partitions.row([
            &row.topic,
            &row.partition,
            &or_dash(row.committed_offset),
            &row.log_end_offset,
            &or_dash(row.lag),
            &or_dash(row.member_id.as_ref()),
        ]);
    }
    output.line(partitions)
}

fn protocol_line(description: &Description) -> String {
    let mut parts = vec![format!("protocol {}", description.group_type)];
    if description.protocol_type == "consumer" && !description.protocol.is_empty() {
        parts.push(format!("assignor {}", description.protocol));
    }
    parts.extend(description.group_epoch.map(|epoch| format!("group epoch {epoch}")));
    parts.extend(description.assignment_epoch.map(|epoch| format!("assignment epoch {epoch}")));
    parts.join(", ")
}

fn print_members(description: &Description, output: &mut Output) -> Result<(), Failure> {
    let listed =
        |all: &[Assigned]| joined(all.iter().map(|at| format!("{}-{}", at.topic, at.partition)), " ");
    let is_classic = description.group_epoch.is_none();
    let mut table = Table::new(["MEMBER", "CLIENT", "HOST", "PROTOCOL", "EPOCH", "PARTITIONS", "TARGET"]);
    let or_none = |partitions: &[Assigned]| {
        if partitions.is_empty() && !is_classic { "none".to_owned() } else { listed(partitions) }
    };
    for of in &description.members {
        let differing = of.target_assignment.as_deref().filter(|target| **target != *of.assignment);
        table.row([
            &of.member_id,
            &of.client_id,
            &of.client_host,
            &of.member_type.unwrap_or("-"),
            &or_dash(of.member_epoch),
            &or_none(&of.assignment),
            &differing.map_or_else(|| "the same".to_owned(), or_none),
        ]);
    }
    for column in ["PROTOCOL", "EPOCH", "TARGET"] {
        table.hide(column, is_classic);
    }
    output.line(table)
}
