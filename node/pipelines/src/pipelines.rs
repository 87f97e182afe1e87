//! The front for the pipelines of this node. `apply.rs`, `plan.rs`, `reset.rs` and `flush.rs` have its longer methods.
//!
//! ```text
//! apply ────> Checker                 checks a file, and compiles its plugins
//!    ├──────> stage_topics            creates changelogs, repartition topics and views
//!    ├──────> a document ──> every node's Runner compares it with what runs there
//!    └──────> Runner ──> Pauser       starts and stops stages on this node
//! reset ────> Pauser, stage_topics    moves offsets, and deletes state
//! flush                               closes windows
//! ```
//!
//! The changes of a pipeline are made one at a time, and so are all files. Each change holds `applying` from when it reads
//! the document until what runs matches the document. That may take minutes, because plugins are compiled. Pauses don't wait for that: they have the
//! lock `pausing`, which a change holds only while its checked pipeline starts. A change that needs both locks takes
//! `applying` first.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_api::connections::ConnectionChecks;
use millstream_api::pipelines::{AppliedFile, ApplyRequest, PauseOutcome};
use millstream_api::plugins::InspectedPlugin;
use millstream_api::trial::{TrialOutcome, TrialRequest};
use millstream_runtime::grants::{Access, Grants};
use millstream_runtime::pipeline::{PipelineSpec, Problem, StageDefinition, Stopping};

use crate::attempts::{ChangeLock, NodeLock};
use crate::check::copies::Copies;
use crate::check::known_topics::{KnownTopics, MissingTopics};
use crate::check::topic_updates::{TopicDifference, differences};
use crate::check::{Checker, FileOptions};
use crate::check_queue::CheckError;
use crate::checkpoints::Checkpoints;
use crate::cluster_queries::ClusterQueries;
use crate::columns::TopicColumns;
use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::inputs::watch;
use crate::pauses::Pauser;
use crate::plugins::store::PluginStoreError;
use crate::run::{OnRun, Runner};
use crate::run_state::RunState;
use crate::stage_topics::growth;
use crate::stored::applied_file::applied_file;
use crate::stored::document::PIPELINE;
use crate::stored::lineage::Lineage;
use crate::stored::renames::spec_of_file;
use crate::stored::{find_spec, read_document};
use crate::trial::try_stage;
use crate::uploads::Uploads;

/// Applies, pauses, resets, flushes and removes pipelines.
pub struct Pipelines {
    pub(crate) node: Arc<Dependencies>,
    pub(crate) uploads: Arc<Uploads>,
    pub(crate) queries: Arc<ClusterQueries>,
    pub(crate) checker: Arc<Checker>,
    pub(crate) pauser: Arc<Pauser>,
    pub(crate) runner: Arc<Runner>,
    pub checkpoints: Arc<Checkpoints>,
    pub(crate) applying: ChangeLock,
    pub(crate) explaining: NodeLock,
}

