//! The parts of all pipelines of a run, and the topics that connect them.

use std::collections::BTreeSet;

use millstream_api::stage::{Stage, StageState};
use millstream_api::status::Status;
use millstream_runtime::batch::Position;
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{Ends, OnErrorSpec, PipelineSpec, Place, StageDefinition, StdioPart};
use serde::Serialize;

use crate::cli::pipeline::offline;
use crate::input::pipeline_file::PipelineFile;
use crate::terminal::failure::Failure;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Stdin,
    Source,
    Stage,
    Sink,
    Stdout,
    Ingest,
    View,
}

#[derive(Debug, Clone)]
pub(super) struct Part {
    pub(super) pipeline: String,
    pub(super) name: String,
    pub(super) kind: Kind,
    /// Empty unless it is a consumer.
    pub(super) group: String,
    pub(super) from: Vec<String>,
    pub(super) tables: Vec<String>,
    /// The names of the check stages for which it waits.
    checks: Vec<String>,
    pub(super) to: Vec<String>,
    pub(super) dead_letter: Option<String>,
    /// True for a source that is known to end.
    pub(super) is_finite: bool,
}

impl Part {
    pub(super) fn is_named_as(&self, other: &Self) -> bool {
        self.pipeline == other.pipeline && self.name == other.name
    }

    fn of_definition(spec: &PipelineSpec, part: &StageDefinition) -> Self {
        let (kind, to) = match (part.position, part.runner) {
            (Position::Ingest, _) => (Kind::Ingest, Vec::new()),
            (Position::View, _) => (Kind::View, vec![part.name.clone()]),
            (Position::Stream, None) => (Kind::Stage, names(&part.to)),
            (Position::Stream, Some(RunnerKind::Source)) => (Kind::Source, names(&part.to)),
            (Position::Stream, Some(RunnerKind::Sink)) => (Kind::Sink, names(&part.to)),
        };
        Self {
            pipeline: spec.name.clone(),
            name: part.name.clone(),
            kind,
            group: part.group.clone(),
            from: names(&part.from),
            tables: part.tables.iter().map(|table| table.topic.clone()).collect(),
            checks: spec.checks_before(part).iter().map(|check| check.name.clone()).collect(),
            to,
            dead_letter: match &part.on_error {
                OnErrorSpec::DeadLetter { topic, .. } => Some(topic.clone()),
                OnErrorSpec::Stop | OnErrorSpec::Skip => None,
            },
            is_finite: part.descriptions().any(|plugin| plugin.ends == Ends::Certainly),
        }
    }

    fn of_stdio(spec: &PipelineSpec, part: &StdioPart) -> Self {
        let (kind, from, to) = match part.is_input {
            true => (Kind::Stdin, Vec::new(), names(&part.topics)),
            false => (Kind::Stdout, names(&part.topics), Vec::new()),
        };
        Self {
            pipeline: spec.name.clone(),
            name: part.name.clone(),
            kind,
            group: part.group.clone(),
            from,
            tables: Vec::new(),
            checks: Vec::new(),
            to,
            dead_letter: None,
            is_finite: false,
        }
    }

    /// Returns `PIPELINE/NAME`.
    pub(super) fn label(&self) -> String {
        format!("{}/{}", self.pipeline, self.name)
    }

    pub(super) fn writes(&self, topic: &str) -> bool {
        self.to.iter().chain(&self.dead_letter).any(|own| own == topic)
    }

    /// True if the node can pause it.
    pub(super) fn is_pausable(&self) -> bool {
        matches!(self.kind, Kind::Source | Kind::Stage | Kind::Sink)
    }

    /// True if its plugin has returned, because its work is done.
    pub(super) fn has_finished(&self, status: &Status) -> bool {
        self.status(status).is_some_and(|stage| stage.state == StageState::Finished)
    }

    pub(super) fn status<'a>(&self, status: &'a Status) -> Option<&'a Stage> {
        status.stages.iter().find(|stage| stage.pipeline == self.pipeline && stage.stage == self.name)
    }
}

