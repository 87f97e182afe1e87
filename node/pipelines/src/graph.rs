//! Builds the graph of a pipeline from its definition.

use std::collections::BTreeMap;

use millstream_api::graph::{Carries, Graph, GraphEdge, GraphNode, NodeKind as Kind};
use millstream_runtime::batch::Position;
use millstream_runtime::pipeline::{
    BUILTIN, OnErrorSpec, PipelineSpec, PluginUse, Repartition, StageDefinition, StdioPart,
};
use serde_json::Value;

use crate::stage_topics::shuffles::inputs_of;
use crate::stored::parts::kind_of;

pub fn graph_of(spec: &PipelineSpec) -> Graph {
    let mut shape = Shape::default();
    for view in spec.stages.iter().filter(|part| part.position == Position::View) {
        shape.node(Kind::View, &view.name);
    }
    spec.stdio.iter().filter(|part| part.is_input).for_each(|part| shape.add_stdio(part));
    for part in &spec.stages {
        match part.piece {
            Some(_) if part.name == part.name_in_file() => shape.add_query(part, spec),
            Some(_) => {}
            None => shape.add(part, spec),
        }
    }
    spec.stdio.iter().filter(|part| !part.is_input).for_each(|part| shape.add_stdio(part));
    for topic in &spec.topics {
        let id = shape.node(Kind::Topic, &topic.name);
        shape.nodes[id].partitions = topic.partitions;
    }
    for node in shape.nodes.iter_mut().filter(|node| node.kind == Kind::Topic) {
        node.records = spec.plan.as_ref().and_then(|plan| plan.kind_of(&node.name)).map(str::to_owned);
    }
    Graph { pipeline: spec.name.clone(), nodes: shape.nodes, edges: shape.edges, is_demo: false }
}

/// A graph that is being built.
#[derive(Default)]
struct Shape {
    nodes: Vec<GraphNode>,
    edges: Vec<GraphEdge>,
    ids: BTreeMap<(bool, String), usize>,
}

impl Shape {
    /// Returns the id of a node, which is added if it is new. A view is read under its name, like a topic.
    fn node(&mut self, kind: Kind, name: &str) -> usize {
        let key = (matches!(kind, Kind::Topic | Kind::View), name.to_owned());
        *self.ids.entry(key).or_insert_with(|| {
            let (id, name) = (self.nodes.len(), name.to_owned());
            self.nodes.push(GraphNode {
                id,
                kind,
                name,
                partitions: None,
                plugins: Vec::new(),
                by: None,
                pieces: Vec::new(),
                records: None,
                state_grows_with: None,
                records_per_s: None,
            });
            id
        })
    }

    fn add(&mut self, part: &StageDefinition, spec: &PipelineSpec) {
        let kind = kind_of(part);
        let (id, is_writer) =
            (self.node(kind, part.name_in_file()), part.repartition == Some(Repartition::Writer));
        // The last plugin of a writer is the one that sets the key.
        let (own, rekey) = part.plugins.split_at(part.plugins.len() - usize::from(is_writer));
        self.nodes[id].plugins.extend(own.iter().map(|used| plugin_name(used, spec)));
        if let Some(config) = rekey.first().and_then(|rekey| rekey.config.as_ref()) {
            self.nodes[id].by = config.get("by").or(config.get("groups")).map(keys);
        }
        self.nodes[id].state_grows_with = part.state_grows_with().map(str::to_owned);
        let is_named = |topic: &&String| Some(topic.as_str()) != part.repartition_topic();
        for topic in
            part.from.iter().map(|(topic, _)| topic).filter(is_named).filter(|_| kind != Kind::Ingest)
        {
            self.read(topic, id, Carries::Records);
        }
        for table in &part.tables {
            self.read(&table.topic, id, Carries::Table(table.name.clone()));
        }
        for topic in part.to.iter().map(|(topic, _)| topic).filter(is_named).filter(|_| kind != Kind::View) {
            self.write(id, topic, Carries::Records);
        }
        if let (OnErrorSpec::DeadLetter { topic, .. }, false) = (&part.on_error, is_writer) {
            self.write(id, topic, Carries::DeadLetters);
        }
    }

    /// Adds all pieces of a query as one node.
    fn add_query(&mut self, last: &StageDefinition, spec: &PipelineSpec) {
        let id = self.node(Kind::Stage, &last.name);
        let plugins = spec.pieces_of(&last.name).flat_map(|piece| &piece.plugins);
        self.nodes[id].plugins = distinct(plugins.map(|used| plugin_name(used, spec)));
        let growth = distinct(spec.pieces_of(&last.name).filter_map(StageDefinition::state_grows_with));
        self.nodes[id].state_grows_with = (!growth.is_empty()).then(|| growth.join(", "));
        let pieces = spec.pieces_of(&last.name).filter(|piece| piece.name != last.name);
        self.nodes[id].pieces = pieces.map(|piece| piece.name.clone()).collect();
        for topic in distinct(inputs_of(spec, last)) {
            self.read(topic, id, Carries::Records);
        }
        for (topic, _) in &last.to {
            self.write(id, topic, Carries::Records);
        }
        if let OnErrorSpec::DeadLetter { topic, .. } = &last.on_error {
            self.write(id, topic, Carries::DeadLetters);
        }
    }

    fn add_stdio(&mut self, part: &StdioPart) {
        let id = self.node(if part.is_input { Kind::Source } else { Kind::Sink }, &part.name);
        self.nodes[id].plugins.push(part.plugin().replace(BUILTIN, ""));
        for (topic, _) in &part.topics {
            match part.is_input {
                true => self.write(id, topic, Carries::Records),
                false => self.read(topic, id, Carries::Records),
            }
        }
    }

    fn read(&mut self, topic: &str, to: usize, carries: Carries) {
        let from = self.node(Kind::Topic, topic);
        self.edges.push(GraphEdge { from, to, carries });
    }

    fn write(&mut self, from: usize, topic: &str, carries: Carries) {
        let to = self.node(Kind::Topic, topic);
        self.edges.push(GraphEdge { from, to, carries });
    }
}

fn distinct<T: PartialEq>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut found = Vec::new();
    for item in items {
        if !found.contains(&item) {
            found.push(item);
        }
    }
    found
}

/// Returns the name of a built-in plugin, or else the name that the file gives the plugin.
fn plugin_name(used: &PluginUse, spec: &PipelineSpec) -> String {
    let declared = spec.plugins.iter().find(|plugin| plugin.name == used.name);
    declared.and_then(|plugin| plugin.file.strip_prefix(BUILTIN)).unwrap_or(&used.name).to_owned()
}

/// Describes the fields of a key: a list of them, or such a list for each topic.
fn keys(by: &Value) -> String {
    match by {
        Value::Array(fields) if fields.is_empty() => "one group".to_owned(),
        Value::Array(fields) => fields.iter().map(keys).collect::<Vec<_>>().join(", "),
        Value::Object(part) if part.get("first").is_some_and(Value::is_number) => {
            part.get("of").map(keys).unwrap_or_default()
        }
        Value::Object(topics) => {
            topics.iter().map(|(topic, by)| format!("{} of {topic}", keys(by))).collect::<Vec<_>>().join(", ")
        }
        Value::String(field) => field.clone(),
        Value::Null => "$key".to_owned(),
        other => other.to_string(),
    }
}
