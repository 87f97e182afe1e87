//! DeleteGroups: deletes groups without members, and their offsets.

use std::collections::HashSet;

use futures_util::future::join_all;
use millstream_wire::ErrorCode;
use millstream_wire::delete_groups_request::DeleteGroupsRequest;
use millstream_wire::delete_groups_response::{DeletableGroupResult, DeleteGroupsResponse};

use crate::api::error_code::of_group;
use crate::api::{Needs, RequestContext};
use crate::group::GroupId;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Delete, ResourceType::Group)];

/// Most deletions of a request that run at a time. Those in the same partition share an append.
const TOGETHER_MAX: usize = 64;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DeleteGroupsRequest<'_>,
) -> DeleteGroupsResponse<'static> {
    let mut seen = HashSet::new();
    let names: Vec<_> = request.groups_names.into_iter().filter(|name| seen.insert(name.clone())).collect();
    let mut results = Vec::new();
    for together in names.chunks(TOGETHER_MAX) {
        results.extend(join_all(together.iter().map(|name| delete(context, name))).await);
    }
    DeleteGroupsResponse { results, ..Default::default() }
}

async fn delete(context: &RequestContext, name: &str) -> DeletableGroupResult<'static> {
    let error_code = match context.check_group(Operation::Delete, name) {
        Err(denied) => denied,
        Ok(()) => {
            let deleted = context.broker.groups.delete_group(GroupId::new(name)).await;
            deleted.map_or_else(of_group, |()| ErrorCode::NONE)
        }
    };
    context.count_error(error_code);
    let error_message = error_code.is_error().then(|| error_code.message().into());
    DeletableGroupResult { group_id: name.to_owned().into(), error_code, error_message }
}
