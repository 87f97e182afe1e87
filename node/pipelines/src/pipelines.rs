//! The front for the pipelines of this node. It passes each request to the job that does the work.
//!
//! ```text
//! Applier ──> Checker                 checks a file, and compiles its plugins
//!    ├──────> StageTopics             creates changelogs, repartition topics and views
//!    ├──────> a document ──> every node's Runner compares it with what runs there
//!    └──────> Runner ──> Pauser       starts and stops stages on this node
//! Resets ───> Pauser, StageTopics     moves offsets, and deletes state
//! Flushes                             closes windows
//! ```
//!
//! Changes are made one at a time. Each change holds `applying` from when it reads the document until what runs
//! matches the document. That may take minutes, because plugins are compiled. Pauses don't wait for that: they have the
//! lock `pausing`, which a change holds only while its checked pipeline starts. A change that needs both locks takes
//! `applying` first.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_api::connections::ConnectionChecks;
use millstream_api::pipelines::{
    AppliedFile, ApplyOutcome, ApplyRequest, FlushOutcome, PauseOutcome, RemoveOutcome, ResetOutcome,
    ResetRequest,
};
use millstream_api::plan::{ApplyParameters, PipelinePlan, PlanRequest};
use millstream_api::plugins::InspectedPlugin;
use millstream_api::trial::{TrialOutcome, TrialRequest};
use millstream_runtime::clock::SharedClock;
use millstream_runtime::environment::Environment;
use millstream_runtime::grants::{Access, Grants};
use millstream_runtime::pipeline::{PipelineSpec, Problem, StageDefinition};

use crate::apply::Applier;
use crate::attempts::{ChangeLock, FilePermit, Permit};
use crate::backend::Documents;
use crate::check::topic_updates::TopicDifference;
use crate::check::{Checker, FileOptions};
use crate::check_queue::CheckError;
use crate::cluster_queries::ClusterQueries;
use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::flows::NodeFlows;
use crate::flush::Flushes;
use crate::pauses::Pauser;
use crate::plugins::store::PluginStoreError;
use crate::reset::Resets;
use crate::run::stalled::StalledLag;
use crate::run::{OnRun, Runner};
use crate::run_state::RunState;
use crate::stage_topics::StageTopics;
use crate::stage_topics::input_limits::InputLimits;
use crate::stored::applied_file::applied_file;
use crate::stored::document::PIPELINE;
use crate::stored::lineage::Lineage;
use crate::stored::renames::spec_of_file;
use crate::stored::{find_spec, grants_of, read_document};
use crate::to_api;
use crate::trial::try_stage;
use crate::uploads::Uploads;

/// Applies, pauses, resets, flushes and removes pipelines.
pub struct Pipelines {
    documents: Arc<dyn Documents>,
    flows: Arc<NodeFlows>,
    environment: Environment,
    clock: SharedClock,
    uploads: Arc<Uploads>,
    pub(crate) stage_topics: Arc<StageTopics>,
    pub(crate) checker: Arc<Checker>,
    pub(crate) pauser: Arc<Pauser>,
    pub(crate) runner: Arc<Runner>,
    pub(crate) applier: Arc<Applier>,
    pub(crate) stalled: Arc<StalledLag>,
    resets: Arc<Resets>,
    flushes: Arc<Flushes>,
}

impl Pipelines {
    pub(crate) fn new(
        dependencies: &Dependencies,
        uploads: &Arc<Uploads>,
        queries: &Arc<ClusterQueries>,
        run_state: &Arc<RunState>,
        on_run: OnRun,
    ) -> Self {
        let applying = ChangeLock::default();
        let stage_topics = Arc::new(StageTopics::new(dependencies, &applying));
        let checker = Arc::new(Checker::new(dependencies, uploads, &stage_topics));
        let pauser = Arc::new(Pauser::new(dependencies, queries, run_state));
        let runner =
            Arc::new(Runner::new(dependencies, uploads, run_state, &checker, &pauser, &applying, on_run));
        let applier = Applier::new(dependencies, uploads, queries, &stage_topics, &checker, &pauser, &runner);
        Self {
            documents: Arc::clone(&dependencies.documents),
            flows: Arc::clone(&dependencies.flows),
            environment: dependencies.environment.clone(),
            clock: Arc::clone(&dependencies.clock),
            uploads: Arc::clone(uploads),
            applier: Arc::new(applier),
            stalled: Arc::new(StalledLag::new(dependencies)),
            resets: Arc::new(Resets::new(dependencies, queries, &stage_topics, &pauser, &applying)),
            flushes: Arc::new(Flushes::new(dependencies, queries)),
            stage_topics,
            checker,
            pauser,
            runner,
        }
    }