fn names(topics: &[(String, Place)]) -> Vec<String> {
    topics.iter().map(|(topic, _)| topic.clone()).collect()
}

/// All parts. Other modules name a part by its index.
#[derive(Debug, Default)]
pub(super) struct Parts(pub(super) Vec<Part>);

impl Parts {
    pub(super) fn of<'a>(specs: impl Iterator<Item = &'a PipelineSpec>) -> Self {
        let mut parts = Vec::new();
        for spec in specs {
            let stdio = |is_input| spec.stdio.iter().filter(move |part| part.is_input == is_input);
            parts.extend(stdio(true).map(|part| Part::of_stdio(spec, part)));
            parts.extend(spec.stages.iter().map(|part| Part::of_definition(spec, part)));
            parts.extend(stdio(false).map(|part| Part::of_stdio(spec, part)));
        }
        Self(parts)
    }

    /// Takes groups and topics from the node: those of a renamed part have its first name.
    pub(super) fn adopt_stored_names(&mut self, status: &Status) {
        for part in self.0.iter_mut().filter(|part| part.is_pausable()) {
            if let Some(Stage { group, from, to, .. }) = part.status(status) {
                (part.group, part.from, part.to) = (group.clone(), from.clone(), to.clone());
            }
        }
    }

    pub(super) fn writers<'a>(&'a self, topics: &'a [String]) -> impl Iterator<Item = usize> {
        (0..self.0.len()).filter(|at| topics.iter().any(|topic| self.0[*at].writes(topic)))
    }

    pub(super) fn checks_before<'a>(&'a self, part: &'a Part) -> impl Iterator<Item = usize> {
        let is_awaited = |check: &Part| check.pipeline == part.pipeline && part.checks.contains(&check.name);
        (0..self.0.len()).filter(move |at| is_awaited(&self.0[*at]))
    }

    pub(super) fn readers<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a Part> {
        self.0.iter().filter(move |part| part.from.iter().chain(&part.tables).any(|own| own == topic))
    }

    /// Returns these parts, and all parts whose records reach them.
    pub(super) fn with_upstream(&self, parts: impl IntoIterator<Item = usize>) -> BTreeSet<usize> {
        let mut found = BTreeSet::new();
        let mut left: Vec<usize> = parts.into_iter().collect();
        while let Some(at) = left.pop() {
            if found.insert(at) {
                left.extend(self.writers(&self.0[at].from).chain(self.writers(&self.0[at].tables)));
            }
        }
        found
    }

    /// Returns the parts that write the tables of a stage, without those that need the stage's own output.
    pub(super) fn table_writers(&self, stage: usize) -> Vec<usize> {
        let writers = self.writers(&self.0[stage].tables);
        writers.filter(|writer| !self.with_upstream([*writer]).contains(&stage)).collect()
    }

    /// True if the stage, or a part that fills its tables, belongs to the pipeline. Each apply lets the pipeline's sources
    /// look for new input, so these tables are incomplete again.
    pub(super) fn tables_depend_on(&self, stage: usize, pipeline: &str) -> bool {
        let mut involved = self.with_upstream(self.table_writers(stage));
        involved.insert(stage);
        involved.iter().any(|part| self.0[*part].pipeline == pipeline)
    }
}

/// Refuses a pipeline for which `--until-end` would wait for ever.
pub(super) fn refuse_endless_sources(file: &PipelineFile) -> Result<(), Failure> {
    let spec = offline::described(file, |part| part.runner == Some(RunnerKind::Source));
    for source in &spec.stages {
        if let Some(Ends::Never(remedy)) = source.descriptions().next().map(|plugin| &plugin.ends) {
            let Place { line, column } = source.place;
            return Err(Failure::Problems(vec![format!(
                "{}:{line}:{column}: source {:?} never ends: {remedy}, or run without --until-end",
                spec.file, source.name
            )]));
        }
    }
    Ok(())
}
