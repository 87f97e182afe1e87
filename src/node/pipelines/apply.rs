//! Applies pipelines: checks each as a whole, writes it to the metadata, runs it on this node, and waits for the other
//! nodes.
//!
//! ```text
//! millstream apply (cli/pipeline.rs) ── POST /v1/pipelines ──> apply (admin.rs) ──> Pipelines::apply_if
//! Pipelines::apply_if ──> checked ──> run_checked: create_topics, put_document, run ──> run_everywhere
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::panic::resume_unwind;
use std::sync::Arc;

use millstream_broker::admin::TopicError;
use millstream_broker::metadata::{MetadataImage, ProposeError, is_internal_topic};
use millstream_broker::run::RunningBroker;
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{
    Pipeline, PipelineSpec, Problem, Severity, TopicCatalogue, TopicSpec, Validated, World, parse,
    refuse_passwords, validate,
};
use millstream_runtime::runner::POSITIONS_TOPIC;
use millstream_runtime::runtime::Applied;
use millstream_runtime::stage::{PortError, StageSpec};
use serde::Serialize;
use tokio::sync::OwnedMutexGuard;
use tokio_util::sync::CancellationToken;

use super::Pipelines;
use super::attempts::retry_overtaken;
use super::flush::FlushError;
use super::level::BelowLevel2;
use super::pauses::PauseError;
use super::renames::{check_stored_names, name_before, stored_names};
use super::reset::ResetError;
use crate::node::checks::CheckError;
use crate::node::document::{ApplyRequest, Basis, PIPELINE, PipelineDocument};
use crate::node::hooks::is_node_topic;
use crate::node::plugin_store::Unused;
use crate::node::uploads::{Needed, Uploaded};
use crate::node::versions::{VersionError, Versions};

