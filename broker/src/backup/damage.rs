//! Finds the damaged parts of backups, and marks these backups in their bucket. Needs no cluster.
//!
//! The marks lie in the bucket, so the next backup also learns what `verify --offline` or another cluster has found.
//! A mark only says which parts to read again. No restore is refused, and no record is left out, because of one.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};
use millstream_api::backups::{Backup, BackupState};

use super::archive::{Archive, DAMAGED, name_of};
use super::manifest::{MANIFEST_BYTES_MAX, Manifest, Part};
use super::{BackupError, Progress, refused};
use crate::chunk::{Folder, PartId, REQUESTS_MAX};

/// The most damaged parts that an error names.
const NAMED_MAX: usize = 3;

/// The result of reading some parts.
#[derive(Default)]
pub(super) struct Findings {
    intact: BTreeSet<PartId>,
    /// Each with the reason, which names its object.
    pub(super) damaged: BTreeMap<PartId, String>,
}

impl Findings {
    pub(super) fn is_damaged(&self, part: PartId) -> bool {
        self.damaged.contains_key(&part)
    }

    /// Describes the damaged parts of a backup, if it has any.
    pub(super) fn describe(&self, manifest: &Manifest) -> Option<String> {
        let mut damaged = manifest.parts().filter(|part| self.is_damaged(part.id()));
        let describe = |part: Part| format!("{} ({})", manifest.describe(&part), self.damaged[&part.id()]);
        let mut named: Vec<_> = damaged.by_ref().take(NAMED_MAX).map(describe).collect();
        let others = damaged.count();
        named.extend((others > 0).then(|| format!("and {others} more parts")));
        (!named.is_empty()).then(|| named.join(", "))
    }

    /// Returns the backup if no damage was found in it.
    pub(super) fn require_intact(&self, manifest: &Manifest) -> Result<Backup, BackupError> {
        let backup = &manifest.header.backup;
        let Some(damage) = self.describe(manifest) else { return Ok(backup.clone()) };
        Err(refused(format!(
            "backup {} can't be restored whole. It has damage in {damage}. `millstream backup restore --partial` \
             restores the rest, and the next backup copies again what its cluster still has",
            backup.id
        )))
    }
}

impl Archive {
    /// Reads a whole backup, and updates the marks.
    pub(super) async fn check(
        &self,
        backup: &Backup,
        progress: &Progress,
    ) -> Result<(Manifest, Findings), BackupError> {
        let manifest = self.manifest_or_mark(backup).await?;
        let tier = self.find_tiered(&manifest, None).await?;
        let findings = self.examine(backup, &tier, manifest.parts().collect(), progress).await?;
        if backup.damage.is_some() && findings.damaged.is_empty() {
            self.mark(backup, None).await;
        }
        Ok((manifest, findings))
    }

    /// Reads a manifest, and marks the backup if the manifest is damaged behind its header. A listing reads no further.
    pub(super) async fn manifest_or_mark(&self, backup: &Backup) -> Result<Manifest, BackupError> {
        let manifest = self.manifest(backup).await;
        let seems_intact = backup.state == BackupState::Complete && backup.damage.is_none();
        if seems_intact && matches!(manifest, Err(BackupError::Refused(_))) {
            self.mark(backup, Some(&BTreeSet::new())).await;
        }
        manifest
    }

    /// Reads these parts, and updates the marks of all backups that share them. An outage is an error, not damage.
    pub(super) async fn examine(
        &self,
        backup: &Backup,
        tier: &Folder,
        parts: Vec<Part>,
        progress: &Progress,
    ) -> Result<Findings, BackupError> {
        progress.set_left(parts.iter().map(Part::bytes).sum());
        let data = &self.folder(&backup.cluster_id, Folder::BACKUP_DATA);
        let reads = stream::iter(parts).map(|part| async move {
            let read = match &part {
                Part::File(file) => self.file(backup, file).await.map(drop),
                Part::Copied(partition, chunk) => data.check(*partition, chunk).await,
                Part::Tiered(partition, chunk) => tier.check(*partition, chunk).await,
            };
            progress.add(part.bytes());
            (part.id(), read)
        });
        let mut reads = reads.buffer_unordered(REQUESTS_MAX).boxed();
        let mut findings = Findings::default();
        while let Some((id, read)) = reads.next().await {
            match read {
                Ok(()) => _ = findings.intact.insert(id),
                Err(error) if error.is_loss() => _ = findings.damaged.insert(id, error.to_string()),
                Err(error) => return Err(error.into()),
            }
        }
        for listed in self.names(&backup.cluster_id).await? {
            self.update_mark(&listed, &findings).await;
        }
        Ok(findings)
    }

    async fn update_mark(&self, backup: &Backup, findings: &Findings) {
        let before = self.marked(backup).await;
        let mut parts = &before - &findings.intact;
        let has_news = findings.damaged.keys().any(|id| !before.contains(id));
        if has_news && let Ok(manifest) = self.manifest(backup).await {
            parts.extend(manifest.parts().map(|part| part.id()).filter(|id| findings.is_damaged(*id)));
        }
        if parts != before {
            self.mark(backup, (!parts.is_empty()).then_some(&parts)).await;
        }
    }

    /// Returns the parts that the mark of a backup names: none if it has no mark, or the mark can't be read.
    pub(super) async fn marked(&self, backup: &Backup) -> BTreeSet<PartId> {
        if backup.damage.is_none() {
            return BTreeSet::new();
        }
        let folder = self.folder(&backup.cluster_id, Folder::BACKUPS);
        let bytes = folder.get(&name_of(backup, DAMAGED), 0..MANIFEST_BYTES_MAX).await;
        serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default()
    }

    /// Writes or deletes a mark. A failure is only logged, because a read-only bucket can be verified and restored.
    pub(super) async fn mark(&self, backup: &Backup, parts: Option<&BTreeSet<PartId>>) {
        let folder = self.folder(&backup.cluster_id, Folder::BACKUPS);
        let name = name_of(backup, DAMAGED);
        let marked = match parts.map(|parts| serde_json::to_vec(parts).expect("it has no map")) {
            Some(json) => folder.put(&name, vec![json.into()]).await,
            None => folder.delete(vec![name]).await,
        };
        if let Err(error) = marked {
            tracing::warn!(%error, backup = backup.id, "can't record in the bucket whether a backup is damaged");
        }
    }
}
