//! Backups, for the admin listener of the node.

use futures_util::future::BoxFuture;
use millstream_api::backups::{Backup, BackupJob, BackupRequest, BackupStatus};

use super::RunningBroker;
use crate::backup::{self, Archive, BackupError};

impl RunningBroker {
    /// Starts a job on this broker. [`backup_status`](Self::backup_status) shows its progress on all brokers.
    pub fn start_backup_job(&self, request: BackupRequest) -> BoxFuture<'_, Result<BackupJob, BackupError>> {
        Box::pin(backup::start(&self.broker, &self.tasks, request, false))
    }

    /// Ends the running job, on whichever broker it runs.
    pub fn cancel_backup_job(&self) -> BoxFuture<'_, Result<BackupJob, BackupError>> {
        Box::pin(backup::cancel(&self.broker))
    }

    pub fn backup_status(&self) -> BackupStatus {
        backup::status(&self.broker)
    }

    /// Returns the backups at `url`, by default at `backup.url`, the oldest first.
    pub fn list_backups<'a>(
        &'a self,
        url: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Vec<Backup>, BackupError>> {
        Box::pin(async move { Archive::of(&self.broker, url)?.list().await })
    }
}
