//! Names the leader of a partition that a client expected on this broker (KIP-951). The client can go there at once,
//! without a request for the metadata.

use std::collections::BTreeSet;
use std::sync::Arc;

use millstream_wire::ErrorCode;
use uuid::Uuid;

use crate::api::RequestContext;
use crate::config::HostPort;
use crate::ids::{BrokerId, PartitionIndex, TopicId};
use crate::metadata::{BrokerImage, MetadataImage};

const NONE: (i32, i32) = (-1, -1);

pub(in crate::api) struct LeaderHints {
    image: Arc<MetadataImage>,
    has_room: bool,
    named: BTreeSet<BrokerId>,
}

impl LeaderHints {
    /// `since` is the first version of the response that has hints. Older responses get none.
    pub(in crate::api) fn new(image: Arc<MetadataImage>, context: &RequestContext, since: i16) -> Self {
        Self { image, has_room: context.version >= since, named: BTreeSet::new() }
    }

    /// Returns the leader and the epoch of a partition whose response has the error `code`, or -1 if the error does not
    /// mean that another broker leads. The topic is given by its name or its id.
    pub(in crate::api) fn leader(&mut self, name: &str, id: Uuid, index: i32, code: ErrorCode) -> (i32, i32) {
        let is_misdirected =
            matches!(code, ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH);
        if !self.has_room || !is_misdirected {
            return NONE;
        }
        let topic = match id.is_nil() {
            true => self.image.listed(name),
            false => self.image.listed_by_id(TopicId(id)),
        };
        let partition = topic.and_then(|topic| topic.partition(PartitionIndex(index)));
        let Some(partition) = partition else { return NONE };
        let Some(leader) = self.image.leader_of(partition) else { return NONE };
        self.named.insert(leader);
        (leader.0, partition.leader_epoch.0)
    }

    /// Returns the brokers that the hints name, each with its address for the client. Leaves out brokers that don't
    /// serve the client's listener.
    pub(in crate::api) fn endpoints(
        &self,
        context: &RequestContext,
    ) -> impl Iterator<Item = (&BrokerImage, HostPort)> {
        let named = self.named.iter().filter_map(|id| self.image.broker(*id));
        named.filter_map(move |named| Some((named, context.address_of(&self.image, named)?)))
    }
}
