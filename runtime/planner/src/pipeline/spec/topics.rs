//! The topics that a file declares.

use std::collections::BTreeMap;

use super::super::fields::{Fields, string, with_suffix};
use super::super::node::{Node, Value};
use super::super::problem::{Place, Problems};
use super::{PipelineSpec, TopicSpec, check_topic_name, entries, planning, schemas, signatures};
use crate::stage::Position;

const PARTITIONS_MAX: i64 = 100_000;

/// Reads a topic, and adds its schemas, its kind and its columns to `spec`.
pub(super) fn topic(
    name: &str,
    place: Place,
    node: &Node,
    spec: &mut PipelineSpec,
    problems: &mut Problems,
) -> Option<TopicSpec> {
    check_topic_name(name, place, problems);
    let mut fields = Fields::of(node, &format!("topic {name:?}"), problems)?;
    let partitions = fields.number("partitions", 1, PARTITIONS_MAX, problems);
    let mut config = BTreeMap::new();
    let what = format!("the configuration of topic {name:?}");
    for (key, value) in entries(fields.take("config"), "config", problems, |key, _, node, problems| {
        match with_suffix(key, node, &what, problems).ok()? {
            Some(number) => Some((key.to_owned(), number.to_string())),
            None => Some((key.to_owned(), scalar(node, &what, problems)?)),
        }
    }) {
        config.insert(key, value);
    }
    schemas::of_topic(name, &mut fields, &mut spec.schemas, problems);
    let columns = fields
        .take("columns")
        .and_then(|node| signatures::columns(&spec.text, node, "\"columns\"", problems));
    spec.columns.extend(columns.map(|columns| (name.to_owned(), columns)));
    spec.kinds.extend(planning::kind(&mut fields, "kind", problems).map(|kind| (name.to_owned(), kind)));
    fields.finish(problems);
    let partitions = partitions.and_then(|partitions| i32::try_from(partitions).ok());
    Some(TopicSpec { name: name.to_owned(), place, partitions, config })
}

/// Removes the entries that only give a view its columns.
pub(super) fn remove_views(spec: &mut PipelineSpec) {
    spec.topics.retain(|topic| {
        let is_view =
            spec.stages.iter().any(|part| part.position == Position::View && part.name == topic.name);
        !(is_view
            && spec.columns.contains_key(&topic.name)
            && topic.partitions.is_none()
            && topic.config.is_empty())
    });
}

fn scalar(node: &Node, what: &str, problems: &mut Problems) -> Option<String> {
    match &node.value {
        Value::Bool(value) => Some(value.to_string()),
        Value::Float(value) => Some(value.to_string()),
        _ => match node.whole_number() {
            Some(value) => Some(value.to_string()),
            None => string(node, what, problems),
        },
    }
}
