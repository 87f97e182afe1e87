//! The routes that list and describe topics.

pub(super) mod changes;
pub(super) mod settings;

use axum::Json;
use axum::http::StatusCode;
use millstream_api::topics::{ListedTopic, Partition, Topic, TopicKind, TopicList, TopicListParameters};
use millstream_broker::security::Resource;
use millstream_pipelines::backend::Snapshot;
use millstream_pipelines::is_node_topic;

use super::extract::{Path, Query};
use super::gate::Caller;
use super::page::Page;
use super::stage_names::StageNames;
use super::survey::{Partitions, Survey};
use super::{AdminParts, Answer, Refused, refused};

/// The beginning of the names of internal topics, and of those with the state of pipelines.
const INTERNAL_PREFIX: &str = "__";

pub(super) async fn list(
    node: AdminParts,
    caller: Caller,
    Query(parameters): Query<TopicListParameters>,
) -> Answer<TopicList> {
    let page = Page::new(parameters.search.as_deref(), parameters.offset, parameters.limit)?;
    let snapshot = node.broker.snapshot();
    let topics = snapshot.topics().into_iter().map(|topic| topic.name);
    let mut names: Vec<&str> = topics.chain(snapshot.views().into_iter().map(|view| view.name)).collect();
    names.retain(|name| page.matches(name) && caller.sees(Resource::Topic(name)));
    let found = names.len();
    if parameters.internal != Some(true) {
        names.retain(|name| !name.starts_with(INTERNAL_PREFIX));
    }
    names.sort_unstable();
    let total = names.len();
    let names: Vec<String> = page.of(names).into_iter().map(str::to_owned).collect();
    let (topics, silent_brokers) = measure(&caller, &names).await?;
    let stages = StageNames::new(&node, &caller);
    let topics = topics.into_iter().map(|(name, partitions)| ListedTopic {
        kind: kind_of(&snapshot, &name),
        partitions: partitions.len(),
        replication_factor: partitions.iter().map(|of| of.replicas.len()).min().unwrap_or(0),
        without_leader: partitions.iter().filter(|of| of.leader.is_none()).count(),
        under_replicated: partitions.iter().filter(|of| of.isr.len() < of.replicas.len()).count(),
        records_max: records_max(&partitions),
        size_bytes: size_bytes(&partitions),
        stages: stages.of_topic(&name),
        name,
    });
    Ok(Json(TopicList { topics: topics.collect(), total, internal_left_out: found - total, silent_brokers }))
}

pub(super) async fn describe(node: AdminParts, caller: Caller, Path(name): Path<String>) -> Answer<Topic> {
    let (mut topics, silent_brokers) = measure(&caller, std::slice::from_ref(&name)).await?;
    let partitions = topics.remove(&name).ok_or_else(|| unknown_topic(&name))?;
    let snapshot = node.broker.snapshot();
    let may_describe = |name: &String| caller.sees(Resource::Topic(name));
    Ok(Json(Topic {
        kind: kind_of(&snapshot, &name),
        source: source_of(&snapshot, &name).filter(may_describe),
        records_max: records_max(&partitions),
        size_bytes: size_bytes(&partitions),
        partitions,
        stages: StageNames::new(&node, &caller).of_topic(&name),
        allowed: caller.operations(Resource::Topic(&name)),
        silent_brokers,
        name,
    }))
}

/// Returns the partitions of topics with their offsets and sizes, and the brokers that have not answered.
async fn measure(caller: &Caller, names: &[String]) -> Result<(Partitions, Vec<i32>), Refused> {
    let survey = Survey::new(caller).await?;
    let mut topics = survey.partitions(names).await?;
    survey.add_offsets(&mut topics).await;
    if caller.sees(Resource::Cluster) {
        survey.add_sizes(&mut topics).await;
    }
    Ok((topics, survey.silent_brokers()))
}

pub(super) fn unknown_topic(name: &str) -> Refused {
    refused(StatusCode::NOT_FOUND, format!("topic {name} does not exist"))
}

fn kind_of(snapshot: &Snapshot, name: &str) -> TopicKind {
    if is_node_topic(name) {
        TopicKind::State
    } else if name.starts_with(INTERNAL_PREFIX) || name == millstream_registry::TOPIC {
        TopicKind::Internal
    } else if snapshot.topic(name).is_none() && snapshot.partition_count(name).is_some() {
        TopicKind::View
    } else {
        TopicKind::Topic
    }
}

fn source_of(snapshot: &Snapshot, view: &str) -> Option<String> {
    let id = snapshot.views().into_iter().find(|of| of.name == view)?.source_id;
    Some(snapshot.topics().into_iter().find(|topic| topic.id == id)?.name.to_owned())
}

fn records_max(partitions: &[Partition]) -> Option<i64> {
    partitions.iter().map(|of| Some(of.end_offset?.saturating_sub(of.start_offset?).max(0))).sum()
}

fn size_bytes(partitions: &[Partition]) -> Option<i64> {
    partitions.iter().map(|of| of.size_bytes).sum()
}
