//! Loads and checks the pipeline of a case, without its sources and sinks. Cases with the same settings share the result.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use millstream_pipelines::no_topics::NoTopics;
use millstream_runtime::batch::Position;
use millstream_runtime::clock::SystemClock;
use millstream_runtime::loader::PluginEngine;
use millstream_runtime::pipeline::{
    OnErrorSpec, Pipeline, PipelineSpec, Place, Planned, Problem, Severity, TopicSpec, World, did_you_mean,
    unknown_tables, validate,
};
use millstream_runtime::schemas::MemorySchemas;
use tokio_util::sync::CancellationToken;

use super::case::Case;
use crate::admin::client::report_warnings;
use crate::cli::cases::grants::GrantsDir;
use crate::cli::cases::schemas::registry_of;
use crate::cli::pipeline::offline::{self, LocalPlugins};
use crate::cli::pipeline::pull;
use crate::cli::plugin::compile;
use crate::input::oci::Puller;
use crate::input::pipeline_file::PipelineFile;
use crate::input::variables::VariableArgs;
use crate::terminal::failure::Failure;
use crate::terminal::output::remark;

/// The file of a pipeline, and a case's variables, secrets, partitions and schemas.
type Settings = (PathBuf, BTreeMap<String, String>, BTreeMap<String, String>, BTreeMap<String, i32>, String);

pub(super) struct Preparer {
    engine: PluginEngine,
    variables: VariableArgs,
    puller: Puller,
    prepared: BTreeMap<Settings, Result<Rc<Prepared>, String>>,
    /// The warnings that were printed.
    warned: BTreeSet<String>,
    /// The variables of all pipelines so far.
    known: BTreeSet<String>,
}

/// A pipeline that can run.
pub(super) struct Prepared {
    pub(super) file: PipelineFile,
    /// Has only the parts that run, but all topics: also those that only sources and sinks use.
    pub(super) spec: PipelineSpec,
    pub(super) pipeline: Pipeline,

    /// The topics that sinks read.
    pub(super) sunk: BTreeSet<String>,
    pub(super) grants: GrantsDir,
}

impl Preparer {
    pub(super) fn new(variables: &VariableArgs) -> Self {
        let (puller, prepared, warned, known) = Default::default();
        Self { engine: compile::engine(), variables: variables.clone(), puller, prepared, warned, known }
    }

    pub(super) fn prepare(&mut self, pipeline: &Path, case: &Case) -> Result<Rc<Prepared>, String> {
        let schemas = format!("{:?}", case.schemas);
        let settings =
            (pipeline.to_owned(), case.set.clone(), case.secrets.clone(), case.partitions.clone(), schemas);
        if let Some(prepared) = self.prepared.get(&settings) {
            return prepared.clone();
        }
        let prepared = self.load(pipeline, case).map(Rc::new);
        self.prepared.retain(|(path, ..), _| path == pipeline);
        self.prepared.insert(settings, prepared.clone());
        prepared
    }

    pub(super) fn finish(self) {
        compile::trim_cache(&self.engine);
        let are_loaded = self.prepared.values().all(Result::is_ok);
        for (name, _) in
            self.variables.set.iter().filter(|(name, _)| are_loaded && !self.known.contains(name))
        {
            remark(format_args!("warning: --set {name} has no effect, because no file uses ${{{name}}}"));
        }
    }

    fn load(&mut self, path: &Path, case: &Case) -> Result<Prepared, String> {
        let variables =
            case.set.iter().fold(self.variables.clone(), |all, (name, value)| all.with(name, value));
        let text_of = |failure: Failure| match failure {
            Failure::FileProblems(problems) => Problem::join(&problems, "\n"),
            failure => failure.to_string(),
        };
        let file =
            PipelineFile::load_one_of_many(path, &variables).map_err(text_of)?.with_puller(&self.puller);
        self.warn(&file);
        self.known.extend(file.variables.iter().cloned());
        case.set.keys().try_for_each(|name| check_name("variable", name, file.variables.iter()))?;
        let (registry, _) = registry_of(&case.schemas)?;
        let planned = self.plan(&file, registry).map_err(text_of)?;
        let split = file.spec.with_plan(&planned.plan).map_err(|problems| self.errors(&file, problems))?;
        if split.stages.iter().any(|part| part.sql.is_some() && part.piece.is_none()) {
            return Err(self.errors(&file, planned.problems));
        }
        let mut spec = with_all_topics(&split, &case.partitions)?;
        let granted: Vec<_> = spec.plugins.iter().flat_map(|plugin| &plugin.grants.secrets).collect();
        case.secrets.keys().try_for_each(|name| check_name("secret", name, granted.iter()))?;
        let sunk = sunk_topics(&spec);
        // In a case, all readers of a view get the same records.
        for view in &mut spec.stages {
            if split.stages.iter().any(|part| part.loses_records_of(view)) {
                view.on_error = OnErrorSpec::Stop;
            }
        }
        spec.stages.retain(|part| part.runner.is_none());
        let used: BTreeSet<_> =
            spec.stages.iter().flat_map(|part| &part.plugins).map(|used| used.name.clone()).collect();
        spec.plugins.retain(|plugin| used.contains(&plugin.name));
        let mut secrets = spec.plugins.iter().flat_map(|plugin| &plugin.grants.secrets);
        if let Some(name) = secrets.find(|name| !case.secrets.contains_key(*name)) {
            return Err(format!(
                "the pipeline needs the secret {name:?}: add `secrets: {{{name}: TEXT}}` to the case"
            ));
        }
        let grants = GrantsDir::new(&case.secrets, &BTreeMap::new())?;
        let pipeline = self.validate(&file, &spec, &grants, &planned)?;
        Ok(Prepared { file, spec, pipeline, sunk, grants })
    }

