//! Tiered storage: keeps the older records of topics with `remote.storage.enable` in a bucket.
//!
//! ```text
//! leader:      log -> upload -> bucket, then the catalog -> retention deletes the local copy, and later the chunk
//! any replica: fetch -> catalog -> cache <- bucket
//! controller:  sweep deletes the objects that neither the catalog nor a backup needs
//! ```
//!
//! **Invariant**: only records below the last stable offset are uploaded, so a chunk never changes its meaning.
//! **Invariant**: no error of the bucket is reported as an offset out of range, after which a consumer would skip.
//!
//! **Invariant**: the local retention deletes a record only after the catalog (`metadata/catalog.rs`) has it.

mod cache;
mod due;
mod read;
mod repair;
mod retention;
mod search;
mod sweep;
mod upload;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use self::cache::Cache;
use self::due::Waiting;
pub(crate) use self::repair::DamagedChunk;
pub(crate) use self::sweep::Pins;
use crate::bucket::{BucketError, SharedBucket};
use crate::chunk::{Folder, ObjectError, ObjectWriter, PartId};
use crate::clock::SharedClock;
use crate::config::BrokerConfig;
use crate::hooks::TopicRules;
use crate::ids::Offset;
use crate::log::error::with_causes;
use crate::log::read::ReadError;
use crate::metadata::{Command, Metadata, ProposeError, TierChange};
use crate::metrics::BucketMetrics;
use crate::own_problems::{OwnProblems, Problem};
use crate::partition::{LocalTopics, Partition};

/// A partition that fills a chunk does not wait for the next check, but for this long at most.
const TICK: Duration = Duration::from_secs(1);
/// The most commands in one request to the controller.
const COMMANDS_MAX: usize = 1000;
const UPLOADS_FAIL: &str = "uploads to tiered storage fail";

#[derive(Debug, thiserror::Error)]
pub(crate) enum TierError {
    #[error(transparent)]
    Object(#[from] ObjectError),
    #[error(transparent)]
    Log(#[from] ReadError),
    #[error("partition {0}")]
    Unreadable(String, #[source] ReadError),
    #[error(transparent)]
    Catalog(#[from] ProposeError),
    #[error("remote.log.storage.url is not set")]
    NoBucket,
    #[error("this broker's catalog does not have offset {0} yet")]
    NotInCatalog(Offset),
}

impl From<BucketError> for TierError {
    fn from(error: BucketError) -> Self {
        Self::Object(error.into())
    }
}

pub(crate) struct Tiering {
    pub(crate) bucket: Option<SharedBucket>,
    config: Arc<BrokerConfig>,
    clock: SharedClock,
    metadata: Metadata,
    topics: Arc<LocalTopics>,
    metrics: BucketMetrics,
    problems: OwnProblems,
    cache: Arc<Cache>,
    /// The damage that readers have found since the last tick.
    unreported: Mutex<BTreeMap<PartId, DamagedChunk>>,
    /// Names this process in its objects.
    writer: OnceLock<u32>,
}

impl Tiering {
    pub(crate) fn new(
        bucket: Option<SharedBucket>,
        config: &Arc<BrokerConfig>,
        clock: &SharedClock,
        metadata: &Metadata,
        topics: &Arc<LocalTopics>,
        metrics: &BucketMetrics,
        problems: &OwnProblems,
    ) -> Self {
        Self {
            bucket,
            config: Arc::clone(config),
            clock: Arc::clone(clock),
            metadata: metadata.clone(),
            topics: Arc::clone(topics),
            metrics: metrics.clone(),
            problems: problems.clone(),
            writer: OnceLock::new(),
            unreported: Mutex::default(),
            cache: Arc::new(Cache::new(config.remote_log_cache_bytes.unsigned_abs(), metrics.clone())),
        }
    }

    pub(crate) fn folder(&self, name: &str) -> Result<Folder, TierError> {
        let bucket = self.bucket.as_ref().ok_or(TierError::NoBucket)?;
        Ok(Folder::new(bucket, self.metadata.image().cluster_id(), name))
    }

    pub(crate) async fn object_writer(
        &self,
        round: u64,
        bytes_per_second: i64,
    ) -> Result<ObjectWriter, TierError> {
        let folder = self.folder(Folder::TIERED)?;
        let writer = *self.writer.get_or_init(|| self.clock.random_uuid().as_u128() as u32);
        if !self.metadata.image().catalog.rounds.writers.contains(&writer) {
            self.metadata.propose(Command::Tier(TierChange::Register(writer))).await?;
        }
        Ok(ObjectWriter::new(folder, &self.clock, bytes_per_second).tiered(writer, round))
    }

    /// Uploads and deletes records. Notifies `freed` when disk space can be reclaimed. Never returns.
    pub(crate) async fn run(&self, rules: &dyn TopicRules, freed: &Notify) {
        tokio::join!(self.keep_uploading(freed), self.keep_sweeping(), self.keep_expiring(rules));
    }

    async fn keep_uploading(&self, freed: &Notify) {
        let mut waiting = Waiting::new(self.interval(), Instant::now());
        let mut is_shared = false;
        loop {
            sleep(self.tick()).await;
            let uploaded = async {
                is_shared = is_shared || self.sees_others_objects().await?;
                self.upload_due(&mut waiting, freed).await
            };
            let failure = uploaded.await.err();
            let remedy = "records stay on the disks until uploads work again: check the bucket, and that all brokers \
                          have the same one in remote.log.storage.url";
            self.report(UPLOADS_FAIL, failure.as_ref(), remedy);
            if failure.is_some() {
                sleep(self.interval().min(5 * TICK)).await;
            }
        }
    }

    async fn keep_expiring(&self, rules: &dyn TopicRules) {
        let mut latest = retention::LatestTimestamps::new();
        let mut checked = Instant::now();
        loop {
            sleep(self.tick()).await;
            self.metrics.stored_bytes.set(self.metadata.image().catalog.bytes as i64);
            self.problems.set("reads of tiered storage", self.cache.tidy());
            self.show_damage().await;
            if checked.elapsed() >= self.interval() && !self.metadata.image().is_retention_paused() {
                checked = Instant::now();
                if let Err(error) = self.expire(rules, &mut latest).await {
                    tracing::warn!(%error, "can't enforce the retention of tiered records yet");
                }
            }
        }
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.config.remote_log_manager_task_interval_ms.unsigned_abs())
    }

    fn tick(&self) -> Duration {
        if self.bucket.is_some() { self.interval().min(TICK) } else { self.interval() }
    }

    /// Returns the tiered partitions that this broker leads.
    fn led(&self) -> Vec<Arc<Partition>> {
        let image = self.metadata.image();
        let mut led = Vec::new();
        for topic in self.topics.all() {
            let is_tiered = |partition: &&Arc<Partition>| {
                topic.config.remote_storage_enable
                    || image.catalog.tier(&partition.log.topic_id_partition()).is_some()
            };
            led.extend(
                topic.partitions().filter(is_tiered).filter(|partition| partition.is_leader()).cloned(),
            );
        }
        led
    }

    /// Sets or clears a problem of this broker.
    fn report(&self, subject: &str, failure: Option<&TierError>, remedy: &str) {
        let problem = failure.map(|error| {
            let error = with_causes(error);
            tracing::warn!(%error, "{subject}");
            self.metrics.errors.inc();
            Problem { what: format!("{subject}: {error}"), remedy: remedy.to_owned() }
        });
        self.problems.set(subject, problem);
    }
}
