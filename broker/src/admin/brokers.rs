//! Operations on brokers: list them, and remove one.

use super::AdminError;
use crate::broker::Broker;
use crate::ids::BrokerId;
use crate::metadata::MetadataImage;

impl Broker {
    /// Returns the broker to which clients send changes: the controller. While the controller stops, returns any other
    /// broker that is alive.
    pub(crate) fn named_controller(&self, image: &MetadataImage) -> Option<BrokerId> {
        let controller = self.metadata.controller()?;
        let others = || image.alive_brokers().next().map(|broker| broker.id);
        if image.is_alive(controller) { Some(controller) } else { others() }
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
        Ok(self.metadata.forget_member(id).await?)
    }
}
