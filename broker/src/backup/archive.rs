//! The backups in one bucket: lists, verifies and deletes them. Needs no cluster.
//!
//! Backups share objects. A new backup writes its `.started` mark before it reads an older manifest, and a deletion
//! looks for such marks after it has deleted its manifest. So no object is deleted that a running backup relies on.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use millstream_api::backups::{Backup, BackupState};
use sha2::{Digest as _, Sha256};

use super::id::round_of;
use super::manifest::{HEADER_BYTES_MAX, Header, MANIFEST_BYTES_MAX, Manifest, ManifestError, SavedFile};
use super::{BackupError, Progress, refused};
use crate::bucket::{BucketError, Buckets, SharedBucket};
use crate::chunk::{Folder, ObjectError, ObjectId};

pub(super) const MANIFEST: &str = "manifest";
/// Marks a backup that is being written or deleted, or was interrupted in that.
pub(super) const STARTED: &str = "started";
/// Marks a backup in which damage was found.
pub(super) const DAMAGED: &str = "damaged";
/// The length of a cluster's id.
const CLUSTER_ID_CHARS: usize = 22;
const HEADERS_AT_ONCE: usize = 12;

pub struct Archive {
    buckets: Arc<dyn Buckets>,
    pub(super) bucket: SharedBucket,
}

/// The name of a backup's object with this extension.
pub(super) fn name_of(backup: &Backup, extension: &str) -> String {
    format!("{}.{extension}", backup.id)
}

impl Archive {
    pub fn open(buckets: Arc<dyn Buckets>, url: &str) -> Result<Self, BackupError> {
        Ok(Self { bucket: buckets.open(url).map_err(refused)?, buckets })
    }

