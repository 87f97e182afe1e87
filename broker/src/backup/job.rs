//! Starts and ends jobs, and keeps their state in the metadata, where every broker sees it.

use std::sync::Arc;
use std::time::Duration;

use millstream_api::backups::{
    Backup, BackupAction, BackupJob, BackupJobState, BackupRequest, BackupState, BackupStatus,
};
use millstream_api::name_of;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;

use super::step::retried;
use super::{Archive, BackupError, Progress, refused};
use crate::admin::check_level;
use crate::broker::Broker;
use crate::chunk::Folder;
use crate::metadata::{BUCKET_LEVEL, BackupDocument, MetadataImage, ProposeError, Rejection};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// The start of a job waits this long for a new controller.
const START_TIME_MAX: Duration = Duration::from_secs(15);
const START_INTERVAL: Duration = Duration::from_millis(200);
/// The document remembers this many jobs and backups, and this much of each job's notes.
const JOBS_MAX: usize = 8;
const MADE_MAX: usize = 50;
const NOTES_BYTES_MAX: usize = 64 << 10;
/// The longest URL, id or name in a request.
const TEXT_BYTES_MAX: usize = 1024;
/// The schedule tries a failed backup again after this time, or after its interval.
const RETRY_MS: i64 = 60_000;

pub(super) struct Job {
    pub(super) broker: Arc<Broker>,
    pub(super) number: u64,
    pub(super) started: Instant,
    pub(super) request: BackupRequest,
    pub(super) is_scheduled: bool,
    pub(super) archive: Archive,
    pub(super) progress: Progress,
    pub(super) notes: Mutex<Vec<String>>,
}

impl Archive {
    /// Opens `url`, or else the broker's `backup.url`.
    pub(crate) fn of(broker: &Broker, url: Option<&str>) -> Result<Self, BackupError> {
        let url = url.or(broker.config.backup_url.as_deref());
        let url = url.ok_or_else(|| {
            refused("backup.url is not set: name a directory or s3://BUCKET/PREFIX with --to or --from")
        })?;
        Self::open(Arc::clone(&broker.hooks.buckets), url)
    }
}

pub(crate) fn status(broker: &Broker) -> BackupStatus {
    let document = broker.metadata.image().backups();
    let damaged = document.damaged_ids().cloned().collect();
    let BackupDocument { jobs, made, .. } = document;
    let last = made.into_iter().next();
    BackupStatus {
        url: broker.config.backup_url.clone(),
        interval_ms: broker.config.backup_interval_ms,
        age_ms: last.as_ref().map(|last| (broker.clock.wall_ms() - last.time_ms).max(0)),
        last,
        damaged,
        jobs,
    }
}

/// Starts a job on this broker.
pub(crate) async fn start(
    broker: &Arc<Broker>,
    tasks: &TaskTracker,
    request: BackupRequest,
    is_scheduled: bool,
) -> Result<BackupJob, BackupError> {
    check(&request)?;
    check_level(&broker.metadata.image(), "backups", BUCKET_LEVEL).map_err(refused)?;
    let archive = Archive::of(broker, request.url.as_deref())?;
    let running_here = Arc::clone(&broker.backup_jobs).read_owned().await;
    let wanted = BackupJob {
        action: request.action,
        url: archive.bucket.url().to_owned(),
        broker: broker.metadata.node_id().0,
        started_ms: broker.clock.wall_ms(),
        ..BackupJob::default()
    };
    let deadline = Instant::now() + START_TIME_MAX;
    let mut is_retry = false;
    let started = loop {
        match register(broker, &wanted, is_retry).await {
            Err(BackupError::Unavailable(_)) if Instant::now() < deadline => sleep(START_INTERVAL).await,
            registered => break registered?,
        }
        is_retry = true;
    };
    let job = Job {
        broker: Arc::clone(broker),
        number: started.number,
        started: Instant::now(),
        request,
        is_scheduled,
        archive,
        progress: Progress::default(),
        notes: Mutex::default(),
    };
    tasks.spawn(broker.stopping.clone().run_until_cancelled_owned(Box::pin(async move {
        job.run().await;
        drop(running_here);
    })));
    Ok(started)
}

