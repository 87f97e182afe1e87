//! Routes for backups, and for the jobs that create, verify, delete and restore them.

use axum::Json;
use axum::http::StatusCode;
use millstream_api::backups::{Backup, BackupJob, BackupListParameters, BackupRequest, BackupStatus};
use millstream_broker::backup::BackupError;
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;

use super::extract::{JsonBody, Query};
use super::gate::Caller;
use super::parts::AdminParts;
use super::{Answer, Refused, refused, unavailable, unprocessable};

pub(super) async fn list(
    node: AdminParts,
    Query(parameters): Query<BackupListParameters>,
) -> Answer<Vec<Backup>> {
    node.broker().list_backups(parameters.url.as_deref()).await.map(Json).map_err(backup_failed)
}

pub(super) async fn status(node: AdminParts) -> Json<BackupStatus> {
    Json(node.broker().backup_status())
}

pub(super) async fn start(
    node: AdminParts,
    caller: Caller,
    JsonBody(request): JsonBody<BackupRequest>,
) -> Result<(StatusCode, Json<BackupJob>), Refused> {
    caller.require(&[(Operation::Alter, Resource::Cluster)])?;
    // The gate's line has only the path, which says neither what the job does nor where the data goes. This line comes
    // first, because the job may start although the client goes away.
    let BackupRequest { action, url, backup, topic, .. } = &request;
    let url = url.as_deref().map(|url| if url.contains('@') { "(hidden: may have a password)" } else { url });
    tracing::info!(
        target: "millstream::audit",
        principal = ?caller.kafka_principal().to_string(), address = %caller.address,
        ?action, url, backup = backup.as_deref(), topic = topic.as_deref(),
        "backup job requested"
    );
    let job = node.broker().start_backup_job(request).await.map_err(backup_failed)?;
    Ok((StatusCode::ACCEPTED, Json(job)))
}

pub(super) async fn cancel(node: AdminParts) -> Answer<BackupJob> {
    node.broker().cancel_backup_job().await.map(Json).map_err(backup_failed)
}

fn backup_failed(error: BackupError) -> Refused {
    match error {
        BackupError::Refused(_) => unprocessable(error),
        BackupError::Busy(_) => refused(StatusCode::CONFLICT, error),
        BackupError::Unknown(_) => refused(StatusCode::NOT_FOUND, error),
        _ => unavailable(error),
    }
}
