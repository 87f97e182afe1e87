//! `GET /v1/explain`: runs a stage again, and shows how it came to an output. It needs the rights of a tap.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use millstream_api::explain::{ExplainParameters, Explanation};
use millstream_api::tap::TapRecord;
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;

use super::extract::Query;
use super::gate::Caller;
use super::parts::AdminParts;
use super::permits::SCANS_MAX;
use super::records::schemas::RecordSchemas;
use super::viewer::NOW;
use super::{failed, pipeline_failed};

/// After so much decoded JSON, further records are only shown as bytes.
const JSON_BYTES_MAX: usize = 32 << 20;

pub(super) async fn explain(
    node: AdminParts,
    caller: Caller,
    Query(parameters): Query<ExplainParameters>,
) -> Result<Json<Explanation>, Response> {
    let sees = |pipeline: &str| caller.sees(Resource::Pipeline(pipeline));
    let stage = node.pipelines.explained_stage(&parameters, &sees).map_err(pipeline_failed)?;
    caller.require_named(&[(Operation::Describe, Resource::Pipeline(stage.pipeline()))])?;
    caller.require(&Vec::from_iter(stage.topics().map(|topic| (Operation::Read, Resource::Topic(topic)))))?;
    let Some(_permit) = node.permits.scans.try_take(caller.team().as_ref()) else {
        let message = format!("{SCANS_MAX} searches or explanations are running already: try again later");
        return Err(failed(StatusCode::SERVICE_UNAVAILABLE, message));
    };
    let mut explanation = node.pipelines.explain(stage, parameters).await.map_err(pipeline_failed)?;
    let quoted = node.pipelines.lineage().quoted(&explanation.pipeline, &explanation.stage, NOW);
    if !quoted
        .is_some_and(|of| of.inputs.iter().all(|topic| caller.may(Operation::Read, Resource::Topic(topic))))
    {
        hide_quotes(&mut explanation);
    }
    let schemas = RecordSchemas::new(&node, &caller);
    let decoded = millstream_base::blocking::blocking(move || {
        let Explanation { output, steps, .. } = &mut explanation;
        let of_steps = steps.iter_mut().flat_map(|step| step.input.iter_mut().chain(&mut step.outputs));
        let mut bytes = 0;
        for record in output.iter_mut().chain(of_steps) {
            // Without its schema, the record is shown as bytes.
            let _ = schemas.codecs().decode_tapped(record);
            let fields = [&record.key_decoded, &record.value_decoded].into_iter().flatten();
            bytes += fields.filter_map(|decoded| decoded.json.as_ref()).map(String::len).sum::<usize>();
            if bytes > JSON_BYTES_MAX {
                break;
            }
        }
        explanation
    });
    Ok(Json(decoded.await))
}

/// Removes all that can quote the stage's tables, or the topics that it has read earlier.
fn hide_quotes(explanation: &mut Explanation) {
    (explanation.state, explanation.setup, explanation.has_hidden) = (Vec::new(), None, true);
    let Explanation { steps, output, is_reproduced, remark, .. } = explanation;
    for step in steps {
        step.input.iter_mut().for_each(|input| input.reason = None);
        let is_stored = |made: &TapRecord| {
            output.as_ref().is_some_and(|of| (&of.key, &of.value) == (&made.key, &made.value))
        };
        step.outputs.retain(|made| *is_reproduced && is_stored(made));
    }
    remark.iter_mut().for_each(|remark| {
        "the reason needs READ on the stage's tables and former inputs".clone_into(remark)
    });
}
