//! Verification in the jobs of a cluster: of a whole backup, and of the parts that a new backup reuses. The metadata
//! gets the results, for the status and the alerts.

use std::collections::{BTreeSet, HashMap};

use millstream_api::backups::{Backup, BackupState};

use super::BackupError;
use super::damage::Findings;
use super::id::round_of;
use super::job::Job;
use super::manifest::{Header, Manifest, Part};
use crate::chunk::{Folder, ObjectId, PartId};
use crate::tiering::DamagedChunk;

/// Each part takes at least this much of the budget, which also limits the number of requests.
const PART_BYTES_MIN: u64 = 64 << 10;
/// The metadata has the ids of this many damaged backups for each URL.
const DAMAGED_MAX: usize = 1000;

impl Job {
    pub(super) async fn verify(&self) -> Result<Backup, BackupError> {
        let backup = self.find(true).await?;
        let verified = async {
            let (manifest, findings) = self.archive.check(&backup, &self.progress).await?;
            self.report_tiered(manifest.parts().collect(), &findings).await?;
            findings.require_intact(&manifest)
        };
        let verified = verified.await;
        if matches!(verified, Ok(_) | Err(BackupError::Refused(_))) {
            self.report_backup(&backup, verified.is_err() && backup.state != BackupState::Incomplete).await?;
        }
        verified
    }

    /// Reads parts of a backup for its restore, and reports their damage.
    pub(super) async fn examine(
        &self,
        manifest: &Manifest,
        tier: &Folder,
        parts: Vec<Part>,
    ) -> Result<Findings, BackupError> {
        let backup = &manifest.header.backup;
        let findings = self.archive.examine(backup, tier, parts, &self.progress).await?;
        if !findings.damaged.is_empty() {
            self.report_tiered(manifest.parts().collect(), &findings).await?;
            self.report_backup(backup, true).await?;
        }
        Ok(findings)
    }

    /// Returns the backup to build upon, without its damaged parts. The findings also cover tiered storage.
    pub(super) async fn verified_base(&self, new: &Header) -> Result<(Manifest, Findings), BackupError> {
        let (mut base, suspects) = self.base(&new.backup).await?;
        let tier = self.archive.tier_folder(new, Folder::TIERED)?;
        let parts = self.due_parts(&new.backup, &base, suspects).await?;
        let findings = self.archive.examine(&new.backup, &tier, parts.clone(), &self.progress).await?;
        if self.report_tiered(parts, &findings).await? {
            self.broker.tiering.until_repairs_tried().await;
        }
        if let Some(damage) = findings.describe(&base) {
            let id = &base.header.backup.id;
            self.notes.lock().push(format!("the earlier backup {id} has damage in {damage}"));
        }
        // After a clock was set back, the base has objects of later rounds, which a sweep may not keep for this backup.
        let round = round_of(&new.backup.id).unwrap_or(0);
        let is_reusable = |part: PartId| !findings.is_damaged(part) && part.object.round <= round;
        base.cluster.files.retain(|file| is_reusable(file.id()));
        for saved in base.partitions.values_mut() {
            // A copy only continues the chunks that it keeps, so the later ones are copied again, too.
            let reusable = saved.chunks.iter().take_while(|chunk| is_reusable(chunk.id())).count();
            saved.chunks.truncate(reusable);
        }
        Ok((base, findings))
    }

    /// Returns the backup to build upon, and its parts that were found damaged before.
    async fn base(&self, new: &Backup) -> Result<(Manifest, BTreeSet<PartId>), BackupError> {
        // Only one that the metadata knows: after its disks were rolled back, a cluster has other records at the offsets.
        let listed = self.archive.names(&new.cluster_id).await?;
        let document = self.broker.metadata.image().backups();
        let base = document.made.iter().find_map(|made| listed.iter().find(|listed| listed.id == made.id));
        let Some(base) = base else { return Ok(Default::default()) };
        let marked = self.archive.marked(base).await;
        let is_damaged = base.damage.is_some() || document.damaged_ids().any(|id| *id == base.id);
        // Without a readable mark, the damage could be in any part.
        if self.request.full || (is_damaged && marked.is_empty()) {
            return Ok((Manifest::default(), marked));
        }
        match self.archive.manifest_or_mark(base).await {
            Err(BackupError::Refused(why)) => {
                self.notes.lock().push(format!("all data is copied again: {why}"));
                Ok((Manifest::default(), marked))
            }
            manifest => Ok((manifest?, marked)),
        }
    }

