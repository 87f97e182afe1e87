//! Operations on brokers: list them, and remove one.

use uuid::Uuid;

use super::AdminError;
use crate::broker::Broker;
use crate::ids::BrokerId;
use crate::metadata::{self, MetadataImage};

pub(crate) struct Quorum {
    pub(crate) leader: BrokerId,
    pub(crate) term: i32,
    pub(crate) high_watermark: i64,
    pub(crate) voters: Vec<QuorumMember>,
    pub(crate) observers: Vec<QuorumMember>,
}

pub(crate) struct QuorumMember {
    pub(crate) id: BrokerId,
    pub(crate) log_end_offset: i64,
    /// `None` if unknown.
    pub(crate) last_caught_up_ms: Option<i64>,
    pub(crate) directory_id: Uuid,
}

impl Broker {
    /// Returns the broker to which clients send changes: the controller. While the controller stops, returns any other
    /// broker that is alive.
    pub(crate) fn named_controller(&self, image: &MetadataImage) -> Option<BrokerId> {
        let controller = self.metadata.controller()?;
        let others = || image.alive_brokers().next().map(|broker| broker.id);
        if image.is_alive(controller) { Some(controller) } else { others() }
    }

    pub(crate) async fn quorum(&self) -> Result<Quorum, AdminError> {
        let metadata::Quorum { leader, term, committed, voters, learners, .. } =
            self.metadata.quorum().await?;
        let (image, now_ms) = (self.metadata.image(), self.clock.wall_ms());
        let member = |member: metadata::QuorumMember| {
            let known = image.member(member.id);
            QuorumMember {
                id: member.id,
                log_end_offset: i64::try_from(member.matched).unwrap_or(i64::MAX).saturating_add(1),
                last_caught_up_ms: (member.matched >= committed).then_some(now_ms),
                directory_id: known.map_or(Uuid::nil(), |known| known.incarnation),
            }
        };
        Ok(Quorum {
            leader,
            term: i32::try_from(term).unwrap_or(i32::MAX),
            high_watermark: i64::try_from(committed).unwrap_or(i64::MAX).saturating_add(1),
            voters: voters.into_iter().map(member).collect(),
            observers: learners.into_iter().map(member).collect(),
        })
    }

    /// Removes a broker that is not running from the cluster. Fails if it has replicas, unless a new broker will take
    /// its id.
    pub(crate) async fn remove_broker(&self, id: BrokerId, is_replaced: bool) -> Result<(), AdminError> {
        let image = self.metadata.image();
        let partitions = image.topics().flat_map(|topic| &topic.partitions);
        let replicas = partitions.filter(|partition| partition.replicas.contains(&id)).count();
        if replicas > 0 && !is_replaced && image.member(id).is_some() && !image.is_alive(id) {
            return Err(AdminError::HasReplicas { id, replicas });
        }
        self.unregister_broker(id).await
    }

    /// Removes a broker that is not running from the cluster. A new broker can take its id, and then gets its replicas.
    pub(crate) async fn unregister_broker(&self, id: BrokerId) -> Result<(), AdminError> {
        Ok(self.metadata.forget_member(id).await?)
    }
}
