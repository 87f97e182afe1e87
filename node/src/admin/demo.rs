//! The routes that start and remove the demo: a pipeline whose records keep flowing.
//!
//! The demo takes a name with which no pipeline and no topic begins, so all of its topics are its own.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use millstream_api::demo::Demo;
use millstream_api::pipelines::ApplyRequest;
use millstream_api::plan::ApplyParameters;
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_pipelines::use_of_topic;
use millstream_runtime::pipeline::PipelineSpec;

use super::extract::Path;
use super::gate::Caller;
use super::hidden_names::HiddenNames;
use super::pipeline_access::used_by;
use super::team_access::permit_file;
use super::typed::Encoded;
use super::{AdminParts, Refused, failed, pipeline_failed, refused};

/// The name of the demo's file, by which a pipeline is known to be a demo.
const FILE: &str = "millstream-demo.yaml";
/// The demo's file, with `DEMO` in the place of its name.
const TEXT: &str = include_str!("demo.yaml");
const NAME: &str = "demo";
/// Most names that are tried.
const NAMES_MAX: usize = 20;

pub(super) fn is_demo(spec: &PipelineSpec) -> bool {
    spec.file == FILE
}

fn file_of(node: &AdminParts, name: &str) -> Result<(ApplyRequest, PipelineSpec), Refused> {
    let file =
        ApplyRequest { file: FILE.to_owned(), text: TEXT.replace("DEMO", name), plugins: BTreeMap::new() };
    let spec = node.pipelines.spec_of(&file.file, &file.text);
    let spec = spec.ok_or_else(|| refused(StatusCode::CONFLICT, format!("a demo can't be named {name}")))?;
    Ok((file, spec))
}

/// True if no pipeline has this name, and no topic or view belongs to it by its name.
fn is_free(node: &AdminParts, name: &str) -> bool {
    let snapshot = node.broker.snapshot();
    let prefixes = [format!("{name}."), format!("{name}_"), format!("__state.{name}.")];
    let is_taken = |topic: &str| prefixes.iter().any(|prefix| topic.starts_with(prefix));
    node.pipelines.version(name) == 0
        && !snapshot.topics().iter().any(|topic| is_taken(topic.name))
        && !snapshot.views().iter().any(|view| is_taken(view.name))
}

pub(super) async fn start(node: AdminParts, caller: Caller) -> Result<Encoded<Demo>, Refused> {
    // This comes first, so that a client without the permission learns nothing about names that are taken.
    caller.require_named(&[(Operation::Alter, Resource::Pipeline(NAME))])?;
    let names =
        || [NAME.to_owned()].into_iter().chain((2..=NAMES_MAX).map(|number| format!("{NAME}-{number}")));
    let sees = |name: &String| caller.sees(Resource::Pipeline(name));
    let runs = |name: &String| node.pipelines.spec(name).is_some_and(|spec| is_demo(&spec));
    if let Some(pipeline) = names().filter(sees).find(runs) {
        return Ok(Encoded::new(Json(Demo { pipeline, ..Demo::default() })));
    }
    let why = "all names of the demo are taken: delete the topics whose names begin with `demo.`";
    let name = names().find(|name| is_free(&node, name)).ok_or_else(|| refused(StatusCode::CONFLICT, why))?;
    let (file, spec) = file_of(&node, &name)?;
    permit_file(&node, &caller, &spec)?;
    let permit = || match node.pipelines.spec(&name) {
        Some(other) if !is_demo(&other) => Err(format!("pipeline {name} was applied meanwhile: try again")),
        _ => permit_file(&node, &caller, &spec).map_err(|refused| refused.1),
    };
    let hidden = HiddenNames::of(&node, &caller, &file.text);
    let applied = node.pipelines.apply_if(&file, ApplyParameters::default(), Box::new(|_| permit())).await;
    let demo = applied.map(|applied| {
        Json(Demo { pipeline: applied.pipeline, topics: applied.created_topics, kept_topics: Vec::new() })
    });
    Ok(HiddenNames::hide_in_answer(hidden, demo.map_err(pipeline_failed)).await)
}

pub(super) async fn remove(
    node: AdminParts,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<Demo>, Response> {
    if !node.pipelines.spec(&name).is_some_and(|spec| is_demo(&spec)) {
        let why =
            format!("there is no demo named {name}: `millstream pipeline delete` deletes other pipelines");
        return Err(failed(StatusCode::NOT_FOUND, why));
    }
    // The applied file may have been edited, and may name topics that the demo has not created.
    let (_, spec) = file_of(&node, &name)?;
    let needed: Vec<_> =
        spec.topics.iter().map(|of| (Operation::Delete, Resource::Topic(&of.name))).collect();
    caller.require_named(&needed)?;
    node.pipelines.remove(name.clone()).await.map_err(pipeline_failed)?;

    let others: Vec<PipelineSpec> =
        node.pipelines.names().iter().filter_map(|other| node.pipelines.spec(other)).collect();
    let is_used = |topic: &str| {
        let uses = |other| used_by(other, |_| true).iter().any(|used| used.1 == Resource::Topic(topic));
        others.iter().any(uses)
    };
    let (kept_topics, topics): (Vec<String>, Vec<String>) =
        spec.topics.iter().map(|of| of.name.clone()).partition(|topic| is_used(topic));
    let mut changelogs: Vec<String> =
        spec.stages.iter().map(|of| of.stored_name(&name).changelog()).collect();
    changelogs.retain(|topic| use_of_topic(&node.broker.snapshot(), topic).is_none());
    for topic in topics.iter().chain(&changelogs) {
        node.broker().delete_own_topic(topic).await.map_err(|error| {
            let why = format!("the pipeline is deleted, but not topic {topic}: {error}");
            failed(StatusCode::SERVICE_UNAVAILABLE, why)
        })?;
    }
    Ok(Json(Demo { pipeline: name, topics, kept_topics }))
}
