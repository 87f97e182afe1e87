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
use millstream_base::gather::Gather as _;
use millstream_broker::security::Resource;
use millstream_pipelines::backend::Snapshot;
use millstream_pipelines::is_node_topic;

use super::extract::{Path, Query};
use super::gate::Caller;
use super::history::traffic_of;
use super::page::{LIMIT_MAX, Page, SortValue, check_sortable};
use super::stage_names::StageNames;
use super::survey::{Partitions, Survey};
use super::{AdminParts, Answer, Refused, refused};

/// The beginning of the names of internal topics, and of those with the state of pipelines.
const INTERNAL_PREFIX: &str = "__";
/// Most topics that are measured to sort them by records, size or traffic.
const SORTED_MAX: usize = 2_000;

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
    names = to_measure(&snapshot, names, &page, sort)?;
    let survey = Survey::new(&caller).await?;
    if sort == TopicSort::RecordsIn {
        let mut traffic = BTreeMap::<String, Traffic>::new();
        for chunk in names.chunks(LIMIT_MAX) {
            traffic.extend(traffic_of(&node, &caller, chunk).await);
        }
        // The rate has fractions, so it is compared in thousandths.
        names = page.sorted_by(names, |name| {
            traffic.get(*name).map(|of| SortValue::Count((of.records_in * 1000.0) as u64))
        });
    }
    let mut topics: Vec<ListedTopic> = Vec::new();
    // No query is larger than that of a page, so that brokers answer in time.
    for chunk in names.chunks(LIMIT_MAX) {
        let owned: Vec<String> = chunk.iter().copied().map(str::to_owned).collect();
        let mut measured = measure(&survey, &caller, &owned).await?;
        for name in owned {
            let Some(partitions) = measured.remove(&name) else { continue };
            topics.push(row(&snapshot, name, &partitions));
        }
    }
    topics = match sort {
        TopicSort::Name | TopicSort::Partitions | TopicSort::ReplicationFactor | TopicSort::RecordsIn => {
            topics
        }
        TopicSort::RecordsMax => page.sorted_by(topics, |of| of.records_max.map(SortValue::Number)),
        TopicSort::SizeBytes => page.sorted_by(topics, |of| of.size_bytes.map(SortValue::Number)),
    };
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

/// Returns the topics of the page, or all topics if their order depends on figures that only brokers have.
fn to_measure<'a>(
    snapshot: &Snapshot,
    names: Vec<&'a str>,
    page: &Page,
    sort: TopicSort,
) -> Result<Vec<&'a str>, Refused> {
    Ok(match sort {
        TopicSort::Name => page.of(names),
        TopicSort::Partitions => {
            page.sorted_by(names, |name| snapshot.partition_count(name).map(i64::from).map(SortValue::Number))
        }
        TopicSort::ReplicationFactor => {
            let factors = replication_factors(snapshot);
            page.sorted_by(names, |name| factors.get(*name).map(|factor| SortValue::Count(*factor as u64)))
        }
        TopicSort::RecordsMax | TopicSort::SizeBytes | TopicSort::RecordsIn => {
            check_sortable(names.len(), SORTED_MAX, "topics")?;
            names
        }
    })
}

/// Returns the replication factor of each topic. A view has that of its source.
fn replication_factors(snapshot: &Snapshot) -> BTreeMap<&str, usize> {
    let topics = snapshot.topics();
    let by_id: BTreeMap<_, usize> = topics.iter().map(|topic| (topic.id, topic.replicas)).gather();
    let views =
        snapshot.views().into_iter().filter_map(|view| Some((view.name, *by_id.get(&view.source_id)?)));
    topics.iter().map(|topic| (topic.name, topic.replicas)).chain(views).gather()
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
