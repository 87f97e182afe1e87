//! The route that plans the change of a pipeline, and the permissions for changes of existing topics.

use axum::Json;
use millstream_api::error::{FileProblem, Severity};
use millstream_api::plan::{ApplyParameters, PipelinePlan, PlanAction, PlanRequest, ValueChange};
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_runtime::pipeline::{PipelineSpec, parse};

use super::extract::{JsonBody, Query};
use super::gate::Caller;
use super::hidden_names::HiddenNames;
use super::pipeline_access::subjects_declared_by;
use super::plugin_access::permit_planned;
use super::team_access::permit_file;
use super::typed::Encoded;
use super::{AdminParts, Refused, pipeline_failed, refused};

/// Most bytes of the files that come before the planned one.
const EARLIER_BYTES_MAX: usize = 8 * 1024 * 1024;

pub(super) async fn plan(
    node: AdminParts,
    caller: Caller,
    Query(parameters): Query<ApplyParameters>,
    JsonBody(request): JsonBody<PlanRequest>,
) -> Result<Encoded<PipelinePlan>, Refused> {
    if request.after.iter().map(String::len).sum::<usize>() > EARLIER_BYTES_MAX {
        let why =
            format!("the files have more than {EARLIER_BYTES_MAX} bytes together: plan fewer at a time");
        return Err(refused(axum::http::StatusCode::PAYLOAD_TOO_LARGE, why));
    }
    let file = request.file.clone();
    let mut lacking = None;
    let mut refusal = None;
    if let Some(spec) = node.pipelines.spec_of(&file, &request.text) {
        // As in `validate`, the check starts the plugins with their grants, and its problems tell about topics.
        if !caller.is_administrator() {
            permit_file(&node, &caller, &spec)?;
            permit_earlier_schemas(&caller, &spec, &request.after)?;
        }
        lacking = permit_apply(&node, &caller, &spec, parameters).err().map(|Refused(_, why)| why);
        refusal = spec.stdio_problem();
    }
    let request = permit_planned(&node, &caller, request).await?;
    let hidden = HiddenNames::of(&node, &caller, &request.text);
    let planned = node.pipelines.plan(request, parameters).await.map(|mut plan| {
        restrict(&mut plan, |operation, resource| caller.may(operation, resource));
        plan.problems.extend(refusal);
        plan.problems.extend(lacking.map(|why| FileProblem {
            severity: Severity::Warning,
            file,
            message: format!("you can't apply the plan: {why}"),
            ..FileProblem::default()
        }));
        Json(plan)
    });
    Ok(HiddenNames::hide_in_answer(hidden, planned.map_err(pipeline_failed)).await)
}

/// A schema may refer to those of the earlier files, and messages about its compatibility show their fields.
fn permit_earlier_schemas(caller: &Caller, spec: &PipelineSpec, earlier: &[String]) -> Result<(), Refused> {
    if spec.schemas.iter().all(|schema| schema.references.is_empty()) {
        return Ok(());
    }
    earlier.iter().filter_map(|text| parse("an earlier file", text).ok()).try_for_each(|earlier| {
        let mut needed = subjects_declared_by(&earlier);
        needed.retain(|(operation, _)| *operation == Operation::Read);
        caller.require_named(&needed)
    })
}

/// Returns the refusal if the client may not apply a file with these parameters. Changes of existing topics need the
/// same permissions as with a Kafka client.
pub(super) fn permit_apply(
    node: &AdminParts,
    caller: &Caller,
    spec: &PipelineSpec,
    parameters: ApplyParameters,
) -> Result<(), Refused> {
    permit_file(node, caller, spec)?;
    let updates = if parameters.update_topics { node.pipelines.differing_topics(spec) } else { Vec::new() };
    let mut needed = Vec::new();
    for topic in &updates {
        needed.extend(topic.partitions.map(|_| (Operation::Alter, Resource::Topic(&topic.name))));
        needed.extend(
            (!topic.config.is_empty()).then_some((Operation::AlterConfigs, Resource::Topic(&topic.name))),
        );
    }
    caller.require_named(&needed)
}

/// Removes the values and offsets that the client may not see.
fn restrict(plan: &mut PipelinePlan, may: impl Fn(Operation, Resource<'_>) -> bool) {
    let mut has_hidden = false;
    let mut keep_if = |is_allowed: bool| {
        has_hidden |= !is_allowed;
        is_allowed
    };
    let reads_pipeline = may(Operation::Read, Resource::Pipeline(&plan.pipeline));
    let sees_topic = |topic: &str, change: &ValueChange| {
        let operation =
            if change.path == "partitions" { Operation::Describe } else { Operation::DescribeConfigs };
        may(operation, Resource::Topic(topic))
    };
    let is_new = plan.action == PlanAction::Create;
    for part in &mut plan.parts {
        part.changes.retain(|_| keep_if(reads_pipeline || is_new));
        let sees_group = may(Operation::Describe, Resource::Group(&part.group));
        part.inputs
            .retain(|input| keep_if(sees_group && may(Operation::Describe, Resource::Topic(&input.topic))));
    }
    if let Some(build) = &mut plan.build {
        build.inputs.retain(|topic, _| keep_if(may(Operation::Describe, Resource::Topic(topic))));
    }
    for plugin in &mut plan.plugins {
        plugin.changes.retain(|_| keep_if(reads_pipeline || is_new));
    }
    for topic in plan.topics.iter_mut().filter(|topic| topic.action == PlanAction::Change) {
        topic.changes.retain(|change| keep_if(sees_topic(&topic.name, change)));
    }
    for drift in &mut plan.drift {
        let is_topic = drift.kind == "topic";
        drift.changes.retain(|change| {
            keep_if(if is_topic { sees_topic(&drift.name, change) } else { reads_pipeline })
        });
    }
    plan.has_hidden = has_hidden;
}
