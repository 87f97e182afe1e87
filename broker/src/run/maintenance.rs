//! Background tasks of a broker: they follow the metadata, delete old records, compact and scrub logs.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::isr_changes::log_isr_changes;
use crate::blocking::blocking;
use crate::broker::Broker;
use crate::ids::{Offset, TopicId};
use crate::log::compaction::{CompactionPolicy, TombstoneHold};
use crate::log::dir::LogDir;
use crate::log::metrics::Compacted;
use crate::log::partition::Log;
use crate::log::retention::RetentionPolicy;
use crate::log::scrub::Scrub;
use crate::metadata::{BackupDocument, TopicsDelta};

/// Time between two steps of a scrub. Each step reads as much as is allowed for this time.
const SCRUB_STEP: Duration = Duration::from_secs(1);

const LOST_REPLICAS_INTERVAL: Duration = Duration::from_millis(200);
/// Most replicas in one report to the controller.
const LOST_REPLICAS_MAX: usize = 1_000;

/// Time between two checks of retention while a disk is full.
const FULL_DISK_INTERVAL: Duration = Duration::from_secs(10);
/// Time between two checks whether a backup has ended.
const PAUSED_INTERVAL: Duration = Duration::from_millis(200);
/// A segment is sealed within moments. A very slow disk has a minute for it.
const SEAL_INTERVAL: Duration = Duration::from_millis(200);
const SEAL_CHECKS_MAX: u32 = 300;

/// Each commit of a stage adds records to the topics of the coordinators, and nearly all are superseded at once. So at
/// this interval, the newest segment is sealed for compaction if it has this many bytes of one of their partitions.
const EARLY_SEAL_INTERVAL: Duration = Duration::from_secs(300);
const EARLY_SEAL_BYTES: u64 = 1 << 20;
/// Small segments are never merged, so none is sealed early in a log dir that has this many.
const EARLY_SEAL_SEGMENTS_MAX: usize = 1000;

const CUT_OFF_INTERVAL: Duration = Duration::from_millis(500);
/// Shortest time between two disconnections. Clients come back if the other brokers knew no other leader either.
const HANG_UP_INTERVAL: Duration = Duration::from_secs(10);

impl Broker {
    /// Sleeps. Returns false if the broker stops in the meantime.
    pub(super) async fn sleep(&self, duration: Duration) -> bool {
        tokio::time::timeout(duration, self.stopping.cancelled()).await.is_err()
    }
}

/// Applies each new image to the partitions of this broker, whichever broker caused the change. The coordinators here
/// delete the offsets that were committed for deleted topics.
pub(super) async fn follow_metadata(broker: Arc<Broker>) {
    let mut watch = broker.metadata.watch();
    let mut before = watch.image();
    // This image may be newer than the one that the start has applied, and the watch does not report it.
    broker.reconcile();
    loop {
        let image = tokio::select! {
            biased;
            () = broker.stopping.cancelled() => return,
            () = broker.fetchers.truncations.finished() => {
                broker.lead_coordinators();
                continue;
            }
            image = watch.changed() => image,
        };
        let Some(image) = image else { return };
        broker.reconcile();
        let topics = image.topics_delta(&before);
        log_changes(&topics);
        log_isr_changes(&topics);
        if !topics.deleted.is_empty() {
            broker.records_deleted.notify_one();
            broker.metrics.topics.retain(|topic| image.listed(topic).is_some());
        }
        let topics = topics.deleted.iter().map(|topic| (topic.name.clone(), topic.id));
        let views = before.views().filter(|view| image.view_by_id(view.id).is_none());
        let deleted: Vec<_> = topics.chain(views.map(|view| (view.name.clone(), view.id))).collect();
        if !deleted.is_empty() {
            broker.groups.topics_deleted(deleted).await;
        }
        before = image;
    }
}

fn log_changes(topics: &TopicsDelta) {
    for topic in &topics.created {
        tracing::info!(topic = %topic.name, partitions = topic.partition_count(), "topic created");
    }
    for topic in &topics.deleted {
        tracing::info!(topic = %topic.name, partitions = topic.partition_count(), "topic deleted");
    }
}

