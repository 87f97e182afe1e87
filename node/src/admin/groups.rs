//! The routes that list and describe consumer groups.

pub(super) mod changes;

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::http::StatusCode;
use millstream_api::groups::{
    Group, GroupList, GroupListParameters, GroupParameters, GroupSort, ListedGroup,
};
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_client::GroupListing;

use super::extract::Query;
use super::gate::Caller;
use super::page::{LIMIT_MAX, Page, SortValue};
use super::parts::Host;
use super::stage_names::StageNames;
use super::survey::Survey;
use super::{AdminParts, Answer, Refused, refused};

/// Most groups that are examined to find those of a topic.
const EXAMINED_MAX: usize = 2_000;
/// The state of a group that its coordinator does not find.
const DEAD: &str = "Dead";
const OFFSETS_TOPIC: &str = "__consumer_offsets";

pub(super) async fn list(
    node: AdminParts,
    caller: Caller,
    Query(parameters): Query<GroupListParameters>,
) -> Answer<GroupList> {
    let page = Page::new(parameters.search.as_deref(), parameters.offset, parameters.limit)?
        .descending(parameters.descending == Some(true));
    let sort = parameters.sort.unwrap_or_default();
    if let Some(topic) = &parameters.topic {
        caller.require_named(&[(Operation::Describe, Resource::Topic(topic))])?;
    }
    let survey = Survey::new(&caller).await?;
    let mut found = survey.list_groups().await;
    found.retain(|group| page.matches(&group.name));
    let mut list = GroupList { total: found.len(), ..GroupList::default() };
    let mut described: Vec<Group> = Vec::new();
    if let Some(topic) = &parameters.topic {
        list.not_examined = found.len().saturating_sub(EXAMINED_MAX);
        found.truncate(EXAMINED_MAX);
        described = survey.describe_groups(&found).await;
        described.retain_mut(|group| {
            group.partitions.retain(|of| of.topic == *topic);
            !group.partitions.is_empty()
        });
        list.total = described.len();
        let readers: BTreeSet<String> = described.iter().map(|group| group.name.clone()).collect();
        found.retain(|group| readers.contains(&group.name));
    }
    if sort == GroupSort::Name {
        found = page.of(found);
        described.retain(|group| found.iter().any(|of| of.name == group.name));
    }
    if parameters.topic.is_none() {
        described = survey.describe_groups(&found).await;
    }
    // No query is larger than that of a page, so that brokers answer in time.
    for chunk in described.chunks_mut(LIMIT_MAX) {
        survey.add_lag(chunk).await?;
    }
    list.groups = rows(found, described, &StageNames::new(&node, &caller));
    if sort != GroupSort::Name {
        list.groups = page.sorted_by(list.groups, |group| sort_value(group, sort));
    }
    list.silent_brokers = survey.silent_brokers();
    list.silent_brokers.extend(dead_coordinators(&node.broker));
    list.silent_brokers.sort_unstable();
    list.silent_brokers.dedup();
    Ok(Json(list))
}

fn sort_value(group: &ListedGroup, sort: GroupSort) -> Option<SortValue> {
    Some(match sort {
        GroupSort::Name => SortValue::Text(group.name.clone()),
        GroupSort::State => SortValue::Text(group.state.clone()),
        GroupSort::GroupType => SortValue::Text(group.group_type.clone()),
        GroupSort::Members => SortValue::Count(group.members? as u64),
        GroupSort::Lag => SortValue::Number(group.lag?),
    })
}

fn rows(found: Vec<GroupListing>, described: Vec<Group>, stages: &StageNames) -> Vec<ListedGroup> {
    let described: BTreeMap<String, Group> = described.into_iter().map(|of| (of.name.clone(), of)).collect();
    let row = |GroupListing { name, group_type, state, protocol_type, .. }| {
        let group = described.get(&name);
        let partitions = group.into_iter().flat_map(|group| &group.partitions);
        let mut topics: Vec<&String> = partitions.map(|of| &of.topic).collect();
        topics.dedup();
        ListedGroup {
            // The members of share groups and of Streams groups are not described.
            members: group.filter(|group| group.state != DEAD).map(|group| group.members.len()),
            topics: topics.into_iter().cloned().collect(),
            lag: group.and_then(|group| group.lag),
            stage: stages.of_group(&name),
            name,
            state,
            protocol_type,
            group_type,
        }
    };
    found.into_iter().map(row).collect()
}

/// Returns the brokers that are down, and whose groups no other broker has taken over.
fn dead_coordinators(host: &Host) -> Vec<i32> {
    let Some(broker) = host.own() else { return Vec::new() };
    let image = broker.metadata().image();
    let partitions = image.topic(OFFSETS_TOPIC).into_iter().flat_map(|topic| &topic.partitions);
    let without_leader = partitions.filter(|partition| image.leader_of(partition).is_none());
    without_leader.flat_map(|partition| partition.isr.iter().map(|id| id.0)).collect()
}

pub(super) async fn describe(
    node: AdminParts,
    caller: Caller,
    Query(GroupParameters { name }): Query<GroupParameters>,
) -> Answer<Group> {
    let survey = Survey::new(&caller).await?;
    let mut group = find(&node.broker, &survey, &name).await?.ok_or_else(|| unknown_group(&name))?;
    survey.add_lag(std::slice::from_mut(&mut group)).await?;
    Ok(Json(Group {
        stage: StageNames::new(&node, &caller).of_group(&name),
        allowed: caller.operations(Resource::Group(&name)),
        silent_brokers: survey.silent_brokers(),
        ..group
    }))
}

/// Describes a group, without its lag. Returns none if it does not exist.
async fn find(host: &Host, survey: &Survey, name: &str) -> Result<Option<Group>, Refused> {
    // The search for a coordinator would create the topic.
    if host.own().is_some() && host.snapshot().topic(OFFSETS_TOPIC).is_none() {
        return Ok(None);
    }
    survey.find_group(name).await
}

fn unknown_group(name: &str) -> Refused {
    refused(StatusCode::NOT_FOUND, format!("group {name} does not exist"))
}
