//! Takes the partitions of a stage over as soon as the controller has fenced their broker.
//!
//! All brokers run the same tasks of a stage. So each task evicts the task with its own number on the fenced broker, and learns
//! of the rebalance without waiting for its next heartbeat.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use millstream_base::gather::Gather as _;
use millstream_broker::ids::BrokerId;
use millstream_broker::metadata::{BrokerEpoch, Metadata, MetadataImage};
use millstream_client::Eviction;
use millstream_runtime::stage::PortRequest;

use super::{NodeConnector, client_id_of, instance_id, transactional_id};

/// Evicts the counterparts of a task on brokers that are fenced now or later, until the metadata stops.
pub(super) async fn evict_fenced(connector: Arc<NodeConnector>, task: PortRequest, eviction: Eviction) {
    let metadata = connector.broker.metadata();
    let (mut watch, mut evicting, mut handled) = (metadata.watch(), FuturesUnordered::new(), BTreeSet::new());
    let mut image = Some(watch.image());
    while let Some(newest) = &image {
        // A broker that has lost touch with the controller does not know which others are alive.
        if newest.is_alive(metadata.node_id()) && !metadata.is_cut_off() {
            let fenced = fenced(newest);
            evicting
                .extend(fenced.difference(&handled).map(|broker| evict(metadata, *broker, &task, &eviction)));
            handled = fenced;
        }
        image = loop {
            tokio::select! {
                biased;
                image = watch.changed() => break image,
                Some(()) = evicting.next() => {}
            }
        };
    }
}

fn fenced(image: &MetadataImage) -> BTreeSet<(BrokerId, BrokerEpoch)> {
    image
        .brokers()
        .filter(|broker| !image.is_alive(broker.id))
        .map(|broker| (broker.id, broker.epoch))
        .gather()
}

/// Evicts the task of a fenced broker, unless the broker comes back first.
async fn evict(
    metadata: &Metadata,
    broker: (BrokerId, BrokerEpoch),
    task: &PortRequest,
    eviction: &Eviction,
) {
    let (PortRequest { pipeline, stage, .. }, (id, _)) = (task, broker);
    let instance_id =
        instance_id(&client_id_of(pipeline, stage), task.chain.map(|chain| chain.id), task.task, id);
    let transactional_id = transactional_id(task, id);
    let is_back = async {
        let mut watch = metadata.watch();
        let mut image = Some(watch.image());
        while image.is_some_and(|image| fenced(&image).contains(&broker)) {
            image = watch.changed().await;
        }
    };
    tokio::select! {
        biased;
        () = is_back => {}
        evicted = eviction.evict(&instance_id, &transactional_id) => if let Err(error) = evicted {
            tracing::warn!(
                pipeline, stage, broker = %id, %error,
                "can't take over from a fenced broker at once: its partitions wait until its session ends"
            );
        },
    }
}