/// Reports replicas to the controller that can't be written any more or have lost records. Then other replicas lead,
/// and damaged ones are copied again. The check is repeated, because other replicas may get in sync after the disk has
/// failed, and topics may be created.
pub(super) async fn report_lost_replicas(broker: Arc<Broker>) {
    while broker.sleep(LOST_REPLICAS_INTERVAL).await {
        let topics = Arc::clone(&broker.topics);
        let look = move || {
            topics.log_dirs.iter().for_each(LogDir::check_space);
            topics.check_disk_space();
        };
        blocking(look).await;
        // The image includes each command that was confirmed.
        let lost = broker.topics.failed_replicas(&broker.metadata.image());
        for some in lost.chunks(LOST_REPLICAS_MAX) {
            if let Err(error) = broker.report_lost(some.to_vec()).await {
                tracing::warn!(%error, "can't report lost replicas to the controller");
                break;
            }
            broker.reconcile();
        }
    }
}

/// Closes the connections of clients when this broker has lost contact with the controller. Other brokers may lead its
/// partitions by then, and its clients would only notice when their requests time out, half a minute later. Once
/// disconnected, they look for the leaders at other brokers, and come back if there are none.
pub(super) async fn hang_up_when_cut_off(broker: Arc<Broker>) {
    let mut hung_up: Option<Instant> = None;
    while broker.sleep(CUT_OFF_INTERVAL).await {
        if !broker.metadata.is_cut_off() {
            hung_up = None;
        } else if hung_up.is_none_or(|at| at.elapsed() >= HANG_UP_INTERVAL) {
            tracing::warn!(
                "no controller answers: closing client connections, so that clients look for other brokers"
            );
            broker.hang_up.notify_waiters();
            hung_up = Some(Instant::now());
        }
    }
}

/// Advances the log starts as retention requires and reclaims the space, every `log.retention.check.interval.ms`, or
/// sooner while a disk is full. The space of deleted topics is reclaimed at once.
pub(super) async fn enforce_retention(broker: Arc<Broker>) {
    let interval = Duration::from_millis(broker.config.log_retention_check_interval_ms.unsigned_abs());
    let mut due = Instant::now() + interval;
    loop {
        let mut wait = due.saturating_duration_since(Instant::now()).min(FULL_DISK_INTERVAL);
        if broker.metadata.image().is_retention_paused() {
            wait = wait.max(PAUSED_INTERVAL);
        }
        let was_deleted = tokio::select! {
            biased;
            () = broker.records_deleted.notified() => true,
            is_running = broker.sleep(wait) => if is_running { false } else { return },
        };
        let is_due = (Instant::now() >= due && !broker.metadata.image().is_retention_paused())
            || broker.topics.log_dirs.iter().any(LogDir::is_full);
        if is_due {
            due = Instant::now() + interval;
            let checking = Arc::clone(&broker);
            blocking(move || retain(&checking)).await;
        }
        if is_due || was_deleted {
            reclaim(&broker).await;
        }
    }
}

/// Runs tiered storage until the broker stops.
pub(super) async fn tier(broker: Arc<Broker>) {
    broker
        .stopping
        .run_until_cancelled(broker.tiering.run(&*broker.hooks.topics, &broker.records_deleted))
        .await;
}

/// Reclaims space. If a segment must be sealed first, reclaims again after that.
async fn reclaim(broker: &Arc<Broker>) {
    for _ in 0..SEAL_CHECKS_MAX {
        let reclaiming = Arc::clone(broker);
        blocking(move || reclaim_all(&reclaiming)).await;
        let is_sealing = broker.topics.log_dirs.iter().any(LogDir::is_sealing);
        if !is_sealing || !broker.sleep(SEAL_INTERVAL).await {
            return;
        }
    }
}

