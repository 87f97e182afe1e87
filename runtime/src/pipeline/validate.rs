//! Checks a pipeline against its environment: the topics, the files of its plugins, and the plugins themselves, which
//! are compiled and started to check their configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millstream_description::Kind;
use tokio_util::sync::CancellationToken;

use super::Pipeline;
use super::descriptions::check_description;
use super::idle_grants::check_effects;
use super::keys::{call_records_max, key_use};
use super::load::{GIVEN_UP, Loaded, LoadedVersion, Loader, PluginSource, load_plugins};
use super::narrowing::plan_shuffles;
use super::whole_arrays;
use crate::batch::Position;
use crate::clock::SharedClock;
use crate::engine::PluginForm;
use crate::environment::{Environment, GrantProblem};
use crate::grants::{Capability, Grants, RunnerKind};
use crate::inline::InlineSpec;
use crate::loader::PluginEngine;
use crate::plugin::{Capabilities, Instance, PluginError, StartError};
use crate::runner;
use crate::stage::{Canary, Delivery, OnError, Previous, RunnerSpec, StagePlugin, StageSpec};
use crate::state::StageTable;
use crate::state::UsedFormats;
use millstream_planner::pipeline::config_place::locate;
use millstream_planner::pipeline::look_ups::check_look_up;
use millstream_planner::pipeline::plan::Plan;
use millstream_planner::pipeline::problem::{Place, Problem, Problems, did_you_mean};
use millstream_planner::pipeline::relations::{
    check_cycles, check_dead_letters, check_groups, check_inlines, check_repartition_topics,
};
use millstream_planner::pipeline::spec::{
    InlineOptions, OnErrorSpec, PipelineSpec, PluginSpec, PluginUse, StageDefinition, TableDefinition,
};
use millstream_planner::pipeline::topics::{TopicCatalogue, check_topics};

/// The result of a validation.
#[derive(Debug, Default)]
pub struct Validated {
    /// In the order of the file.
    pub problems: Vec<Problem>,
    /// `None` if one of the problems is an error.
    pub pipeline: Option<Pipeline>,
    /// Missing capabilities that the user can grant, by plugin. Empty if there is any other error.
    pub needs: BTreeMap<String, BTreeSet<Capability>>,
    /// The plan to store, if versions of plugins describe themselves in another way than before.
    pub plan: Option<Box<Plan>>,
}

/// Capabilities that are not granted, and the number of errors reported for them.
#[derive(Default)]
pub(super) struct Needs {
    by_plugin: BTreeMap<String, BTreeSet<Capability>>,
    errors: usize,
}

/// The environment against which a pipeline is checked.
#[derive(Clone, Copy)]
pub struct World<'a> {
    pub topics: &'a dyn TopicCatalogue,
    /// The other applied pipelines.
    pub others: &'a [PipelineSpec],
    pub environment: &'a Environment,
    /// Returns the formats of the values in the present state of a pipeline's stage.
    pub formats: &'a dyn Fn(&str, &str) -> UsedFormats,
}

