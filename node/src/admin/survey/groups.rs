//! Asks the coordinators for their groups, and computes the lag of groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use millstream_api::groups::{AssignedPartition, Group, GroupMember, GroupPartition};
use millstream_base::gather::Gather as _;
use millstream_client::{Coordinated, GroupDescription, GroupListing, Target};
use millstream_runtime::stage::{TopicPartition, consumer_lag};
use millstream_topic_records::refusal::status_of;
use millstream_wire::ErrorCode;
use millstream_wire::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup};
use millstream_wire::offset_fetch_response::OffsetFetchResponseGroup;

use super::{Partitions, Survey};
use crate::admin::{Refused, refused, unavailable};

/// The first version that takes several groups.
const OFFSET_FETCH_VERSION: i16 = 8;
/// Most groups in one request, so that its answer comes in time.
const GROUPS_PER_REQUEST_MAX: usize = 200;

/// A new coordinator loads its groups before it answers.
const LOAD_BACKOFF: Duration = Duration::from_millis(100);
const LOAD_RETRIES_MAX: u32 = 50;

impl Survey {
    /// Returns the groups of all brokers that answer, sorted by name.
    pub(in crate::admin) async fn list_groups(&self) -> Vec<GroupListing> {
        let calls: Vec<_> = self.brokers.iter().map(|broker| self.groups_of(*broker)).collect();
        let mut groups: Vec<GroupListing> = join_all(calls).await.into_iter().flatten().collect();
        groups.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        // A group that moves may be listed by two brokers.
        groups.dedup_by(|a, b| a.name == b.name);
        groups
    }

    async fn groups_of(&self, coordinator: i32) -> Vec<GroupListing> {
        let listed = self.ask(coordinator, self.cluster.list_groups(coordinator)).await;
        listed.and_then(Result::ok).unwrap_or_else(|| {
            self.silent.lock().insert(coordinator);
            Vec::new()
        })
    }

    /// Describes one group, without its lag. Returns none if it does not exist.
    pub(in crate::admin) async fn find_group(&self, name: &str) -> Result<Option<Group>, Refused> {
        let found = self.cluster.coordinator(&Coordinated::Group(name.to_owned())).await?;
        let coordinator = found.map_err(|code| {
            let why = format!("group {name} has no coordinator ({code}): see `millstream cluster status`");
            refused(status_of(code), why)
        })?;
        let silent = || {
            let why =
                format!("broker {coordinator}, which coordinates group {name}, does not answer: try again");
            unavailable(why)
        };
        let names = [name.to_owned()];
        let mut retries = 0;
        let group = loop {
            let group = self.members(coordinator, &names).await.pop().ok_or_else(silent)?;
            if group.refusal != Some(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) || retries == LOAD_RETRIES_MAX {
                break group;
            }
            retries += 1;
            tokio::time::sleep(LOAD_BACKOFF).await;
        };
        if let Some(code) = group.refusal {
            return Err(refused(status_of(code), format!("can't describe group {name}: {}", code.message())));
        }
        if group.is_dead() {
            return Ok(None);
        }
        let partitions = self.committed(coordinator, &names).await.remove(name).ok_or_else(silent)?;
        Ok(Some(with_assignments(Group { coordinator, partitions, ..group_of(group) })))
    }

    /// Describes groups, without their lag. Leaves out those that the caller may not describe, and those whose
    /// coordinators don't answer.
    pub(in crate::admin) async fn describe_groups(&self, groups: &[GroupListing]) -> Vec<Group> {
        let mut names: BTreeMap<i32, Vec<String>> = BTreeMap::new();
        for group in groups {
            names.entry(group.coordinator).or_default().push(group.name.clone());
        }
        let calls: Vec<_> =
            names.into_iter().map(|(broker, names)| self.describe_at(broker, names)).collect();
        join_all(calls).await.into_iter().flatten().collect()
    }

    async fn describe_at(&self, coordinator: i32, names: Vec<String>) -> Vec<Group> {
        let mut groups = Vec::new();
        for names in names.chunks(GROUPS_PER_REQUEST_MAX) {
            let described = self.members(coordinator, names).await;
            let mut committed = self.committed(coordinator, names).await;
            for group in described.into_iter().filter(|group| group.refusal.is_none()) {
                let Some(partitions) = committed.remove(&group.name) else { continue };
                groups.push(with_assignments(Group { coordinator, partitions, ..group_of(group) }));
            }
        }
        groups
    }

    async fn members(&self, coordinator: i32, names: &[String]) -> Vec<GroupDescription> {
        self.ask(coordinator, self.cluster.describe_groups(coordinator, names)).await.unwrap_or_default()
    }

    async fn committed(&self, coordinator: i32, names: &[String]) -> BTreeMap<String, Vec<GroupPartition>> {
        let mut request = OffsetFetchRequest::default();
        for name in names {
            request.groups.push(OffsetFetchRequestGroup {
                group_id: name.into(),
                topics: None,
                ..Default::default()
            });
        }
        let to = Target::Broker(coordinator);
        let call = self.cluster.call_in_version(to, OFFSET_FETCH_VERSION, &request, |response, _| {
            let fetched = response.groups.iter().filter(|group| !group.error_code.is_error());
            fetched.map(|group| (group.group_id.to_string(), offsets_of(group))).gather::<BTreeMap<_, _>>()
        });
        self.ask(coordinator, call).await.unwrap_or_default()
    }

