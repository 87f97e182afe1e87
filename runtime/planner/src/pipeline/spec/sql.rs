//! Stages with `sql`, as they are written. A plan replaces each by its [pieces](super::pieces).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millstream_description::Kind;
use millstream_sql::{Late, Options};

use super::super::config_place::place_in_sql;
use super::super::fields::{Fields, string, strings};
use super::super::node::{Node, Value};
use super::super::plan::Step;
use super::super::problem::{Place, Problems, did_you_mean};
use super::planning::{Planning, kind_named};
use super::repartition::Splitter;
use super::{
    PipelineSpec, PluginUse, StageDefinition, check_topic_name, common_keys, pieces, time, topics_of,
};
use crate::own_plugins::SQL;
use crate::stage::TOPICS_MAX;

/// The keys of other stages, each with its counterpart in a query.
const REPLACED_KEYS: [(&str, &str); 6] = [
    ("from", "FROM names the topics"),
    ("by", "the query shuffles its rows by itself"),
    ("plugin", "a query calls the plugins under \"functions\""),
    ("plugins", "a query calls the plugins under \"functions\""),
    ("config", "options such as \"grace\" are keys of the stage"),
    ("tables", "a query joins them"),
];

/// A query with its options.
#[derive(Debug)]
pub struct SqlStage {
    /// That of the stage in the file.
    pub name: String,
    pub text: String,
    pub place: Place,
    pub(in crate::pipeline) node: Node,
    pub(in crate::pipeline) options: Options,
    /// The column with the event time, for each input.
    pub(in crate::pipeline) time: BTreeMap<String, (String, Place)>,
    pub(in crate::pipeline) read: BTreeMap<String, Kind>,
    pub(super) idle: Option<Duration>,
}

impl SqlStage {
    pub fn new(name: &str, node: Node) -> Self {
        Self {
            name: name.to_owned(),
            text: node.name().unwrap_or_default().to_owned(),
            place: node.place,
            node,
            options: Options::default(),
            time: BTreeMap::new(),
            read: BTreeMap::new(),
            idle: None,
        }
    }
}

impl PipelineSpec {
    /// True if the file has `sql`, `columns` or `functions`.
    pub fn has_sql(&self) -> bool {
        !self.columns.is_empty()
            || !self.functions.is_empty()
            || self.stages.iter().any(|part| part.sql.is_some())
    }

    /// Returns the topics that its queries read.
    pub fn sql_inputs(&self) -> BTreeSet<&str> {
        let readers = self.stages.iter().filter(|part| part.sql.is_some() && part.shuffle_input().is_none());
        readers.flat_map(|part| &part.from).map(|(topic, _)| topic.as_str()).collect()
    }
}

/// Reads a stage with `sql`. Returns its pieces if it is planned.
pub(super) fn stage(
    splitter: &Splitter<'_>,
    name: &str,
    place: Place,
    mut fields: Fields<'_>,
    problems: &mut Problems,
) -> Option<Vec<StageDefinition>> {
    let what = format!("stage {name:?}");
    let node = fields.take("sql")?;
    string(node, &format!("\"sql\" of {what}"), problems)?;
    let mut sql = SqlStage::new(name, node.clone());
    for (key, reason) in REPLACED_KEYS {
        if let Some(place) = fields.remove(key) {
            problems.error(
                place,
                format!("{what} has both \"sql\" and {key:?}"),
                Some(format!("delete it: {reason}")),
            );
        }
    }
    let planned = match splitter.planning {
        Planning::Planned(plan) => plan.planned_query(name),
        Planning::Release0_3 | Planning::Unsplit => None,
    };
    // A planned query runs even if this release would refuse its text.
    let mut ignored = Problems::new("");
    let of_query = if planned.is_some() { &mut ignored } else { &mut *problems };
    let from = inputs(&sql, splitter.text, of_query);
    sql.options = options(&mut fields, &what, of_query);
    sql.time = for_each_input(&mut fields, "time", &from, of_query);
    for (topic, (word, place)) in for_each_input(&mut fields, "read", &from, of_query) {
        sql.read.insert(topic, kind_named(&word, "read", place, of_query)?);
    }
    sql.idle = time::idle(&mut fields, problems);
    let to = topics_of(&mut fields, "to", &what, problems);
    if let Some((_, place)) = to.get(1) {
        let remedy = "write a stage for each topic".to_owned();
        problems.error(*place, format!("the query of {what} can write only one topic"), Some(remedy));
    }
    let common = common_keys(&mut fields, splitter.pipeline, name, place, problems);
    fields.finish(problems);
    let plugin = PluginUse { name: SQL.to_owned(), place: sql.place, config: None, step: Step::default() };
    let stage = StageDefinition { sql: Some(Arc::new(sql)), from, plugins: vec![plugin], to, ..common? };
    Some(match planned {
        Some(planned) => pieces::expand(splitter.pipeline, &stage, planned, splitter.functions, problems),
        None => vec![stage],
    })
}

