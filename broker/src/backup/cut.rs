//! The cut: the ends of all logs, and the metadata, at one moment.
//!
//! 1. All leaders let commits of transactions wait, until the decided ones have their markers. So a transaction has
//!    all of its markers before the cut, or none. A restore aborts the latter.
//! 2. All leaders let records and offsets wait. Only then does any of them read its log ends. So if a write is inside
//!    the cut, so is each write that its client had seen.
//! 3. The cut counts if no hold has ended early, and the controller confirms that no leader and no document changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::BackupError::{self, Unavailable};
use super::job::Job;
use super::step::{Done, Step, other_answer};
use crate::broker::Broker;
use crate::ids::{BrokerId, LeaderEpoch, Offset, TopicIdPartition};
use crate::metadata::{BackupDocument, MetadataImage, TopicImage};
use crate::partition::Partition;
use crate::transaction::TRANSACTIONS_TOPIC;

/// The longest waits of clients, if a broker fails in a cut.
const COMMITS_TIME_MAX: Duration = Duration::from_secs(3);
const WRITES_TIME_MAX: Duration = Duration::from_secs(1);
const MARKERS_INTERVAL: Duration = Duration::from_millis(1);

/// A partition, and the epoch of its leader.
pub(super) type Led = (TopicIdPartition, LeaderEpoch);

pub(super) struct Cut {
    pub(super) image: Arc<MetadataImage>,
    pub(super) time_ms: i64,
    pub(super) logs: Vec<LogCut>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct LogCut {
    pub(super) id: TopicIdPartition,
    pub(super) epoch: LeaderEpoch,
    pub(super) start: Offset,
    /// Compaction must not pass this offset: it would use records that a restore lacks or aborts.
    pub(super) stable: Offset,
    /// The last records may not be committed yet.
    pub(super) end: Offset,
    /// The epoch of the last record. A later leader has the same records if it has that one.
    pub(super) last_epoch: Option<LeaderEpoch>,
    /// The bytes that are not tiered.
    pub(super) bytes: u64,
    pub(super) is_compacted: bool,
}

#[derive(Default)]
struct Leader {
    coordinators: Vec<Led>,
    partitions: Vec<Led>,
}

impl Job {
    pub(super) async fn current_image(&self) -> Result<Arc<MetadataImage>, BackupError> {
        self.broker
            .metadata
            .current_image()
            .await
            .map_err(|_| Unavailable("no controller answers".to_owned()))
    }