    /// Sets the lag of groups. Removes the topics that don't exist, or that the caller may not describe.
    pub(in crate::admin) async fn add_lag(&self, groups: &mut [Group]) -> Result<(), Refused> {
        let mut names: BTreeSet<String> =
            groups.iter().flat_map(|group| &group.partitions).map(|of| of.topic.clone()).collect();
        let members = groups.iter().flat_map(|group| &group.members);
        let targets = members.flat_map(|member| member.target_assignment.iter().flatten());
        names.extend(targets.map(|of| of.topic.clone()));
        let mut topics = self.partitions(&Vec::from_iter(names)).await?;
        self.add_offsets(&mut topics).await;
        for group in groups {
            set_lag(group, &topics);
        }
        Ok(())
    }
}

fn group_of(group: GroupDescription) -> Group {
    let assigned = |partitions: Vec<TopicPartition>| -> Vec<AssignedPartition> {
        let named =
            |of: &TopicPartition| AssignedPartition { topic: of.topic.to_string(), partition: of.partition };
        partitions.iter().map(named).collect()
    };
    let members = group.members.into_iter().map(|member| GroupMember {
        member_id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
        member_type: member.member_type.map(str::to_owned),
        member_epoch: member.member_epoch,
        assignment: assigned(member.assignment),
        target_assignment: member.target_assignment.map(assigned),
    });
    let mut members: Vec<GroupMember> = members.collect();
    members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
    Group {
        name: group.name,
        state: group.state,
        protocol_type: group.protocol_type,
        protocol: group.protocol,
        group_type: group.group_type,
        group_epoch: group.group_epoch,
        assignment_epoch: group.assignment_epoch,
        members,
        ..Group::default()
    }
}

fn offsets_of(group: &OffsetFetchResponseGroup<'_>) -> Vec<GroupPartition> {
    let mut partitions = Vec::new();
    for topic in &group.topics {
        partitions.extend(topic.partitions.iter().filter(|of| of.committed_offset >= 0).map(|of| {
            GroupPartition {
                topic: topic.name.to_string(),
                partition: of.partition_index,
                committed_offset: Some(of.committed_offset),
                metadata: of.metadata.as_deref().filter(|text| !text.is_empty()).map(str::to_owned),
                ..GroupPartition::default()
            }
        }));
    }
    partitions
}

/// Names the member of each partition, adds the assigned partitions that have no offset, and sorts all.
fn with_assignments(mut group: Group) -> Group {
    let mut rows: BTreeMap<(String, i32), GroupPartition> =
        group.partitions.drain(..).map(|of| ((of.topic.clone(), of.partition), of)).gather();
    for member in &group.members {
        for AssignedPartition { topic, partition } in &member.assignment {
            let new = || GroupPartition { topic: topic.clone(), partition: *partition, ..Default::default() };
            let row = rows.entry((topic.clone(), *partition)).or_insert_with(new);
            row.member_id = Some(member.member_id.clone());
        }
    }
    Group { partitions: rows.into_values().collect(), ..group }
}

fn set_lag(group: &mut Group, topics: &Partitions) {
    for member in &mut group.members {
        member.assignment.retain(|of| topics.contains_key(&of.topic));
        if let Some(target) = &mut member.target_assignment {
            target.retain(|of| topics.contains_key(&of.topic));
        }
    }
    group.partitions.retain_mut(|row| {
        let index = usize::try_from(row.partition).ok();
        let found = topics.get(&row.topic).zip(index).and_then(|(partitions, index)| partitions.get(index));
        let Some(partition) = found else { return false };
        row.start_offset = partition.start_offset;
        row.end_offset = partition.end_offset;
        if let (Some(committed), Some(start), Some(end)) =
            (row.committed_offset, row.start_offset, row.end_offset)
        {
            row.lag = Some(consumer_lag(committed, start, end));
        }
        true
    });
    group.lag = group.partitions.iter().filter(|row| row.committed_offset.is_some()).map(|row| row.lag).sum();
}

#[cfg(test)]
mod tests {
    use millstream_api::topics::Partition;

    use super::*;

    /// Returns the lag of a group with these offsets. Partition 0 has the offsets 10 to 30, and the leader of partition
    /// 1 is silent.
    fn lag(committed: &[(&str, i32, Option<i64>)]) -> Option<i64> {
        let known = Partition { start_offset: Some(10), end_offset: Some(30), ..Partition::default() };
        let topics = Partitions::from([("t".to_owned(), vec![known, Partition::default()])]);
        let row = |&(topic, partition, committed_offset): &(&str, i32, Option<i64>)| GroupPartition {
            topic: topic.to_owned(),
            partition,
            committed_offset,
            ..GroupPartition::default()
        };
        let mut group = Group { partitions: committed.iter().map(row).collect(), ..Group::default() };
        set_lag(&mut group, &topics);
        group.lag
    }

    #[test]
    fn the_lag_is_exact_or_unknown() {
        assert_eq!(lag(&[("t", 0, Some(25))]), Some(5));
        assert_eq!(lag(&[("t", 0, Some(3))]), Some(20), "deleted records don't count");
        assert_eq!(lag(&[("t", 0, Some(i64::MAX))]), Some(0));
        assert_eq!(lag(&[("t", 0, Some(25)), ("t", 1, Some(0))]), None);
        assert_eq!(lag(&[("t", 0, Some(25)), ("t", 1, None)]), Some(5));
        assert_eq!(lag(&[("t", 0, Some(25)), ("gone", 0, Some(0)), ("t", -1, None)]), Some(5));
    }
}
