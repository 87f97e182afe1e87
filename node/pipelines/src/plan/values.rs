//! Lists the old and the new values of parts, plugins and topics.

use millstream_api::plan::{NamedPlan, PlanAction, ValueChange};
use millstream_runtime::passwords::hide_passwords_in;
use millstream_runtime::pipeline::TopicSpec;
use serde_json::{Value, json};

use crate::check::topic_updates::TopicDifference;
use crate::versions::Content;

/// Returns the innermost values that differ. Null stands for a value that is missing.
pub(super) fn changes(old: &Value, new: &Value) -> Vec<ValueChange> {
    let mut found = Vec::new();
    collect("", &hide_passwords_in(old), &hide_passwords_in(new), &mut found);
    found
}

fn collect(path: &str, old: &Value, new: &Value, found: &mut Vec<ValueChange>) {
    let is_mapping = |value: &Value| value.is_object() || value.is_null();
    let is_empty = |value: &Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);
    match (old, new) {
        _ if old == new || (is_empty(old) && is_empty(new)) => {}
        _ if is_mapping(old) && is_mapping(new) => {
            let keys = |value: &Value| {
                value.as_object().map(|map| Vec::from_iter(map.keys().cloned())).unwrap_or_default()
            };
            for key in keys(new).into_iter().chain(keys(old).into_iter().filter(|key| new.get(key).is_none()))
            {
                let inner = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                collect(&inner, &old[&key], &new[&key], found);
            }
        }
        (Value::Array(old), Value::Array(new))
            if old.len() == new.len() && old.iter().any(Value::is_object) =>
        {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                collect(&format!("{path}[{index}]"), old, new, found);
            }
        }
        _ => found.push(ValueChange { path: path.to_owned(), old: old.clone(), new: new.clone() }),
    }
}

pub(super) fn of_content(Content { sha256, config, limits, grants }: &Content) -> Value {
    json!({ "sha256": sha256, "config": config, "limits": limits, "grants": grants })
}

pub(super) fn new_topic(TopicSpec { name, partitions, config, .. }: &TopicSpec) -> NamedPlan {
    let changes = changes(&Value::Null, &json!({ "partitions": partitions, "config": config }));
    NamedPlan { name: name.clone(), action: PlanAction::Create, changes }
}

pub(super) fn of_topic(topic: &TopicDifference) -> Vec<ValueChange> {
    let partitions =
        topic.partitions.map(|(has, wanted)| ("partitions".to_owned(), json!(has), json!(wanted)));
    let settings =
        topic.config.iter().map(|(key, (has, wanted))| (format!("config.{key}"), json!(has), json!(wanted)));
    partitions.into_iter().chain(settings).map(|(path, old, new)| ValueChange { path, old, new }).collect()
}