fn inputs(sql: &SqlStage, file: &str, problems: &mut Problems) -> Vec<(String, Place)> {
    let mut from = Vec::new();
    match millstream_sql::inputs(&sql.text) {
        Ok(inputs) if (1..=TOPICS_MAX).contains(&inputs.len()) => {
            for (topic, place) in inputs {
                let place = place_in_sql(file, &sql.node, place);
                check_topic_name(&topic, place, problems);
                from.push((topic, place));
            }
        }
        Ok(inputs) => {
            let message = format!(
                "the query of stage {:?} reads {} topics, not 1 to {TOPICS_MAX}",
                sql.name,
                inputs.len()
            );
            problems.error(sql.place, message, None);
        }
        Err(error) => problems.error(place_in_sql(file, &sql.node, error.place), error.message, error.remedy),
    }
    from
}

fn options(fields: &mut Fields<'_>, what: &str, problems: &mut Problems) -> Options {
    let key = fields.take("key").map(|node| strings(node, &format!("\"key\" of {what}"), problems));
    let key = key.map(|columns| columns.into_iter().map(|(column, _)| column).collect());
    let grace_ms = |text: &str| match text {
        "0" => Some(0),
        _ => millstream_units::duration(text).ok()?.as_millis().try_into().ok(),
    };
    let late = |text: &str| match text {
        "drop" => Some(Late::Drop),
        "reject" => Some(Late::Reject),
        _ => None,
    };
    Options {
        key,
        grace_ms: fields
            .parsed("grace", grace_ms, "write a time like 500ms, 30s or 5m", problems)
            .unwrap_or(0),
        late: fields.parsed("late", late, "write drop or reject", problems),
        zone: fields.string("zone", problems).map(|(zone, _)| zone),
        ..Options::default()
    }
}

/// Reads a key that has one word for all inputs, or a mapping from topics to words.
fn for_each_input(
    fields: &mut Fields<'_>,
    key: &'static str,
    inputs: &[(String, Place)],
    problems: &mut Problems,
) -> BTreeMap<String, (String, Place)> {
    let mut words = BTreeMap::new();
    let Some(node) = fields.take(key).filter(|_| !inputs.is_empty()) else { return words };
    let what = format!("{key:?}");
    let topics = || inputs.iter().map(|(topic, _)| topic.as_str());
    if !matches!(node.value, Value::Map(_))
        && let Some(word) = string(node, &what, problems)
    {
        words.extend(topics().map(|topic| (topic.to_owned(), (word.clone(), node.place))));
    }
    for (topic, node) in node.entries() {
        if topics().all(|input| input != topic.name) {
            let message = format!("{what} names {:?}, which is not a topic that the query reads", topic.name);
            problems.error(topic.place, message, did_you_mean(&topic.name, topics()));
        }
        words.extend(string(node, &what, problems).map(|word| (topic.name.clone(), (word, node.place))));
    }
    words
}