impl Pipelines {
    pub(crate) fn new(node: Arc<Dependencies>, on_run: OnRun) -> Self {
        let uploads = Arc::new(Uploads { node: Arc::clone(&node) });
        let run_state = Arc::new(RunState::default());
        let queries = Arc::new(ClusterQueries::new(&node, Arc::clone(&run_state)));
        let applying = ChangeLock::default();
        let checker = Arc::new(Checker::new(&node, &uploads));
        let pauser = Arc::new(Pauser::new(&node, &queries, &run_state));
        let runner = Arc::new(Runner::new(&node, &uploads, &run_state, &checker, &pauser, &applying, on_run));
        let checkpoints = Arc::new(Checkpoints::new(&node, &queries));
        Self {
            node,
            uploads,
            queries,
            checker,
            pauser,
            runner,
            checkpoints,
            applying,
            explaining: NodeLock::default(),
        }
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
            let copies = Copies::of(&checked, &self.node);
            let mut validated = checked.validated;
            if let Some(copies) = copies {
                validated.problems.extend(self.checker.diagnostics.copy_problems(copies).await);
            }
            let connections = match validated.pipeline {
                Some(pipeline) => self.checker.diagnostics.connect(pipeline).await?,
                None => Vec::new(),
            };
            Ok(ConnectionChecks { problems: validated.problems, connections })
        })
    }

    /// Returns the known columns of a topic. It may ask a source, so the caller must have checked the right to read.
    pub fn topic_columns<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, TopicColumns> {
        Box::pin(self.checker.columns.of_topic(topic))
    }

    /// Passes records through a stage of a file. Changes and stores nothing.
    pub fn try_stage(&self, request: TrialRequest) -> BoxFuture<'_, Result<TrialOutcome, PipelineError>> {
        Box::pin(try_stage(&self.checker, request))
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
        let (document, basis) = read_document(&self.node.snapshot(), pipeline)?;
        Ok(applied_file(&document, basis.replaces))
    }

    /// Returns the existing topics that differ from their definitions in a file.
    pub fn differing_topics(&self, spec: &PipelineSpec) -> Vec<TopicDifference> {
        let known = KnownTopics::new(self.node.snapshot(), &*self.node.topics, MissingTopics::Refused);
        differences(&spec.topics, &known)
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
                let left = self.checker.diagnostics.stop_warnings(pipeline, Stopping::Paused, is_named).await;
                outcome.warnings.extend(left.warnings);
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

    /// Returns the names of the applied pipelines.
    pub fn names(&self) -> Vec<String> {
        self.node.snapshot().documents(PIPELINE).map(|(name, _)| name.to_owned()).collect()
    }

    /// Returns the definition of a pipeline; None if there is no such pipeline, or if its document can't be read.
    pub fn spec(&self, pipeline: &str) -> Option<PipelineSpec> {
        find_spec(&self.node.snapshot(), pipeline)
    }

    /// Returns the definitions of all applied pipelines. They are parsed only after a change.
    pub fn specs(&self) -> Arc<[PipelineSpec]> {
        self.node.flows.pipelines(&self.node.snapshot())
    }

    /// Returns the pipeline that a file would become now; none if the file can't be parsed.
    pub fn spec_of(&self, file: &str, text: &str) -> Option<PipelineSpec> {
        spec_of_file(&self.node.snapshot(), file, text)
    }

    /// Returns the version of a pipeline's document; 0 if there is none.
    pub fn version(&self, pipeline: &str) -> u64 {
        self.node.snapshot().version(PIPELINE, pipeline)
    }

    /// Returns the grants of a plugin. It has none if its pipeline can't be read.
    pub fn grants(&self, pipeline: &str, plugin: &str) -> Grants {
        let found = read_document(&self.node.snapshot(), pipeline);
        found.map(|(document, _)| document.grants(plugin)).unwrap_or_default()
    }

    /// Returns the name that a granted file has in access control entries.
    pub fn file_name(&self, path: &str) -> String {
        self.node.environment.file_name(path)
    }

    /// Returns the name that a granted directory has in access control entries.
    pub fn directory_name(&self, access: Access, path: &str) -> String {
        self.node.environment.directory_name(access, path)
    }

    /// Returns the applied and the former parts of all pipelines.
    pub fn lineage(&self) -> Lineage {
        let snapshot = self.node.snapshot();
        Lineage::new(self.node.flows.pipelines(&snapshot), snapshot)
    }

    /// Returns a warning for each stage that more partitions of this topic would affect.
    pub fn growth_warnings(&self, topic: &str) -> Vec<String> {
        growth::warnings(&self.node, topic, None)
    }

    /// Stores what the readers of a topic need to keep the order of its rows, when it gets this many partitions.
    pub fn before_growth<'a>(&'a self, topic: &'a str, partitions: i32) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(crate::stage_topics::cuts::before_growth(&self.node, topic, partitions))
    }

    /// Returns the reason why the topic should not get more partitions now.
    pub fn growth_refusal<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let part = watch::first_lagging(
                &self.node.inputs,
                &self.node.runtime,
                &growth::ordered_parts(&self.node, topic, true),
            )
            .await?;
            Some(format!(
                "{part} has not caught up, so older records of {topic} could overwrite newer rows: pause all that writes \
                 the topic, and wait for a lag of 0; or use `millstream topic alter --force`"
            ))
        })
    }
}