/// Adds a job to the document, with the next number.
async fn register(broker: &Broker, wanted: &BackupJob, is_retry: bool) -> Result<BackupJob, BackupError> {
    // An older image may show a job that has ended.
    broker
        .metadata
        .current_image()
        .await
        .map_err(|_| BackupError::Unavailable("no controller answers".to_owned()))?;
    let registered = update(broker, |document| {
        let last = document.jobs.first().map_or(0, |last| last.number);
        match document.running() {
            // The controller died before it could confirm the last attempt.
            Some(job) if is_retry && *job == (BackupJob { number: last, ..wanted.clone() }) => {
                drop(document.jobs.remove(0))
            }
            Some(BackupJob { action, broker, .. }) => {
                let action = name_of(action);
                return Err(BackupError::Busy(format!(
                    "`backup {action}` is running on broker {broker}: wait until it has ended"
                )));
            }
            None => {}
        }
        let job = BackupJob { number: last + 1, ..wanted.clone() };
        document.jobs.insert(0, job.clone());
        document.jobs.truncate(JOBS_MAX);
        Ok(job)
    });
    registered.await
}

fn check(request: &BackupRequest) -> Result<(), BackupError> {
    let BackupRequest { action, url, backup, topic, new_name, .. } = request;
    if [url, backup, topic, new_name].into_iter().flatten().any(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(refused(format!("a URL or a name has more than {TEXT_BYTES_MAX} bytes")));
    }
    match action {
        BackupAction::Delete if backup.is_none() => Err(refused("name the backup to delete")),
        BackupAction::Restore if topic.is_none() && new_name.is_some() => {
            Err(refused("a new name needs a topic"))
        }
        BackupAction::Restore => Ok(()),
        _ if request.partial => Err(refused("only a restore can be partial")),
        _ if topic.is_some() => Err(refused("only a restore takes a topic")),
        _ => Ok(()),
    }
}

/// Ends the running job, on whichever broker it runs.
pub(crate) async fn cancel(broker: &Broker) -> Result<BackupJob, BackupError> {
    let number = broker
        .metadata
        .image()
        .backups()
        .running()
        .ok_or_else(|| refused("no backup job is running"))?
        .number;
    fail(broker, number, "the job was cancelled").await
}

pub(super) async fn fail(broker: &Broker, number: u64, why: &str) -> Result<BackupJob, BackupError> {
    update(broker, |document| end(broker, document, number, &Err(BackupError::Failed(why.to_owned())))).await
}

/// Changes the document, again if another broker was faster.
async fn update<T>(
    broker: &Broker,
    change: impl Fn(&mut BackupDocument) -> Result<T, BackupError>,
) -> Result<T, BackupError> {
    loop {
        let before = broker.metadata.image().backups();
        let mut document = before.clone();
        let result = change(&mut document)?;
        if document == before {
            return Ok(result);
        }
        let bytes = serde_json::to_vec(&document).expect("it has no map");
        match broker
            .metadata
            .put_document(BackupDocument::KIND, BackupDocument::NAME, bytes, Some(before.version))
            .await
        {
            Ok(_) => return Ok(result),
            Err(ProposeError::Rejected(Rejection::DocumentVersion { .. })) => {}
            Err(error) => return Err(BackupError::Unavailable(error.to_string())),
        }
    }
}

fn running(document: &mut BackupDocument, number: u64) -> Result<&mut BackupJob, BackupError> {
    let job =
        document.jobs.first_mut().filter(|job| job.number == number && job.state == BackupJobState::Running);
    job.ok_or_else(|| BackupError::Failed("the job has ended".to_owned()))
}

/// Returns the reason if a job has failed. A new backup with damage is kept, but is no success.
fn failure(action: BackupAction, outcome: &Result<Backup, BackupError>) -> Option<String> {
    match outcome {
        Ok(Backup { id, damage: Some(damage), .. }) if action == BackupAction::Create => Some(format!(
            "backup {id} was written, but only `restore --partial` can restore it. Tiered storage has damage in \
             {damage}: put the objects back, or delete these records"
        )),
        outcome => outcome.as_ref().err().map(BackupError::to_string),
    }
}

fn end(
    broker: &Broker,
    document: &mut BackupDocument,
    number: u64,
    outcome: &Result<Backup, BackupError>,
) -> Result<BackupJob, BackupError> {
    let job = running(document, number)?;
    job.error = failure(job.action, outcome);
    job.state = if job.error.is_none() { BackupJobState::Succeeded } else { BackupJobState::Failed };
    job.backup = outcome.clone().ok().filter(|_| job.error.is_none());
    let job = job.clone();
    let now_ms = broker.clock.wall_ms();
    // Compaction and retention need some time between two backups.
    let mut rest_ms = (now_ms - job.started_ms) / 4;
    match (job.action, outcome) {
        (BackupAction::Create, Ok(backup)) => {
            document.made.insert(0, Backup { damage: None, ..backup.clone() });
            document.made.truncate(MADE_MAX);
            document.failure.clone_from(&job.error);
            if backup.scheduled {
                document.scheduled_ms = job.started_ms;
            }
        }
        (BackupAction::Create, Err(error)) => {
            document.failure = Some(error.to_string());
            rest_ms = rest_ms.max(broker.config.backup_interval_ms.unwrap_or(0).min(RETRY_MS));
        }
        _ => return Ok(job),
    }
    document.rest_until_ms = now_ms + rest_ms;
    Ok(job)
}

