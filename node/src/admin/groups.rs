//! The routes that list and describe consumer groups.

pub(super) mod changes;

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::http::StatusCode;
use millstream_api::groups::{
    Group, GroupList, GroupListParameters, GroupParameters, GroupSort, ListedGroup,
};
use millstream_base::gather::Gather as _;
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_client::GroupListing;

use super::extract::Query;
use super::gate::Caller;
use super::page::{LIMIT_MAX, Page, SortValue, check_sortable};
use super::parts::Host;
use super::stage_names::StageNames;
use super::survey::Survey;
use super::{AdminParts, Answer, Refused, refused};

/// Most groups that are examined to find those of a topic, or to sort them by members or lag.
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
    found = to_describe(found, &page, sort)?;
    if parameters.topic.is_none() {
        described = survey.describe_groups(&found).await;
    } else if found.len() < described.len() {
        described.retain(|group| found.iter().any(|of| of.name == group.name));
    }
    // No query is larger than that of a page, so that brokers answer in time.
    for chunk in described.chunks_mut(LIMIT_MAX) {
        survey.add_lag(chunk).await?;
    }
    let groups = rows(found, described, &StageNames::new(&node, &caller));
    list.groups = match sort {
        GroupSort::Name | GroupSort::State | GroupSort::GroupType => groups,
        GroupSort::Members => {
            page.sorted_by(groups, |of| of.members.map(|count| SortValue::Count(count as u64)))
        }
        GroupSort::Lag => page.sorted_by(groups, |of| of.lag.map(SortValue::Number)),
    };
    list.silent_brokers = survey.silent_brokers();
    list.silent_brokers.extend(dead_coordinators(&node.broker));
    list.silent_brokers.sort_unstable();
    list.silent_brokers.dedup();
    Ok(Json(list))
}

/// Returns the groups of the page, or all groups if their order depends on their descriptions.
fn to_describe(found: Vec<GroupListing>, page: &Page, sort: GroupSort) -> Result<Vec<GroupListing>, Refused> {
    Ok(match sort {
        GroupSort::Name => page.of(found),
        GroupSort::State => page.sorted_by(found, |of| Some(SortValue::Text(of.state.clone()))),
        GroupSort::GroupType => page.sorted_by(found, |of| Some(SortValue::Text(of.group_type.clone()))),
        GroupSort::Members | GroupSort::Lag => {
            check_sortable(found.len(), EXAMINED_MAX, "groups")?;
            found
        }
    })
}

fn rows(found: Vec<GroupListing>, described: Vec<Group>, stages: &StageNames) -> Vec<ListedGroup> {
    let described: BTreeMap<String, Group> = described.into_iter().map(|of| (of.name.clone(), of)).gather();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_many_groups_only_a_page_is_described() {
        let mut found = vec![GroupListing::default(); EXAMINED_MAX + 1];
        found[7].state = "Stable".to_owned();
        let page = Page::new(None, None, Some(2)).unwrap().descending(true);
        let chosen = |sort| to_describe(found.clone(), &page, sort);
        for sort in [GroupSort::Name, GroupSort::State, GroupSort::GroupType] {
            assert_eq!(chosen(sort).unwrap().len(), 2);
        }
        assert_eq!(chosen(GroupSort::State).unwrap()[0].state, "Stable");
        assert!(chosen(GroupSort::Members).is_err());
        assert!(chosen(GroupSort::Lag).is_err());
    }
}
