//! Detects that records have timed out because a disk is full or has failed. Brokers refuse records then, and the
//! client retries without reporting the reason.

use std::collections::BTreeMap;
use std::time::Duration;

use millstream_log::disk::Space;
use millstream_wire::ErrorCode;
use millstream_wire::describe_log_dirs_request::{DescribableLogDirTopic, DescribeLogDirsRequest};
use millstream_wire::describe_log_dirs_response::DescribeLogDirsResult;
use rdkafka::producer::Producer as _;

use super::{ProduceArgs, Sending};
use crate::terminal::clock::Stopwatch;

const METADATA_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for queries to leaders. They are queried one after the other.
const ASKING_SECONDS_MAX: f64 = 2.0;
/// The first version of DescribeLogDirs whose response has the size and the free space of disks.
const VERSION: i16 = 4;

/// Time without a delivered record after which the disks are checked. In a cluster, another broker mostly leads by
/// then.
const STALL_SECONDS: f64 = 5.0;

/// Decides when to check the disks.
pub(super) struct Stall {
    /// Records whose delivery was reported.
    reported: u64,
    since: Stopwatch,
}

impl Stall {
    pub(super) fn new() -> Self {
        Self { reported: 0, since: Stopwatch::start() }
    }

    /// Returns true if the disks must be checked, because records wait and none was reported for some time.
    pub(super) fn is_due(&mut self, sent: u64, reported: u64) -> bool {
        let is_due = sent > reported && reported == self.reported && self.since.seconds() >= STALL_SECONDS;
        if is_due || sent == reported || reported != self.reported {
            *self = Self { reported, since: Stopwatch::start() };
        }
        is_due
    }
}

/// Returns a message that names the first leader whose disk refuses records of the topic; none if there is no such
/// leader.
pub(super) fn reason(sending: &Sending<'_>) -> Option<String> {
    let ProduceArgs { connection, topic, .. } = sending.args;
    let metadata = sending.producer.client().fetch_metadata(Some(topic), METADATA_TIMEOUT).ok()?;
    let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for partition in metadata.topics().iter().flat_map(|topic| topic.partitions()) {
        by_leader.entry(partition.leader()).or_default().push(partition.id());
    }
    let watch = Stopwatch::start();
    let mut in_time = by_leader.into_iter().take_while(|_| watch.seconds() < ASKING_SECONDS_MAX);
    let leader = in_time.find_map(|(leader, partitions)| {
        let broker = metadata.brokers().iter().find(|broker| broker.id() == leader)?;
        let requests = connection.requests_to(&format!("{}:{}", broker.host(), broker.port())).ok()?;
        let led = partitions.len();
        let topics = vec![DescribableLogDirTopic { topic: topic.into(), partitions }];
        let request = DescribeLogDirsRequest { topics: Some(topics) };
        requests
            .call_any(&request, VERSION, |response| refuse_records(&response.results, led).then_some(leader))
    })?;
    Some(format!(
        "the disk of broker {leader} is full or has failed: `millstream cluster status` says what to do"
    ))
}

/// Returns true if the log dirs of a broker refuse records of the topic, of which it leads `led` partitions. A failed
/// log dir does not list its partitions. It matters only if the others do not have them all.
fn refuse_records(dirs: &[DescribeLogDirsResult<'_>], led: usize) -> bool {
    let has_failed = dirs.iter().any(|dir| dir.error_code == ErrorCode::KAFKA_STORAGE_ERROR);
    let partitions = dirs.iter().flat_map(|dir| &dir.topics).flat_map(|topic| &topic.partitions);
    let listed = partitions.filter(|partition| !partition.is_future_key).count();
    dirs.iter().any(is_full) || (has_failed && listed < led)
}

/// Returns true if the log dir has partitions of the topic, and no room for their records.
fn is_full(dir: &DescribeLogDirsResult<'_>) -> bool {
    let space = u64::try_from(dir.total_bytes).ok().zip(u64::try_from(dir.usable_bytes).ok());
    !dir.topics.is_empty() && space.is_some_and(|(bytes, free_bytes)| Space { bytes, free_bytes }.is_low())
}

#[cfg(test)]
mod tests {
    use millstream_wire::describe_log_dirs_response::{DescribeLogDirsPartition, DescribeLogDirsTopic};

    use super::*;

    #[test]
    fn only_full_and_failed_disks_refuse_records() {
        // It has one partition of the topic.
        let with_topic = |total_bytes, usable_bytes| DescribeLogDirsResult {
            topics: vec![DescribeLogDirsTopic {
                partitions: vec![DescribeLogDirsPartition::default()],
                ..Default::default()
            }],
            total_bytes,
            usable_bytes,
            ..Default::default()
        };
        assert!(refuse_records(&[with_topic(1 << 40, 1 << 20)], 1));
        assert!(!refuse_records(&[with_topic(1 << 40, 1 << 39)], 1));
        // Older brokers do not report the space.
        assert!(!refuse_records(&[with_topic(-1, -1)], 1));
        let elsewhere = DescribeLogDirsResult { topics: Vec::new(), ..with_topic(1 << 40, 0) };
        assert!(!refuse_records(&[elsewhere], 1));

        let failed =
            DescribeLogDirsResult { error_code: ErrorCode::KAFKA_STORAGE_ERROR, ..Default::default() };
        let dirs = [failed, with_topic(1 << 40, 1 << 39)];
        assert!(!refuse_records(&dirs, 1), "the other disk has the partition");
        assert!(refuse_records(&dirs, 2));
    }
}