    fn warn(&mut self, file: &PipelineFile) {
        let mut warnings = file.warnings.clone();
        warnings.retain(|warning| self.warned.insert(warning.to_string()));
        report_warnings(&warnings);
    }

    fn validate(
        &mut self,
        file: &PipelineFile,
        spec: &PipelineSpec,
        grants: &GrantsDir,
        planned: &Planned,
    ) -> Result<Pipeline, String> {
        let (environment, formats) = (grants.environment(), |_: &str, _: &str| Default::default());
        let world = World { topics: &NoTopics, others: &[], environment: &environment, formats: &formats };
        let plugins = LocalPlugins::of(file);
        let validated =
            validate(spec, &self.engine, &plugins, &world, &SystemClock::shared(), &CancellationToken::new());
        let errors =
            self.errors(file, [validated.problems, planned.problems.clone(), unknown_tables(spec)].concat());
        validated.pipeline.filter(|_| errors.is_empty()).ok_or(errors)
    }

    /// Plans the file as a node does. Sources and sinks don't run, so only those with a description are compiled.
    fn plan(&self, file: &PipelineFile, registry: MemorySchemas) -> Result<Planned, Failure> {
        let mut spec = file.spec.unsplit();
        let plugins = LocalPlugins::of(file);
        let transforms =
            spec.stages.iter().filter(|part| part.runner.is_none()).flat_map(|part| &part.plugins);
        spec.plugins.retain(|plugin| {
            transforms.clone().any(|used| used.name == plugin.name)
                || spec.functions.iter().any(|function| function.plugin.name == plugin.name)
                || plugins.is_described(&plugin.file)
        });
        pull(file, &spec.plugins)?;
        Ok(offline::plan(file, &spec, &self.engine, registry))
    }

    /// Prints the warnings, and returns the errors.
    fn errors(&mut self, file: &PipelineFile, problems: Vec<Problem>) -> String {
        let mut errors = Vec::new();
        for mut problem in problems {
            problem.place = file.original_place(problem.place);
            match problem.severity {
                Severity::Error => errors.push(problem.to_string()),
                Severity::Warning if self.warned.insert(problem.to_string()) => remark(problem),
                Severity::Warning => {}
            }
        }
        errors.join("\n")
    }
}

/// Returns an error if the pipeline has no `what` of this name.
pub(super) fn check_name(
    what: &str,
    name: &str,
    known: impl Iterator<Item = impl AsRef<str>>,
) -> Result<(), String> {
    let known: BTreeSet<String> = known.map(|known| known.as_ref().to_owned()).collect();
    if known.contains(name) {
        return Ok(());
    }
    let remedy =
        did_you_mean(name, known.iter().map(String::as_str)).unwrap_or_else(|| match known.is_empty() {
            true => "it has none at all".to_owned(),
            false => format!("it has {}", Vec::from_iter(known.clone()).join(", ")),
        });
    Err(format!("the pipeline has no {what} {name:?}; {remedy}"))
}

/// Returns the pipeline with a declaration of each of its topics. `partitions` replaces their numbers of partitions.
fn with_all_topics(file: &PipelineSpec, partitions: &BTreeMap<String, i32>) -> Result<PipelineSpec, String> {
    let (mut spec, implied) = (file.clone(), file.implied_topics());
    spec.topics = all_topics(file);
    partitions
        .keys()
        .try_for_each(|name| check_name("topic", name, spec.topics.iter().map(|topic| &topic.name)))?;
    // Topics between two parts get their configuration and their partitions as on a node.
    let is_implied = |topic: &TopicSpec| implied.iter().any(|(name, _)| *name == topic.name);
    spec.topics.retain(|topic| !is_implied(topic));
    let mut spec = spec.with_implied_topics(&NoTopics);
    // The numbers of the case reach the topics downstream in a second pass.
    spec.topics.retain(|topic| !is_implied(topic) || partitions.contains_key(&topic.name));
    for topic in &mut spec.topics {
        topic.partitions = partitions.get(&topic.name).copied().or(topic.partitions);
    }
    Ok(spec.with_implied_topics(&NoTopics))
}

/// Returns the topics that a file declares, and the others that it uses. On a cluster, these may exist already.
fn all_topics(spec: &PipelineSpec) -> Vec<TopicSpec> {
    let mut used: Vec<(&String, Place)> =
        spec.stdio.iter().flat_map(|part| &part.topics).map(|(topic, place)| (topic, *place)).collect();
    for part in &spec.stages {
        let named = part.from.iter().chain(&part.to).map(|(topic, place)| (topic, *place));
        used.extend(named.filter(|(topic, _)| !part.is_shuffle(topic)));
        used.extend(part.tables.iter().map(|table| (&table.topic, table.place)));
        if let OnErrorSpec::DeadLetter { topic, place } = &part.on_error {
            used.push((topic, *place));
        }
    }
    let mut topics = spec.topics.clone();
    for (name, place) in used {
        let is_view = spec.stages.iter().any(|part| part.position == Position::View && part.name == *name);
        if !is_view && topics.iter().all(|topic| topic.name != *name) {
            topics.push(TopicSpec { name: name.clone(), place, partitions: None, config: BTreeMap::new() });
        }
    }
    topics
}

fn sunk_topics(spec: &PipelineSpec) -> BTreeSet<String> {
    let sinks = spec.stages.iter().filter(|part| part.runner.is_some());
    let printed = spec.stdio.iter().filter(|part| !part.is_input).flat_map(|part| &part.topics);
    sinks.flat_map(|sink| &sink.from).chain(printed).map(|(topic, _)| topic.clone()).collect()
}
