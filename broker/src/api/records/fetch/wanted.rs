//! The partitions that a client reads, in one fetch or in a session, as this broker has them.

use std::sync::{Arc, Weak};

use millstream_wire::fetch_request::{FetchPartition, FetchRequest};

use super::partition_queue::{PartitionQueue, Position};
use super::topic::{FoundTopic, TopicKey};
use crate::api::RequestContext;
use crate::ids::{LeaderEpoch, Offset};
use crate::metadata::MetadataImage;
use crate::partition::{FetchWait, Partition, ReadFrom};

const READ_COMMITTED: i8 = 1;
/// From this version on, clients know that followers may serve them.
const ANY_REPLICA_VERSION: i16 = 11;
/// The number of partitions without a known change that each fetch of a session reads.
const UNCHANGED_READS: usize = 10;

/// The part of a request that counts for all of its partitions.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Consumer {
    pub(super) read_committed: bool,
    /// True if it must not miss a record that a view rejects.
    pub(super) is_strict: bool,
    pub(super) from: ReadFrom,
    /// Empty if the client reads from leaders only.
    pub(super) rack: String,
}

impl Consumer {
    fn of(context: &RequestContext, request: &FetchRequest<'_>) -> Self {
        let is_replica = request.replica_id >= 0 || request.replica_state.replica_id >= 0;
        // The clients of pipelines don't tell which leader epoch they know. They would stay at a former leader.
        let is_of_pipeline = context.peer.listener.is_none();
        // Leaders send only consumers with a rack to followers. Another one that asks a follower has missed that the
        // leader changed, and older clients don't tell their leader epoch either.
        let has_rack = context.version >= ANY_REPLICA_VERSION && !request.rack_id.is_empty();
        let read_committed = request.isolation_level == READ_COMMITTED;
        let first = request.topics.first().and_then(|topic| topic.partitions.first());
        let is_strict = first.is_some_and(|of| of.log_start_offset == millstream_wire::STRICT_LOG_START);
        match !has_rack || is_replica || is_of_pipeline {
            true => Self { read_committed, is_strict, ..Self::default() },
            false => Self {
                read_committed,
                is_strict,
                from: ReadFrom::AnyReplica,
                rack: request.rack_id.to_string(),
            },
        }
    }
}

#[derive(Default)]
pub(super) struct WantedPartitions {
    pub(super) queue: PartitionQueue<Arc<Partition>>,
    pub(super) consumer: Consumer,
    wait: FetchWait,
    /// The metadata of the last check. Weak, so that an idle session does not keep old metadata in memory.
    image: Weak<MetadataImage>,
}

impl WantedPartitions {
    /// Applies the client's next request: adds and removes partitions, and changes its positions.
    pub(super) fn update(&mut self, context: &RequestContext, request: FetchRequest<'_>) {
        let consumer = Consumer::of(context, &request);
        if consumer != self.consumer {
            self.consumer = consumer;
            self.queue.enqueue_all();
        }
        self.catch_up(context);
        self.search_again(context);
        self.queue.enqueue_next(UNCHANGED_READS);
        for topic in request.topics {
            let key = TopicKey { name: topic.topic.into_owned(), id: topic.topic_id };
            let mut found = None;
            for wanted in &topic.partitions {
                let (index, position) = (wanted.partition, position(wanted));
                if !self.queue.move_to(&key, index, position) {
                    let found = found.get_or_insert_with(|| FoundTopic::find(context, key.clone()));
                    let partition = found.partition(index, self.consumer.from);
                    self.queue.insert(&found.topic, index, position, partition);
                }
            }
        }
        for topic in request.forgotten_topics_data {
            let key = TopicKey { name: topic.topic.into_owned(), id: topic.topic_id };
            for index in topic.partitions {
                self.forget(&key, index);
            }
        }
    }

    fn forget(&mut self, topic: &TopicKey, index: i32) {
        if let Some((number, forgotten)) = self.queue.forget(topic, index)
            && let Ok(partition) = &forgotten.partition
            && forgotten.is_watched
        {
            partition.unwatch(&self.wait.0, number);
        }
    }

    /// Searches again for partitions that had an error: the topic may exist by now, or this broker may lead it.
    fn search_again(&mut self, context: &RequestContext) {
        let mut last: Option<FoundTopic> = None;
        for number in self.queue.failed() {
            let wanted = self.queue.get(number);
            let (key, index) = (&wanted.topic.key, wanted.index);
            let found = match last.take().filter(|found| found.topic.key == *key) {
                Some(found) => found,
                None => FoundTopic::find(context, key.clone()),
            };
            self.queue.replace(number, &found.topic, found.partition(index, self.consumer.from));
            last = Some(found);
        }
    }

    /// Has the next change of each queued partition reported to [`changed`](Self::changed).
    pub(super) fn watch(&mut self) {
        let waiter = &self.wait.0;
        self.queue.watch(|partition, number| partition.watch(waiter, number));
    }

    /// Waits until a partition changes.
    pub(super) async fn changed(&self) {
        self.wait.0.changed().await;
    }

    /// Queues the partitions that have changed, and those that the client may not read any more.
    pub(super) fn catch_up(&mut self, context: &RequestContext) {
        for number in self.wait.0.take_changed() {
            self.queue.changed(number);
        }
        let image = context.broker.metadata.image();
        if !std::ptr::eq(Arc::as_ptr(&image), self.image.as_ptr()) {
            self.queue.check_topics(|topic| topic.check_again(context, &image));
            self.image = Arc::downgrade(&image);
        }
    }
}

fn position(wanted: &FetchPartition) -> Position {
    let epoch = |epoch: i32| (epoch >= 0).then_some(LeaderEpoch(epoch));
    Position {
        offset: Offset(wanted.fetch_offset),
        epoch: epoch(wanted.current_leader_epoch),
        last_fetched_epoch: epoch(wanted.last_fetched_epoch),
        bytes_max: usize::try_from(wanted.partition_max_bytes).unwrap_or(0),
    }
}
