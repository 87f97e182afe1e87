//! The log dirs of a broker that starts. They are opened and compared with the metadata. Those whose replicas were
//! replaced start empty.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use prometheus_client::registry::Registry;
use uuid::Uuid;

use super::StartError;
use super::damage::{named, salvage_command};
use super::joining::until_confirmed;
use super::log_dir_list::{LOST, LogDirList};
use crate::blocking::blocking;
use crate::broker::Broker;
use crate::clock::SharedClock;
use crate::config::BrokerConfig;
use crate::ids::TopicIdPartition;
use crate::log::config::LogDirConfig;
use crate::log::dir::{LogDir, LogDirContext};
use crate::log::disk::FileDisk;
use crate::log::error::{OpenError, StorageError};
use crate::log::{DAMAGED_DIR_PREFIX, IDENTITY_FILE, LogDirOwner};
use crate::metadata::{BrokerEpoch, Command, Metadata, PARTITIONS_PER_COMMAND_MAX, ProposeError};
use crate::metrics::LogDirMetrics;

/// Log dirs that have not been compared with the metadata yet.
pub(super) struct LogDirs {
    data_dir: PathBuf,
    config: LogDirConfig,
    context: LogDirContext,
    opened: Vec<LogDir>,
    /// The ids of the open log dirs, once these are claimed.
    ids: Vec<Uuid>,
    /// The log dirs that can't be opened because they are damaged.
    damaged: Vec<(PathBuf, OpenError)>,
}

impl LogDirs {
    /// Opens the log dirs concurrently, because each may have a segment to recover.
    pub(super) async fn open(
        config: &BrokerConfig,
        clock: &SharedClock,
        registry: &mut Registry,
    ) -> Result<Self, StartError> {
        let paths = config.log_dir_paths();
        let share = |bytes: i64| usize::try_from(bytes).unwrap_or(0) / paths.len();
        let dir_config = LogDirConfig {
            segment_bytes: config.log_dir_segment_bytes as u64,
            tail_cache_bytes: share(config.tail_cache_bytes),
            block_cache_bytes: share(config.block_cache_bytes),
            producer_id_expiration_ms: i64::from(config.producer_id_expiration_ms),
            ..LogDirConfig::default()
        };
        let metrics = Arc::new(LogDirMetrics::new(registry));
        let context = LogDirContext { clock: Arc::clone(clock), disk: Arc::new(FileDisk), metrics };
        let opening: Vec<_> = paths
            .into_iter()
            .map(|path| {
                let (dir_config, context) = (dir_config.clone(), context.clone());
                tokio::task::spawn_blocking(move || {
                    let opened = LogDir::open(&path, dir_config, context);
                    (path, opened)
                })
            })
            .collect();
        let mut dirs = Self {
            data_dir: config.data_dir.clone(),
            config: dir_config,
            context,
            opened: Vec::new(),
            ids: Vec::new(),
            damaged: Vec::new(),
        };
        for opening in opening {
            match millstream_base::blocking::joined(opening.await) {
                (_, Ok(dir)) => dirs.opened.push(dir),
                (path, Err(error)) if error.is_damage() => dirs.damaged.push((path, error)),
                (_, Err(error)) => return Err(error.into()),
            }
        }
        Ok(dirs)
    }

