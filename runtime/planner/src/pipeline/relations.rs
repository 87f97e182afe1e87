//! Checks the stages of a pipeline against each other, and against those of the other applied pipelines. They share
//! the node's topics and consumer groups.

use std::collections::{BTreeMap, BTreeSet};

use millstream_base::gather::Gather as _;

use super::problem::Problems;
use super::spec::{OnErrorSpec, PipelineSpec, StageDefinition};
use crate::stage::Position;

/// Checks that no two stages have the same group, because they would divide the partitions between them.
pub fn check_groups(spec: &PipelineSpec, others: &[PipelineSpec], problems: &mut Problems) {
    let mut groups: BTreeMap<&str, String> = BTreeMap::new();
    for other in others {
        for stage in stream(other).filter(|stage| !stage.group.is_empty()) {
            groups.insert(&stage.group, format!("{:?} of pipeline {:?}", stage.name, other.name));
        }
    }
    for stage in stream(spec).filter(|stage| !stage.group.is_empty()) {
        if let Some(other) = groups.insert(&stage.group, format!("{:?}", stage.name)) {
            let message =
                format!("stages {other} and {:?} have the same group {:?}", stage.name, stage.group);
            let remedy = "give each stage its own group: \"group: NAME\"".to_owned();
            problems.error(stage.place, message, Some(remedy));
        }
    }
}

/// Checks that no other pipeline has the same repartition topic, as for stage `c` of `a.b` and stage `b.c` of `a`.
pub fn check_repartition_topics(spec: &PipelineSpec, others: &[PipelineSpec], problems: &mut Problems) {
    for stage in spec.stages.iter().filter(|stage| stage.shuffle_input().is_some()) {
        let is_same = |other: &&StageDefinition| other.shuffle_input() == stage.shuffle_input();
        let found = others.iter().find_map(|other| Some((other, other.stages.iter().find(is_same)?)));
        let Some((pipeline, other)) = found else { continue };
        let message = format!(
            "the {:?} of stage {:?} needs the same topic as that of {:?} of pipeline {:?}",
            if stage.sql.is_some() { "sql" } else { "by" },
            stage.name_in_file(),
            other.name_in_file(),
            pipeline.name
        );
        problems.error(stage.place, message, Some("give the stage another name".to_owned()));
    }
}

/// Checks that each topic has at most one ingest, and each view name at most one view. With several of them, the
/// result for a record would depend on their order.
pub fn check_inlines(spec: &PipelineSpec, others: &[PipelineSpec], problems: &mut Problems) {
    let topic_of = |stage: &StageDefinition| match stage.position {
        Position::Ingest => Some((Position::Ingest, stage.from[0].0.clone())),
        Position::View => Some((Position::View, stage.name.clone())),
        Position::Stream => None,
    };
    let mut taken: BTreeMap<String, String> = BTreeMap::new();
    let key = |(position, topic): (Position, String)| format!("{position:?} {topic}");
    for other in others {
        for stage in &other.stages {
            if let Some(place) = topic_of(stage) {
                taken.insert(key(place), format!("{:?} of pipeline {:?}", stage.name, other.name));
            }
        }
    }
    for stage in &spec.stages {
        let Some(place) = topic_of(stage) else { continue };
        let topic = place.1.clone();
        if let Some(other) = taken.insert(key(place), format!("{:?}", stage.name)) {
            let message = format!("{other} is attached to topic {topic:?} already");
            let remedy = "put the plugins into one list: \"plugins: [A, B]\"".to_owned();
            problems.error(stage.place, message, Some(remedy));
        }
    }
}

/// Checks that dead letters of an ingest do not go to a topic with an ingest. Otherwise one ingest, and its producer,
/// would wait for another.
pub fn check_dead_letters(spec: &PipelineSpec, others: &[PipelineSpec], problems: &mut Problems) {
    let ingests: Vec<(&StageDefinition, bool)> = others
        .iter()
        .map(|other| (other, false))
        .chain([(spec, true)])
        .flat_map(|(of, is_own)| of.stages.iter().map(move |stage| (stage, is_own)))
        .filter(|(stage, _)| stage.position == Position::Ingest)
        .collect();
    for (writer, is_own_writer) in &ingests {
        let OnErrorSpec::DeadLetter { topic, place } = &writer.on_error else { continue };
        let reader = ingests.iter().find(|(stage, _)| stage.from[0].0 == *topic);
        let Some((reader, is_own_reader)) = reader else { continue };
        let place = match (is_own_writer, is_own_reader) {
            (true, _) => *place,
            (false, true) => reader.place,
            (false, false) => continue,
        };
        let message = format!(
            "ingest {:?} is attached to {topic:?}, where the dead letters of ingest {:?} go",
            reader.name, writer.name
        );
        let remedy = "give dead letters a topic without an ingest".to_owned();
        problems.error(place, message, Some(remedy));
    }
}