/// Checks `spec` against `world`. Compiles plugins and runs their `init`, so call it on a thread that may block,
/// outside of any tokio runtime's workers. When `stop` fires, the remaining plugins are not compiled or started,
/// which is reported as a problem.
pub fn validate(
    spec: &PipelineSpec,
    engine: &PluginEngine,
    plugins: &dyn PluginSource,
    world: &World<'_>,
    clock: &SharedClock,
    stop: &CancellationToken,
) -> Validated {
    let World { topics, others, environment, formats } = *world;
    let spec = &spec.with_implied_topics(topics);
    let mut problems = Problems::new(&spec.file);
    for (place, message) in &spec.invisible {
        problems.warning(
            *place,
            message.as_str(),
            Some(millstream_planner::pipeline::invisible::REMEDY.to_owned()),
        );
    }
    check_topics(spec, topics, &mut problems);
    check_groups(spec, others, &mut problems);
    check_repartition_topics(spec, others, &mut problems);
    check_cycles(spec, others, &mut problems);
    check_inlines(spec, others, &mut problems);
    check_dead_letters(spec, others, &mut problems);
    let loader = Loader { engine, source: plugins, stop };
    let loaded = load_plugins(spec, &loader, &mut problems);
    check_grants(spec, &loaded, environment, &mut problems);
    let mut needs = Needs::default();
    let (mut stages, mut inlines) = (Vec::new(), Vec::new());
    let mut resolved = Vec::new();
    for definition in &spec.stages {
        if definition.sql.is_some() && definition.piece.is_none() {
            problems.error(
                definition.place,
                format!("the query of stage {:?} is not planned", definition.name),
                None,
            );
            continue;
        }
        check_canaries(spec, definition, &loaded, topics, &mut problems);
        let Some(mut stage) = resolve(spec, definition, &loaded, &mut needs, &mut problems) else { continue };
        // A TRUNCATE in one partition deletes rows of all. It has no key, so only a compacted topic can't get one.
        for table in &mut stage.tables {
            table.is_partitioned &= spec.plan.is_none() || is_compacted(spec, topics, &table.topic);
            // Equal keys with other columns have other bytes, and so other partitions.
            table.is_partitioned &=
                table.equal_keys.as_ref().is_none_or(|of| of.names.record == of.names.table);
        }
        resolved.push((definition, stage));
    }
    let mut plan = None;
    if problems.error_count() == 0 {
        plan = check_configs(spec, &mut resolved, clock, environment, formats, stop, &mut problems);
    }
    plan_shuffles(spec, plan.as_deref().or(spec.plan.as_deref()), &mut resolved, &|topic| {
        let is_own_view =
            spec.stages.iter().any(|part| part.position == Position::View && part.name == topic);
        !(is_own_view || topics.is_view(topic) || is_compacted(spec, topics, topic))
    });
    for (definition, stage) in resolved {
        match &definition.inline {
            None => stages.push(stage),
            Some(InlineOptions { budget_ms, on_failure, .. }) => inlines.push(InlineSpec {
                name: if stage.position == Position::View { &stage.name } else { &*stage.from[0] }.to_owned(),
                stage,
                budget: Duration::from_millis(*budget_ms),
                on_failure: *on_failure,
            }),
        }
    }
    super::chains::find_chains(&mut stages);
    let pipeline = Pipeline { name: spec.name.clone(), topics: spec.topics.clone(), stages, inlines };
    let errors = problems.error_count();
    let pipeline = if errors == 0 { Some(pipeline) } else { None };
    let needs = if errors == needs.errors { needs.by_plugin } else { BTreeMap::new() };
    Validated { problems: problems.into_sorted(), pipeline, needs, plan }
}

/// Checks that the granted resources of all plugins exist.
fn check_grants(
    spec: &PipelineSpec,
    loaded: &BTreeMap<&str, Loaded>,
    environment: &Environment,
    problems: &mut Problems,
) {
    for plugin in &spec.plugins {
        let granted: Vec<&Grants> = match loaded.get(plugin.name.as_str()) {
            Some(loaded) => loaded.versions().map(|version| &version.grants).collect(),
            None => vec![&plugin.grants],
        };
        if let Some(loaded) = loaded.get(plugin.name.as_str()) {
            check_effects(spec, plugin, &loaded.active, problems);
        }
        let mut found: Vec<GrantProblem> = Vec::new();
        for problem in granted.into_iter().flat_map(|grants| environment.check(grants)) {
            // A canary often has the same problems as the active version.
            if !found.contains(&problem) {
                found.push(problem);
            }
        }
        for problem in found {
            let message = format!("plugin {:?}: {}", plugin.name, problem.message);
            let remedy = Some(problem.remedy.to_owned());
            if problem.is_warning {
                problems.warning(plugin.place, message, remedy);
            } else {
                problems.error(plugin.place, message, remedy);
            }
        }
    }
}

