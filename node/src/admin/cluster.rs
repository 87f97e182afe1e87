//! Routes for the whole cluster: its health, moves of replicas, elections of leaders, the controllers, and invitations
//! of brokers.

use axum::Json;
use axum::http::StatusCode;
use millstream_api::cluster::{
    BrokerShare, ChooseRequest, Controllers, ElectRequest, Goal, Invitation, Move, Outcomes, Partitions,
    Plan, Refusal, RemoveBrokerParameters, StartRequest,
};
use millstream_broker::admin::{AdminError, ControllersError};
use millstream_broker::ids::{BrokerId, PartitionIndex};
use millstream_broker::metadata::{Load, MoveGoal, PlannedMove};
use millstream_broker::security::InviteError;

use super::extract::{JsonBody, Path, Query};
use super::{AdminParts, Answer, Refused, refused, unavailable, unprocessable};

fn record(outcomes: &mut Outcomes, (topic, partition): (String, i32), result: Result<(), AdminError>) {
    match result {
        Ok(()) => outcomes.done += 1,
        Err(error) => outcomes.refused.push(Refusal { topic, partition, error: error.to_string() }),
    }
}

pub(super) async fn plan(node: AdminParts, JsonBody(goal): JsonBody<Goal>) -> Answer<Plan> {
    let ids = |ids: Vec<i32>| ids.into_iter().map(BrokerId).collect();
    let named = |partitions: Vec<Partitions>| {
        let named = |named: Partitions| (named.topic, named.partition.map(PartitionIndex));
        partitions.into_iter().map(named).collect()
    };
    let goal = match goal {
        Goal::Empty(broker) => MoveGoal::Empty(BrokerId(broker)),
        Goal::Balance => MoveGoal::Balance,
        Goal::Onto { partitions, brokers } => {
            MoveGoal::Onto { partitions: named(partitions), brokers: ids(brokers) }
        }
        Goal::Replicas { partitions, count } => MoveGoal::Replicas { partitions: named(partitions), count },
    };
    // Planning for a hundred thousand partitions takes a while.
    let planned = tokio::task::spawn_blocking(move || node.broker().plan_moves(&goal)).await?;
    let planned = planned.map_err(unprocessable)?;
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

pub(super) async fn start(
    node: AdminParts,
    JsonBody(StartRequest { moves, throttle }): JsonBody<StartRequest>,
) -> Answer<Outcomes> {
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
    if let Some(rate) = throttle {
        if rate < 1 {
            return Err(unprocessable("the throttle must be at least 1 byte per second"));
        }
        let image = node.broker().metadata().image();
        let planned = |wanted: &Move| {
            let (topic, partition) = (image.topic(&wanted.topic)?, PartitionIndex(wanted.partition));
            let from = topic.partition(partition)?.replicas.to_vec();
            Some(PlannedMove { topic: topic.name.clone(), partition, from, to: ids(&wanted.to) })
        };
        let planned: Vec<PlannedMove> = moves.iter().filter_map(planned).collect();
        let throttled = node.broker().throttle_moves(&planned, rate).await;
        throttled.map_err(unavailable)?;
    }
    let named: Vec<_> = moves.iter().map(|wanted| (wanted.topic.clone(), wanted.partition)).collect();
    let wanted = named.iter().cloned().zip(moves.iter().map(|wanted| Some(ids(&wanted.to)))).collect();
    let results = node.broker().move_partitions(wanted).await;
    let mut outcomes = Outcomes::default();
    named.into_iter().zip(results).for_each(|(named, result)| record(&mut outcomes, named, result));
    Ok(Json(outcomes))
}

pub(super) async fn cancel(node: AdminParts) -> Json<Outcomes> {
    let image = node.broker().metadata().image();
    let named = image.reassignments().filter_map(|(id, _)| {
        Some((image.topic_by_id(id.topic_id)?.name.as_str().to_owned(), id.partition.0))
    });
    let named: Vec<_> = named.collect();
    let results =
        node.broker().move_partitions(named.iter().cloned().map(|named| (named, None)).collect()).await;
    let mut outcomes = Outcomes::default();
    for (named, result) in named.into_iter().zip(results) {
        // This move has completed in the meantime.
        if !matches!(result, Err(AdminError::NoReassignment)) {
            record(&mut outcomes, named, result);
        }
    }
    Json(outcomes)
}

pub(super) async fn lift_throttle(node: AdminParts) -> Result<StatusCode, Refused> {
    let lifted = node.broker().lift_throttle().await;
    lifted.map(|()| StatusCode::NO_CONTENT).map_err(unavailable)
}

pub(super) async fn elect(
    node: AdminParts,
    JsonBody(ElectRequest { partitions, unclean }): JsonBody<ElectRequest>,
) -> Answer<Outcomes> {
    if unclean && partitions.as_ref().is_none_or(|named| named.iter().any(|named| named.partition.is_none()))
    {
        let why = "an unclean election loses records: name each partition";
        return Err(unprocessable(why));
    }
    let image = node.broker().metadata().image();
    let each = |Partitions { topic, partition }: Partitions| {
        let count = image.topic(&topic).map_or(1, |topic| topic.partition_count());
        let indexes = partition.map_or(0..count, |partition| partition..partition.saturating_add(1));
        indexes.map(move |index| (topic.clone(), index)).collect::<Vec<_>>()
    };
    let is_named =
        partitions.as_ref().is_some_and(|named| named.iter().any(|named| named.partition.is_some()));
    let partitions = partitions.map(|named| named.into_iter().flat_map(each).collect());
    let mut outcomes = Outcomes::default();
    for (named, result) in node.broker().elect_leaders(partitions, unclean).await {
        if is_named || !matches!(result, Err(AdminError::NoElectionNeeded)) {
            record(&mut outcomes, named, result);
        }
    }
    Ok(Json(outcomes))
}

pub(super) async fn remove(
    node: AdminParts,
    Path(id): Path<i32>,
    Query(query): Query<RemoveBrokerParameters>,
) -> Result<StatusCode, Refused> {
    let removed = node.broker().remove_broker(BrokerId(id), query.replaced).await;
    removed.map(|()| StatusCode::NO_CONTENT).map_err(|error| match error {
        AdminError::UnknownBroker => refused(StatusCode::NOT_FOUND, error),
        AdminError::ControllerUnavailable(_) => unavailable(error),
        _ => refused(StatusCode::CONFLICT, error),
    })
}

pub(super) async fn controllers(node: AdminParts) -> Json<Controllers> {
    let metadata = node.broker().metadata();
    let voters = metadata.voters().into_iter().map(|id| id.0).collect();
    let chosen = metadata.image().chosen_voters().map(|ids| ids.into_iter().map(|id| id.0).collect());
    Json(Controllers { voters, chosen })
}

pub(super) async fn choose_controllers(
    node: AdminParts,
    JsonBody(ChooseRequest { controllers: chosen }): JsonBody<ChooseRequest>,
) -> Answer<Controllers> {
    let chosen = chosen.into_iter().map(BrokerId).collect();
    let changed = node.broker().choose_controllers(&chosen).await;
    changed.map_err(|error| match error {
        ControllersError::Number(_) | ControllersError::Away(_) | ControllersError::OfOneBroker => {
            unprocessable(error)
        }
        ControllersError::Propose(_) => unavailable(error),
    })?;
    Ok(controllers(node).await)
}

pub(super) async fn invite(node: AdminParts) -> Answer<Invitation> {
    let invited = node.broker().invite().await;
    let token = invited.map_err(|error| {
        let status = match error {
            InviteError::NoTls | InviteError::NoAuthority | InviteError::TooMany => StatusCode::CONFLICT,
            InviteError::Metadata(_) => StatusCode::SERVICE_UNAVAILABLE,
            InviteError::Authority(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        if status.is_server_error() {
            // The answer leaves out the causes.
            tracing::warn!(target: "millstream::admin", error = &error as &dyn std::error::Error, "can't invite a broker");
        }
        refused(status, error)
    })?;
    Ok(Json(Invitation { token: token.to_string() }))
}