#[derive(Debug, thiserror::Error)]
pub(crate) enum PipelineError {
    #[error("pipeline has {} problem(s)", .0.len())]
    Problems(Vec<Problem>),
    #[error("can't create topic {name}: {source}")]
    Topic { name: String, source: TopicError },
    #[error("can't continue with the state of stage {stage:?}: {error}; apply the pipeline again")]
    State { stage: String, error: PortError },
    #[error("can't write the pipeline to the metadata: {0}")]
    Propose(#[source] ProposeError),
    /// Others have changed this pipeline or another one since it was read.
    #[error("can't change pipeline {0:?}: other changes of pipelines came first each time; try again")]
    Overtaken(String),
    #[error(
        "pipeline {0:?} was changed by somebody else while its file was applied: check its current state, \
         and apply the file again"
    )]
    Changed(String),
    /// The client lacks a permission.
    #[error("{0}")]
    Forbidden(String),
    #[error("no pipeline is called {0:?}")]
    Unknown(String),
    #[error("the document of pipeline {0:?} can't be read: apply its file again")]
    Document(String),
    #[error("pipeline {pipeline:?} has no plugin {plugin:?}; it has {}", list(.known))]
    UnknownPlugin { pipeline: String, plugin: String, known: Vec<String> },
    /// The client waited to see whether the version crashes. The version still counts as deployed.
    #[error("version {version} of {pipeline}/{plugin} crashes: {reason}")]
    Crashed { pipeline: String, plugin: String, version: u32, reason: String },
    /// The configuration of the version would have no effect.
    #[error(
        "{} of pipeline {pipeline:?} configures plugin {plugin:?} itself, which overrides a version's \
         configuration: change it in the file, or put it under \"plugins\" there",
        list(.parts)
    )]
    OwnConfig { pipeline: String, plugin: String, parts: Vec<String> },
    #[error(transparent)]
    Version(#[from] VersionError),
    #[error(transparent)]
    Pause(#[from] PauseError),
    #[error(transparent)]
    Reset(#[from] ResetError),
    #[error(transparent)]
    Flush(#[from] FlushError),
    #[error(transparent)]
    Check(#[from] CheckError),
}

impl PipelineError {
    /// True if the same change may succeed later.
    pub(crate) fn may_pass(&self) -> bool {
        match self {
            Self::Propose(error) => !matches!(error, ProposeError::Rejected(_) | ProposeError::TooLarge(_)),
            Self::Topic { source: TopicError::Propose(_), .. }
            | Self::State { .. }
            | Self::Check(CheckError::Busy | CheckError::Thread(_))
            | Self::Reset(ResetError::Unavailable { .. } | ResetError::NotPausedEverywhere { .. }) => true,
            _ => false,
        }
    }

    /// Returns the error in one line, including all problems but warnings.
    pub(in crate::node) fn to_text(&self) -> String {
        match self {
            Self::Problems(problems) => {
                let errors = problems.iter().filter(|problem| problem.severity == Severity::Error);
                let texts: Vec<String> = errors.map(ToString::to_string).collect();
                texts.join("; ")
            }
            error => error.to_string(),
        }
    }
}

/// Adds problems to a check. An error among them refuses the pipeline.
fn add_problems(validated: &mut Validated, problems: Vec<Problem>) {
    validated.pipeline.take_if(|_| problems.iter().any(|problem| problem.severity == Severity::Error));
    validated.problems.extend(problems);
}

pub(super) fn list(names: &[String]) -> String {
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// The treatment of a stage whose topic does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MissingTopics {
    /// The missing topic is an error in the pipeline.
    Refused,
    /// The pipeline was valid when it was applied, so the stage waits for the topic.
    Awaited,
}

/// The result of applying a pipeline, with the warnings about its file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct ApplyOutcome {
    pub(crate) pipeline: String,
    pub(crate) created_topics: Vec<String>,
    #[serde(flatten)]
    pub(crate) stages: Applied,
    /// The sources that another broker runs.
    pub(crate) elsewhere: Vec<String>,
    pub(crate) warnings: Vec<Problem>,
}

/// The result of deleting a pipeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct RemoveOutcome {
    #[serde(flatten)]
    pub(crate) stages: Applied,
    pub(crate) warnings: Vec<Problem>,
}

impl Pipelines {
    /// Checks a pipeline without any change to it. Returns its errors and warnings.
    pub(crate) async fn validate(
        self: &Arc<Self>,
        request: ApplyRequest,
    ) -> Result<Vec<Problem>, CheckError> {
        let checked = self.checked(Wanted::File(request), MissingTopics::Refused).await?;
        Ok(checked.validated.problems)
    }

    /// Runs the pipeline as its file says. If that is impossible, or if this future is dropped during the check,
    /// nothing changes. Once a change has begun, it is completed.
    pub(crate) async fn apply(
        self: &Arc<Self>,
        request: ApplyRequest,
    ) -> Result<ApplyOutcome, PipelineError> {
        self.apply_if(&request, || Ok(())).await
    }

    /// The same, unless `permit` refuses it. No other change of a pipeline comes between `permit` and this one.
    pub(crate) async fn apply_if(
        self: &Arc<Self>,
        request: &ApplyRequest,
        permit: impl Fn() -> Result<(), String> + Send + Sync,
    ) -> Result<ApplyOutcome, PipelineError> {
        retry_overtaken(async || {
            let applying = self.lock_changes().await;
            let checked = self.checked(Wanted::File(request.clone()), MissingTopics::Refused).await?;
            // If another broker has changed a pipeline since the check began, this attempt is overtaken.
            permit().map_err(PipelineError::Forbidden)?;
            self.run_checked(applying, checked).await
        })
        .await
    }

    /// Writes and runs a checked pipeline, unless it has errors.
    pub(in crate::node) async fn run_checked(
        self: &Arc<Self>,
        applying: OwnedMutexGuard<()>,
        checked: Checked,
    ) -> Result<ApplyOutcome, PipelineError> {
        let Checked { validated: Validated { problems, pipeline, .. }, document, basis, uploaded } = checked;
        let (Some(pipeline), Some(document)) = (pipeline, document) else {
            return Err(PipelineError::Problems(problems));
        };
        let state = Arc::clone(self);
        let made = self.run_to_completion(async move {
            let _applying = applying;
            if let Ok(spec) = document.spec() {
                state.keep_keys_with_state(&spec).await?;
            }
            let created_topics = state.create_topics(&pipeline).await?;
            state.check_views(&pipeline)?;
            state.uploads.share(uploaded).await;
            if basis.replaces == 0 {
                state.forget_pauses(&pipeline.name).await?;
            }
            let before = state.spec(&pipeline.name);
            if let (Some(before), Ok(after)) = (&before, document.spec()) {
                state.remember_parts(before, Some(&after)).await?;
                state.carry_pauses(before, &after).await?;
            }
            let version = state.put_document(&pipeline.name, &document, basis).await?;
            state.bindings.release(&pipeline.name, &applied_specs(&state.broker.metadata().image()));
            state.update_views().await;
            let (stages, not_running) = state.run(&pipeline, version).await;
            state.retire_repartition_topics(before);
            let warnings = problems.into_iter().chain(not_running).collect();
            let sources = pipeline.stages.iter().filter(|stage| is_source(stage));
            let elsewhere = not_here(sources.map(|source| source.name.as_str()), &stages);
            let pipeline = pipeline.name;
            Ok::<_, PipelineError>(ApplyOutcome { pipeline, created_topics, stages, elsewhere, warnings })
        });
        let mut outcome = made.await?;
        outcome.warnings.extend(self.queries.run_everywhere(&outcome.pipeline).await);
        Ok(outcome)
    }

    /// Stops and deletes a pipeline. Its topics and offsets stay.
    pub(crate) async fn remove(self: &Arc<Self>, name: String) -> Result<RemoveOutcome, PipelineError> {
        let warnings = match self.spec(&name) {
            Some(spec) => self.check_losses(&spec, None).await,
            None => Vec::new(),
        };
        let applying = self.lock_changes().await;
        let state = Arc::clone(self);
        self.run_to_completion(async move {
            let _applying = applying;
            let metadata = state.broker.metadata();
            if metadata.image().document(PIPELINE, &name).is_none() {
                return Err(PipelineError::Unknown(name));
            }
            let before = state.spec(&name);
            if let Some(before) = &before {
                state.remember_parts(before, None).await?;
            }
            metadata.delete_document(PIPELINE, &name, None).await.map_err(PipelineError::Propose)?;
            if let Err(error) = state.forget_pauses(&name).await {
                // The next pipeline of that name deletes them before it starts.
                tracing::warn!(pipeline = name, %error, "can't delete the pauses of a deleted pipeline");
            }
            state.bindings.release(&name, &applied_specs(&metadata.image()));
            state.update_views().await;
            let removed = state.runtime.remove(&name).await;
            state.record_running(&name, None);
            state.uploads.sweep(Unused::Recent);
            state.sweep_state();
            state.retire_repartition_topics(before);
            Ok(RemoveOutcome { stages: removed, warnings })
        })
        .await
    }

    /// Returns the names of the applied pipelines.
    pub(crate) fn names(&self) -> Vec<String> {
        let image = self.broker.metadata().image();
        image.documents(PIPELINE).map(|(name, _)| name.to_owned()).collect()
    }

    /// Runs a change to its end, even if its client goes away.
    pub(super) async fn run_to_completion<T: Send + 'static>(
        &self,
        change: impl Future<Output = T> + Send + 'static,
    ) -> T {
        match self.tasks.spawn(change).await {
            Ok(done) => done,
            Err(error) => resume_unwind(error.into_panic()),
        }
    }

    /// Checks a pipeline that was applied before, perhaps with other versions of its plugins. `read` is the version of
    /// the document that was read.
    pub(in crate::node) async fn checked_document(
        self: &Arc<Self>,
        document: PipelineDocument,
        read: u64,
    ) -> Result<Checked, CheckError> {
        self.checked(Wanted::Document { document, read }, MissingTopics::Awaited).await
    }

    /// Locks the pipelines: nobody else changes them through this node until the returned guard is dropped.
    pub(in crate::node) async fn lock_changes(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.applying).lock_owned().await
    }

    async fn checked(
        self: &Arc<Self>,
        wanted: Wanted,
        missing: MissingTopics,
    ) -> Result<Checked, CheckError> {
        self.uploads.fetch(wanted.needed()).await;
        let state = Arc::clone(self);
        let is_file = matches!(wanted, Wanted::File(_));
        let mut checked = self.checks.run(move |stop| state.check(wanted, missing, stop)).await?;
        let spec = checked.document.as_ref().filter(|_| is_file).and_then(|document| document.spec().ok());
        if let (Some(spec), Validated { pipeline: Some(pipeline), problems, .. }) =
            (spec, &mut checked.validated)
        {
            problems.extend(self.check_duplicates(&spec).await);
            if let Some(before) = self.spec(&spec.name) {
                problems.extend(self.check_losses(&before, Some((&spec, pipeline))).await);
            }
        }
        Ok(checked)
    }

    fn check(&self, wanted: Wanted, missing: MissingTopics, stop: &CancellationToken) -> Checked {
        let refused = |problems| Checked {
            validated: Validated { problems, pipeline: None, needs: BTreeMap::new() },
            document: None,
            basis: Basis { replaces: 0, newest: None },
            uploaded: BTreeSet::new(),
        };
        let image = self.broker.metadata().image();
        let below = BelowLevel2::of(&image);
        let mut spec = match wanted.spec(below.as_ref()) {
            Ok(spec) => spec,
            Err(problems) => return refused(problems),
        };
        let mut kept = Vec::new();
        let (document, basis, uploaded) = match wanted {
            Wanted::File(mut request) => {
                let names = stored_names(&spec, &image);
                spec = spec.with_stored_names(&names);
                if let Err(problem) = self.uploads.add_builtins(&spec, &mut request.plugins) {
                    return refused(vec![problem]);
                }
                let (before, replaces) = PipelineDocument::find(&image, &spec.name);
                // A document that can't be read is replaced, like a missing one.
                let before = before.ok().flatten();
                if let Some(below) = &below {
                    kept = below.keep_builtins(&spec, before.as_ref(), &mut request.plugins);
                }
                let uploaded = request.plugins.values().cloned().collect();
                let document =
                    PipelineDocument::applied(request, &spec, before.as_ref(), self.clock.wall_ms());
                (document, Basis { replaces, newest: Some(image.newest_document(PIPELINE)) }, uploaded)
            }
            Wanted::Document { document, read } => {
                (document, Basis { replaces: read, newest: None }, BTreeSet::new())
            }
        };
        if let Some(Err(problems)) = below.map(|below| below.check_components(&spec, &document)) {
            return refused(problems);
        }
        let topics = KnownTopics { image, broker: &self.broker, missing };
        let plugins = Uploaded { uploads: &self.uploads, document: &document };
        // This comes first, because the checks below start all plugins of the pipeline.
        if let Err(problem) = self.runtime.check_capacity(&spec, &plugins) {
            return refused(vec![problem]);
        }
        let mut others = applied_specs(&topics.image);
        others.retain(|other| other.name != spec.name);
        if let Err(problem) = check_stored_names(&spec, &others) {
            return refused(vec![problem]);
        }
        let applied = self.spec(&spec.name);
        let formats = |pipeline: &str, stage: &str| {
            let before = applied.as_ref().and_then(|applied| name_before(applied, &spec, stage));
            self.runtime.state_formats(pipeline, before.unwrap_or(stage))
        };
        let world =
            World { topics: &topics, others: &others, environment: &self.environment, formats: &formats };
        let mut validated = validate(&spec, &self.engine, &plugins, &world, &self.clock, stop);
        // A pipeline that was applied before had its changelogs then.
        if let (Some(pipeline), MissingTopics::Refused) = (&validated.pipeline, missing) {
            let problems = [self.check_changelogs(pipeline), self.check_growth(&spec, pipeline)].concat();
            add_problems(&mut validated, [problems, self.check_changed_by(&spec)].concat());
        }
        if matches!(missing, MissingTopics::Refused) {
            add_problems(&mut validated, millstream_runtime::pipeline::unknown_tables(&spec));
        }
        validated.problems.extend(kept);
        if validated.pipeline.is_some() {
            add_problems(&mut validated, self.check_changed_aggregates(&spec, &document));
        }
        Checked { validated, document: Some(document), basis, uploaded }
    }

    async fn create_topics(&self, pipeline: &Pipeline) -> Result<Vec<String>, PipelineError> {
        self.check_removed_by(pipeline).await?;
        let mut created = Vec::new();
        if pipeline.stages.iter().any(is_source) {
            self.ensure_positions().await?;
        }
        for topic in &pipeline.topics {
            let made = self.broker.ensure_topic(&topic.name, topic.partitions, topic.config.clone()).await;
            let failed = |source| PipelineError::Topic { name: topic.name.clone(), source };
            if made.map_err(failed)? {
                created.push(topic.name.clone());
            }
        }
        self.ensure_repartition_topics(pipeline).await?;
        self.ensure_changelogs(pipeline).await?;
        Ok(created)
    }
}

