//! `GET /v1/cluster`: the brokers, the partitions that lack replicas, and the problems of the cluster.

use axum::extract::State;
use axum::{Extension, Json};
use millstream_api::cluster::{
    Affected, BrokerHealth, ClusterHealth, ClusterLevel, FewReplicas, PartitionHealth, UnwritableLogDir,
};
use millstream_api::error::ClusterProblem;
use millstream_api::name_of;
use millstream_api::status::NotRunning;
use millstream_broker::admin::{self, BrokerState, Problem};
use millstream_broker::ids::BrokerId;

use super::Node;
use super::gate::Caller;
use super::viewer::Viewer;

pub(super) async fn health(State(node): Node, Extension(caller): Extension<Caller>) -> Json<ClusterHealth> {
    let (health, of_brokers, mut not_running, silent) = tokio::join!(
        node.broker().cluster_health(),
        node.queries.problems_everywhere(),
        node.queries.not_running_everywhere(),
        node.queries.silent_brokers()
    );
    let mut shown = shown(&health);
    // Brokers in other states have a problem already.
    let alive = health.brokers.iter().filter(|broker| broker.state == BrokerState::Alive);
    let silent = alive.filter(|broker| silent.contains(&broker.id));
    shown.problems.extend(silent.map(|broker| silent_problem(broker.id)));
    shown.problems.extend(of_brokers);
    Viewer::new(&node, &caller).restrict_not_running(&mut not_running);
    shown.problems.extend(not_running.into_iter().map(not_running_problem));
    Json(shown)
}

/// Returns the problem for a broker that does not answer, and that the controller has not fenced yet.
fn silent_problem(id: BrokerId) -> ClusterProblem {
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

fn shown(health: &admin::ClusterHealth) -> ClusterHealth {
    let problem = |Problem { what, remedy }| ClusterProblem { what, remedy };
    ClusterHealth {
        cluster_id: health.cluster_id.clone(),
        controller: health.controller.map(|id| id.0),
        level: Some(ClusterLevel {
            current: health.level.current,
            supported: health.level.supported,
            older_brokers: numbers(&health.level.older_brokers),
            deferring_brokers: numbers(&health.level.deferring_brokers),
        }),
        brokers: health.brokers.iter().cloned().map(broker).collect(),
        partitions: health.partitions,
        without_leader: affected(&health.without_leader),
        under_replicated: affected(&health.under_replicated),
        under_min_in_sync: affected(&health.under_min_in_sync),
        moving: affected(&health.moving),
        few_replicas: FewReplicas {
            wanted: health.few_replicas.wanted,
            count: health.few_replicas.count,
            topics: health.few_replicas.topics.iter().map(ToString::to_string).collect(),
        },
        throttle: health.throttle.and_then(|rate| rate.try_into().ok()),
        problems: health.problems.iter().cloned().map(problem).collect(),
        warnings: health.warnings.iter().cloned().map(problem).collect(),
    }
}

fn broker(health: admin::BrokerHealth) -> BrokerHealth {
    let admin::BrokerHealth {
        id,
        address,
        inter_broker,
        rack,
        state,
        is_controller,
        is_voter,
        leads,
        replicas,
        unwritable_log_dirs,
    } = health;
    let dirs = unwritable_log_dirs.into_iter();
    let dirs =
        dirs.map(|dir| UnwritableLogDir { path: dir.path, free_bytes: dir.free_bytes, error: dir.error });
    BrokerHealth {
        id: id.0,
        address,
        inter_broker,
        rack,
        state: name_of(state),
        is_controller,
        is_voter,
        leads,
        replicas,
        unwritable_log_dirs: dirs.collect(),
    }
}

fn affected(admin::Affected { count, partitions }: &admin::Affected) -> Affected {
    let partitions = partitions.iter().map(|of| PartitionHealth {
        topic: of.topic.to_string(),
        partition: of.partition.0,
        leader: of.leader.map(|id| id.0),
        replicas: numbers(&of.replicas),
        in_sync: numbers(&of.in_sync),
        to: of.to.as_deref().map(numbers),
    });
    Affected { count: *count, partitions: partitions.collect() }
}

fn numbers(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}