    pub(super) async fn cut(&self) -> Result<Cut, BackupError> {
        let image = self.current_image().await?;
        let leaders = leaders(&image)?;
        let cut = self.broker.clock.random_uuid();
        let ask_all = |step: fn(Uuid, &Leader) -> Step| {
            let answers =
                leaders.iter().map(|(id, leader)| self.ask(*id, step(cut, leader))).collect::<Vec<_>>();
            async {
                let answers = timeout(COMMITS_TIME_MAX, join_all(answers)).await;
                let answers =
                    answers.map_err(|_| Unavailable("a broker or a transaction is too slow".to_owned()))?;
                answers.into_iter().collect::<Result<Vec<_>, _>>()
            }
        };
        let held = async {
            // No client waits for a cut that would fail anyway.
            ask_all(|_, leader| Step::ReadEnds(leader.partitions.clone())).await?;
            ask_all(|cut, leader| Step::HoldCommits { cut, coordinators: leader.coordinators.clone() })
                .await?;
            ask_all(|cut, _| Step::HoldWrites { cut }).await?;
            ask_all(|_, leader| Step::ReadEnds(leader.partitions.clone())).await
        };
        let started = Instant::now();
        let ends = held.await;
        let time_ms = self.broker.clock.wall_ms();
        let released = ask_all(|cut, _| Step::Release { cut }).await;
        if ends.is_err() || released.is_err() {
            // Clients must not wait most of the time while one transaction is stuck.
            sleep(started.elapsed().min(COMMITS_TIME_MAX) * 3).await;
        }
        let mut logs = Vec::new();
        for done in ends? {
            let Done::Ends(ends) = done else { return Err(other_answer()) };
            logs.extend(ends);
        }
        released?;
        match is_unchanged(&image, &*self.current_image().await?) {
            true => Ok(Cut { image, time_ms, logs }),
            false => Err(Unavailable("topics, leaders or pipelines keep changing".to_owned())),
        }
    }
}

fn leaders(image: &MetadataImage) -> Result<BTreeMap<BrokerId, Leader>, BackupError> {
    let mut leaders = BTreeMap::<BrokerId, Leader>::new();
    for topic in image.topics() {
        for (partition, state) in topic.partitions() {
            let no_leader = || Unavailable(format!("partition {}-{partition} has no leader", topic.name));
            let leader = leaders.entry(image.leader_of(state).ok_or_else(no_leader)?).or_default();
            let led = (TopicIdPartition { topic_id: topic.id, partition }, state.leader_epoch);
            match topic.name.as_str() {
                TRANSACTIONS_TOPIC => leader.coordinators.push(led),
                _ => leader.partitions.push(led),
            }
        }
    }
    Ok(leaders)
}

fn is_unchanged(before: &MetadataImage, after: &MetadataImage) -> bool {
    let versions = |image: &MetadataImage| -> Vec<u64> {
        let documents = image.all_documents().filter(|(kind, ..)| *kind != BackupDocument::KIND);
        documents.map(|(.., document)| document.version).collect()
    };
    let epochs =
        |topic: &TopicImage| -> Vec<_> { topic.partitions.iter().map(|it| it.leader_epoch).collect() };
    let topics = after.topics_delta(before);
    (topics.created.is_empty() && topics.deleted.is_empty())
        && topics.changed.iter().all(|(old, new)| old.configs == new.configs && epochs(old) == epochs(new))
        && before.views().eq(after.views())
        && versions(before) == versions(after)
}

/// Returns a partition that this broker leads in that epoch.
pub(super) fn led(broker: &Broker, (id, epoch): &Led) -> Result<Arc<Partition>, BackupError> {
    let partition =
        broker.topics.replica(id).ok_or_else(|| Unavailable(format!("partition {id} is offline")))?;
    match partition.led_epoch() == Some(*epoch) && partition.knows_end() {
        true => Ok(partition),
        false => Err(Unavailable(format!("the leader of partition {} is changing", partition.id))),
    }
}

pub(super) async fn hold_commits(
    broker: &Broker,
    cut: Uuid,
    coordinators: &[Led],
) -> Result<(), BackupError> {
    coordinators.iter().try_for_each(|coordinator| led(broker, coordinator).map(drop))?;
    // The coordinators of these epochs are loaded from here on.
    broker.lead_coordinators();
    broker.commits.close(cut, COMMITS_TIME_MAX);
    let settled = async {
        broker.commits.drain().await;
        try_join_all(coordinators.iter().map(|coordinator| async {
            while !broker.transactions.has_written_commits(coordinator.0.partition).await {
                led(broker, coordinator)?;
                sleep(MARKERS_INTERVAL).await;
            }
            Ok(())
        }))
        .await
    };
    let late = |_| Unavailable("a committed transaction still lacks its markers".to_owned());
    timeout(COMMITS_TIME_MAX - WRITES_TIME_MAX, settled).await.map_err(late)?.map(drop)
}

pub(super) fn hold_writes(broker: &Broker, cut: Uuid) {
    broker.writes.close(cut, WRITES_TIME_MAX);
}

pub(super) fn read_ends(broker: &Broker, partitions: &[Led]) -> Result<Vec<LogCut>, BackupError> {
    let read = |&(id, epoch): &Led| {
        let partition = led(broker, &(id, epoch))?;
        let log = &partition.log;
        let bounds = partition.bounds();
        let flushed = log.log_end_offset();
        let end = log.next_offset();
        Ok(LogCut {
            id,
            epoch,
            start: bounds.log_start,
            stable: bounds.last_stable,
            end,
            last_epoch: if end > flushed { Some(epoch) } else { log.leader_epochs().epoch_at(end.plus(-1)) },
            bytes: log.bytes_from(partition.tier().end().unwrap_or_default()),
            is_compacted: partition.config().cleanup_policy.compact || log.compacted_end() > Offset::ZERO,
        })
    };
    partitions.iter().map(read).collect()
}

pub(super) fn release(broker: &Broker, cut: Uuid) -> Result<(), BackupError> {
    match [broker.writes.open(cut), broker.commits.open(cut)] {
        [true, true] => Ok(()),
        _ => Err(Unavailable("the brokers took too long to record their log end offsets".to_owned())),
    }
}
