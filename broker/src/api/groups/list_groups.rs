//! ListGroups: lists the groups that this broker coordinates.

use std::borrow::Cow;

use millstream_wire::ErrorCode;
use millstream_wire::list_groups_request::ListGroupsRequest;
use millstream_wire::list_groups_response::{ListGroupsResponse, ListedGroup};

use crate::api::error_code::of_group;
use crate::api::{Needs, RequestContext};
use crate::group::{GroupId, GroupState, GroupType, ListGroups};
use crate::security::Resource;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs =
    &[(Operation::Describe, ResourceType::Cluster), (Operation::Describe, ResourceType::Group)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: ListGroupsRequest<'_>,
) -> Result<ListGroupsResponse<'static>, ErrorCode> {
    let [lists_classic, lists_consumer] =
        [GroupType::Classic, GroupType::Consumer].map(|kind| names(&request.types_filter, kind.as_str()));
    let listed = context.broker.groups.list_groups(ListGroups { states: wanted_states(&request) }).await;
    // As in Kafka, a client that may describe the cluster sees all groups.
    let sees_all = context.may(Operation::Describe, Resource::Cluster);
    let is_visible =
        |group_id: &GroupId| sees_all || context.may(Operation::Describe, Resource::Group(group_id.as_str()));
    let is_wanted = |kind| if kind == GroupType::Classic { lists_classic } else { lists_consumer };
    let mut groups = listed.map_err(of_group)?;
    groups.retain(|group| is_wanted(group.group_type) && is_visible(&group.group_id));
    let groups = groups.into_iter().map(|group| ListedGroup {
        group_id: group.group_id.to_string().into(),
        protocol_type: group.protocol_type.as_deref().unwrap_or_default().to_owned().into(),
        group_state: group.state.as_str().into(),
        group_type: group.group_type.as_str().into(),
    });
    Ok(ListGroupsResponse { groups: groups.collect(), ..Default::default() })
}

/// Returns the existing states that the filter names, however many names it has.
fn wanted_states(request: &ListGroupsRequest<'_>) -> Vec<GroupState> {
    GroupState::ALL.into_iter().filter(|state| names(&request.states_filter, state.as_str())).collect()
}

/// True if the filter names `name`, or is empty. Case doesn't matter.
fn names(filter: &[Cow<'_, str>], name: &str) -> bool {
    filter.is_empty() || filter.iter().any(|wanted| wanted.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_of_states_ignores_case() {
        let check = |filter: &[&'static str], expected: &[GroupState]| {
            let states_filter = filter.iter().map(|name| Cow::Borrowed(*name)).collect();
            let request = ListGroupsRequest { states_filter, ..Default::default() };
            assert_eq!(wanted_states(&request), expected, "{filter:?}");
        };
        check(&[], &GroupState::ALL);
        check(&["Stable"], &[GroupState::Stable]);
        check(&["stable", "EMPTY", "stable", "Sideways"], &[GroupState::Empty, GroupState::Stable]);
        check(&["Sideways"], &[]);
    }
}