    /// Checks that the log dirs belong to this broker and its cluster, before anything is deleted. Skips damaged ones.
    pub(super) fn claim(&mut self, metadata: &Metadata) -> Result<(), OpenError> {
        let ids = self.opened.iter().map(|dir| claim(dir, metadata, &self.context));
        self.ids = ids.collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Returns the log dirs to start with. Before that, reports the replicas that the disks have lost to the
    /// controller.
    ///
    /// This must happen before the broker registers. From then on it keeps its place in the ISRs, and other brokers
    /// rely on its records. If this broker alone was in sync, no other broker can replace the lost records, and it does
    /// not start. The image must be up to date.
    ///
    /// A missing log may never have existed: its topic was created while this broker was stopped, or just before it
    /// stopped. The broker has acknowledged nothing in it, so the report does no harm.
    pub(super) async fn report_losses(mut self, metadata: &Metadata) -> Result<Vec<LogDir>, StartError> {
        let data_dir = self.data_dir.clone();
        let unusable = |source| OpenError::NotWritable { path: data_dir.clone(), source };
        let list = LogDirList::read(&data_dir).map_err(unusable)?;
        self.discard_outdated(&list, metadata).await?;
        let registered = metadata.image().broker(metadata.node_id()).map(|broker| broker.epoch);
        let absent = list.absent(&self.ids);
        // A log dir that was emptied has a new id, unless a salvage has done that. Any other just has not got a log yet.
        let is_new = |(dir, id): (&LogDir, &Uuid)| {
            dir.log_count() == 0 && (!list.names(*id) || was_damaged(dir.path()))
        };
        let may_have_lost =
            !self.damaged.is_empty() || !absent.is_empty() || self.opened.iter().zip(&self.ids).any(is_new);
        let mut missing = self.missing(metadata);
        if !may_have_lost {
            // Without a loss, only replicas in an ISR are reported. For the others, the leader would start again with
            // its followers for nothing.
            missing.all.retain(|id| is_in_sync_with_others(metadata, id));
        }
        for (path, error) in std::mem::take(&mut self.damaged) {
            // New metadata has no replicas, so it can't show which ones are missing.
            if registered.is_none() {
                return Err(error.into());
            }
            if !missing.alone.is_empty() {
                let (dir, partitions) = (path.display().to_string(), named(&missing.alone, metadata));
                let command = salvage_command(&data_dir, &path);
                return Err(StartError::DamagedLogDir { dir, partitions, command, source: Box::new(error) });
            }
            tracing::error!(
                dir = %path.display(), error = &error as &dyn std::error::Error,
                "the log dir is damaged: copying its replicas again from other brokers"
            );
            self.start_empty(path, metadata).await?;
        }
        if let Some(epoch) = registered {
            if may_have_lost && !missing.behind.is_empty() {
                return Err(StartError::LostLogs { partitions: named(&missing.behind, metadata) });
            }
            let away = absent.iter().find(|path| **path != LOST);
            if let Some(away) = away.filter(|_| !missing.alone.is_empty()) {
                let (dir, list) = ((*away).to_owned(), list.path.display().to_string());
                let partitions = named(&missing.alone, metadata);
                return Err(StartError::AbsentLogDir { dir, partitions, list });
            }
            until_confirmed(|| report_lost(metadata, epoch, &missing.all)).await.map_err(StartError::Join)?;
        }
        let present = self.ids.iter().copied().zip(self.opened.iter().map(LogDir::path));
        list.write(present).map_err(unusable)?;
        Ok(self.opened)
    }

    /// Empties the log dirs that were missing when the broker last started. Their records are outdated: the other
    /// brokers continued without them, and this broker has copied the replicas from them.
    async fn discard_outdated(&mut self, list: &LogDirList, metadata: &Metadata) -> Result<(), StartError> {
        let is_replaced = |dir: &LogDir, id: &Uuid| !list.had(*id) && dir.log_count() > 0;
        while let Some(at) = self.opened.iter().zip(&self.ids).position(|(dir, id)| is_replaced(dir, id)) {
            let dir = self.opened.remove(at);
            self.ids.remove(at);
            let path = dir.path().to_owned();
            tracing::warn!(
                dir = %path.display(),
                "the log dir was missing at the last start: copying its replicas again from other brokers"
            );
            blocking(move || dir.close()).await.map_err(|source| {
                let source = StorageError::inconsistent(&path, source.to_string());
                OpenError::Storage { path: path.clone(), source }
            })?;
            self.start_empty(path, metadata).await?;
        }
        Ok(())
    }

    /// Moves the files of a log dir aside, and opens it empty.
    async fn start_empty(&mut self, path: PathBuf, metadata: &Metadata) -> Result<(), OpenError> {
        let aside = path.join(format!("{DAMAGED_DIR_PREFIX}{}", self.context.clock.wall_ms()));
        let (from, to) = (path.clone(), aside.clone());
        blocking(move || put_aside(&from, &to))
            .await
            .map_err(|source| OpenError::NotWritable { path: path.clone(), source })?;
        tracing::info!(
            dir = %path.display(), kept_as = %aside.display(),
            "the log dir starts empty: its old files were moved aside"
        );
        let (config, context) = (self.config.clone(), self.context.clone());
        let dir = blocking(move || LogDir::open(&path, config, context)).await?;
        self.ids.push(claim(&dir, metadata, &self.context)?);
        self.opened.push(dir);
        Ok(())
    }

    /// Returns the replicas that this broker should have, and has no log of.
    fn missing(&self, metadata: &Metadata) -> Missing {
        let (image, me) = (metadata.image(), metadata.node_id());
        let mut missing = Missing::default();
        for topic in image.topics() {
            for (partition, state) in topic.partitions().filter(|(_, state)| state.replicas.contains(&me)) {
                let id = TopicIdPartition { topic_id: topic.id, partition };
                if self.opened.iter().any(|dir| dir.log(&id).is_some()) {
                    continue;
                }
                missing.all.push(id);
                if state.isr[..] == [me] {
                    missing.alone.push(id);
                    missing.behind.extend((state.replicas.len() > 1).then_some(id));
                }
            }
        }
        missing
    }
}

/// True if damaged files were moved aside in this log dir, or if it can't be listed.
fn was_damaged(dir: &Path) -> bool {
    let is_aside =
        |entry: fs::DirEntry| entry.file_name().as_encoded_bytes().starts_with(DAMAGED_DIR_PREFIX.as_bytes());
    fs::read_dir(dir).map_or(true, |mut entries| entries.any(|entry| entry.map_or(true, is_aside)))
}

/// True if this broker is in the ISR, and others are too.
fn is_in_sync_with_others(metadata: &Metadata, id: &TopicIdPartition) -> bool {
    let image = metadata.image();
    let partition = image.topic_by_id(id.topic_id).and_then(|topic| topic.partition(id.partition));
    partition.is_some_and(|partition| partition.isr.len() > 1 && partition.isr.contains(&metadata.node_id()))
}

#[derive(Default)]
struct Missing {
    all: Vec<TopicIdPartition>,
    /// Only this broker was in sync.
    alone: Vec<TopicIdPartition>,
    /// Only this broker was in sync, and there are other replicas, which lag.
    behind: Vec<TopicIdPartition>,
}

fn claim(dir: &LogDir, metadata: &Metadata, context: &LogDirContext) -> Result<Uuid, OpenError> {
    let image = metadata.image();
    let owner = LogDirOwner { cluster_id: image.cluster_id().to_string(), node_id: metadata.node_id().0 };
    dir.claim(&owner, |topic| image.topic_by_id(topic).is_some(), context.clock.random_uuid())
}

/// Moves the files of a log dir into a directory within it. This is durable when it returns, so that old files can't
/// come back beside new ones.
fn put_aside(dir: &Path, aside: &Path) -> io::Result<()> {
    fs::create_dir(aside)?;
    // The identity is moved first. After a crash in between, the remaining files have no identity, and are moved aside
    // too.
    match fs::rename(dir.join(IDENTITY_FILE), aside.join(IDENTITY_FILE)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => File::open(dir)?.sync_all()?,
    }
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // Skips the lock, and the files that were moved aside before.
        if entry.file_type()?.is_file() && !entry.file_name().as_encoded_bytes().starts_with(b".") {
            fs::rename(entry.path(), aside.join(entry.file_name()))?;
        }
    }
    File::open(aside)?.sync_all()?;
    File::open(dir)?.sync_all()
}

/// Reports to the controller that this broker has lost its replicas of these partitions.
async fn report_lost(
    metadata: &Metadata,
    broker_epoch: BrokerEpoch,
    partitions: &[TopicIdPartition],
) -> Result<(), ProposeError> {
    for partitions in partitions.chunks(PARTITIONS_PER_COMMAND_MAX) {
        let partitions = partitions.iter().map(|id| (id.topic_id, id.partition)).collect();
        let broker_id = metadata.node_id();
        metadata.propose(Command::FailReplicas { broker_id, broker_epoch, partitions }).await?;
    }
    Ok(())
}

impl Broker {
    pub(super) async fn report_lost(&self, partitions: Vec<TopicIdPartition>) -> Result<(), ProposeError> {
        let epoch = self.metadata.broker_epoch().ok_or(ProposeError::NotRegistered)?;
        report_lost(&self.metadata, epoch, &partitions).await
    }
}