fn retain(broker: &Broker) {
    let now_ms = broker.clock.wall_ms();
    let stop = || broker.stopping.is_cancelled();
    let retained_from_write = broker.hooks.topics.retained_from_write(&broker.metadata.image());
    for topic in broker.topics.all() {
        let mut removed = 0;
        let policy = RetentionPolicy {
            retention_ms: Some(topic.config.retention_ms).filter(|&ms| ms >= 0),
            retention_bytes: u64::try_from(topic.config.retention_bytes).ok(),
            timestamp_after_max_ms: topic.config.message_timestamp_after_max_ms,
            counts_from_write: retained_from_write.contains(topic.image().name.as_str()),
        };
        for partition in topic.partitions() {
            partition.expire_producers(i64::from(broker.config.producer_id_expiration_ms));
            let high_watermark = partition.bounds().high_watermark;
            if let Some(retention_ms) = policy.retention_ms.filter(|_| policy.counts_from_write) {
                partition.log.note_end(high_watermark, broker.clock.wall_ms(), retention_ms);
            }
            // Followers take the log start of their leader.
            if !topic.config.cleanup_policy.delete || !partition.is_leader() || partition.is_tiered() {
                continue;
            }
            let before = partition.log.log_start_offset();
            match partition.log.enforce_retention(&policy, now_ms, high_watermark, &stop) {
                Ok(start) => removed += start.map_or(0, |start| start.0 - before.0),
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    tracing::error!(partition = %partition.id, error, "can't enforce retention");
                }
            }
            partition.log_start_moved();
        }
        if removed > 0 {
            let (topic, config) = (&topic.image().name, &topic.config);
            let (retention_ms, retention_bytes) = (config.retention_ms, config.retention_bytes);
            tracing::info!(%topic, records = removed, retention_ms, retention_bytes, "retention deleted records");
        }
    }
}

fn reclaim_all(broker: &Broker) {
    for dir in &broker.topics.log_dirs {
        // A call rewrites at most one segment, so that a stop does not have to wait for all of them.
        loop {
            match dir.reclaim() {
                Ok(reclaimed) if reclaimed.rewritten_segments > 0 && !broker.stopping.is_cancelled() => {}
                Ok(_) => break,
                Err(error) => {
                    let error = &*error as &dyn std::error::Error;
                    tracing::error!(dir = %dir.path().display(), error, "can't reclaim space");
                    break;
                }
            }
        }
    }
}

/// Compacts the partitions that are due, every `log.cleaner.backoff.ms`.
pub(super) async fn compact(broker: Arc<Broker>) {
    let interval = Duration::from_millis(broker.config.log_cleaner_backoff_ms.unsigned_abs());
    let keys_bytes_max = usize::try_from(broker.config.log_cleaner_dedupe_buffer_size).unwrap_or(usize::MAX);
    let mut early_seal_at = Instant::now() + EARLY_SEAL_INTERVAL;
    let mut has_compacted = false;
    while broker.sleep(if has_compacted { Duration::ZERO } else { interval }).await {
        broker.stopping.run_until_cancelled(broker.metadata.until(|image| !image.is_backing_up())).await;
        let seals_early = Instant::now() >= early_seal_at
            && broker.topics.log_dirs.iter().all(|dir| dir.segment_count() < EARLY_SEAL_SEGMENTS_MAX);
        if seals_early {
            early_seal_at = Instant::now() + EARLY_SEAL_INTERVAL;
        }
        let compacting = Arc::clone(&broker);
        let compacted =
            tokio::task::spawn_blocking(move || compact_once(&compacting, keys_bytes_max, seals_early)).await;
        // Compaction reads bytes that clients chose. If it panics at one log, the other logs must still be compacted.
        has_compacted = compacted.unwrap_or_else(|error| {
            tracing::error!(%error, "compaction panicked: starting it again");
            false
        });
    }
}

