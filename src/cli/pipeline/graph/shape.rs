//! The parts and topics of a pipeline, and the ways of records between them. A stage with `by` is one part, as in its file.

use std::collections::BTreeMap;

use millstream_runtime::batch::Position;
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{
    BUILTIN, OnErrorSpec, PipelineSpec, PluginUse, Repartition, StageDefinition, StdioPart,
};
use serde::Serialize;
use serde_json::Value;

#[derive(Debug, Serialize)]
pub(super) struct Shape {
    pub(super) pipeline: String,
    pub(super) nodes: Vec<Node>,
    pub(super) edges: Vec<Edge>,
    #[serde(skip)]
    ids: BTreeMap<(bool, String), usize>,
}

#[derive(Debug, Serialize)]
pub(super) struct Node {
    /// Its index.
    pub(super) id: usize,
    pub(super) kind: Kind,
    pub(super) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    partitions: Option<i32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    plugins: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    by: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Topic,
    Source,
    Ingest,
    Stage,
    View,
    Sink,
}

#[derive(Debug, Serialize)]
pub(super) struct Edge {
    pub(super) from: usize,
    pub(super) to: usize,
    #[serde(flatten)]
    pub(super) carries: Carries,
}

#[derive(Debug, Serialize)]
#[serde(tag = "kind", content = "name", rename_all = "snake_case")]
pub(super) enum Carries {
    Records,
    DeadLetters,
    Table(String),
}

impl Shape {
    pub(super) fn of(spec: &PipelineSpec) -> Self {
        let mut shape =
            Self { pipeline: spec.name.clone(), nodes: Vec::new(), edges: Vec::new(), ids: BTreeMap::new() };
        for view in spec.stages.iter().filter(|part| part.position == Position::View) {
            shape.node(Kind::View, &view.name);
        }
        spec.stdio.iter().filter(|part| part.is_input).for_each(|part| shape.add_stdio(part));
        for part in &spec.stages {
            shape.add(part, spec);
        }
        spec.stdio.iter().filter(|part| !part.is_input).for_each(|part| shape.add_stdio(part));
        for topic in &spec.topics {
            let id = shape.node(Kind::Topic, &topic.name);
            shape.nodes[id].partitions = topic.partitions;
        }
        shape
    }

    /// Returns the id of a node, which is added if it is new. A view is read under its name, like a topic.
    fn node(&mut self, kind: Kind, name: &str) -> usize {
        let key = (matches!(kind, Kind::Topic | Kind::View), name.to_owned());
        *self.ids.entry(key).or_insert_with(|| {
            let (id, name) = (self.nodes.len(), name.to_owned());
            self.nodes.push(Node { id, kind, name, partitions: None, plugins: Vec::new(), by: None });
            id
        })
    }

    fn add(&mut self, part: &StageDefinition, spec: &PipelineSpec) {
        let kind = match (part.runner, part.position) {
            (Some(RunnerKind::Source), _) => Kind::Source,
            (Some(RunnerKind::Sink), _) => Kind::Sink,
            (None, Position::Ingest) => Kind::Ingest,
            (None, Position::Stream) => Kind::Stage,
            (None, Position::View) => Kind::View,
        };
        let (id, is_writer) =
            (self.node(kind, part.name_in_file()), part.repartition == Some(Repartition::Writer));
        // The last plugin of a writer is the one that sets the key.
        let (own, rekey) = part.plugins.split_at(part.plugins.len() - usize::from(is_writer));
        self.nodes[id].plugins.extend(own.iter().map(|used| plugin_name(used, spec)));
        if let Some(config) = rekey.first().and_then(|rekey| rekey.config.as_ref()) {
            self.nodes[id].by = config.get("by").or(config.get("groups")).map(keys);
        }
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
        self.edges.push(Edge { from, to, carries });
    }

    fn write(&mut self, from: usize, topic: &str, carries: Carries) {
        let to = self.node(Kind::Topic, topic);
        self.edges.push(Edge { from, to, carries });
    }
}

impl Node {
    /// Returns the node's kind and name, and its details if it has any.
    pub(super) fn label(&self) -> (String, Option<String>) {
        let kind = match self.kind {
            Kind::Topic => "topic",
            Kind::Source => "source",
            Kind::Ingest => "ingest",
            Kind::Stage => "stage",
            Kind::View => "view",
            Kind::Sink => "sink",
        };
        let details = [
            self.partitions.map(|count| format!("{count} partition{}", if count == 1 { "" } else { "s" })),
            (!self.plugins.is_empty()).then(|| self.plugins.join(", ")),
            self.by.as_ref().map(|by| format!("by {by}")),
        ];
        let details: Vec<String> = details.into_iter().flatten().collect();
        (format!("{kind} {}", self.name), (!details.is_empty()).then(|| details.join(" ")))
    }
}

impl Carries {
    pub(super) fn label(&self) -> Option<String> {
        match self {
            Self::Records => None,
            Self::DeadLetters => Some("dead letters".to_owned()),
            Self::Table(name) => Some(format!("table {name}")),
        }
    }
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
        other => other.to_string(),
    }
}