impl Pipelines {
    /// Creates the topic in which sources store their positions.
    async fn ensure_positions(&self) -> Result<(), PipelineError> {
        let compacted = BTreeMap::from([("cleanup.policy".to_owned(), "compact".to_owned())]);
        let made = self.broker.ensure_topic(POSITIONS_TOPIC, Some(1), compacted).await;
        let failed = |source| PipelineError::Topic { name: POSITIONS_TOPIC.to_owned(), source };
        made.map(|_| ()).map_err(failed)
    }
}

pub(super) fn is_source(stage: &StageSpec) -> bool {
    stage.runner.as_ref().is_some_and(|runner| runner.kind == RunnerKind::Source)
}

/// Returns the sources that this node does not run.
fn not_here<'a>(sources: impl Iterator<Item = &'a str>, applied: &Applied) -> Vec<String> {
    let Applied { started, restarted, swapped, unchanged, paused, .. } = applied;
    let here = [started, restarted, swapped, unchanged, paused];
    let is_here = |source: &str| here.iter().any(|names| names.iter().any(|name| name == source));
    sources.filter(|source| !is_here(source)).map(str::to_owned).collect()
}

/// The pipeline that is to be checked.
enum Wanted {
    /// A file that a client applies.
    File(ApplyRequest),
    /// A pipeline that was applied before, perhaps with other versions of its plugins. `read` is the version of the
    /// document that was read.
    Document { document: PipelineDocument, read: u64 },
}

