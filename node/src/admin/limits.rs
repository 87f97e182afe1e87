//! Routes for the limits that all pipelines with a prefix share.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::StatusCode;
use millstream_api::limits::PrefixLimits;
use millstream_broker::security::Resource;
use millstream_pipelines::PrefixLimitsError;

use super::extract::{JsonBody, Path};
use super::gate::Caller;
use super::{AdminParts, Answer, Refused, refused};

/// Returns the limits that concern pipelines which the client may describe or change.
pub(super) async fn list(node: AdminParts, caller: Caller) -> Json<BTreeMap<String, PrefixLimits>> {
    let sees = |name: &str| caller.is_administrator() || caller.sees(Resource::Pipeline(name));
    let (mut all, pipelines) = (node.limits.all(), node.pipelines.names());
    all.retain(|prefix, _| {
        sees(prefix) || pipelines.iter().any(|name| name.starts_with(prefix.as_str()) && sees(name))
    });
    Json(all)
}

pub(super) async fn set(
    node: AdminParts,
    Path(prefix): Path<String>,
    JsonBody(request): JsonBody<PrefixLimits>,
) -> Answer<PrefixLimits> {
    node.limits.set(&prefix, request).await.map_err(limits_failed)?;
    Ok(Json(request))
}

pub(super) async fn delete(node: AdminParts, Path(prefix): Path<String>) -> Result<StatusCode, Refused> {
    node.limits.delete(&prefix).await.map_err(limits_failed)?;
    Ok(StatusCode::NO_CONTENT)
}

fn limits_failed(error: PrefixLimitsError) -> Refused {
    let status = match &error {
        PrefixLimitsError::Write(error) if error.may_pass() => StatusCode::SERVICE_UNAVAILABLE,
        PrefixLimitsError::Prefix(_)
        | PrefixLimitsError::Empty(_)
        | PrefixLimitsError::Zero
        | PrefixLimitsError::Write(_) => StatusCode::UNPROCESSABLE_ENTITY,
        PrefixLimitsError::Level { .. } => StatusCode::CONFLICT,
        PrefixLimitsError::Unknown(_) => StatusCode::NOT_FOUND,
    };
    refused(status, error)
}
