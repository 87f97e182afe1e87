//! Copies the records before a cut into the bucket: the job's side, and the step of a leader.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::BackupError::{self, Outdated, Unavailable};
use super::cut::{Cut, LogCut, led};
use super::id::round_to_write;
use super::job::Job;
use super::manifest::SavedPartition;
use super::step::{Done, Retries, STEP_BYTES, STEP_TASKS, Step, other_answer};
use crate::broker::Broker;
use crate::bucket::BucketError;
use crate::chunk::{
    BLOCK_BYTES, CHUNK_BYTES, Chunk, ChunkBuilder, Folder, ObjectWriter, bytes_of, small_tail,
};
use crate::ids::{BrokerId, LeaderEpoch, Offset, TopicIdPartition};
use crate::log::error::with_causes;
use crate::log::read::ReadRequest;
use crate::partition::Partition;

/// A leader reports its progress after about this time.
const STEP_TIME: Duration = Duration::from_secs(5);
/// This many small chunks of earlier backups are copied again, as one.
const MERGED_CHUNKS_MIN: usize = 100;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CopyTask {
    cut: LogCut,
    /// The current leader epoch.
    epoch: LeaderEpoch,
    from: Offset,
    /// Set if the records before `from` were copied earlier, or by another leader: the epoch of the last one.
    continues: Option<LeaderEpoch>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Copied {
    Chunks {
        chunks: Vec<Chunk>,
        end: Offset,
    },
    /// The earlier chunks don't fit to this log, so all of it must be copied.
    Mismatch,
    Later(BackupError),
}

/// A partition that is not wholly copied.
struct Unfinished {
    cut: LogCut,
    from: Offset,
    /// The leader epoch in which all of its chunks were copied for this cut, if there is one.
    copied_in: Option<LeaderEpoch>,
}

type Partitions = BTreeMap<TopicIdPartition, SavedPartition>;

impl Job {
    /// Turns the partitions of an earlier backup into those of the cut. After an error, they can still be built upon.
    pub(super) async fn copy(
        &self,
        cut: &Cut,
        mark: &str,
        partitions: &mut Partitions,
    ) -> Result<(), BackupError> {
        let mut earlier = std::mem::take(partitions);
        let mut unfinished = BTreeMap::new();
        let mut left = 0;
        for log in &cut.logs {
            let saved = reused(cut, log, earlier.remove(&log.id).unwrap_or_default().chunks);
            let from = saved.chunks.last().map_or(saved.local_start(), |last| last.end);
            left += log.bytes.saturating_sub(bytes_of(&saved.chunks));
            unfinished.insert(log.id, Unfinished { cut: *log, from, copied_in: None });
            partitions.insert(log.id, saved);
        }
        self.progress.set_left(left);
        let mut retries = Retries::default();
        loop {
            unfinished.retain(|_, rest| rest.from < rest.cut.end);
            if unfinished.is_empty() {
                return Ok(());
            }
            let before = self.progress.get();
            match self.copy_some(mark, &mut unfinished, partitions).await? {
                Some(delay) if self.progress.get() == before => retries.after(delay).await?,
                _ => retries = Retries::default(),
            }
        }
    }

    /// Asks each leader for a step. Returns the reason if a partition must wait.
    async fn copy_some(
        &self,
        mark: &str,
        unfinished: &mut BTreeMap<TopicIdPartition, Unfinished>,
        partitions: &mut Partitions,
    ) -> Result<Option<BackupError>, BackupError> {
        let image = self.broker.metadata.image();
        let mut errors = Vec::new();
        let mut of_leaders = BTreeMap::<BrokerId, Vec<CopyTask>>::new();
        for (id, rest) in unfinished.iter() {
            let state = image.partition(id).ok_or_else(|| Outdated("a topic was deleted".to_owned()))?;
            let Some(leader) = image.leader_of(state) else {
                errors.push(Unavailable(
                    "a partition has no leader: see `millstream cluster status`".to_owned(),
                ));
                continue;
            };
            let epoch = state.leader_epoch;
            let last = partitions[id].chunks.last().filter(|_| rest.copied_in != Some(epoch));
            let task = CopyTask {
                cut: rest.cut,
                epoch,
                from: rest.from,
                continues: last.map(|last| last.last_epoch),
            };
            let tasks = of_leaders.entry(leader).or_default();
            tasks.extend((tasks.len() < STEP_TASKS).then_some(task));
        }
        let url = self.archive.bucket.url();
        let step = |tasks: &[CopyTask]| Step::Copy {
            url: url.to_owned(),
            mark: mark.to_owned(),
            tasks: tasks.to_vec(),
        };
        let answers =
            join_all(of_leaders.iter().map(|(leader, tasks)| self.ask_to_copy(*leader, step(tasks)))).await;
        for (tasks, answer) in of_leaders.values().zip(answers) {
            let copied = match answer {
                Ok(Done::Copied(copied)) => copied,
                Ok(_) => return Err(other_answer()),
                Err(error) => vec![Copied::Later(error)],
            };
            for (task, copied) in tasks.iter().zip(copied) {
                let saved = partitions.get_mut(&task.cut.id).expect("each log of the cut is there");
                let rest = unfinished.get_mut(&task.cut.id).expect("it has a task");
                match copied {
                    Copied::Chunks { chunks, end } => {
                        self.progress.add(bytes_of(&chunks));
                        saved.chunks.extend(chunks);
                        rest.from = end;
                        rest.copied_in = task.continues.is_none().then_some(task.epoch);
                    }
                    Copied::Mismatch => {
                        saved.chunks.clear();
                        rest.from = saved.local_start();
                    }
                    Copied::Later(error) => errors.push(error),
                }
            }
        }
        match errors.iter().find(|error| !matches!(error, Unavailable(_))) {
            Some(error) => Err(error.clone()),
            None => Ok(errors.pop()),
        }
    }
}

/// Returns a partition of the cut, with those chunks of an earlier backup that it may keep.
fn reused(cut: &Cut, log: &LogCut, mut chunks: Vec<Chunk>) -> SavedPartition {
    let tiered =
        cut.image.catalog.tier(&log.id).map(|tier| tier.from(log.start).to_vec()).unwrap_or_default();
    let saved = SavedPartition { start: log.start, end: log.end, tiered, chunks: Vec::new() };
    chunks.retain(|chunk| chunk.end > saved.local_start());
    let fits = chunks.first().zip(chunks.last()).is_some_and(|(first, last)| {
        first.first <= saved.local_start()
            && (last.end < log.end || (last.end == log.end && Some(last.last_epoch) == log.last_epoch))
    });
    let is_mostly_dead = log.is_compacted && bytes_of(&chunks) > 2 * log.bytes + BLOCK_BYTES as u64;
    if !fits || is_mostly_dead {
        return saved;
    }
    chunks.truncate(chunks.len() - small_tail(&chunks, MERGED_CHUNKS_MIN));
    SavedPartition { chunks, ..saved }
}

/// Copies for some seconds. `mark` is the name of the backup's `.started` object.
pub(super) async fn copy(
    broker: &Broker,
    url: &str,
    mark: &str,
    tasks: &[CopyTask],
) -> Result<Vec<Copied>, BackupError> {
    let bucket = broker.hooks.buckets.open(url)?;
    let folder = |name| Folder::new(&bucket, broker.metadata.image().cluster_id(), name);
    folder(Folder::BACKUPS).get(mark, 0..1).await.map_err(|error| match error {
        BucketError::Missing { .. } => BackupError::Failed(format!("{error}: all brokers must share {url}")),
        error => error.into(),
    })?;
    let rate = broker.config.backup_max_bytes_per_second;
    let round = round_to_write(&broker.metadata.image(), mark);
    let mut writer = ObjectWriter::new(folder(Folder::BACKUP_DATA), &broker.clock, rate).of_backup(round);
    let mut copied = Vec::new();
    for task in tasks {
        copied.push(match copy_log(broker, task, &mut writer).await {
            // Earlier chunks may have been in the upload that has failed.
            Err(error @ BackupError::Failed(_)) => return Err(error),
            copied => copied.unwrap_or_else(Copied::Later),
        });
        if is_step_over(&writer) {
            break;
        }
    }
    writer.finish().await?;
    Ok(copied)
}

fn is_step_over(writer: &ObjectWriter) -> bool {
    writer.bytes >= STEP_BYTES || writer.started.elapsed() >= STEP_TIME
}

async fn copy_log(
    broker: &Broker,
    task: &CopyTask,
    writer: &mut ObjectWriter,
) -> Result<Copied, BackupError> {
    let cut = &task.cut;
    let partition = led(broker, &(cut.id, task.epoch))?;
    let log = &partition.log;
    let outdated = |what| Outdated(format!("partition {} {what} before it was copied", partition.id));
    let epochs = log.leader_epochs();
    if task.epoch != cut.epoch
        && (log.log_end_offset() < cut.end || epochs.epoch_at(cut.end.plus(-1)) != cut.last_epoch)
    {
        return Err(outdated("was truncated"));
    }
    // A cluster that has lost replicas needs its backup most.
    let readable =
        if partition.lacks_replicas() { log.log_end_offset() } else { partition.bounds().high_watermark };
    if readable < cut.end {
        return Err(Unavailable(format!(
            "too few replicas have the last records of partition {}",
            partition.id
        )));
    }
    if task.continues.is_some() && task.continues != epochs.epoch_at(task.from.plus(-1)) {
        return Ok(Copied::Mismatch);
    }
    let mut chunks = Vec::new();
    let mut end = task.from;
    while end < cut.end && (chunks.is_empty() || !is_step_over(writer)) {
        let builder = read_chunk(broker, &partition, end, cut.end).await;
        // Checked after the read, which may have seen the change.
        led(broker, &(cut.id, task.epoch))?;
        if partition.bounds().log_start > end {
            return Err(outdated("lost records to retention"));
        }
        if log.compacted_end() > cut.stable {
            return Err(outdated("was compacted"));
        }
        let builder = builder?;
        // Compaction may have removed a tombstone or a marker whose records are in an earlier chunk.
        let lacks_records =
            builder.was_compacted || builder.bytes == 0 || (cut.is_compacted && builder.has_holes);
        if task.continues.is_some() && lacks_records {
            return Ok(Copied::Mismatch);
        }
        if builder.bytes == 0 {
            return Ok(Copied::Chunks { chunks, end: cut.end });
        }
        end = builder.end;
        chunks.push(writer.add(builder).await?);
        writer.give_way(log).await?;
    }
    Ok(Copied::Chunks { chunks, end })
}

/// The result is empty only if these offsets have no batch.
async fn read_chunk(
    broker: &Broker,
    partition: &Partition,
    from: Offset,
    upper_bound: Offset,
) -> Result<ChunkBuilder, BackupError> {
    let log = &partition.log;
    let request = |from| ReadRequest { from, upper_bound, bytes_max: BLOCK_BYTES, min_one_batch: true };
    // Another replica takes over from a damaged one.
    let unreadable = |why| Unavailable(format!("can't read partition {}: {why}", partition.id));
    let mut builder = ChunkBuilder::new(log.topic_id_partition(), from, broker.clock.wall_ms());
    // A throttled backup still shows progress every few seconds.
    let bytes =
        broker.config.backup_max_bytes_per_second.saturating_mul(2).clamp(1, CHUNK_BYTES as i64) as usize;
    // These records were tiered after the cut.
    while builder.end < log.log_start_offset().min(upper_bound) && builder.bytes < bytes {
        let Some(batches) = broker.tiering.read_tiered(partition, request(builder.end)).await?.data.pop()
        else {
            return Ok(builder);
        };
        builder.push(batches);
    }
    let builder =
        builder.fill(log, upper_bound, bytes).await.map_err(|error| unreadable(with_causes(&error)))?;
    if builder.bytes == 0 && !log.read(request(from)).await.is_ok_and(|again| again.bytes == 0) {
        return Err(unreadable("it keeps changing".to_owned()));
    }
    Ok(builder)
}
