//! Routes for the whole cluster: its health, moves of replicas, elections of leaders, the controllers, and invitations
//! of brokers.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_broker::admin::{AdminError, BrokerState, ClusterHealth, ControllersError, Problem};
use millstream_broker::ids::{BrokerId, PartitionIndex};
use millstream_broker::metadata::{Load, MoveGoal, PlannedMove};
use millstream_broker::security::InviteError;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::gate::Caller;
use super::route::{self, Routes};
use super::viewer::Viewer;
use super::{Node, Refused, read, refused};

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(route::CLUSTER, health)
        .serve(route::START_MOVES, start)
        .serve(route::CANCEL_MOVES, cancel)
        .serve(route::PLAN_MOVES, plan)
        .serve(route::LIFT_THROTTLE, lift_throttle)
        .serve(route::ELECT, elect)
        .serve(route::REMOVE_BROKER, remove)
        .serve(route::CONTROLLERS, controllers)
        .serve(route::CHOOSE_CONTROLLERS, choose_controllers)
        .serve(route::INVITE, invite)
}

/// A topic, or one partition of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Partitions {
    pub(crate) topic: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) partition: Option<i32>,
}

/// The goal of planned moves.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Goal {
    /// The broker with this id has no replicas.
    Empty(i32),
    /// All brokers have their fair share.
    Balance,
    Onto {
        partitions: Vec<Partitions>,
        brokers: Vec<i32>,
    },
    /// Each partition has `count` replicas.
    Replicas {
        /// Empty stands for all partitions.
        #[serde(default)]
        partitions: Vec<Partitions>,
        count: NonZeroUsize,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) moves: Vec<Move>,
    pub(crate) brokers: Vec<BrokerShare>,
    /// The number of replicas that have to be copied.
    pub(crate) copies: usize,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Move {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    #[serde(default)]
    pub(crate) from: Vec<i32>,
    /// The preferred leader first.
    pub(crate) to: Vec<i32>,
}

/// The number of replicas and leaders on a broker, each before and after the moves.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BrokerShare {
    pub(crate) id: i32,
    pub(crate) replicas: [usize; 2],
    pub(crate) leaders: [usize; 2],
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StartRequest {
    pub(crate) moves: Vec<Move>,
    /// Bytes per second on each broker.
    #[serde(default)]
    pub(crate) throttle: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ElectRequest {
    /// None stands for all partitions.
    #[serde(default)]
    pub(crate) partitions: Option<Vec<Partitions>>,
    #[serde(default)]
    pub(crate) unclean: bool,
}

/// The result of an operation that succeeds or fails for each partition separately.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outcomes {
    pub(crate) done: usize,
    pub(crate) refused: Vec<Refusal>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Refusal {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) error: String,
}

