//! Restores each complete backup into a new cluster, which must have the records and the results of one moment.

use millstream_api::backups::{Backup, BackupJob, BackupJobState, BackupState, BackupStatus};
use serde_json::json;
use simulated_machines::count;

use super::records::{check_acknowledged, check_transactions};
use super::{read_inputs, results};
use crate::admin;
use crate::cluster::Cluster;
use crate::history::{EVENTS, PAYMENTS};
use crate::kafka::Client;
use crate::operator::BACKUP_URL;
use crate::story::{World, eventually, stop, until_ready};

pub(crate) fn restore(world: &World) {
    let backups = std::mem::take(&mut world.history.lock().backups);
    for (id, acknowledged) in backups {
        let cluster = Cluster::start(1, &world.settings, &world.services);
        cluster.brokers[0].machine.set_clock_error_ms(world.clock_ahead_ms());
        until_ready(&cluster);
        run_job(&cluster, &id);
        let inputs = read_inputs(&cluster, &mut Client::new(&cluster));
        let history = world.history.lock();
        let before = history.acknowledged[..acknowledged].iter().filter(|batch| batch.partition.0 == EVENTS);
        check_acknowledged(before, &inputs[EVENTS]);
        check_transactions(&history.transactions, &inputs[PAYMENTS], false);
        drop(history);
        results::check(world, &cluster, &inputs, false);
        count("check: restored a backup");
        stop(&cluster);
    }
}

/// Notes the backups that are complete, once no job runs.
pub(super) fn note_complete(world: &World) {
    if !world.settings.has_backups() {
        return;
    }
    let broker = &world.cluster.brokers[0];
    let jobs = eventually(&world.cluster, "a backup does not end", || finished_jobs(&world.cluster));
    let list = || admin::get::<Vec<Backup>>(broker, &format!("/v1/backups?url={BACKUP_URL}"));
    let listed = eventually(&world.cluster, "the backups can't be listed", list);
    let mut history = world.history.lock();
    for backup in listed.into_iter().filter(|backup| backup.state == BackupState::Complete) {
        let job = jobs.iter().find(|job| job.backup.as_ref().is_some_and(|of| of.id == backup.id));
        let acknowledged = job.and_then(|job| history.backup_jobs.get(&job.number)).copied().unwrap_or(0);
        history.backups.entry(backup.id).or_insert(acknowledged);
    }
}

fn finished_jobs(cluster: &Cluster) -> Result<Vec<BackupJob>, String> {
    let jobs = admin::get::<BackupStatus>(&cluster.brokers[0], "/v1/backups/jobs")?.jobs;
    let running = jobs.iter().find(|job| job.state == BackupJobState::Running);
    running.map_or(Ok(()), |job| Err(format!("{job:?}"))).map(|()| jobs)
}

fn run_job(cluster: &Cluster, id: &str) {
    let request = json!({"action": "restore", "url": BACKUP_URL, "backup": id});
    let start = || admin::post(&cluster.brokers[0], "/v1/backups/jobs", &request);
    let number = eventually(cluster, "a restore does not begin", start)["number"].as_u64();
    let jobs = eventually(cluster, "a restore does not end", || finished_jobs(cluster));
    let job = jobs.iter().find(|job| Some(job.number) == number).expect("the job is listed");
    assert!(job.state == BackupJobState::Succeeded, "the backup {id} can't be restored: {:?}", job.error);
}