pub(super) fn resolve(
    spec: &PipelineSpec,
    stage: &StageDefinition,
    loaded: &BTreeMap<&str, Loaded>,
    needs: &mut Needs,
    problems: &mut Problems,
) -> Option<StageSpec> {
    let (mut plugins, mut canary) = (Vec::new(), None);
    let mut missing = false;
    for (index, used) in stage.plugins.iter().enumerate() {
        let Some(declared) = spec.plugins.iter().find(|plugin| plugin.name == used.name) else {
            let names = spec.plugins.iter().map(|plugin| plugin.name.as_str());
            let remedy = did_you_mean(&used.name, names)
                .unwrap_or_else(|| format!("add it to \"plugins\": \"{}: {{file: ...}}\"", used.name));
            problems.error(used.place, format!("plugin {:?} is not declared", used.name), Some(remedy));
            missing = true;
            continue;
        };
        let Some(loaded) = loaded.get(declared.name.as_str()) else {
            missing = true;
            continue;
        };
        for version in loaded.versions() {
            check_role(stage, version, declared, used, needs, problems);
        }
        let link = |version: &LoadedVersion| version.for_stage(used, spec.subjects_of(stage, used));
        let previous = loaded.previous.as_ref();
        let previous = previous.map(|(version, until_ms)| Previous::new(link(version), *until_ms));
        plugins.push(StagePlugin { previous: previous.map(Box::new), ..link(&loaded.active) });
        let Some((version, partitions)) = &loaded.canary else { continue };
        let tried = Canary { index, plugin: link(version), partitions: partitions.clone() };
        if canary.replace(tried).is_some() {
            let message = format!("stage {:?} would run two canaries at the same time", stage.name);
            let remedy = "promote one of them, or roll it back: \"millstream plugin list\"".to_owned();
            problems.error(used.place, message, Some(remedy));
        }
    }
    if missing {
        return None;
    }
    check_state(stage, &plugins, problems);
    let runner = stage.runner.map(|kind| RunnerSpec { kind, queue: stage.queue.clone() });
    if stage.runner.is_some() && canary.is_some() {
        let message = format!("{:?} can't run a canary: it is not a stage", stage.name);
        problems.error(stage.place, message, Some("deploy the version without --partitions".to_owned()));
    }
    let names = |topics: &[(String, Place)]| topics.iter().map(|(topic, _)| topic.as_str().into()).collect();
    Some(StageSpec {
        pipeline: spec.name.clone(),
        name: stage.name.clone(),
        stored_as: stage.stored_as.clone(),
        position: stage.position,
        runner,
        from: names(&stage.from),
        keys: key_use(spec, stage),
        shuffle: Default::default(),
        plugins,
        canary,
        tables: stage.tables.iter().map(|definition| table(definition, stage)).collect(),
        standby: stage.standby,
        time: stage.time.clone(),
        to: names(&stage.to),
        group: stage.group.clone(),
        parallelism: stage.parallelism,
        on_error: match &stage.on_error {
            OnErrorSpec::Stop => OnError::Stop,
            OnErrorSpec::Skip => OnError::Skip,
            OnErrorSpec::DeadLetter { topic, .. } => OnError::DeadLetter(topic.as_str().into()),
        },
        retry: stage.retry.clone(),
        compression: stage.compression,
        delivery: stage.delivery,
    })
}

fn is_compacted(spec: &PipelineSpec, topics: &dyn TopicCatalogue, topic: &str) -> bool {
    const POLICY: &str = "cleanup.policy";
    let declared = || spec.topics.iter().find(|of| of.name == topic)?.config.get(POLICY).cloned();
    topics.config_of(topic, POLICY).or_else(declared).is_some_and(|policy| policy.contains("compact"))
}

fn table(definition: &TableDefinition, stage: &StageDefinition) -> StageTable {
    let TableDefinition { name, topic, place: _, is_partitioned, equal_keys } = definition;
    StageTable {
        name: name.clone(),
        topic: topic.as_str().into(),
        is_partitioned: *is_partitioned,
        equal_keys: equal_keys.clone(),
        trusts_compaction: stage.reading.rules.is_legacy(),
    }
}

/// Checks that one plugin of a stage at most keeps state, and that tables and standbys are of use.
fn check_state(stage: &StageDefinition, plugins: &[StagePlugin], problems: &mut Problems) {
    if let Some(TableDefinition { name, place, .. }) = stage.tables.first()
        && !plugins.iter().any(|link| link.plugin.has_state())
    {
        let message = format!("no plugin of stage {:?} reads table {name:?}", stage.name);
        problems.error(
            *place,
            message,
            Some("delete \"tables\", or add a plugin that reads stores".to_owned()),
        );
    }
    let with_state: Vec<&str> =
        plugins.iter().filter(|link| link.plugin.has_state()).map(|link| link.name.as_str()).collect();
    if with_state.is_empty() && !stage.checks_inserts() && stage.standby > 0 {
        let message = format!("no plugin of stage {:?} keeps state, so it has no standbys", stage.name);
        problems.warning(stage.place, message, Some("delete \"standby\"".to_owned()));
    }
    if let [first, second, ..] = with_state[..]
        && stage.piece.is_none()
    {
        let message = format!("plugins {first:?} and {second:?} of stage {:?} both keep state", stage.name);
        let remedy = "put them into two stages, with a topic between them".to_owned();
        problems.error(stage.place, message, Some(remedy));
    }
}

/// Returns the name by which pipeline files refer to such a part.
fn part_name(runner: Option<RunnerKind>, position: Position) -> &'static str {
    match (runner, position) {
        (Some(kind), _) => kind.name(),
        (None, Position::Stream) => "stage",
        (None, Position::Ingest) => "ingest",
        (None, Position::View) => "view",
    }
}