/// Returns the stages that copy records between topics.
fn stream(spec: &PipelineSpec) -> impl Iterator<Item = &StageDefinition> {
    spec.stages.iter().filter(|stage| stage.position == Position::Stream)
}

/// Returns the parts of a pipeline that write to topics: stages, and ingests, which write rejected records to their
/// dead letter topic.
fn carriers_of(spec: &PipelineSpec) -> impl Iterator<Item = &StageDefinition> {
    spec.stages.iter().filter(|stage| stage.position != Position::View)
}

/// A stage and the name of its pipeline.
struct Link<'a> {
    pipeline: &'a str,
    stage: &'a StageDefinition,
}

/// Checks that no record can return to a topic from which it was read, even through other pipelines.
pub fn check_cycles(spec: &PipelineSpec, others: &[PipelineSpec], problems: &mut Problems) {
    let mut readers: BTreeMap<&str, Vec<Link<'_>>> = BTreeMap::new();
    for pipeline in others.iter().chain([spec]) {
        for stage in carriers_of(pipeline) {
            for (topic, _) in &stage.from {
                readers.entry(topic).or_default().push(Link { pipeline: &pipeline.name, stage });
            }
        }
    }
    // The reader of a repartition topic is in a cycle only together with its writer.
    for stage in carriers_of(spec).filter(|stage| stage.shuffle_input().is_none()) {
        let reached = reached(stage, &readers);
        let Some((topic, place)) = stage.from.iter().find(|(topic, _)| reached.contains_key(topic.as_str()))
        else {
            continue;
        };
        let by_way_of = match carriers(topic, &spec.name, &reached) {
            names if names.is_empty() => String::new(),
            names => format!(" by way of pipeline {}", Vec::from_iter(names).join(" and ")),
        };
        let message = format!(
            "{} {:?} is in a cycle: what it writes comes back to {topic:?}{by_way_of}",
            if stage.position == Position::Ingest { "ingest" } else { "stage" },
            stage.name_in_file()
        );
        let remedy = "write to a topic that no stage before it reads".to_owned();
        problems.error(*place, message, Some(remedy));
    }
}

/// For each reachable topic, the topic and the pipeline from which its records come, or `None` if the examined stage
/// writes them itself.
type Reached<'a> = BTreeMap<&'a str, Option<(&'a str, &'a str)>>;

/// Returns all topics that the output of `stage` can reach.
fn reached<'a>(stage: &'a StageDefinition, readers: &BTreeMap<&str, Vec<Link<'a>>>) -> Reached<'a> {
    let mut reached: Reached<'a> = outputs(stage).map(|topic| (topic, None)).gather();
    let mut open: Vec<&str> = reached.keys().copied().collect();
    while let Some(topic) = open.pop() {
        for Link { pipeline, stage } in readers.get(topic).into_iter().flatten() {
            for output in outputs(stage) {
                reached.entry(output).or_insert_with(|| {
                    open.push(output);
                    Some((topic, pipeline))
                });
            }
        }
    }
    reached
}

/// Returns the quoted names of the other pipelines on the way to `topic`.
fn carriers(topic: &str, own: &str, reached: &Reached<'_>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut at = topic;
    while let Some(Some((before, pipeline))) = reached.get(at) {
        if *pipeline != own {
            names.insert(format!("{pipeline:?}"));
        }
        at = before;
    }
    names
}

fn outputs(stage: &StageDefinition) -> impl Iterator<Item = &str> {
    let dead_letters = match &stage.on_error {
        OnErrorSpec::DeadLetter { topic, .. } => Some(topic.as_str()),
        OnErrorSpec::Stop | OnErrorSpec::Skip => None,
    };
    // An ingest writes accepted records only to the topic to which they were sent.
    let to = if stage.position == Position::Ingest { &[][..] } else { &stage.to };
    to.iter().map(|(topic, _)| topic.as_str()).chain(dead_letters)
}
