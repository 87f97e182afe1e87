//! The route of a pipeline's graph.

use axum::Json;
use axum::http::StatusCode;
use millstream_api::graph::{Graph, NodeKind};
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_pipelines::{PipelineError, graph_of};

use super::demo::is_demo;
use super::extract::Path;
use super::gate::Caller;
use super::history::traffic_of;
use super::{AdminParts, Answer, refused};

pub(super) async fn graph(node: AdminParts, caller: Caller, Path(name): Path<String>) -> Answer<Graph> {
    let Some(spec) = node.pipelines.spec(&name) else {
        return Err(refused(StatusCode::NOT_FOUND, PipelineError::Unknown(name)));
    };
    let mut graph = Graph { is_demo: is_demo(&spec), ..graph_of(&spec) };
    let topics = graph.nodes.iter().filter(|of| of.kind == NodeKind::Topic);
    let topics: Vec<&str> = topics.map(|of| of.name.as_str()).collect();
    let traffic = traffic_of(&node, &caller, &topics).await;
    let snapshot = node.broker.snapshot();
    let reads_file = caller.may(Operation::Read, Resource::Pipeline(&name));
    for of in &mut graph.nodes {
        of.by = of.by.take().filter(|_| reads_file);
        if of.kind == NodeKind::Topic {
            let is_shown = caller.sees(Resource::Topic(&of.name));
            of.partitions = snapshot.partition_count(&of.name).filter(|_| is_shown);
            of.records_per_s = traffic.get(&of.name).map(|traffic| traffic.records_in);
        }
    }
    Ok(Json(graph))
}
