//! Asks the sinks of a file whether they can copy the captured tables that would reach them.

use std::collections::BTreeMap;
use std::io;

use millstream_api::graph::NodeKind;
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{Pipeline, PipelineSpec, Problem, Severity, captured_tables, refusals};
use millstream_runtime::runner::{CapturedTable, Feed};
use millstream_runtime::stage::StageSpec;
use tokio_util::sync::CancellationToken;

use super::Checked;
use super::diagnostics::Diagnostics;
use super::feeds::{Route, routes};
use crate::backend::Snapshot;
use crate::dependencies::Dependencies;
use crate::problems::warning_of;
use crate::stored::has_changelog;
use crate::stored::parts::Part;

/// Limits of all feeds that a sink gets.
const FEEDS_MAX: usize = 10_000;
const CONFIGS_BYTES_MAX: usize = 8 << 20;

/// The tables of sources, by pipeline and name.
type Captured = BTreeMap<(String, String), Vec<CapturedTable>>;

/// A checked file in which the records of sources reach sinks that can refuse them.
pub(crate) struct Copies {
    snapshot: Snapshot,
    spec: PipelineSpec,
    pipeline: Pipeline,
    routes: Vec<Route>,
}

impl Copies {
    /// Returns the sinks of a checked file that may refuse the tables which reach them; `None` if there is none.
    pub(crate) fn of(checked: &Checked, node: &Dependencies) -> Option<Self> {
        let snapshot = node.snapshot();
        let pipeline = checked.validated.pipeline.as_ref().filter(|of| of.stages.iter().any(can_refuse))?;
        let spec = checked.document.as_ref()?.spec().ok()?;
        let mut parts = Part::applied(&snapshot);
        // A stage with state may write totals, which are not the changes of the table.
        parts.retain(|part| {
            part.pipeline != spec.name
                && part.kind != NodeKind::Sink
                && !has_changelog(&snapshot, &part.pipeline, &part.name)
        });
        parts.extend(Part::all_of(&spec).into_iter().filter(|part| {
            pipeline.stages.iter().find(|stage| stage.name == part.name).is_none_or(|stage| match part.kind {
                NodeKind::Source | NodeKind::Sink => knows_copies(stage),
                _ => !stage.has_state(),
            })
        }));
        parts.retain(|part| part.query.is_none());
        let partitions_of = |topic: &str| {
            let defined = pipeline.topics.iter().find(|of| of.name == topic).and_then(|of| of.partitions);
            let existing = snapshot.partition_count(topic);
            let count = if checked.topics.are_updated { existing.max(defined) } else { existing.or(defined) };
            count.or_else(|| node.topics.default_partitions()).unwrap_or(1)
        };
        let routes = routes(parts, partitions_of);
        (!routes.is_empty()).then(|| Self { snapshot, spec, pipeline: pipeline.clone(), routes })
    }

    /// Returns the warning for sinks that were not asked.
    pub(super) fn unchecked(&self) -> Problem {
        let message = "can't check whether its sinks can copy the captured tables".to_owned();
        let remedy = "run `millstream validate --connect`".to_owned();
        warning_of(&self.spec.name, message, Some(remedy))
    }

    /// Returns an error for each sink that refuses, and a warning for each that can't tell. Runs plugins, and blocks.
    pub(super) fn ask(
        &self,
        diagnostics: &Diagnostics,
        stop: &CancellationToken,
    ) -> io::Result<Vec<Problem>> {
        let captured = self.captured(diagnostics, stop)?;
        let mut asked = Vec::new();
        for sink in self.pipeline.stages.iter().filter(|stage| can_refuse(stage)) {
            let feeds = self.feeds(sink, &captured).ok_or_else(|| io::Error::other("too many tables"))?;
            if feeds.iter().any(|feed| feed.other_sink.is_none()) {
                asked.push((sink, feeds));
            }
        }
        let answers = refusals(&asked, &diagnostics.node.environment, &diagnostics.node.clock, stop)?;
        let mut problems = Vec::new();
        for ((StageSpec { name, .. }, _), answer) in asked.iter().zip(answers) {
            let (severity, message) = match answer {
                Ok(None) => continue,
                Ok(Some(reason)) => (Severity::Error, format!("sink {name:?}: {reason}")),
                Err(reason) => {
                    (Severity::Warning, format!("sink {name:?} can't check the captured tables: {reason}"))
                }
            };
            let defined = self.spec.stages.iter().find(|stage| stage.name == *name);
            let place = defined.map(|stage| stage.place).unwrap_or_default();
            problems.push(Problem { severity, file: self.spec.file.clone(), place, message, remedy: None });
        }
        Ok(problems)
    }

    fn captured(&self, diagnostics: &Diagnostics, stop: &CancellationToken) -> io::Result<Captured> {
        let mut captured = Captured::new();
        for Route { source: key @ (pipeline, name), .. } in &self.routes {
            if captured.contains_key(key) {
                continue;
            }
            let source = match *pipeline == self.spec.name {
                true => self.pipeline.stages.iter().find(|stage| stage.name == *name).cloned(),
                false => diagnostics.uploads.applied_source(&self.snapshot, pipeline, name, stop),
            };
            let source = source.ok_or_else(|| io::Error::other("a source can't be loaded"))?;
            captured.insert(
                key.clone(),
                captured_tables(&source, &diagnostics.node.environment, &diagnostics.node.clock, stop)?,
            );
        }
        Ok(captured)
    }

    /// Returns the feeds of a sink, and of the others with its component. Returns `None` if they are too many.
    fn feeds(&self, sink: &StageSpec, captured: &Captured) -> Option<Vec<Feed>> {
        let component = sink.plugins.first()?.plugin.sha256();
        let mut feeds = Vec::new();
        let mut bytes = 0;
        for route in &self.routes {
            let reached =
                self.pipeline.stages.iter().find(|stage| stage.name == route.sink)?.plugins.first()?;
            if reached.plugin.sha256() != component {
                continue;
            }
            let config = (route.sink != sink.name).then_some(reached.config.as_str());
            for feed in route.feeds(captured.get(&route.source)?, config) {
                bytes += config.map_or(0, str::len);
                if feeds.len() == FEEDS_MAX || bytes > CONFIGS_BYTES_MAX {
                    return None;
                }
                feeds.push(feed);
            }
        }
        Some(feeds)
    }
}

fn knows_copies(stage: &StageSpec) -> bool {
    stage.plugins.iter().any(|used| used.plugin.knows_copies())
}

fn can_refuse(stage: &StageSpec) -> bool {
    stage.runner.as_ref().is_some_and(|runner| runner.kind == RunnerKind::Sink) && knows_copies(stage)
}