    pub(crate) fn spawn_tasks(&self, dependencies: &Dependencies) {
        let Dependencies { tasks, stop, .. } = dependencies;
        tasks.spawn(Arc::clone(&self.runner).resume_all());
        tasks.spawn(Arc::clone(&self.runner).follow_documents());
        tasks.spawn(Arc::clone(&self.runner).follow_stops());
        tasks.spawn(Arc::clone(&self.flows).follow_flushes(stop.clone()));
        tasks.spawn(Arc::clone(&self.flows).follow_faults(stop.clone()));
        tasks.spawn(Arc::clone(&self.stalled).watch(stop.clone()));
        tasks.spawn(self.stage_topics.growth.clone().grow_changelogs(stop.clone()));
        tasks.spawn(InputLimits::new(dependencies).follow(stop.clone()));
    }

    /// Checks a pipeline without any change to it. Returns its errors and warnings.
    pub fn validate(&self, request: ApplyRequest) -> BoxFuture<'_, Result<Vec<Problem>, CheckError>> {
        Box::pin(async move {
            Ok(self.checker.checked_file(request, FileOptions::default()).await?.validated.problems)
        })
    }

    /// Does the same, and then lets the file's sources and sinks try their connections.
    pub fn check_connections(
        &self,
        request: ApplyRequest,
    ) -> BoxFuture<'_, Result<ConnectionChecks, CheckError>> {
        Box::pin(async move {
            let checked = self.checker.checked_file(request, FileOptions::default()).await?;
            let copies = self.checker.copies(&checked);
            let mut validated = checked.validated;
            if let Some(copies) = copies {
                validated.problems.extend(self.checker.diagnostics.copy_problems(copies).await);
            }
            let connections = match validated.pipeline {
                Some(pipeline) => self.checker.diagnostics.connect(pipeline).await?,
                None => Vec::new(),
            };
            Ok(ConnectionChecks { problems: to_api::problems(validated.problems), connections })
        })
    }

    /// Returns the changes that applying a file would make. Changes and stores nothing.
    pub fn plan(
        &self,
        request: PlanRequest,
        parameters: ApplyParameters,
    ) -> BoxFuture<'_, Result<PipelinePlan, PipelineError>> {
        Box::pin(self.applier.planner.plan(request, parameters))
    }

    /// Passes records through a stage of a file. Changes and stores nothing.
    pub fn try_stage(&self, request: TrialRequest) -> BoxFuture<'_, Result<TrialOutcome, PipelineError>> {
        Box::pin(try_stage(&self.checker, &self.environment, &self.clock, request))
    }

    /// Describes an uploaded component. It is compiled in turn with the checks of pipelines.
    pub fn inspect(
        &self,
        sha256: String,
    ) -> BoxFuture<'_, Result<Result<InspectedPlugin, PluginStoreError>, CheckError>> {
        let uploads = Arc::clone(&self.uploads);
        Box::pin(self.checker.checks.run(move |stop| uploads.inspect(&sha256, stop)))
    }

    /// Returns the file of a pipeline as it was applied last.
    pub fn applied_file(&self, pipeline: &str) -> Result<AppliedFile, PipelineError> {
        let (document, basis) = read_document(&self.documents.snapshot(), pipeline)?;
        Ok(applied_file(&document, basis.replaces))
    }

    /// Returns the existing topics that differ from their definitions in a file.
    pub fn differing_topics(&self, spec: &PipelineSpec) -> Vec<TopicDifference> {
        self.checker.differing_topics(spec)
    }

    /// Runs the pipeline as its file says. If that is impossible, or if this future is dropped during the check,
    /// nothing changes. Once a change has begun, it is completed.
    pub fn apply(&self, request: ApplyRequest) -> BoxFuture<'_, Result<ApplyOutcome, PipelineError>> {
        Box::pin(
            async move { self.apply_if(&request, ApplyParameters::default(), Box::new(|_| Ok(()))).await },
        )
    }

    /// Does the same, unless `permit` refuses it. No other change of a pipeline comes between `permit` and this one.
    pub fn apply_if<'a>(
        &'a self,
        request: &'a ApplyRequest,
        parameters: ApplyParameters,
        permit: FilePermit<'a>,
    ) -> BoxFuture<'a, Result<ApplyOutcome, PipelineError>> {
        Box::pin(self.applier.apply_if(request, parameters, permit))
    }

    /// Stops and deletes a pipeline. Its topics and offsets stay.
    pub fn remove(&self, name: String) -> BoxFuture<'_, Result<RemoveOutcome, PipelineError>> {
        Box::pin(self.applier.remove(name))
    }

    /// Pauses or resumes a stage, a source or a sink, or all of a pipeline. Returns when the paused stages have left
    /// their groups on all live brokers. Warnings name the brokers where they have not.
    pub fn pause<'a>(
        &'a self,
        pipeline: &'a str,
        stage: Option<&'a str>,
        is_paused: bool,
    ) -> BoxFuture<'a, Result<PauseOutcome, PipelineError>> {
        Box::pin(async move {
            let mut outcome = self.pauser.pause(pipeline, stage, is_paused).await?;
            if is_paused {
                let is_named =
                    |_: &PipelineSpec, of: &StageDefinition| stage.is_none_or(|name| of.name == name);
                let warnings = self.checker.diagnostics.stop_warnings(pipeline, is_named).await;
                outcome.warnings.extend(to_api::problems(warnings));
            }
            Ok(outcome)
        })
    }

    /// Does the same, also for a pipeline or a stage that does not exist yet. It then begins paused, if it is applied
    /// through this node.
    pub fn pause_ahead<'a>(
        &'a self,
        pipeline: &'a str,
        stage: Option<&'a str>,
        is_paused: bool,
    ) -> BoxFuture<'a, Result<PauseOutcome, PipelineError>> {
        Box::pin(self.pauser.pause_ahead(pipeline, stage, is_paused))
    }

    /// Moves the committed offsets of a stage or a sink, or of a whole pipeline, which must be paused. Once the first
    /// offset is moved, all are, even if this future is dropped. `permit` is called under the lock.
    pub fn reset<'a>(
        &'a self,
        pipeline: &'a str,
        stage: Option<&'a str>,
        request: &'a ResetRequest,
        permit: Permit<'a>,
    ) -> BoxFuture<'a, Result<ResetOutcome, PipelineError>> {
        Box::pin(self.resets.reset(pipeline, stage, request, permit))
    }

    /// Returns when the results of all records that were written before are in their topics.
    pub fn flush<'a>(&'a self, pipeline: &'a str) -> BoxFuture<'a, Result<FlushOutcome, PipelineError>> {
        Box::pin(self.flushes.flush(pipeline, None))
    }

    /// Closes the windows of one stage, when it has processed the records that its input has now.
    pub fn flush_stage<'a>(
        &'a self,
        pipeline: &'a str,
        stage: &'a str,
    ) -> BoxFuture<'a, Result<FlushOutcome, PipelineError>> {
        Box::pin(self.flushes.flush(pipeline, Some(stage)))
    }

    /// Returns the names of the applied pipelines.
    pub fn names(&self) -> Vec<String> {
        self.documents.snapshot().documents(PIPELINE).map(|(name, _)| name.to_owned()).collect()
    }

    /// Returns the definition of a pipeline; None if there is no such pipeline, or if its document can't be read.
    pub fn spec(&self, pipeline: &str) -> Option<PipelineSpec> {
        find_spec(&self.documents.snapshot(), pipeline)
    }

    /// Returns the definitions of all applied pipelines. They are parsed only after a change.
    pub fn specs(&self) -> Arc<[PipelineSpec]> {
        self.flows.pipelines(&self.documents.snapshot())
    }

    /// Returns the pipeline that a file would become now; none if the file can't be parsed.
    pub fn spec_of(&self, request: &ApplyRequest) -> Option<PipelineSpec> {
        spec_of_file(&self.documents.snapshot(), request)
    }

    /// Returns the version of a pipeline's document; 0 if there is none.
    pub fn version(&self, pipeline: &str) -> u64 {
        self.documents.snapshot().document(PIPELINE, pipeline).map_or(0, |document| document.version)
    }

    /// Returns the grants of a plugin. It has none if its pipeline can't be read.
    pub fn grants(&self, pipeline: &str, plugin: &str) -> Grants {
        grants_of(&self.documents.snapshot(), pipeline, plugin)
    }

    /// Returns the name that a granted file has in access control entries.
    pub fn file_name(&self, path: &str) -> String {
        self.environment.file_name(path)
    }

    /// Returns the name that a granted directory has in access control entries.
    pub fn directory_name(&self, access: Access, path: &str) -> String {
        self.environment.directory_name(access, path)
    }

    /// Returns the applied and the former parts of all pipelines.
    pub fn lineage(&self) -> Lineage {
        let snapshot = self.documents.snapshot();
        Lineage::new(self.flows.pipelines(&snapshot), snapshot)
    }

    /// Returns a warning for each stage that more partitions of this topic would affect.
    pub fn growth_warnings(&self, topic: &str) -> Vec<String> {
        self.stage_topics.growth.warnings(topic)
    }

    /// Returns the reason why the topic should not get more partitions now.
    pub fn growth_refusal<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let part = self.stalled.first_lagging(&self.stage_topics.growth.ordered_parts(topic)).await?;
            Some(format!(
                "{part} has not caught up, so older records of {topic} could overwrite newer rows: pause all that writes \
                 the topic, and wait for a lag of 0; or use `millstream topic alter --force`"
            ))
        })
    }
}
