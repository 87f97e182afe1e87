//! Finds and calls the leaders of partitions.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use millstream_port::{TopicPartition, on_beat};
use millstream_wire::{Api, ApiKey, ErrorCode, Request};

use super::{Cluster, SILENCE_MAX, metadata_request, unless_replaced};
use crate::connection::CallLimits;
use crate::error::{ClientError, refused};
use crate::transport::Target;

/// Tells a broker not to check the epoch of the leader.
const NO_LEADER_EPOCH: i32 = -1;

impl Cluster {
    pub(crate) async fn leader(&self, key: ApiKey, of: &TopicPartition) -> Result<i32, ClientError> {
        let leader = self.leaders(std::slice::from_ref(of)).await?.remove(0);
        leader.map_err(|code| refused(key, of.clone(), code))
    }

    /// Returns the leader of each partition in the same order, or the reason why it has none now.
    pub(crate) async fn leaders(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Result<i32, ErrorCode>>, ClientError> {
        let mut found = HashMap::new();
        if !self.topics_without_leaders(partitions).is_empty() {
            let _turn = self.fetching_leaders.wait().await;
            // Another caller may have fetched them in the meantime.
            let topics = self.topics_without_leaders(partitions);
            if !topics.is_empty() {
                found = self.fetch_leaders(&topics).await?;
            }
        }
        let known = self.known.lock();
        let leader = |partition: &TopicPartition| {
            let refusal = || match found.get(&*partition.topic) {
                Some(Err(code)) => *code,
                // The topic was created again with fewer partitions.
                Some(Ok(count)) if partition.partition >= *count => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                Some(Ok(_)) | None => ErrorCode::LEADER_NOT_AVAILABLE,
            };
            known.leaders.get(partition).copied().ok_or_else(refusal)
        };
        Ok(partitions.iter().map(leader).collect())
    }

    /// Returns the epoch in which a broker leads a partition. Apache Kafka answers a fetch without it also as a follower,
    /// which may lag, or say that the offset is out of range. With it, a former leader refuses the fetch.
    pub(crate) fn leader_epoch(&self, partition: &TopicPartition, leader: i32) -> i32 {
        if !self.is_external() {
            return NO_LEADER_EPOCH;
        }
        let known = self.known.lock().leader_epochs.get(partition).copied();
        known.filter(|(id, _)| *id == leader).map_or(NO_LEADER_EPOCH, |(_, epoch)| epoch)
    }

    /// Removes the leaders of these partitions from the cache, so that they are fetched again before they are used.
    pub(crate) fn forget_leaders<'a>(&self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        let mut known = self.known.lock();
        for partition in partitions {
            known.leaders.remove(partition);
        }
    }

    /// Sends a request to the leader of these partitions. An error means that there was no answer, or that other
    /// brokers lead them now.
    pub(crate) async fn call_leader<'r, R: Request<'r>, O>(
        &self,
        leader: i32,
        partitions: &[TopicPartition],
        limits: impl Into<CallLimits>,
        request: &R,
        read: impl FnOnce(<R::Api as Api>::Response<'_>, &Bytes) -> O,
    ) -> Result<O, ClientError> {
        let answer = self.call(Target::Broker(leader), limits, request, read);
        // The broker of this process can't be down, and ends the wait of a fetch when it stops leading.
        if R::API_KEY == ApiKey::Fetch && self.connector.is_local(leader) {
            return Ok(answer.await?);
        }
        unless_replaced(answer, self.until_leader_changes(leader, partitions)).await
    }

    async fn until_leader_changes(&self, leader: i32, partitions: &[TopicPartition]) {
        loop {
            tokio::time::sleep(on_beat(SILENCE_MAX)).await;
            self.forget_leaders(partitions);
            if let Ok(leaders) = self.leaders(partitions).await
                && !leaders.contains(&Ok(leader))
            {
                return;
            }
        }
    }

    fn topics_without_leaders(&self, partitions: &[TopicPartition]) -> BTreeSet<Arc<str>> {
        let known = self.known.lock();
        let unknown = partitions.iter().filter(|partition| !known.leaders.contains_key(*partition));
        unknown.map(|partition| Arc::clone(&partition.topic)).collect()
    }

    /// Fetches the leaders of these topics. Returns the number of partitions of each topic, or the reason why it has no
    /// leaders.
    async fn fetch_leaders(
        &self,
        topics: &BTreeSet<Arc<str>>,
    ) -> Result<HashMap<String, Result<i32, ErrorCode>>, ClientError> {
        let request = metadata_request(topics.iter().map(AsRef::as_ref));
        let answer = self.call_any(&request, |response, _| {
            self.advertise(&response.brokers);
            let (mut leaders, mut found) = (Vec::new(), HashMap::new());
            for topic in response.topics {
                let name = topic.name.unwrap_or_default();
                if topic.error_code.is_error() {
                    found.insert(name.into_owned(), Err(topic.error_code));
                    continue;
                }
                let name: Arc<str> = name.as_ref().into();
                let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
                found.insert(name.as_ref().to_owned(), Ok(count));
                // A partition without a leader has a negative id here.
                let led = topic.partitions.iter().filter(|led| led.leader_id >= 0);
                leaders.extend(led.map(|led| {
                    let partition = led.partition_index;
                    (
                        TopicPartition { topic: Arc::clone(&name), partition },
                        (led.leader_id, led.leader_epoch),
                    )
                }));
            }
            (leaders, found)
        });
        let (leaders, found) = answer.await?;
        let mut known = self.known.lock();
        if self.is_external() {
            known.leader_epochs.extend(leaders.iter().cloned());
        }
        known.leaders.extend(leaders.into_iter().map(|(partition, (leader, _))| (partition, leader)));
        Ok(found)
    }
}