impl Wanted {
    /// Returns the plugins that the pipeline needs to run.
    fn needed(&self) -> Needed {
        match self {
            // Before the file is checked, it is not known which of these plugins ship with a binary.
            Self::File(request) => {
                let hashes: BTreeSet<String> = request.plugins.values().cloned().collect();
                Needed { running: hashes.clone(), hashes, shipped: BTreeSet::new() }
            }
            Self::Document { document, .. } => {
                let running = document.versions.values().flat_map(Versions::running);
                Needed {
                    running: running.map(|version| version.sha256.clone()).collect(),
                    hashes: document.clone().hashes().collect(),
                    shipped: document.versions.values().flat_map(|of| of.shipped.iter().cloned()).collect(),
                }
            }
        }
    }

    fn spec(&self, below: Option<&BelowLevel2>) -> Result<PipelineSpec, Vec<Problem>> {
        if let Self::File(request) = self {
            refuse_passwords(&request.file, &request.text)?;
        }
        match (self, below) {
            (Self::File(request), None) => parse(&request.file, &request.text),
            (Self::File(request), Some(below)) => below.parse(&request.file, &request.text),
            (Self::Document { document, .. }, _) => document.spec(),
        }
    }
}

/// The result of a check.
pub(in crate::node) struct Checked {
    pub(in crate::node) validated: Validated,
    /// The document to write, if the pipeline could be parsed.
    document: Option<PipelineDocument>,
    pub(in crate::node) basis: Basis,
    /// The plugins that a client uploaded for this change. Other brokers may lack them, or have damaged copies or
    /// copies without a signature.
    pub(in crate::node) uploaded: BTreeSet<String>,
}

