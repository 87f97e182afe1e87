//! Routes for editors of pipeline files: the applied file, and the schema of all files.

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use millstream_api::pipelines::AppliedFile;
use millstream_pipelines::PluginSchemas;
use serde_json::Value;

use super::route::{self, Routes};
use super::{Node, Refused, failed, pipeline_failed, refused};

pub(super) fn routes() -> Routes {
    Routes::default().serve(route::PIPELINE_FILE, file).serve(route::PIPELINE_SCHEMA, schema)
}

async fn file(
    State(node): Node,
    name: Result<Path<String>, PathRejection>,
) -> Result<Json<AppliedFile>, Response> {
    let Path(name) = name.map_err(|error| failed(error.status(), error.body_text()))?;
    node.pipelines.applied_file(&name).map(Json).map_err(pipeline_failed)
}

async fn schema() -> Result<Json<Value>, Refused> {
    // This reads the sections of all built-in components, which may not be in memory yet.
    let schema = tokio::task::spawn_blocking(|| PluginSchemas::of_builtins().into_schema()).await;
    schema.map(Json).map_err(|error| refused(StatusCode::INTERNAL_SERVER_ERROR, error))
}
