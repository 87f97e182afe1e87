//! The job that creates a backup.

use std::collections::BTreeSet;
use std::sync::Arc;

use millstream_api::backups::{Backup, BackupState};
use sha2::{Digest as _, Sha256};

use super::archive::{MANIFEST, STARTED, name_of};
use super::id::{new_id, round_to_write};
use super::job::Job;
use super::manifest::{FORMAT, Header, Manifest, SavedCluster, SavedFile, SavedTopic};
use super::step::retried;
use super::{BackupError, refused};
use crate::chunk::{Folder, ObjectId, bytes_of};
use crate::codec;
use crate::config::{TopicConfigs, TopicDefaults, default_config, describe_topic};
use crate::hooks::SavedDocument;
use crate::metadata::{BackupDocument, MetadataImage, TopicImage};
use crate::tiering::Pins;
use crate::transaction::TRANSACTIONS_TOPIC;

/// The kinds of documents that describe the brokers of one cluster. A new cluster has its own.
const OWN_KINDS: [&str; 5] = ["level", "listeners", "invitation", "authority", BackupDocument::KIND];
/// A restore keeps the values of these keys, even if the new cluster has other defaults.
const KEPT_KEYS: [&str; 7] = [
    "cleanup.policy",
    "retention.ms",
    "retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.type",
];
/// Each further cut copies only what is new.
const CUTS_MAX: usize = 100;

/// Returns the values in force for [`KEPT_KEYS`].
pub(super) fn effective(configs: &TopicConfigs, defaults: TopicDefaults<'_>) -> TopicConfigs {
    let kept =
        describe_topic(configs, defaults).into_iter().filter(|config| KEPT_KEYS.contains(&config.name));
    kept.filter_map(|config| Some((config.name.to_owned(), config.value?))).collect()
}

impl Job {
    pub(super) async fn create(&self) -> Result<Backup, BackupError> {
        if self.broker.metadata.image().is_partly_restored() {
            return Err(refused("the restore of this cluster is incomplete: see `millstream status`"));
        }
        let header = self.new_header();
        let cluster_id = &header.backup.cluster_id;
        self.archive.mark_started(&header).await?;
        let written = self.write(header.clone()).await;
        // The cluster runs one job at a time, so any incomplete backup was interrupted.
        let tidied = async {
            let headers = self.archive.headers(cluster_id).await?;
            self.confirm().await?;
            self.report_backups(&headers).await?;
            for old in headers {
                if old.backup.state == BackupState::Incomplete
                    || written.as_ref().is_ok_and(|new| self.has_expired(&old.backup, new))
                {
                    self.archive.remove(&old).await?;
                    self.forget(&old.backup).await?;
                }
            }
            self.archive.sweep(cluster_id).await
        };
        match tidied.await {
            Ok(note) => self.notes.lock().extend(note),
            Err(error) => self.notes.lock().push(format!("the next backup deletes unused objects: {error}")),
        }
        written
    }

    fn new_header(&self) -> Header {
        let image = self.broker.metadata.image();
        let time_ms = self.broker.clock.wall_ms();
        let backup = Backup {
            id: new_id(time_ms, self.broker.clock.random_uuid().as_u128()),
            cluster_id: image.cluster_id().to_string(),
            time_ms,
            scheduled: self.is_scheduled,
            ..Backup::default()
        };
        let tier_url = self.broker.tiering.bucket.as_ref().map(|bucket| bucket.url().to_owned());
        Header {
            format: FORMAT,
            level: image.level(),
            backup,
            url: self.archive.bucket.url().to_owned(),
            tier_url: tier_url.filter(|url| url != self.archive.bucket.url()),
        }
    }

    fn has_expired(&self, old: &Backup, new: &Backup) -> bool {
        // An older backup may have the only intact copy of what a damaged one lacks.
        new.damage.is_none()
            && old.scheduled
            && new.scheduled
            && (0..new.time_ms - old.time_ms).contains(&self.broker.config.backup_retention_ms)
    }

    async fn write(&self, header: Header) -> Result<Backup, BackupError> {
        let mark = name_of(&header.backup, STARTED);
        let data = self.archive.folder(&header.backup.cluster_id, Folder::BACKUP_DATA);
        let (base, findings) = self.verified_base(&header).await?;
        let (verified_bytes, _) = self.progress.get();
        let Manifest { cluster: SavedCluster { mut files, .. }, mut partitions, .. } = base;
        let mut cuts = 0;
        let cut = loop {
            let cut = retried(|| self.cut()).await?;
            cuts += 1;
            let copied = async {
                let round = round_to_write(&cut.image, &header.backup.id);
                files = self.save_files(&cut.image, &data, round, &files).await?;
                self.copy(&cut, &mark, &mut partitions).await
            };
            match copied.await {
                Err(BackupError::Outdated(why)) if cuts < CUTS_MAX => {
                    tracing::info!(why, "restarting the backup from newer offsets")
                }
                copied => break copied.map(|()| cut)?,
            }
        };
        let mut manifest = Manifest { header, partitions, ..self.metadata_of(&cut.image, files) };
        let tiered_bytes = manifest.partitions.values().map(|saved| bytes_of(&saved.tiered)).sum();
        let own = manifest.partitions.values().map(|saved| bytes_of(&saved.chunks));
        manifest.header.backup = Backup {
            state: BackupState::Complete,
            time_ms: cut.time_ms,
            topics: manifest.topics.len() as u64,
            partitions: manifest.partitions.len() as u64,
            bytes: own.chain(manifest.cluster.files.iter().map(|file| file.bytes)).sum::<u64>()
                + tiered_bytes,
            tiered_bytes,
            new_bytes: self.progress.get().0 - verified_bytes,
            ..manifest.header.backup
        };
        // Tiered records that no disk has can't be copied again. All other data still needs its backup.
        let damage = findings.describe(&manifest);
        if damage.is_some() {
            let parts =
                manifest.parts().map(|part| part.id()).filter(|id| findings.is_damaged(*id)).collect();
            self.archive.mark(&manifest.header.backup, Some(&parts)).await;
        }
        Ok(Backup { damage, ..self.complete(manifest, mark).await? })
    }

