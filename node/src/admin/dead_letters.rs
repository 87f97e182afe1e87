//! The routes that count, list and replay dead letters. They act as the caller's Kafka client. `millstream dlq replay`
//! runs the same replay.

mod access;
mod listed;
pub(super) mod requests;
pub(super) mod summary;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use futures_util::future::join_all;
use millstream_api::dead_letters::{
    LetterPage, LetterStage, LetterTopic, LetterTopicSort, LetterTopics, LetterTopicsParameters,
    LettersParameters,
};
use millstream_api::records::{Direction, ReadParameters};
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_dead_letters::letters::{ReplayGroup, WantedLetters};
use millstream_runtime::pipeline::OnErrorSpec;
use millstream_topic_records::lane::lanes;

use self::listed::Listed;
pub(crate) use self::requests::replay_for_kafka_client;
use self::summary::summary;
use super::Answer;
use super::extract::{Path, Query};
use super::gate::Caller;
use super::page::{Page, SortValue, check_sortable};
use super::parts::AdminParts;
use super::records::page::page;
use super::records::schemas::RecordSchemas;
use super::records::shown::Shown;
use super::records::{page_limit, reader};

/// The topics of a page. The letters of this many topics are counted at the same time.
const PAGE_TOPICS: usize = 20;
/// Most topics whose letters are counted to sort them.
const SORTED_MAX: usize = 100;

pub(super) async fn list_topics(
    node: AdminParts,
    caller: Caller,
    Query(LetterTopicsParameters { search, sort, descending, offset }): Query<LetterTopicsParameters>,
) -> Answer<LetterTopics> {
    let wanted = Page::new(search.as_deref(), Some(offset), Some(PAGE_TOPICS))?.descending(descending);
    let sort = sort.unwrap_or_default();
    let matches = |name: &str| wanted.matches(name);
    let mut all = letter_topics(&node, &caller);
    all.retain(|topic, stages| {
        caller.may(Operation::Read, Resource::Topic(topic))
            && (matches(topic) || stages.iter().any(|of| matches(&format!("{}.{}", of.pipeline, of.stage))))
    });
    let total = all.len();
    let mut found: Vec<(String, Vec<LetterStage>)> = all.into_iter().collect();
    if sort == LetterTopicSort::Name {
        found = wanted.of(found);
    } else {
        check_sortable(total, SORTED_MAX, "dead letter topics")?;
    }
    let mut topics: Vec<LetterTopic> = Vec::new();
    for chunk in found.chunks(PAGE_TOPICS) {
        let mut counts = Vec::new();
        for (topic, stages) in chunk {
            counts.push(row(&node, &caller, topic, stages));
        }
        topics.extend(join_all(counts).await);
    }
    if sort != LetterTopicSort::Name {
        topics = wanted.sorted_by(topics, |topic| sort_value(topic, sort));
    }
    Ok(Json(LetterTopics { topics, total }))
}

async fn row(node: &AdminParts, caller: &Caller, topic: &str, stages: &[LetterStage]) -> LetterTopic {
    let counted = summary(node, caller, topic).await;
    let counted = counted.unwrap_or_else(|why| LetterTopic { problem: Some(why.1), ..Default::default() });
    LetterTopic { topic: topic.to_owned(), stages: stages.to_vec(), ..counted }
}

fn sort_value(topic: &LetterTopic, sort: LetterTopicSort) -> Option<SortValue> {
    match sort {
        LetterTopicSort::Name => Some(SortValue::Text(topic.topic.clone())),
        LetterTopicSort::Waiting if topic.problem.is_some() && topic.waiting == 0 => None,
        LetterTopicSort::Waiting => Some(SortValue::Count(topic.waiting)),
        LetterTopicSort::Newest => {
            topic.causes.iter().map(|cause| cause.newest_ms).max().map(SortValue::Number)
        }
    }
}

pub(super) async fn describe_topic(
    node: AdminParts,
    caller: Caller,
    Path(name): Path<String>,
) -> Answer<LetterTopic> {
    let counted = summary(&node, &caller, &name).await?;
    let stages = letter_topics(&node, &caller).remove(&name).unwrap_or_default();
    Ok(Json(LetterTopic { topic: name, stages, ..counted }))
}

pub(super) async fn list_letters(
    node: AdminParts,
    caller: Caller,
    Path(name): Path<String>,
    Query(LettersParameters { cause, done, cursor, limit }): Query<LettersParameters>,
) -> Answer<LetterPage> {
    let limit = page_limit(limit)?;
    let reader = reader(&node, &caller, &name).await?;
    let (direction, mut lanes) =
        lanes(&reader.topic, &ReadParameters { cursor, ..Default::default() }).await?;
    let (replayed, _) = ReplayGroup::new(caller.kafka(), &name).read_if_allowed(&reader.topic).await?;
    for lane in lanes.iter_mut().filter(|_| !done) {
        lane.skip_to(Direction::Newer, replayed.get(&lane.partition).map_or(0, |of| of.offset()));
        lane.held.start = lane.unread.start;
    }
    let shown = Shown::cut(&name).decoded_with(RecordSchemas::new(&node, &caller));
    let listed = Listed { wanted: WantedLetters { replayed, cause, includes_done: done }, shown };
    let page = page(&reader, lanes, direction, Arc::new(listed), limit).await?;
    Ok(Json(LetterPage { older: page.older(), letters: page.items }))
}

/// Returns the dead letter topics of the pipelines that the caller may see, each with the stages that write to it.
fn letter_topics(node: &AdminParts, caller: &Caller) -> BTreeMap<String, Vec<LetterStage>> {
    let mut topics = BTreeMap::<String, Vec<LetterStage>>::new();
    for spec in node.pipelines.specs().iter() {
        let pipeline = &spec.name;
        if !caller.sees(Resource::Pipeline(pipeline)) {
            continue;
        }
        for stage in &spec.stages {
            let OnErrorSpec::DeadLetter { topic, .. } = &stage.on_error else { continue };
            let stage = LetterStage { pipeline: pipeline.clone(), stage: stage.name_in_file().to_owned() };
            let stages = topics.entry(topic.clone()).or_default();
            if !stages.contains(&stage) {
                stages.push(stage);
            }
        }
    }
    topics
}
