//! The route that compares a new version of a plugin with the running one.

use axum::Json;
use millstream_api::diff::{DiffRequest, PluginDiff};
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;

use super::extract::{JsonBody, Path};
use super::gate::{Caller, Login};
use super::parts::AdminParts;
use super::pipeline_access::shown_by;
use super::plugin_access::permit_components;
use super::typed::Encoded;
use super::{Refused, pipeline_failed, unprocessable, versions};

pub(super) async fn diff(
    node: AdminParts,
    caller: Caller,
    Path((pipeline, plugin)): Path<(String, String)>,
    JsonBody(request): JsonBody<DiffRequest>,
) -> Result<Encoded<PluginDiff>, Refused> {
    permit_components(&node, &caller, &request.sha256)?;
    let busy = || unprocessable("the node runs too many diffs: try again later");
    let _share = node.permits.diffs.try_take(caller.team().as_ref()).ok_or_else(busy)?;
    let permit = || permit(&node, &caller, &pipeline, &plugin);
    let diff = node.deployments.diff(pipeline.clone(), plugin.clone(), request, Box::new(permit)).await;
    Ok(Encoded::new(diff.map(Json).map_err(pipeline_failed)))
}

/// The client needs the permissions of a tap, because it sees records. It also needs those of a deploy, because its version
/// can copy state, tables and secrets into the examples.
fn permit(node: &AdminParts, caller: &Caller, pipeline: &str, plugin: &str) -> Result<(), String> {
    if caller.login != Login::Open && !caller.is_logged_in() {
        return Err("your login has ended".to_owned());
    }
    versions::permit(node, caller, pipeline, plugin)?;
    let Some(spec) = node.pipelines.spec(pipeline) else { return Ok(()) };
    let stages = spec.stages.iter().filter(|stage| stage.plugins.iter().any(|used| used.name == plugin));
    let topics = stages.filter_map(|stage| shown_by(&spec, &stage.name, None)).flatten();
    let needed: Vec<_> = topics.map(|topic| (Operation::Read, Resource::Topic(topic))).collect();
    caller.require(&needed).map_err(|refused| refused.1)
}
