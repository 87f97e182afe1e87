//! `GET /v1/cluster`: the brokers, the partitions that lack replicas, and the problems of the cluster.

use axum::Json;
use millstream_api::cluster::{ALIVE, ClusterHealth};
use millstream_api::error::ClusterProblem;
use millstream_api::status::NotRunning;
use millstream_broker::ids::BrokerId;

use super::AdminParts;
use super::gate::Caller;
use super::viewer::Viewer;

pub(super) async fn health(node: AdminParts, caller: Caller) -> Json<ClusterHealth> {
    let (mut health, of_brokers, mut not_running, silent) = tokio::join!(
        node.broker().cluster_health(),
        node.queries.problems_everywhere(),
        node.queries.not_running_everywhere(),
        node.queries.silent_brokers()
    );
    // Brokers in other states have a problem already.
    let alive = health.brokers.iter().filter(|broker| broker.state == ALIVE);
    let silent = alive.filter(|broker| silent.contains(&BrokerId(broker.id)));
    health.problems.extend(silent.map(|broker| silent_problem(broker.id)));
    health.problems.extend(of_brokers);
    Viewer::new(&node, &caller).restrict_not_running(&mut not_running);
    health.problems.extend(not_running.into_iter().map(not_running_problem));
    Json(health)
}

/// Returns the problem for a broker that does not answer, and that the controller has not fenced yet.
fn silent_problem(id: i32) -> ClusterProblem {
    ClusterProblem {
        what: format!("broker {id} is silent: it does not answer, so its problems are not known"),
        remedy: "ask again in some seconds; if it stays silent, check its log, its load, and the network between the brokers"
            .to_owned(),
    }
}

/// Returns the problem for a pipeline that a broker can't run, or not all of it: that broker does not take its share of
/// the work.
fn not_running_problem(NotRunning { broker, pipeline, problems }: NotRunning) -> ClusterProblem {
    let first = problems.into_iter().next().unwrap_or_default();
    let what = format!("pipeline {pipeline} does not run as applied on broker {broker}: {}", first.message);
    let again = "the broker retries by itself; `millstream status` lists all problems";
    let remedy = match first.remedy.as_deref() {
        None | Some("") => again.to_owned(),
        Some(remedy) => format!("{remedy}; {again}"),
    };
    ClusterProblem { what, remedy }
}