    /// Chooses the reused parts to read: all that are suspect, and others within `backup.verify.bytes`.
    async fn due_parts(
        &self,
        new: &Backup,
        base: &Manifest,
        mut suspects: BTreeSet<PartId>,
    ) -> Result<Vec<Part>, BackupError> {
        let tiering = &self.broker.tiering;
        // The image comes before the listing, which then has all of its objects.
        let image = self.confirm().await?;
        let mut sizes = sizes_in(&self.archive.folder(&new.cluster_id, Folder::BACKUP_DATA)).await?;
        if image.catalog.bytes > 0 {
            sizes.extend(sizes_in(&tiering.folder(Folder::TIERED)?).await?);
        }
        suspects.extend(tiering.damaged().iter().map(|damaged| damaged.chunk.id()));
        // The new backup takes its tiered chunks from the catalog.
        let mut parts: Vec<_> = base.parts().filter(|part| !matches!(part, Part::Tiered(..))).collect();
        for (id, tier) in image.tiers() {
            parts.extend(tier.chunks.iter().map(|chunk| Part::Tiered(*id, *chunk)));
        }
        let is_cut_off = |part: &Part| sizes.get(&part.id().object) < Some(&part.end());
        let (mut due, others): (Vec<_>, Vec<_>) =
            parts.into_iter().partition(|part| suspects.contains(&part.id()) || is_cut_off(part));
        let budget = self.broker.config.backup_verify_bytes.unsigned_abs();
        let turn = next_turn(others, image.backups().verified, budget);
        if let Some(last) = turn.last().map(Part::id) {
            let moved = self.update(|document| {
                document.verified = Some(last);
                Ok(())
            });
            moved.await?;
        }
        due.extend(turn);
        Ok(due)
    }

    /// Tells tiered storage about its damaged chunks among these parts. Returns true if there are any.
    async fn report_tiered(&self, parts: Vec<Part>, findings: &Findings) -> Result<bool, BackupError> {
        let mut damaged = Vec::new();
        for part in parts {
            if let (Part::Tiered(id, chunk), Some(reason)) = (&part, findings.damaged.get(&part.id())) {
                damaged.push(DamagedChunk::new(*id, *chunk, reason));
            }
        }
        self.broker.tiering.report_damage(&damaged).await?;
        Ok(!damaged.is_empty())
    }

    /// Updates the list of damaged backups after one was read. Its result counts even if its mark could not be written.
    async fn report_backup(&self, backup: &Backup, is_damaged: bool) -> Result<(), BackupError> {
        if backup.cluster_id != self.broker.metadata.image().cluster_id().to_string() {
            return Ok(());
        }
        let mut headers = self.archive.headers(&backup.cluster_id).await?;
        for header in headers.iter_mut().filter(|header| header.backup.id == backup.id) {
            header.backup.damage = is_damaged.then(String::new);
        }
        self.report_backups(&headers).await
    }

    /// Notes in the metadata which backups are damaged. `headers` has all of this cluster at the job's URL.
    pub(super) async fn report_backups(&self, headers: &[Header]) -> Result<(), BackupError> {
        let damaged = headers.iter().rev().filter(|header| header.backup.damage.is_some());
        let ids: BTreeSet<_> = damaged.take(DAMAGED_MAX).map(|header| header.backup.id.clone()).collect();
        let reported = self.update(|document| {
            document.damaged.insert(self.archive.bucket.url().to_owned(), ids.clone());
            document.damaged.retain(|_, ids| !ids.is_empty());
            Ok(())
        });
        reported.await
    }
}

/// Returns the parts that follow `last` in a ring. The last one may exceed the budget, so that large parts get a turn.
fn next_turn(mut parts: Vec<Part>, last: Option<PartId>, budget: u64) -> Vec<Part> {
    // In the order of their age, new parts could keep the turn from ever coming back to the old ones.
    let place = |id: PartId| (id.object.random, id);
    parts.sort_unstable_by_key(|part| (Some(place(part.id())) <= last.map(place), place(part.id())));
    let mut spent = 0;
    parts.retain(|part| {
        let has_budget = spent < budget;
        spent += part.bytes().max(PART_BYTES_MIN);
        has_budget
    });
    parts
}

async fn sizes_in(folder: &Folder) -> Result<HashMap<ObjectId, u64>, BackupError> {
    let listed = folder.list().await?.into_iter().filter(|object| !object.name.contains('.'));
    Ok(listed.filter_map(|object| Some((ObjectId::parse(&object.name)?, object.bytes))).collect())
}