    async fn save_files(
        &self,
        image: &Arc<MetadataImage>,
        data: &Folder,
        round: u64,
        earlier: &[SavedFile],
    ) -> Result<Vec<SavedFile>, BackupError> {
        let node = &self.broker.hooks.backups;
        let mut files = Vec::new();
        for name in retried(|| async { node.files(image).map_err(BackupError::Unavailable) }).await? {
            // A deploy may have replaced the plugin since the cut.
            let unreadable = |why| BackupError::Outdated(format!("can't read the plugin file {name}: {why}"));
            let bytes = node.saved_file(&name).await.map_err(unreadable)?;
            let sha256: [u8; 32] = Sha256::digest(&bytes).into();
            let known = earlier.iter().find(|file| file.sha256 == sha256).map(|file| file.object);
            let object = known.unwrap_or_else(|| ObjectId { round, ..ObjectId::new(&self.broker.clock) });
            files.push(SavedFile { name, object, bytes: bytes.len() as u64, sha256 });
            if known.is_none() {
                self.progress.add(bytes.len() as u64);
                data.put(&object.to_string(), vec![bytes.into()]).await?;
            }
        }
        Ok(files)
    }

    fn metadata_of(&self, image: &MetadataImage, files: Vec<SavedFile>) -> Manifest {
        let mut defaults = image.broker_configs(None).cloned().unwrap_or_default();
        defaults.retain(|key, _| default_config(key).is_some());
        let views = image.views().map(|view| (**view).clone()).collect();
        let documents = image.all_documents().filter(|(kind, ..)| !OWN_KINDS.contains(kind));
        let documents = documents.map(|(kind, name, found)| SavedDocument {
            kind: kind.to_owned(),
            name: name.to_owned(),
            version: found.version,
            bytes: found.bytes.to_vec(),
        });
        let saved = |topic: &Arc<TopicImage>| SavedTopic {
            name: topic.name.clone(),
            id: topic.id,
            partitions: topic.partition_count(),
            replication_factor: image.factor_of(topic) as i16,
            leader_epoch: topic
                .partitions
                .iter()
                .map(|it| it.leader_epoch)
                .max()
                .expect("a topic has a partition"),
            configs: (*topic.configs).clone(),
            effective: effective(&topic.configs, self.broker.defaults_of(image, topic.name.as_str())),
        };
        let mut topics: Vec<_> =
            image.topics().filter(|topic| topic.name.as_str() != TRANSACTIONS_TOPIC).map(saved).collect();
        topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        let cluster = SavedCluster {
            next_producer_id: image.next_producer_id(),
            document_version: image.last_document_version(),
            defaults,
            views,
            files,
        };
        Manifest { cluster, documents: documents.collect(), topics, ..Manifest::default() }
    }

    /// Writes the pins, and then the manifest.
    async fn complete(&self, manifest: Manifest, mark: String) -> Result<Backup, BackupError> {
        let header = manifest.header.clone();
        let backup = &header.backup;
        let tiered: BTreeSet<_> =
            manifest.partitions.values().flat_map(|saved| &saved.tiered).map(|it| it.object).collect();
        if !tiered.is_empty() {
            let pins = codec::encode(&Pins(tiered.into_iter().collect()))?;
            self.broker.tiering.folder(Folder::PINS)?.put(&backup.id, vec![pins.into()]).await?;
        }
        // Until now, nothing was compacted, and no tiered object was deleted.
        self.confirm().await?;
        let folder = self.archive.folder(&backup.cluster_id, Folder::BACKUPS);
        folder.put(&name_of(backup, MANIFEST), vec![manifest.encode()?]).await?;
        // Without the mark, a deletion may have taken the objects.
        if let Err(error) = folder.get(&mark, 0..1).await {
            self.archive.remove(&header).await?;
            return Err(error.into());
        }
        if let Some(url) = header.tier_url.filter(|_| backup.tiered_bytes > 0) {
            self.notes.lock().push(format!(
                "tiered records were not copied: a restore also needs {url}/{}/tiered, or a copy of it",
                backup.cluster_id
            ));
        }
        // A mark beside a manifest does no harm.
        let _ = folder.delete(vec![mark]).await;
        Ok(header.backup)
    }
}