/// Returns the applied pipelines. If the file of a pipeline can't be read, it is left out: it does not run either.
pub(in crate::node) fn applied_specs(image: &MetadataImage) -> Vec<PipelineSpec> {
    let documents = image.documents(PIPELINE);
    documents.filter_map(|(_, document)| PipelineDocument::spec_in(&document.bytes)).collect()
}

struct KnownTopics<'a> {
    image: Arc<MetadataImage>,
    broker: &'a RunningBroker,
    missing: MissingTopics,
}

impl TopicCatalogue for KnownTopics<'_> {
    fn partitions_of(&self, topic: &str) -> Option<i32> {
        let known = self.image.listed(topic).map(|topic| topic.partition_count());
        match self.missing {
            MissingTopics::Refused => known,
            // The check passes, and the stage waits for the topic.
            MissingTopics::Awaited => known.or(Some(1)),
        }
    }

    fn names(&self) -> Vec<String> {
        self.image.topics().map(|topic| topic.name.as_str().to_owned()).collect()
    }

    fn is_internal(&self, topic: &str) -> bool {
        is_internal_topic(topic) || is_node_topic(topic)
    }

    fn is_view(&self, topic: &str) -> bool {
        self.image.view(topic).is_some()
    }

    fn config_of(&self, topic: &str, key: &str) -> Option<String> {
        self.broker.topic_config(topic, key)
    }

    fn check_new(&self, topic: &TopicSpec) -> Result<(), String> {
        let checked = self.broker.check_topic(&topic.name, topic.partitions, topic.config.clone());
        checked.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Symptom: `millstream apply` did not mention a source. Cause: another broker ran it. Fix: the outcome names it.
    #[test]
    fn sources_of_another_broker_are_named() {
        let applied = Applied { started: vec!["parse".to_owned(), "here".to_owned()], ..Applied::default() };
        assert_eq!(not_here(["here", "there"].into_iter(), &applied), ["there"]);
    }
}
