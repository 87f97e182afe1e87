//! The permission that requests about the whole cluster need.

use millstream_wire::ErrorCode;

use super::Refused;
use super::RequestContext;
use crate::broker::Broker;
use crate::security::Resource;
use crate::security::acl::Operation;

impl RequestContext {
    /// Refuses a client that may not do this with the cluster.
    pub(super) fn check_cluster(&self, broker: &Broker, operation: Operation) -> Result<(), Refused> {
        match self.may(broker, operation, Resource::Cluster) {
            true => Ok(()),
            false => Err(self.denied(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)),
        }
    }
}
