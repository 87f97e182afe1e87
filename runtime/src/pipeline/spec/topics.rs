//! The topics that a file declares.

use std::collections::BTreeMap;

use super::super::fields::{Fields, string, with_suffix};
use super::super::node::{Node, Value};
use super::super::problem::{Place, Problems};
use super::{Kind, SchemaSpec, TopicSpec, check_topic_name, entries, planning, schemas};

const PARTITIONS_MAX: i64 = 100_000;

/// Reads a topic, and adds its schemas to `declared`, and its kind to `kinds`.
pub(super) fn topic(
    name: &str,
    place: Place,
    node: &Node,
    declared: &mut Vec<SchemaSpec>,
    kinds: &mut BTreeMap<String, Kind>,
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
    schemas::of_topic(name, &mut fields, declared, problems);
    kinds.extend(planning::kind(&mut fields, "kind", problems).map(|kind| (name.to_owned(), kind)));
    fields.finish(problems);
    let partitions = partitions.and_then(|partitions| i32::try_from(partitions).ok());
    Some(TopicSpec { name: name.to_owned(), place, partitions, config })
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