/// Checks that the partitions of a canary exist. A canary without any partition would seem to work.
fn check_canaries(
    spec: &PipelineSpec,
    stage: &StageDefinition,
    loaded: &BTreeMap<&str, Loaded>,
    topics: &dyn TopicCatalogue,
    problems: &mut Problems,
) {
    let own = |name: &str| spec.topics.iter().find(|topic| topic.name == name);
    let partitions = |name: &str| topics.partitions_of(name).or_else(|| own(name)?.partitions);
    let counts: Option<Vec<i32>> = stage.from.iter().map(|(topic, _)| partitions(topic)).collect();
    // A topic whose number of partitions is unknown may have any number.
    let Some(most) = counts.and_then(|counts| counts.into_iter().max()) else { return };
    for used in &stage.plugins {
        let canary = loaded.get(used.name.as_str()).and_then(|loaded| loaded.canary.as_ref());
        let Some((_, tried)) = canary else { continue };
        if let Some(beyond) = tried.iter().find(|partition| !(0..most).contains(*partition)) {
            let message = format!(
                "plugin {:?} can't run as a canary on partition {beyond}: the input of {:?} has only \
                 {most} partition(s)",
                used.name, stage.name
            );
            let remedy = format!("name partitions from 0 to {}", most - 1);
            problems.error(used.place, message, Some(remedy));
        }
    }
}

/// Checks that the plugin is of the right kind for the stage, and imports only what it is granted there.
fn check_role(
    stage: &StageDefinition,
    version: &LoadedVersion,
    declared: &PluginSpec,
    used: &PluginUse,
    needs: &mut Needs,
    problems: &mut Problems,
) {
    let plugin = version.plugin(used);
    let is_runner = plugin.form() == PluginForm::Run;
    let what = part_name(stage.runner, stage.position);
    if is_runner && stage.runner.is_none() {
        let message = format!("plugin {:?} is a producer or consumer, not a transform", used.name);
        let remedy = "put it under \"sources\" or \"sinks\"".to_owned();
        return problems.error(used.place, message, Some(remedy));
    }
    if !is_runner && stage.runner.is_some() {
        let message =
            format!("plugin {:?} is a transform, which {what} {:?} can't run", used.name, stage.name);
        problems.error(used.place, message, Some("put it under \"stages\"".to_owned()));
    }
    if is_runner && stage.queue.is_some() && (!plugin.uses_queue() || plugin.has_progress_keys()) {
        let message = format!(
            "plugin {:?}{} polls and commits by itself, so it can't have a queue",
            used.name,
            version.label()
        );
        let remedy =
            "delete \"queue\", or write a function of one record, and build it with the SDK of this release";
        problems.error(used.place, message, Some(remedy.to_owned()));
    }
    if plugin.has_state() && used.step.is_function {
        let message =
            format!("plugin {:?}{} keeps state, which a function can't", used.name, version.label());
        return problems.error(used.place, message, Some("give it a stage of its own".to_owned()));
    }
    if plugin.has_state() && (stage.position != Position::Stream || stage.delivery != Delivery::ExactlyOnce) {
        let (what_else, remedy) = match stage.position {
            Position::Stream => ("only with exactly-once delivery", "delete \"delivery\""),
            Position::Ingest | Position::View => ("only in a stage", "put it under \"stages\""),
        };
        let message =
            format!("plugin {:?}{} keeps state, which is possible {what_else}", used.name, version.label());
        problems.error(used.place, message, Some(remedy.to_owned()));
    }
    for capability in plugin.needs() {
        if !capability.is_granted(stage.runner, !stage.to.is_empty(), &version.grants) {
            let message = format!(
                "plugin {:?}{} imports {}, which is not granted in {what} {:?}",
                used.name,
                version.label(),
                capability.interface(),
                stage.name
            );
            let mut remedy = capability.remedy().to_owned();
            if capability.option().is_some() && declared.is_implied() {
                // The file has no entry to which grants could be added.
                let PluginSpec { name, file, .. } = declared;
                remedy += &format!(": \"plugins: {{{name}: {{file: {file}, grants: ...}}}}\"");
            }
            problems.error(used.place, message, Some(remedy));
            if capability.option().is_some() {
                needs.by_plugin.entry(used.name.clone()).or_default().insert(*capability);
                needs.errors += 1;
            }
        }
    }
}

