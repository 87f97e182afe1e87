//! Tells whether a broker has caught up since its start, so that the next broker of a rolling restart may stop.

use std::sync::atomic::Ordering;

use super::RunningBroker;
use crate::ids::{BrokerId, TopicIdPartition};
use crate::metadata::MetadataImage;

/// The numbers of a broker's replicas that are not in sync.
#[derive(Debug, Default, PartialEq, Eq)]
struct OutOfSync {
    behind: usize,
    /// These can't catch up before another broker is back.
    without_leader: usize,
}

impl RunningBroker {
    /// Returns the reason why this broker has not caught up yet, in words that follow "it". Once it has caught up, the
    /// answer stays `None`: an overloaded leader must not make its followers unready.
    pub fn catches_up(&self) -> Option<String> {
        if self.has_caught_up.load(Ordering::Relaxed) {
            return None;
        }
        let metadata = &self.broker.metadata;
        let image = metadata.image();
        if !image.is_alive(metadata.node_id()) {
            return Some("is fenced".to_owned());
        }
        if !metadata.has_enough_voters() {
            return Some("waits until three brokers are voters".to_owned());
        }
        let OutOfSync { behind, without_leader } = out_of_sync(&image, metadata.node_id());
        if behind > 0 {
            return Some(format!("is not in sync in {behind} of its partitions"));
        }
        self.has_caught_up.fetch_or(without_leader == 0, Ordering::Relaxed);
        None
    }
}

fn out_of_sync(image: &MetadataImage, id: BrokerId) -> OutOfSync {
    let mut found = OutOfSync::default();
    for topic in image.topics() {
        for (partition, state) in topic.partitions().filter(|(_, state)| !state.isr.contains(&id)) {
            // The partition does not rely on a replica that a move adds, and a throttled move may take days.
            let moving = image.reassignment(&TopicIdPartition { topic_id: topic.id, partition });
            if !moving.map_or(&state.replicas, |moving| &moving.from).contains(&id) {
                continue;
            }
            match image.leader_of(state) {
                Some(_) => found.behind += 1,
                None => found.without_leader += 1,
            }
        }
    }
    found
}
