//! Lists, verifies and deletes backups without a cluster.

use std::pin::pin;
use std::sync::Arc;

use millstream_api::backups::{Backup, BackupAction, BackupJob, BackupJobState};
use millstream_broker::backup::{Archive, BackupError, Progress};
use millstream_broker::clock::SystemClock;
use millstream_bucket::NodeBuckets;

use super::job::{Meter, POLL_INTERVAL};
use crate::cli::up::runtime;
use crate::terminal::failure::Failure;

pub(super) fn list(url: &str) -> Result<Vec<Backup>, Failure> {
    runtime()?.block_on(async { open(url)?.list().await.map_err(|error| Failure::Node(error.to_string())) })
}

pub(super) fn verify(url: &str, id: Option<&str>) -> Result<BackupJob, Failure> {
    let mut job = new_job(BackupAction::Verify, url);
    runtime()?.block_on(async {
        let archive = open(url)?;
        let progress = Progress::default();
        let mut meter = Meter::new(job.action);
        let mut verifying = pin!(archive.verify(id, &progress));
        loop {
            let waited = tokio::time::timeout(POLL_INTERVAL, &mut verifying).await;
            (job.done_bytes, job.total_bytes) = progress.get();
            match waited {
                Ok(verified) => return Ok(ended(job, verified.map(|backup| (backup, Vec::new())))),
                Err(_) => meter.show(job.done_bytes, job.total_bytes),
            }
        }
    })
}

pub(super) fn delete(url: &str, id: &str) -> Result<BackupJob, Failure> {
    let job = new_job(BackupAction::Delete, url);
    runtime()?.block_on(async { Ok(ended(job, open(url)?.delete(id).await)) })
}

fn open(url: &str) -> Result<Archive, Failure> {
    let buckets = NodeBuckets::from_environment().map_err(Failure::usage)?;
    Archive::open(Arc::new(buckets), url).map_err(Failure::usage)
}

fn new_job(action: BackupAction, url: &str) -> BackupJob {
    let started_ms = SystemClock::shared().wall_ms();
    BackupJob { action, url: url.to_owned(), broker: -1, started_ms, ..BackupJob::default() }
}

fn ended(job: BackupJob, result: Result<(Backup, Vec<String>), BackupError>) -> BackupJob {
    match result {
        Ok((backup, notes)) => {
            BackupJob { state: BackupJobState::Succeeded, backup: Some(backup), notes, ..job }
        }
        Err(error) => BackupJob { state: BackupJobState::Failed, error: Some(error.to_string()), ..job },
    }
}
