//! Routes for the checkpoints of a pipeline, and for the builds that compute its results again.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use millstream_api::builds::{Build, Checkpoint, RebuildRequest};
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_pipelines::PipelineError;

use super::extract::{JsonBody, Path};
use super::gate::Caller;
use super::hidden_names::HiddenNames;
use super::team_access::permit_topics;
use super::typed::Encoded;
use super::{AdminParts, Refused, pipeline_failed};

pub(super) async fn list_checkpoints(
    node: AdminParts,
    Path(pipeline): Path<String>,
) -> Result<Json<Vec<Checkpoint>>, Response> {
    node.pipelines.checkpoints.list(&pipeline).await.map(Json).map_err(pipeline_failed)
}

pub(super) async fn take_checkpoint(
    node: AdminParts,
    Path(pipeline): Path<String>,
) -> Result<Json<Checkpoint>, Response> {
    node.pipelines.checkpoints.take_now(&pipeline).await.map(Json).map_err(pipeline_failed)
}

pub(super) async fn delete_checkpoint(
    node: AdminParts,
    Path((pipeline, id)): Path<(String, u64)>,
) -> Result<StatusCode, Response> {
    node.pipelines.checkpoints.delete(&pipeline, id).await.map_err(pipeline_failed)?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn rebuild(
    node: AdminParts,
    caller: Caller,
    Path(pipeline): Path<String>,
    JsonBody(request): JsonBody<RebuildRequest>,
) -> Encoded<Build> {
    // The pipeline may have changed while the body of the request arrived.
    let permit = || permit_topics(&node, &caller, &pipeline).map_err(|refused| refused.1);
    let started = node.pipelines.start_rebuild(&pipeline, &request, Box::new(permit)).await;
    answer(&node, &caller, &pipeline, started).await
}

pub(super) async fn describe(
    node: AdminParts,
    caller: Caller,
    Path(pipeline): Path<String>,
) -> Encoded<Build> {
    answer(&node, &caller, &pipeline, node.pipelines.build(&pipeline)).await
}

pub(super) async fn promote(
    node: AdminParts,
    caller: Caller,
    Path(pipeline): Path<String>,
) -> Result<Encoded<Build>, Refused> {
    node.pipelines.build(&pipeline).map_or(Ok(()), |build| require_inputs(&caller, &build))?;
    Ok(answer(&node, &caller, &pipeline, node.pipelines.promote_build(&pipeline).await).await)
}

/// A build may read other topics than the running version, which are all that the gate has checked.
fn require_inputs(caller: &Caller, build: &Build) -> Result<(), Refused> {
    caller
        .require(&Vec::from_iter(build.inputs.keys().map(|topic| (Operation::Read, Resource::Topic(topic)))))
}

pub(super) async fn abort(node: AdminParts, caller: Caller, Path(pipeline): Path<String>) -> Encoded<Build> {
    answer(&node, &caller, &pipeline, node.pipelines.abort_build(&pipeline).await).await
}

/// Leaves out the rows, the failures and the names of topics that the client may not see.
async fn answer(
    node: &AdminParts,
    caller: &Caller,
    pipeline: &str,
    mut build: Result<Build, PipelineError>,
) -> Encoded<Build> {
    if let Ok(build) = &mut build {
        let reads_inputs = require_inputs(caller, build).is_ok();
        for table in &mut build.tables {
            table
                .examples
                .retain(|_| reads_inputs && caller.may(Operation::Read, Resource::Topic(&table.topic)));
        }
        build.remark.take_if(|_| !reads_inputs);
        build.inputs.retain(|topic, _| caller.sees(Resource::Topic(topic)));
    }
    let hidden = HiddenNames::of(node, caller, pipeline);
    HiddenNames::hide_in_answer(hidden, build.map(Json).map_err(pipeline_failed)).await
}