/// Starts every plugin with its configuration, in the same way as the stage will. Returns [`Validated::plan`].
fn check_configs(
    spec: &PipelineSpec,
    stages: &mut [(&StageDefinition, StageSpec)],
    clock: &SharedClock,
    environment: &Environment,
    formats: &dyn Fn(&str, &str) -> UsedFormats,
    stop: &CancellationToken,
    problems: &mut Problems,
) -> Option<Box<Plan>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let report =
        |error| problems.error(Place::default(), format!("cannot start a thread's timers: {error}"), None);
    let runtime = runtime.map_err(report).ok()?;
    let mut plan = spec.plan.as_deref().cloned();
    let mut has_changed = false;
    for (definition, stage) in stages {
        let what = part_name(definition.runner, stage.position);
        let mut kinds = BTreeMap::new();
        let mut is_slow = definition.reading.is_regrouped;
        let canary = stage.canary.iter().map(|canary| (&canary.plugin, &definition.plugins[canary.index]));
        for (plugin, used) in stage.plugins.iter().zip(&definition.plugins).chain(canary) {
            let started = async {
                match &stage.runner {
                    Some(_) => runner::start(stage, plugin, environment, clock).await.map(drop),
                    None => {
                        let capabilities =
                            Capabilities::for_trial(plugin.grants.clone(), environment.clone());
                        let config = plugin.instance_config(stage, clock, capabilities);
                        let instance = Instance::start(&plugin.plugin, config).await?;
                        if is_beside_state(stage, plugin) {
                            return Ok(());
                        }
                        instance.check_formats(&formats(&stage.pipeline, &stage.name))
                    }
                }
            };
            let Some(started) = runtime.block_on(stop.run_until_cancelled(started)) else {
                let message = format!("plugin {:?} in {what} {:?} was not started", plugin.name, stage.name);
                problems.error(used.place, message, Some(GIVEN_UP.to_owned()));
                return None;
            };
            if let Err(StartError::ConfigRefused { reason }) = &started
                && let Some((place, reason)) = locate(&spec.text, used, &plugin.config, reason)
            {
                let message = format!("plugin {:?} in {what} {:?}: {reason}", plugin.name, stage.name);
                problems.error(place, message, None);
            } else if let Err(error) = started {
                let message = format!("plugin {:?} in {what} {:?}: {error}", plugin.name, stage.name);
                problems.error(used.place, message, Some(start_remedy(&error).to_owned()));
            } else {
                let checked =
                    check_description(spec, (definition, used), (stage, plugin), environment, clock);
                match runtime.block_on(checked) {
                    Ok(mut actual) => {
                        is_slow |= actual.is_slow;
                        if let Some(warning) = &actual.warning {
                            let message =
                                format!("plugin {:?} in {what} {:?}: {warning}", plugin.name, stage.name);
                            problems.warning(used.place, message, None);
                        }
                        if actual.looks_up != used.step.description.looks_up {
                            check_look_up(definition, used, actual.looks_up.as_deref(), problems);
                        }
                        // A canary mixes its outputs with those of the active version.
                        if *kinds.entry(used.step.index).or_insert(actual.writes) != actual.writes {
                            actual.writes = Some(Kind::Updates);
                        }
                        if let Some(plan) = &mut plan {
                            has_changed |= plan.deploy(definition.name_in_file(), &used.step, actual);
                        }
                    }
                    Err((message, remedy)) => problems.error(used.place, message, Some(remedy.to_owned())),
                }
            }
        }
        runtime.block_on(whole_arrays::configure_source(spec, definition, stage, environment, clock));
        stage.keys.call_records_max = call_records_max(definition, is_slow);
    }
    plan.filter(|_| has_changed).map(|plan| Box::new(plan.with_deployed_outputs(spec)))
}

/// True if the stage's state belongs to another plugin of its chain.
fn is_beside_state(stage: &StageSpec, plugin: &StagePlugin) -> bool {
    let is_keeper = |other: &StagePlugin| other.name != plugin.name && other.plugin.has_state();
    !plugin.plugin.has_state() && (stage.keys.piece.is_some() || stage.plugins.iter().any(is_keeper))
}

/// Returns what helps if a plugin can't start.
fn start_remedy(error: &StartError) -> &'static str {
    match error {
        // The configuration is correct.
        StartError::Role => "put it where a plugin of its kind belongs",
        StartError::NoRoom { .. } => "try again when other stages have stopped",
        StartError::Failed(PluginError::StartTimeout { .. } | PluginError::MemoryLimit { .. }) => {
            "raise this limit under its \"limits\", or correct its \"config\""
        }
        StartError::State { .. } => "deploy a version that reads the present values too, or add --rebuild",
        StartError::ConfigRefused { .. } | StartError::Failed(_) => "correct its \"config\"",
    }
}