impl Job {
    async fn run(&self) {
        let action = name_of(self.request.action);
        let url = self.archive.bucket.url();
        tracing::info!(url, "backup {action} has started");
        let outcome = tokio::select! {
            outcome = self.work() => outcome,
            () = self.report_progress() => return tracing::warn!(url, "backup {action} was cancelled"),
        };
        let backup = outcome.as_ref().ok().map(|backup| backup.id.as_str());
        match failure(self.request.action, &outcome) {
            None => tracing::info!(url, backup, "backup {action} has succeeded"),
            Some(error) => tracing::error!(url, %error, "backup {action} has failed"),
        }
        let mut notes = self.notes.lock().clone();
        let mut bytes = 0;
        notes.retain(|note| {
            tracing::warn!("backup {action}: {note}");
            bytes += note.len();
            bytes <= NOTES_BYTES_MAX
        });
        notes.extend((bytes > NOTES_BYTES_MAX).then(|| "the broker's log has more notes".to_owned()));
        let ended = self.update(|document| {
            let job = running(document, self.number)?;
            (job.done_bytes, job.total_bytes) = self.progress.get();
            job.notes.clone_from(&notes);
            end(&self.broker, document, self.number, &outcome).map(drop)
        });
        if let Err(error) = ended.await {
            tracing::warn!(%error, "can't record the end of backup {action}");
        }
    }

    async fn work(&self) -> Result<Backup, BackupError> {
        match self.request.action {
            BackupAction::Create => Box::pin(self.create()).await,
            BackupAction::Restore => Box::pin(self.restore()).await,
            BackupAction::Verify => Box::pin(self.verify()).await,
            BackupAction::Delete => self.delete().await,
        }
    }

    async fn delete(&self) -> Result<Backup, BackupError> {
        let (backup, notes) = self.archive.delete(self.request.backup.as_deref().unwrap_or_default()).await?;
        *self.notes.lock() = notes;
        // A damaged manifest does not tell where its pins are.
        if backup.state == BackupState::Unreadable
            && let Ok(pins) = self.broker.tiering.folder(Folder::PINS)
            && pins.list().await?.iter().any(|pin| pin.name == backup.id)
        {
            // At another URL than backup.url, this may be an archived copy, whose original still needs the pins.
            if Archive::of(&self.broker, None).is_ok_and(|own| own.bucket.url() == self.archive.bucket.url())
            {
                pins.delete(vec![backup.id.clone()]).await?;
            } else {
                let pin = pins.url(&backup.id);
                self.notes.lock().push(format!(
                    "tiered objects stay for other copies of this backup: if there is none, delete {pin}"
                ));
            }
        }
        self.forget(&backup).await?;
        Ok(backup)
    }

    /// Notes that a backup is deleted.
    pub(super) async fn forget(&self, backup: &Backup) -> Result<(), BackupError> {
        let forgotten = self.update(|document| {
            document.made.retain(|made| made.id != backup.id);
            if let Some(damaged) = document.damaged.get_mut(self.archive.bucket.url()) {
                damaged.remove(&backup.id);
            }
            Ok(())
        });
        forgotten.await
    }

    /// Returns the backup that the request names, or else the newest.
    pub(super) async fn find(&self, prefers_own: bool) -> Result<Backup, BackupError> {
        let own = prefers_own.then(|| self.broker.metadata.image().cluster_id().to_string());
        Ok(self.archive.find(self.request.backup.as_deref(), own.as_deref()).await?.backup)
    }

    /// Returns when another broker has ended the job.
    async fn report_progress(&self) {
        loop {
            sleep(PROGRESS_INTERVAL).await;
            let reported = update(&self.broker, |document| {
                let job = running(document, self.number)?;
                (job.done_bytes, job.total_bytes) = self.progress.get();
                Ok(())
            });
            if let Err(BackupError::Failed(_)) = reported.await {
                return;
            }
        }
    }

    /// Changes the document, if this job still runs.
    pub(super) async fn update(
        &self,
        change: impl Fn(&mut BackupDocument) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        retried(|| {
            update(&self.broker, |document| {
                running(document, self.number).map(drop).and_then(|()| change(document))
            })
        })
        .await
    }

    /// Returns a current image, if this job still runs in it.
    pub(super) async fn confirm(&self) -> Result<Arc<MetadataImage>, BackupError> {
        let image = retried(|| self.current_image()).await?;
        running(&mut image.backups(), self.number)?;
        Ok(image)
    }
}
