//! Checks of permissions that several APIs make in the same way.

use millstream_wire::ErrorCode;

use super::{Refused, RequestContext};
use crate::security::Resource;
use crate::security::acl::Operation;

/// Stands for the authorized operations in a response to a request that does not ask for them.
const OPERATIONS_OMITTED: i32 = i32::MIN;

impl RequestContext {
    /// Checks that the client may do this on a topic that the request names. Callers check this before they look for
    /// the topic, so that the answer does not show whether it exists.
    pub(super) fn check_topic(&self, operation: Operation, name: &str) -> Result<(), ErrorCode> {
        match self.may(operation, Resource::Topic(name)) {
            true => Ok(()),
            false => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        }
    }

    /// Refuses a client that may not do this with the cluster.
    pub(super) fn check_cluster(&self, operation: Operation) -> Result<(), Refused> {
        match self.may(operation, Resource::Cluster) {
            true => Ok(()),
            false => Err(self.denied(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)),
        }
    }

    /// Checks that the client may do this on a group.
    pub(super) fn check_group(&self, operation: Operation, group_id: &str) -> Result<(), ErrorCode> {
        match self.may(operation, Resource::Group(group_id)) {
            true => Ok(()),
            false => Err(ErrorCode::GROUP_AUTHORIZATION_FAILED),
        }
    }

    /// Returns the authorized operations for a response, if the request asks for them.
    pub(super) fn operations_if(&self, is_asked: bool, resource: Resource<'_>) -> i32 {
        match is_asked {
            true => self.authorized_operations(resource),
            false => OPERATIONS_OMITTED,
        }
    }
}
