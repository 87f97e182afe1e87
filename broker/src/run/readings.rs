//! Reads the counters from which a node keeps its history: the traffic of topics, the lag of groups, and the disks.
//!
//! All data is in memory. Other brokers are asked only for the ends of partitions that a group reads and of which this
//! broker has no replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_base::gather::Gather as _;

use super::RunningBroker;
use super::gauges::{LAGS_MAX, lag_of};
use crate::blocking::blocking;
use crate::broker::Broker;
use crate::group::CommittedTopics;
use crate::log::disk::Space;
use crate::partition::Partition;

/// The name of the query for [`Ranges`]. Its argument is a list of topics, separated by commas.
pub(super) const RANGES_QUERY: &str = "partition-ranges";

/// The first offset and the end of partitions, by topic and partition.
type Ranges = BTreeMap<String, BTreeMap<i32, (i64, i64)>>;

/// The counters of one broker at one moment.
#[derive(Debug, Default)]
pub struct Readings {
    /// Records in, bytes in, records out and bytes out of each topic that has had any. The name is `None` for the sum
    /// of the topics beyond the limit.
    pub traffic: Vec<(Option<String>, [u64; 4])>,
    /// The lag of the groups that this broker coordinates, by group and topic. It is `None` if the end of a partition
    /// is not known.
    pub lags: Vec<(String, String, Option<i64>)>,
    /// True if there are more groups than `lags` may have.
    pub has_more_lags: bool,
    /// The disk of each log dir, by its path.
    pub disks: Vec<(String, Space)>,
}

impl RunningBroker {
    pub fn readings(&self) -> BoxFuture<'_, Readings> {
        Box::pin(async move {
            let committed = self.broker.groups.committed_topics(LAGS_MAX).await;
            let elsewhere = self.ranges_elsewhere(&committed).await;
            let broker = Arc::clone(&self.broker);
            blocking(move || read(&broker, committed, &elsewhere)).await
        })
    }

    async fn ranges_elsewhere(&self, committed: &CommittedTopics) -> Ranges {
        let mut topics = BTreeSet::new();
        for of in &committed.topics {
            let Some(readable) = self.broker.readable(of.topic.as_str()) else { continue };
            if of.offsets.iter().any(|(partition, _)| readable.topic.replica(partition.0).is_err()) {
                topics.insert(of.topic.as_str());
            }
        }
        let mut ranges = Ranges::new();
        if topics.is_empty() {
            return ranges;
        }
        let argument = Vec::from_iter(topics).join(",").into_bytes();
        for (_, answer) in self.query_others(RANGES_QUERY, argument).await {
            for (topic, partitions) in serde_json::from_slice::<Ranges>(&answer).unwrap_or_default() {
                ranges.entry(topic).or_default().extend(partitions);
            }
        }
        ranges
    }
}

/// Answers the query of another broker with the partitions that this broker leads.
pub(super) fn answer_ranges(broker: &Broker, argument: &[u8]) -> Result<Vec<u8>, String> {
    let mut ranges = Ranges::new();
    for topic in String::from_utf8_lossy(argument).split(',').take(LAGS_MAX) {
        let Some(readable) = broker.readable(topic) else { continue };
        let led = readable.topic.partitions().filter(|partition| partition.is_leader());
        let led = led.map(|partition| (partition.id.partition.0, range_of(partition)));
        ranges.insert(topic.to_owned(), led.gather());
    }
    serde_json::to_vec(&ranges).map_err(|error| error.to_string())
}

fn range_of(partition: &Partition) -> (i64, i64) {
    (partition.bounds().log_start.0, partition.log.log_end_offset().0)
}

fn read(broker: &Broker, committed: CommittedTopics, elsewhere: &Ranges) -> Readings {
    let mut lags = Vec::with_capacity(committed.topics.len());
    for of in committed.topics {
        let Some(readable) = broker.readable(of.topic.as_str()) else { continue };
        let range = |partition: i32| match readable.topic.replica(partition) {
            Ok(replica) => Some(range_of(replica)),
            Err(_) => elsewhere.get(of.topic.as_str())?.get(&partition).copied(),
        };
        let partitions =
            of.offsets.iter().map(|(partition, offset)| Some(lag_of(offset.0, range(partition.0)?)));
        let lag: Option<i64> = partitions.sum();
        lags.push((of.group_id.to_string(), of.topic.as_str().to_owned(), lag));
    }
    let dirs = broker.topics.log_dirs.iter();
    let disks = dirs.filter_map(|dir| Some((dir.absolute_path().display().to_string(), dir.space().ok()?)));
    Readings {
        traffic: broker.metrics.topics.counters(),
        lags,
        has_more_lags: committed.left_out > 0,
        disks: disks.collect(),
    }
}