    /// Returns the backups of all clusters, the oldest first.
    pub fn list(&self) -> BoxFuture<'_, Result<Vec<Backup>, BackupError>> {
        Box::pin(async {
            Ok(self.all_headers(None).await?.into_iter().map(|header| header.backup).collect())
        })
    }

    /// Reads all bytes of a backup, by default of the newest, and compares them with their checksums.
    pub fn verify<'a>(
        &'a self,
        id: Option<&'a str>,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Backup, BackupError>> {
        Box::pin(async move {
            let (manifest, findings) = self.check(&self.find(id, None).await?.backup, progress).await?;
            findings.require_intact(&manifest)
        })
    }

    /// Deletes a backup, and the objects that no other one needs. Also returns notes for the operator.
    pub fn delete<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(Backup, Vec<String>), BackupError>> {
        Box::pin(async move {
            let header = self.find(Some(id), None).await?;
            // The header tells where the pins are, and whether they belong to an original of this backup.
            if header.backup.state == BackupState::Unreadable && header.backup.damage.is_none() {
                return Err(BackupError::Failed(format!(
                    "the request for the manifest of backup {id} has failed: try again"
                )));
            }
            self.remove(&header).await?;
            let mut notes = Vec::from_iter(self.sweep(&header.backup.cluster_id).await?);
            if header.backup.tiered_bytes > 0 && !self.owns_pins(&header) {
                let pins = self.tier_folder(&header, Folder::PINS)?.url(id);
                notes.push(format!(
                    "tiered objects stay for the original in {}: if that is gone, delete {pins}",
                    header.url
                ));
            }
            Ok((header.backup, notes))
        })
    }

    pub(super) fn folder(&self, cluster_id: &str, name: &str) -> Folder {
        Folder::new(&self.bucket, cluster_id, name)
    }

    pub(super) fn tier_folder(&self, header: &Header, name: &str) -> Result<Folder, BackupError> {
        let other = header.tier_url.as_ref().map(|url| self.buckets.open(url)).transpose()?;
        Ok(Folder::new(other.as_ref().unwrap_or(&self.bucket), &header.backup.cluster_id, name))
    }

    /// Finds the tiered objects of a backup. After a disaster, a copy may lie beside the backup, or in `own`.
    pub(super) async fn find_tiered(
        &self,
        manifest: &Manifest,
        own: Option<&SharedBucket>,
    ) -> Result<Folder, BackupError> {
        let chunks = manifest.partitions.values().flat_map(|saved| &saved.tiered);
        let needed: HashSet<_> = chunks.map(|chunk| chunk.object.to_string()).collect();
        let folder_in = |bucket| Folder::new(bucket, &manifest.header.backup.cluster_id, Folder::TIERED);
        if needed.is_empty() {
            return Ok(folder_in(&self.bucket));
        }
        let original = self.tier_folder(&manifest.header, Folder::TIERED);
        let folders = [Some(folder_in(&self.bucket)), own.map(folder_in), original.clone().ok()];
        // A copy that lacks an object is still better than an original that is gone.
        let mut best = original;
        let mut best_count = 0;
        let mut failure = None;
        for folder in folders.into_iter().flatten() {
            let listed = match folder.list().await {
                Ok(listed) => listed,
                Err(error) => {
                    failure = Some(error);
                    continue;
                }
            };
            let count = listed.iter().filter(|object| needed.contains(&object.name)).count();
            if count == needed.len() {
                return Ok(folder);
            }
            if count > best_count {
                best = Ok(folder);
                best_count = count;
            }
        }
        // The folder that can't be listed may have the objects that the others lack.
        failure.map_or(best, |error| Err(error.into()))
    }

    /// With an id, reads no manifest of another backup.
    async fn all_headers(&self, id: Option<&str>) -> Result<Vec<Header>, BackupError> {
        let mut listed = Vec::new();
        for cluster_id in self.bucket.folders().await? {
            if cluster_id.len() == CLUSTER_ID_CHARS {
                listed.extend(self.names(&cluster_id).await?);
            }
        }
        listed.retain(|backup| id.is_none_or(|id| id == backup.id));
        let mut headers = self.headers_of(listed).await;
        headers.sort_by(|one, other| {
            (one.backup.time_ms, &one.backup.id).cmp(&(other.backup.time_ms, &other.backup.id))
        });
        Ok(headers)
    }

    /// Returns the backups of a cluster with only their ids, states and marks. They are not checked.
    pub(super) async fn names(&self, cluster_id: &str) -> Result<Vec<Backup>, BackupError> {
        let mut states = BTreeMap::new();
        let mut damaged = HashSet::new();
        for object in self.folder(cluster_id, Folder::BACKUPS).list().await? {
            match object.name.split_once('.') {
                Some((id, MANIFEST)) => *states.entry(id.to_owned()).or_default() = BackupState::Complete,
                Some((id, STARTED)) => _ = states.entry(id.to_owned()).or_insert(BackupState::Incomplete),
                Some((id, DAMAGED)) => _ = damaged.insert(id.to_owned()),
                _ => {}
            }
        }
        let backup = |(id, state)| Backup {
            damage: damaged
                .contains(&id)
                .then(|| format!("`millstream backup verify {id}` names the damaged parts")),
            id,
            state,
            cluster_id: cluster_id.to_owned(),
            ..Backup::default()
        };
        Ok(states.into_iter().map(backup).collect())
    }

    pub(super) async fn headers(&self, cluster_id: &str) -> Result<Vec<Header>, BackupError> {
        Ok(self.headers_of(self.names(cluster_id).await?).await)
    }

    async fn headers_of(&self, listed: Vec<Backup>) -> Vec<Header> {
        let headers = stream::iter(listed).map(|backup| self.header(backup));
        let headers: Vec<_> = headers.buffered(HEADERS_AT_ONCE).collect().await;
        headers.into_iter().flatten().collect()
    }

    /// `None` if the object was deleted since it was listed. No error here may cost more than this backup.
    async fn header(&self, listed: Backup) -> Option<Header> {
        let is_complete = listed.state == BackupState::Complete;
        let name = name_of(&listed, if is_complete { MANIFEST } else { STARTED });
        let mut is_outage = false;
        let read =
            match self.folder(&listed.cluster_id, Folder::BACKUPS).get(&name, 0..HEADER_BYTES_MAX).await {
                Ok(bytes) => {
                    Header::decode(&mut &bytes[..]).map_err(|error| format!("can't read {name}: {error}"))
                }
                Err(BucketError::Missing { .. }) => return None,
                Err(error @ BucketError::Failed { .. }) => {
                    tracing::warn!(%error, "can't read the header of a backup");
                    is_outage = true;
                    Err(error.to_string())
                }
                Err(error) => Err(error.to_string()),
            };
        let Backup { id, cluster_id, mut state, mut damage, .. } = listed;
        let mut header = read.clone().unwrap_or_default();
        if is_complete && header.backup.id != id {
            state = BackupState::Unreadable;
            // Damage is recorded in the metadata, and raises an alert.
            if !is_outage {
                damage = Some(read.err().unwrap_or_else(|| format!("{name} belongs to another backup")));
            }
        }
        header.backup = Backup { id, cluster_id, state, damage, ..header.backup };
        Some(header)
    }

    /// Returns the backup with this id, or else the newest: of the cluster `own` if that has any, or of the only one.
    pub(super) async fn find(&self, id: Option<&str>, own: Option<&str>) -> Result<Header, BackupError> {
        let url = self.bucket.url();
        let mut headers = self.all_headers(id).await?;
        if let Some(id) = id {
            let unknown =
                || BackupError::Unknown(format!("{url} has no backup {id}: see `millstream backup list`"));
            return headers.into_iter().find(|header| header.backup.id == id).ok_or_else(unknown);
        }
        headers.retain(|header| header.backup.state != BackupState::Incomplete);
        let is_own = |header: &Header| Some(header.backup.cluster_id.as_str()) == own;
        if headers.iter().any(is_own) {
            headers.retain(is_own);
        }
        if headers.iter().any(|header| header.backup.cluster_id != headers[0].backup.cluster_id) {
            return Err(refused(format!(
                "{url} has backups of several clusters: name an id from `millstream backup list`"
            )));
        }
        // An id begins with its second. A damaged manifest has no time, and an older backup must not take its place.
        let second = |header: &Header| header.backup.id.split('-').next().map(str::to_owned);
        let newest = headers
            .into_iter()
            .max_by_key(|header| (second(header), header.backup.state == BackupState::Unreadable));
        newest.ok_or_else(|| BackupError::Unknown(format!("{url} has no complete backup")))
    }

    pub(super) async fn manifest(&self, backup: &Backup) -> Result<Manifest, BackupError> {
        if backup.state == BackupState::Incomplete {
            return Err(refused(format!(
                "backup {} is incomplete: it is running, or was interrupted",
                backup.id
            )));
        }
        let folder = self.folder(&backup.cluster_id, Folder::BACKUPS);
        let name = name_of(backup, MANIFEST);
        let bytes = match folder.get(&name, 0..MANIFEST_BYTES_MAX).await {
            // After a refusal, the next backup copies all data again instead of failing.
            Err(error @ BucketError::Forbidden { .. }) => return Err(refused(error)),
            read => read.map_err(ObjectError::from)?,
        };
        match Manifest::decode(&bytes) {
            Ok(manifest) if manifest.header.backup.cluster_id == backup.cluster_id => Ok(manifest),
            Ok(_) => Err(refused(folder.damaged(name, "it belongs to another cluster"))),
            Err(error @ ManifestError::Newer { .. }) => {
                Err(refused(format!("can't read backup {}: {error}", backup.id)))
            }
            Err(error) => Err(refused(folder.damaged(name, error))),
        }
    }

    pub(super) async fn file(&self, backup: &Backup, file: &SavedFile) -> Result<Bytes, ObjectError> {
        let folder = self.folder(&backup.cluster_id, Folder::BACKUP_DATA);
        let bytes = folder.get(&file.object.to_string(), 0..file.bytes.max(1)).await?;
        match Sha256::digest(&bytes) == file.sha256 {
            true => Ok(bytes),
            false => Err(folder.damaged(file.object, "the checksum of a plugin doesn't match")),
        }
    }

    pub(super) async fn mark_started(&self, header: &Header) -> Result<(), BackupError> {
        let folder = self.folder(&header.backup.cluster_id, Folder::BACKUPS);
        Ok(folder.put(&name_of(&header.backup, STARTED), vec![header.encode()?.into()]).await?)
    }

    /// Returns false for a copy of a backup that shares its pins with the original.
    fn owns_pins(&self, header: &Header) -> bool {
        header.tier_url.is_none() || header.url == self.bucket.url()
    }

    /// Deletes the manifest and the pins of a backup. After an interruption, the backup is listed as incomplete.
    pub(super) async fn remove(&self, header: &Header) -> Result<(), BackupError> {
        let backup = &header.backup;
        let folder = self.folder(&backup.cluster_id, Folder::BACKUPS);
        if backup.state == BackupState::Incomplete {
            // A backup that still runs finds that its mark is gone, and withdraws its manifest.
            folder.delete(vec![name_of(backup, STARTED)]).await?;
        } else if backup.tiered_bytes > 0
            && let Err(error) = self.mark_started(header).await
        {
            // A full disk must not prevent a deletion.
            tracing::debug!(%error, "deleting a backup without a mark");
        }
        folder.delete(vec![name_of(backup, MANIFEST)]).await?;
        if backup.damage.is_some() {
            folder.delete(vec![name_of(backup, DAMAGED)]).await?;
        }
        if (backup.tiered_bytes > 0 || backup.state != BackupState::Complete) && self.owns_pins(header) {
            self.tier_folder(header, Folder::PINS)?.delete(vec![backup.id.clone()]).await?;
        }
        Ok(folder.delete(vec![name_of(backup, STARTED)]).await?)
    }

    /// Deletes the objects that no backup of the cluster needs. Returns the reason if some must stay.
    pub(super) async fn sweep(&self, cluster_id: &str) -> Result<Option<String>, BackupError> {
        let data = self.folder(cluster_id, Folder::BACKUP_DATA);
        let listed = data.list().await?;
        let backups = self.names(cluster_id).await?;
        // One listing may miss a backup whose mark gives way to its manifest just then.
        if backups != self.names(cluster_id).await? {
            return Ok(Some("unused objects stay for now: another backup has just changed".to_owned()));
        }
        let mut unused: HashSet<ObjectId> =
            listed.iter().filter_map(|object| ObjectId::parse(&object.name)).collect();
        let mut unreadable = Vec::new();
        for backup in backups.iter().rev() {
            if unused.is_empty() {
                break;
            }
            match self.manifest(backup).await {
                Ok(manifest) => manifest.objects().for_each(|object| _ = unused.remove(&object)),
                Err(BackupError::Refused(why)) => unreadable.push((&backup.id, why)),
                // In an outage, each further request would take long to fail.
                Err(why) => return Ok(Some(format!("unused objects stay for now: {why}"))),
            }
        }
        let mut note = None;
        // An archived manifest can come back, and then needs its objects. None of them is of a later round.
        for (id, why) in unreadable {
            let round = round_of(id).unwrap_or(u64::MAX);
            let count = unused.len();
            unused.retain(|object| object.round > round);
            if unused.len() < count {
                note = Some(format!(
                    "the objects that backup {id} may need stay until it is deleted or can be read: {why}"
                ));
            }
        }
        let names = listed.into_iter().map(|object| object.name);
        data.delete(
            names.filter(|name| ObjectId::parse(name).is_some_and(|id| unused.contains(&id))).collect(),
        )
        .await?;
        Ok(note)
    }
}