impl Outcomes {
    fn add(&mut self, (topic, partition): (String, i32), result: Result<(), AdminError>) {
        match result {
            Ok(()) => self.done += 1,
            Err(error) => self.refused.push(Refusal { topic, partition, error: error.to_string() }),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Controllers {
    pub(crate) voters: Vec<BrokerId>,
    /// The controllers that an operator has chosen. None if the cluster chooses them.
    pub(crate) chosen: Option<BTreeSet<BrokerId>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ChooseRequest {
    /// If empty, the cluster chooses the controllers.
    pub(crate) controllers: BTreeSet<BrokerId>,
}

/// An invitation of a new broker. It has no `Debug`, which would show the token.
#[derive(Serialize, Deserialize)]
pub(crate) struct Invitation {
    /// For `millstream up --secure --join`. It is valid once, for an hour.
    pub(crate) token: String,
}

type Answer<T> = Result<Json<T>, Refused>;

async fn health(State(node): Node, Extension(caller): Extension<Caller>) -> Json<ClusterHealth> {
    let (mut health, of_brokers, mut not_running, silent) = tokio::join!(
        node.broker.cluster_health(),
        node.queries.problems_everywhere(),
        node.queries.not_running_everywhere(),
        node.queries.silent_brokers()
    );
    // Brokers in other states have a problem already.
    let alive = health.brokers.iter().filter(|broker| broker.state == BrokerState::Alive);
    health
        .problems
        .extend(alive.filter(|broker| silent.contains(&broker.id)).map(|broker| silent_problem(broker.id)));
    health.problems.extend(of_brokers);
    Viewer::new(&node, &caller).restrict_not_running(&mut not_running);
    health.problems.extend(not_running.iter().map(not_running_problem));
    Json(health)
}

/// Returns the problem for a broker that does not answer, and that the controller has not fenced yet.
fn silent_problem(id: BrokerId) -> Problem {
    Problem {
        what: format!("broker {id} is silent: it does not answer, so its problems are not known"),
        remedy: "ask again in some seconds; if it stays silent, check its log, its load, and the network between the brokers"
            .to_owned(),
    }
}

/// Returns the problem for a pipeline that a broker can't run, or not all of it: that broker does not take its share of
/// the work.
fn not_running_problem(not_running: &Value) -> Problem {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (pipeline, broker) = (text(&not_running["pipeline"]), &not_running["broker"]);
    let first = &not_running["problems"][0];
    let message = text(&first["message"]);
    let what = format!("pipeline {pipeline} does not run as applied on broker {broker}: {message}");
    let again = "the broker retries by itself; `millstream status` lists all problems";
    let remedy = match text(&first["remedy"]) {
        remedy if remedy.is_empty() => again.to_owned(),
        remedy => format!("{remedy}; {again}"),
    };
    Problem { what, remedy }
}

async fn plan(State(node): Node, goal: Result<Json<Goal>, JsonRejection>) -> Answer<Plan> {
    let ids = |ids: Vec<i32>| ids.into_iter().map(BrokerId).collect();
    let named = |partitions: Vec<Partitions>| {
        let named = |named: Partitions| (named.topic, named.partition.map(PartitionIndex));
        partitions.into_iter().map(named).collect()
    };
    let goal = match read(goal)? {
        Goal::Empty(broker) => MoveGoal::Empty(BrokerId(broker)),
        Goal::Balance => MoveGoal::Balance,
        Goal::Onto { partitions, brokers } => {
            MoveGoal::Onto { partitions: named(partitions), brokers: ids(brokers) }
        }
        Goal::Replicas { partitions, count } => MoveGoal::Replicas { partitions: named(partitions), count },
    };
    // Planning for a hundred thousand partitions takes a while.
    let planned = tokio::task::spawn_blocking(move || node.broker.plan_moves(&goal)).await;
    let planned = planned.map_err(|error| refused(StatusCode::INTERNAL_SERVER_ERROR, error))?;
    let planned = planned.map_err(|error| refused(StatusCode::UNPROCESSABLE_ENTITY, error))?;
    let copies = planned.moves.iter().map(|planned| planned.adding().count()).sum();
    let numbers = |ids: Vec<BrokerId>| ids.into_iter().map(|id| id.0).collect();
    let planned_move = |PlannedMove { topic, partition, from, to }| Move {
        topic: String::from(topic),
        partition: partition.0,
        from: numbers(from),
        to: numbers(to),
    };
    let share = |(id, (before, after)): (BrokerId, (Load, Load))| BrokerShare {
        id: id.0,
        replicas: [before.replicas, after.replicas],
        leaders: [before.leaders, after.leaders],
    };
    Ok(Json(Plan {
        moves: planned.moves.into_iter().map(planned_move).collect(),
        brokers: planned.loads.into_iter().map(share).collect(),
        copies,
    }))
}

async fn start(State(node): Node, request: Result<Json<StartRequest>, JsonRejection>) -> Answer<Outcomes> {
    let StartRequest { moves, throttle } = read(request)?;
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
    if let Some(rate) = throttle {
        if rate < 1 {
            return Err(refused(
                StatusCode::UNPROCESSABLE_ENTITY,
                "a throttle is at least 1 byte per second",
            ));
        }
        let image = node.broker.metadata().image();
        let planned = |wanted: &Move| {
            let (topic, partition) = (image.topic(&wanted.topic)?, PartitionIndex(wanted.partition));
            let from = topic.partition(partition)?.replicas.to_vec();
            Some(PlannedMove { topic: topic.name.clone(), partition, from, to: ids(&wanted.to) })
        };
        let planned: Vec<PlannedMove> = moves.iter().filter_map(planned).collect();
        let throttled = node.broker.throttle_moves(&planned, rate).await;
        throttled.map_err(|error| refused(StatusCode::SERVICE_UNAVAILABLE, error))?;
    }
    let named: Vec<_> = moves.iter().map(|wanted| (wanted.topic.clone(), wanted.partition)).collect();
    let wanted = named.iter().cloned().zip(moves.iter().map(|wanted| Some(ids(&wanted.to)))).collect();
    let results = node.broker.move_partitions(wanted).await;
    let mut outcomes = Outcomes::default();
    named.into_iter().zip(results).for_each(|(named, result)| outcomes.add(named, result));
    Ok(Json(outcomes))
}

async fn cancel(State(node): Node) -> Json<Outcomes> {
    let image = node.broker.metadata().image();
    let named = image.reassignments().filter_map(|(id, _)| {
        Some((image.topic_by_id(id.topic_id)?.name.as_str().to_owned(), id.partition.0))
    });
    let named: Vec<_> = named.collect();
    let results =
        node.broker.move_partitions(named.iter().cloned().map(|named| (named, None)).collect()).await;
    let mut outcomes = Outcomes::default();
    for (named, result) in named.into_iter().zip(results) {
        // This move has completed in the meantime.
        if !matches!(result, Err(AdminError::NoReassignment)) {
            outcomes.add(named, result);
        }
    }
    Json(outcomes)
}

async fn lift_throttle(State(node): Node) -> Result<StatusCode, Refused> {
    let lifted = node.broker.lift_throttle().await;
    lifted.map(|()| StatusCode::NO_CONTENT).map_err(|error| refused(StatusCode::SERVICE_UNAVAILABLE, error))
}

async fn elect(State(node): Node, request: Result<Json<ElectRequest>, JsonRejection>) -> Answer<Outcomes> {
    let ElectRequest { partitions, unclean } = read(request)?;
    if unclean && partitions.as_ref().is_none_or(|named| named.iter().any(|named| named.partition.is_none()))
    {
        let why = "an unclean election loses records: name each partition";
        return Err(refused(StatusCode::UNPROCESSABLE_ENTITY, why));
    }
    let image = node.broker.metadata().image();
    let each = |Partitions { topic, partition }: Partitions| {
        let count = image.topic(&topic).map_or(1, |topic| topic.partition_count());
        let indexes = partition.map_or(0..count, |partition| partition..partition.saturating_add(1));
        indexes.map(move |index| (topic.clone(), index)).collect::<Vec<_>>()
    };
    let is_named =
        partitions.as_ref().is_some_and(|named| named.iter().any(|named| named.partition.is_some()));
    let partitions = partitions.map(|named| named.into_iter().flat_map(each).collect());
    let mut outcomes = Outcomes::default();
    for (named, result) in node.broker.elect_leaders(partitions, unclean).await {
        if is_named || !matches!(result, Err(AdminError::NoElectionNeeded)) {
            outcomes.add(named, result);
        }
    }
    Ok(Json(outcomes))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RemoveQuery {
    #[serde(default)]
    replaced: bool,
}

async fn remove(
    State(node): Node,
    id: Result<Path<i32>, PathRejection>,
    query: Result<Query<RemoveQuery>, QueryRejection>,
) -> Result<StatusCode, Refused> {
    let Path(id) = id.map_err(|error| refused(error.status(), error.body_text()))?;
    let Query(query) = query.map_err(|error| refused(error.status(), error.body_text()))?;
    let removed = node.broker.remove_broker(BrokerId(id), query.replaced).await;
    removed.map(|()| StatusCode::NO_CONTENT).map_err(|error| {
        let status = match error {
            AdminError::UnknownBroker => StatusCode::NOT_FOUND,
            AdminError::ControllerUnavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::CONFLICT,
        };
        refused(status, error)
    })
}

async fn controllers(State(node): Node) -> Json<Controllers> {
    let metadata = node.broker.metadata();
    Json(Controllers { voters: metadata.voters(), chosen: metadata.image().chosen_voters() })
}

async fn choose_controllers(
    State(node): Node,
    request: Result<Json<ChooseRequest>, JsonRejection>,
) -> Answer<Controllers> {
    let ChooseRequest { controllers: chosen } = read(request)?;
    let changed = node.broker.choose_controllers(&chosen).await;
    changed.map_err(|error| {
        let status = match error {
            ControllersError::Number(_) | ControllersError::Away(_) | ControllersError::OfOneBroker => {
                StatusCode::UNPROCESSABLE_ENTITY
            }
            ControllersError::Propose(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        refused(status, error)
    })?;
    Ok(controllers(State(node)).await)
}

async fn invite(State(node): Node) -> Answer<Invitation> {
    let invited = node.broker.invite().await;
    let token = invited.map_err(|error| {
        let status = match error {
            InviteError::NoTls | InviteError::NoAuthority | InviteError::TooMany => StatusCode::CONFLICT,
            InviteError::Metadata(_) => StatusCode::SERVICE_UNAVAILABLE,
            InviteError::Authority(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        if status.is_server_error() {
            // The answer leaves out the causes.
            tracing::warn!(error = &error as &dyn std::error::Error, "can't invite a broker");
        }
        refused(status, error)
    })?;
    Ok(Json(Invitation { token: token.to_string() }))
}