/// Compacts a limited amount in each log dir. Returns true if a log was compacted, so that more may be due.
///
/// A busy log can always be due. So each round reads the topics and their settings again, and visits all log dirs.
fn compact_once(broker: &Broker, keys_bytes_max: usize, seals_early: bool) -> bool {
    let mut partitions = HashMap::new();
    for topic in broker.topics.all() {
        for partition in
            topic.partitions().filter(|it| topic.config.cleanup_policy.compact && !it.is_tiered())
        {
            let id = partition.log.topic_id_partition();
            let segment_bytes = match seals_early && topic.is_internal() {
                true => EARLY_SEAL_BYTES,
                false => u64::from(topic.config.segment_bytes.unsigned_abs()),
            };
            partitions.insert(id, (Arc::clone(&topic.config), Arc::clone(partition), segment_bytes));
        }
    }
    if partitions.is_empty() {
        return false;
    }
    // A cut comes after the start of its job, so it is at or behind a bound from before that.
    let jobs_version = || broker.metadata.image().newest_document(BackupDocument::KIND);
    let version = jobs_version();
    let is_free = !broker.metadata.image().is_backing_up();
    let may_compact = || is_free && (jobs_version() == version || !broker.metadata.image().is_backing_up());
    let lasting = broker.hooks.topics.lasting_tombstones(&broker.metadata.image());
    // The policy is queried just before a log is compacted, so that the upper bound is up to date.
    let policy = |log: &Log, unread: &BTreeMap<TopicId, Vec<i64>>| {
        let id = log.topic_id_partition();
        let (config, partition, segment_bytes) = partitions.get(&id)?;
        let from = |topics: &BTreeMap<TopicId, Vec<i64>>| {
            let offsets = topics.get(&id.topic_id)?;
            Some(Offset(offsets.get(id.partition.0.unsigned_abs() as usize).copied().unwrap_or(0)))
        };
        let extra_ms = from(&lasting).map_or(broker.config.log_cleaner_tombstone_hold_ms, |_| i64::MAX);
        let held_from = from(unread).into_iter().chain(from(&lasting)).min();
        let policy = CompactionPolicy {
            min_cleanable_dirty_ratio: config.min_cleanable_dirty_ratio,
            min_compaction_lag_ms: config.min_compaction_lag_ms,
            max_compaction_lag_ms: config.max_compaction_lag_ms,
            delete_retention_ms: config.delete_retention_ms,
            tombstone_hold: held_from.map(|from| TombstoneHold { from, extra_ms }),
            segment_bytes: *segment_bytes,
            segment_ms: config.segment_ms,
            retention_ms: Some(config.retention_ms).filter(|&ms| config.cleanup_policy.delete && ms >= 0),
            upper_bound: partition.bounds().last_stable,
        };
        // This check must come after the bound is read.
        may_compact().then_some(policy)
    };
    let stop = || broker.stopping.is_cancelled();
    let mut has_compacted = false;
    for dir in &broker.topics.log_dirs {
        let unread = broker.hooks.topics.unread_tombstones(&broker.metadata.image());
        match dir.compact(broker.clock.wall_ms(), keys_bytes_max, |log| policy(log, &unread), &stop) {
            Ok(Compacted { logs: 0, .. }) => {}
            Ok(Compacted { logs, bytes_before, bytes_after }) => {
                tracing::debug!(dir = %dir.path().display(), logs, bytes_before, bytes_after, "compacted");
                has_compacted = true;
            }
            Err(_) if stop() => return false,
            Err(error) => {
                let error = &*error as &dyn std::error::Error;
                tracing::error!(dir = %dir.path().display(), error, "can't compact the log dir");
            }
        }
    }
    has_compacted
}

/// Reads the record batches on disk to check them, slowly, every `log.scrub.interval.ms`.
pub(super) async fn scrub(broker: Arc<Broker>) {
    let Ok(interval) = u64::try_from(broker.config.log_scrub_interval_ms) else { return };
    let step_bytes = broker.config.log_scrub_bytes_per_second.unsigned_abs();
    loop {
        for dir in 0..broker.topics.log_dirs.len() {
            let mut pass = Scrub::default();
            loop {
                if !broker.sleep(SCRUB_STEP).await {
                    return;
                }
                let scrubbing = Arc::clone(&broker);
                let (after, scrubbed) = blocking(move || {
                    let scrubbed = scrubbing.topics.log_dirs[dir].scrub(&mut pass, step_bytes);
                    (pass, scrubbed)
                })
                .await;
                pass = after;
                if scrubbed.is_done {
                    break;
                }
            }
        }
        if !broker.sleep(Duration::from_millis(interval)).await {
            return;
        }
    }
}
