//! `millstream backup`: creates, lists, verifies, deletes and restores backups of a running cluster.

mod job;
mod offline;
mod text;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use millstream_api::backups::{Backup, BackupAction, BackupListParameters, BackupRequest, BackupState};
use millstream_api::route;

pub(super) use self::text::summary;
use crate::admin::client::{AdminClient, AdminConnection};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, remark, safe};

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Back up the cluster while it runs. Only data that earlier backups lack is copied
    Create(CreateArgs),
    /// List the backups in a bucket or a directory, the oldest first
    List(ArchiveArgs),
    /// Read a whole backup, and check that nothing is missing or damaged
    Verify(VerifyArgs),
    /// Delete a backup, and the data that no other backup needs
    Delete(DeleteArgs),
    /// Restore a backup into a new cluster, or one topic into any cluster
    Restore(RestoreArgs),
    /// Show the last backup and the last jobs
    Status(StatusArgs),
    /// Cancel the running job
    Cancel(AdminConnection),
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// s3://BUCKET/PREFIX, or a directory that all brokers share. The default is backup.url
    #[arg(long, value_name = "URL", value_parser = bucket_url)]
    to: Option<String>,

    /// Copy all data again, also that of earlier backups
    #[arg(long)]
    full: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ArchiveArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// s3://BUCKET/PREFIX, or a directory that all brokers share. The default is backup.url
    #[arg(long, value_name = "URL", value_parser = bucket_url)]
    from: Option<String>,

    /// Use the bucket without a cluster. Takes AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL
    /// from the environment
    #[arg(long, requires = "from")]
    offline: bool,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    archive: ArchiveArgs,

    /// The backup's id. The default is the newest backup
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    archive: ArchiveArgs,

    /// The backup's id, as `millstream backup list` shows it
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: String,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// The backup's id. The default is the newest backup
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,

    /// s3://BUCKET/PREFIX, or a directory that all brokers share. The default is backup.url
    #[arg(long, value_name = "URL", value_parser = bucket_url)]
    from: Option<String>,

    /// Restore only this topic, without the offsets of groups
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    topic: Option<String>,

    /// A new name for the topic
    #[arg(long = "as", value_name = "NEW", requires = "topic")]
    new_name: Option<String>,

    /// Replicas of each partition. The default is the original number, if there are enough brokers
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,

    /// Set retention.ms=-1 on the restored topics, so that their old records are not deleted at once
    #[arg(long)]
    keep_expired: bool,

    /// If the backup is damaged, restore all that is intact, and list the rest
    #[arg(long)]
    partial: bool,
}

#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// Wait for the newest job, and show its result
    #[arg(long, short)]
    follow: bool,
}

impl ArchiveArgs {
    fn offline_url(&self) -> Option<&str> {
        self.from.as_deref().filter(|_| self.offline)
    }

    fn run_job(
        self,
        action: BackupAction,
        backup: Option<String>,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let request = BackupRequest { action, url: self.from, backup, ..BackupRequest::default() };
        job::run(&self.connection, &request, output)
    }
}

/// Makes the path of a directory absolute, because brokers have another working directory.
fn bucket_url(text: &str) -> std::io::Result<String> {
    let text = text.trim();
    if text.starts_with("file://") && text.contains('%') {
        return Err(std::io::Error::other(
            "escapes like %20 are not decoded: write the path without file://",
        ));
    }
    if text.contains(":/") {
        return Ok(text.to_owned());
    }
    Ok(std::path::absolute(text)?.display().to_string())
}

pub(crate) fn run(command: BackupCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        BackupCommand::Create(CreateArgs { connection, to, full }) => {
            job::run(&connection, &BackupRequest { url: to, full, ..BackupRequest::default() }, output)
        }
        BackupCommand::List(args) => list(args, output),
        BackupCommand::Verify(VerifyArgs { archive, id }) => match archive.offline_url() {
            Some(url) => job::report(&offline::verify(url, id.as_deref())?, output),
            None => archive.run_job(BackupAction::Verify, id, output),
        },
        BackupCommand::Delete(DeleteArgs { archive, id }) => match archive.offline_url() {
            Some(url) => job::report(&offline::delete(url, &id)?, output),
            None => archive.run_job(BackupAction::Delete, Some(id), output),
        },
        BackupCommand::Restore(args) => {
            let request = BackupRequest {
                action: BackupAction::Restore,
                url: args.from,
                backup: args.id,
                full: false,
                topic: args.topic,
                new_name: args.new_name,
                replication_factor: args.replication_factor,
                keep_expired: args.keep_expired,
                partial: args.partial,
            };
            job::run(&args.connection, &request, output)
        }
        BackupCommand::Status(args) => status(&args, output),
        BackupCommand::Cancel(connection) => {
            let job = AdminClient::new(&connection).call(&route::CancelBackupJob::request())?;
            output.result(
                &job,
                format_args!("cancelled job {}, a {}", job.number, text::action_name(job.action)),
            )
        }
    }
}

fn list(args: ArchiveArgs, output: &mut Output) -> Result<(), Failure> {
    let backups = match args.offline_url() {
        Some(url) => offline::list(url)?,
        None => {
            let request = route::ListBackups::request().query(&BackupListParameters { url: args.from });
            AdminClient::new(&args.connection).call(&request)?
        }
    };
    if backups.is_empty() && !output.json() {
        remark("no backups found: the URL must be exactly that of `backup create`");
    }
    for Backup { id, state, damage, .. } in backups.iter().filter(|_| !output.json()) {
        let problem = match (state, damage) {
            (BackupState::Unreadable, Some(why)) => format!("unreadable: {why}"),
            (BackupState::Unreadable, None) => {
                "unreadable: the request for its manifest has failed: try again".to_owned()
            }
            (BackupState::Complete, Some(remedy)) => format!("damaged: {remedy}"),
            _ => continue,
        };
        remark(safe(format!("backup {id} is {problem}")));
    }
    output.result(&backups, text::backup_table(&backups))
}

fn status(args: &StatusArgs, output: &mut Output) -> Result<(), Failure> {
    let status = AdminClient::new(&args.connection).call(&route::GetBackupStatus::request())?;
    match status.jobs.first() {
        Some(newest) if args.follow => job::follow(&args.connection, newest.clone(), output),
        None if args.follow => Err(Failure::Incomplete("this cluster has had no backup job".to_owned())),
        _ if output.json() => output.document(&status),
        None => output.line(summary(&status)),
        Some(_) => output.line(format_args!("{}\n{}", summary(&status), text::job_table(&status.jobs))),
    }
}
