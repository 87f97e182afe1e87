//! The routes that list and describe topics.

pub(super) mod changes;
pub(super) mod settings;

use std::collections::BTreeMap;

use axum::Json;
use axum::http::StatusCode;
use millstream_api::history::Traffic;
use millstream_api::topics::{
    ListedTopic, Partition, Topic, TopicKind, TopicList, TopicListParameters, TopicSort,
};
use millstream_broker::security::Resource;
use millstream_pipelines::backend::Snapshot;
use millstream_pipelines::is_node_topic;

use super::extract::{Path, Query};
use super::gate::Caller;
use super::history::traffic_of;
use super::page::{LIMIT_MAX, Page, SortValue};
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
    let page = Page::new(parameters.search.as_deref(), parameters.offset, parameters.limit)?
        .descending(parameters.descending == Some(true));
    let sort = parameters.sort.unwrap_or_default();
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
    if sort == TopicSort::Name {
        names = page.of(names);
    }
    let survey = Survey::new(&caller).await?;
    let mut topics = Vec::new();
    let mut traffic = BTreeMap::new();
    // No query is larger than that of a page, so that brokers answer in time.
    for chunk in names.chunks(LIMIT_MAX) {
        let owned: Vec<String> = chunk.iter().copied().map(str::to_owned).collect();
        let mut measured = measure(&survey, &caller, &owned).await?;
        for name in owned {
            let Some(partitions) = measured.remove(&name) else { continue };
            topics.push(row(&snapshot, name, &partitions));
        }
        // While a broker is silent, no traffic is known, and each query would wait for that broker.
        if sort == TopicSort::RecordsIn && survey.silent_brokers().is_empty() {
            traffic.extend(traffic_of(&node, &caller, chunk).await);
        }
    }
    if sort != TopicSort::Name {
        topics = page.sorted_by(topics, |topic| sort_value(topic, sort, &traffic));
    }
    let stages = StageNames::new(&node, &caller);
    for topic in &mut topics {
        topic.stages = stages.of_topic(&topic.name);
    }
    let silent_brokers = survey.silent_brokers();
    Ok(Json(TopicList { topics, total, internal_left_out: found - total, silent_brokers }))
}

/// Returns a topic of the list, without its stages.
fn row(snapshot: &Snapshot, name: String, partitions: &[Partition]) -> ListedTopic {
    ListedTopic {
        kind: kind_of(snapshot, &name),
        partitions: partitions.len(),
        replication_factor: partitions.iter().map(|of| of.replicas.len()).min().unwrap_or(0),
        without_leader: partitions.iter().filter(|of| of.leader.is_none()).count(),
        under_replicated: partitions.iter().filter(|of| of.isr.len() < of.replicas.len()).count(),
        records_max: records_max(partitions),
        size_bytes: size_bytes(partitions),
        stages: Vec::new(),
        name,
    }
}

fn sort_value(
    topic: &ListedTopic,
    sort: TopicSort,
    traffic: &BTreeMap<String, Traffic>,
) -> Option<SortValue> {
    Some(match sort {
        TopicSort::Name => SortValue::Text(topic.name.clone()),
        TopicSort::Partitions => SortValue::Count(topic.partitions as u64),
        TopicSort::ReplicationFactor => SortValue::Count(topic.replication_factor as u64),
        TopicSort::RecordsMax => SortValue::Number(topic.records_max?),
        TopicSort::SizeBytes => SortValue::Number(topic.size_bytes?),
        // The rate has fractions, so it is compared in thousandths.
        TopicSort::RecordsIn => SortValue::Count((traffic.get(&topic.name)?.records_in * 1000.0) as u64),
    })
}

pub(super) async fn describe(node: AdminParts, caller: Caller, Path(name): Path<String>) -> Answer<Topic> {
    let survey = Survey::new(&caller).await?;
    let mut topics = measure(&survey, &caller, std::slice::from_ref(&name)).await?;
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
        silent_brokers: survey.silent_brokers(),
        name,
    }))
}

/// Returns the partitions of topics with their offsets and sizes.
async fn measure(survey: &Survey, caller: &Caller, names: &[String]) -> Result<Partitions, Refused> {
    let mut topics = survey.partitions(names).await?;
    survey.add_offsets(&mut topics).await;
    if caller.sees(Resource::Cluster) {
        survey.add_sizes(&mut topics).await;
    }
    Ok(topics)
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
