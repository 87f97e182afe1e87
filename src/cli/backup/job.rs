//! Starts a job on the cluster, shows its progress, and reports its result.

use std::time::Duration;

use indicatif::ProgressBar;
use millstream_api::backups::{BackupAction, BackupJob, BackupJobState, BackupRequest};
use millstream_api::route;

use super::text::{action_name, outcome, share};
use crate::admin::client::{AdminClient, AdminConnection};
use crate::terminal::clock::{Stopwatch, retry_for};
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::{Output, remark, safe};
use crate::terminal::progress;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the cluster may be silent about a job.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The time between two lines of progress, if stderr is not a terminal.
const LINE_SECONDS: f64 = 10.0;
const FOLLOW: &str = "`millstream backup status --follow`";

/// Shows progress on stderr: as a bar on a terminal, and otherwise as lines.
pub(super) struct Meter {
    bar: ProgressBar,
    last_line: Stopwatch,
}

impl Meter {
    pub(super) fn new(action: BackupAction) -> Self {
        Self { bar: progress::bytes(action_name(action).to_owned(), 1), last_line: Stopwatch::start() }
    }

    pub(super) fn show(&mut self, done_bytes: u64, total_bytes: u64) {
        // A bar without a length would look full.
        self.bar.set_length(total_bytes.max(done_bytes).max(1));
        self.bar.set_position(done_bytes);
        if self.bar.is_hidden() && self.last_line.seconds() >= LINE_SECONDS {
            self.last_line = Stopwatch::start();
            remark(format_args!("{}: {}", self.bar.message(), share(done_bytes, total_bytes)));
        }
    }
}

pub(super) fn run(
    connection: &AdminConnection,
    request: &BackupRequest,
    output: &mut Output,
) -> Result<(), Failure> {
    let job = AdminClient::new(connection).send(&route::StartBackupJob::request(), request)?;
    follow(connection, job, output)
}

pub(super) fn follow(
    connection: &AdminConnection,
    job: BackupJob,
    output: &mut Output,
) -> Result<(), Failure> {
    report(&wait(&AdminClient::with_timeout(connection, SILENCE_MAX), job)?, output)
}

fn wait(client: &AdminClient, mut job: BackupJob) -> Result<BackupJob, Failure> {
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    let mut meter = Meter::new(job.action);
    let BackupJob { number, broker, .. } = job;
    while job.state == BackupJobState::Running {
        if interrupt.requested() {
            return Err(Failure::Incomplete(format!(
                "interrupted, but job {number} continues on broker {broker}: see {FOLLOW}, or end it with `millstream \
                 backup cancel`"
            )));
        }
        meter.show(job.done_bytes, job.total_bytes);
        std::thread::sleep(POLL_INTERVAL);
        let found =
            retry_for(SILENCE_MAX, || find(client, number), |of| of.is_err() && !interrupt.requested());
        job = found.map_err(|reason| {
            Failure::Incomplete(format!(
                "can't follow job {number}: {reason}. If broker {broker} has stopped, the job has failed: run the \
                 command again when the cluster is back. Otherwise the job continues: see {FOLLOW}"
            ))
        })?;
    }
    Ok(job)
}

fn find(client: &AdminClient, number: u64) -> Result<BackupJob, String> {
    let status = client.call(&route::GetBackupStatus::request()).map_err(|failure| match failure {
        Failure::Unreachable { address, reason, .. } => format!("{address} does not answer ({reason})"),
        other => other.to_string(),
    })?;
    let job = status.jobs.into_iter().find(|job| job.number == number);
    job.ok_or_else(|| format!("{} does not know it", client.address()))
}

/// Prints a job that has ended. Fails if the job has failed.
pub(super) fn report(job: &BackupJob, output: &mut Output) -> Result<(), Failure> {
    let has_failed = job.state == BackupJobState::Failed;
    if output.json() {
        output.document(job)?;
    } else {
        output.lines((!has_failed).then(|| safe(outcome(job))))?;
        output.lines(job.notes.iter().map(|note| format!("! {}", safe(note))))?;
    }
    if has_failed { Err(Failure::Incomplete(outcome(job))) } else { Ok(()) }
}
