//! Decides which pipelines a client sees, and whether it sees their configurations and the messages that may quote
//! records.

use millstream_api::stage::{Stage, is_plugin_warning};
use millstream_api::status::{NotRunning, Status};
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_pipelines::{Lineage, Quoted, Versions};
use millstream_runtime::grants::Grants;

use super::Refused;
use super::gate::{Caller, Login};
use super::hidden_names::HiddenNames;
use super::parts::AdminParts;

/// Replaces a message that may quote a record.
pub(super) const NEEDS_INPUTS: &str = "(hidden: needs READ on the topics that the stage reads)";
/// Replaces a configuration, and a message that may quote one.
const NEEDS_PIPELINE: &str = "(hidden: needs READ on the pipeline)";
/// Replaces the error about a watched file, which may belong to any pipeline.
const NEEDS_CLUSTER: &str = "(hidden: needs ALTER on the cluster)";
/// The time of a message about a stage as it runs now.
pub(super) const NOW: i64 = i64::MAX;

/// A client, and the pipelines as they are at the time of its request.
pub(super) struct Viewer<'a> {
    node: &'a AdminParts,
    caller: &'a Caller,
    lineage: Lineage,
}

impl<'a> Viewer<'a> {
    pub(super) fn new(node: &'a AdminParts, caller: &'a Caller) -> Self {
        Self { node, caller, lineage: node.pipelines.lineage() }
    }

    pub(super) fn sees(&self, pipeline: &str) -> bool {
        self.caller.sees(Resource::Pipeline(pipeline))
    }

    /// Returns true if the client may read what a stage has said at this time.
    pub(super) fn reads(&self, pipeline: &str, stage: &str, time_ms: i64) -> bool {
        if self.caller.login == Login::Open {
            return true;
        }
        self.sees(pipeline)
            && match self.lineage.quoted(pipeline, stage, time_ms) {
                Some(quoted) => self.require_quoted(pipeline, &quoted).is_ok(),
                None => self.caller.is_administrator(),
            }
    }

    /// Returns the refusal if the client may read the messages of none of the selected stages.
    pub(super) fn require_any(&self, pipeline: &str, stage: Option<&str>) -> Result<(), Refused> {
        self.caller.require_named(&[(Operation::Describe, Resource::Pipeline(pipeline))])?;
        let stages = self.lineage.spec(pipeline).into_iter().flat_map(|spec| &spec.stages);
        let selected = stages.filter(|of| stage.is_none_or(|stage| stage == of.name));
        let quoted = selected.filter_map(|of| self.lineage.quoted(pipeline, &of.name, NOW));
        quoted.map(|quoted| self.require_quoted(pipeline, &quoted)).reduce(Result::or).unwrap_or(Ok(()))
    }

    fn require_quoted(&self, pipeline: &str, quoted: &Quoted) -> Result<(), Refused> {
        // The author of a source decides what it writes, and often may not read the topic.
        let outputs = quoted
            .outputs
            .iter()
            .filter(|_| !self.caller.may(Operation::Alter, Resource::Pipeline(pipeline)));
        let topics = quoted.inputs.iter().chain(outputs);
        let needed: Vec<_> = topics.map(|topic| (Operation::Read, Resource::Topic(topic))).collect();
        self.caller.require(&needed)
    }

    /// Removes from the status what the client may not see.
    pub(super) fn restrict_status(&self, status: &mut Status) {
        status.pipelines.retain(|pipeline| self.sees(pipeline));
        status.waiting.retain(|waiting| self.sees(&waiting.pipeline));
        status.stages.retain(|stage| self.sees(&stage.pipeline));
        status.stages.iter_mut().for_each(|stage| self.restrict_stage(stage));
        self.restrict_not_running(&mut status.not_running);
        if !self.caller.is_administrator() {
            status.not_deployed.iter_mut().for_each(|file| NEEDS_CLUSTER.clone_into(&mut file.error));
        }
        let Some(hidden) = HiddenNames::of(self.node, self.caller, "") else { return };
        status.stages.iter_mut().for_each(|stage| hidden.hide_in_stage(stage));
        for problem in status.not_running.iter_mut().flat_map(|entry| &mut entry.problems) {
            hidden.hide_in_problem(problem);
        }
        status.not_deployed.clear();
        status.problems.clear();
        let image = self.node.broker().metadata().image();
        let topics = image.topics().filter(|of| self.caller.sees(Resource::Topic(of.name.as_str())));
        let partitions: Vec<usize> =
            topics.map(|of| usize::try_from(of.partition_count()).unwrap_or(0)).collect();
        status.topics = partitions.len();
        status.partitions = partitions.iter().sum();
    }

    fn restrict_stage(&self, stage: &mut Stage) {
        if self.reads(&stage.pipeline, &stage.stage, NOW) {
            return;
        }
        if let Some(failure) = &mut stage.failure {
            failure.backtrace.clear();
        }
        if !self.caller.may(Operation::Read, Resource::Pipeline(&stage.pipeline)) {
            let of_plugins = stage.warnings.iter_mut().filter(|warning| is_plugin_warning(warning));
            of_plugins.for_each(|warning| NEEDS_PIPELINE.clone_into(warning));
        }
        // These texts may quote a record.
        stage.reports.clear();
        stage.last_retry.iter_mut().for_each(|retry| NEEDS_INPUTS.clone_into(&mut retry.reason));
        let Stage { reason, last_rejection, last_rollback, last_failure, .. } = stage;
        for text in [reason, last_rejection, last_rollback, last_failure].into_iter().flatten() {
            NEEDS_INPUTS.clone_into(text);
        }
    }

    /// Restricts the list of pipelines that can't start. Their problems may quote configurations.
    pub(super) fn restrict_not_running(&self, not_running: &mut Vec<NotRunning>) {
        not_running.retain(|entry| self.sees(&entry.pipeline));
        for entry in not_running {
            if self.caller.may(Operation::Read, Resource::Pipeline(&entry.pipeline)) {
                continue;
            }
            for problem in &mut entry.problems {
                NEEDS_PIPELINE.clone_into(&mut problem.message);
                problem.remedy = None;
            }
        }
    }

    /// Removes the configurations, grants and reasons of rollbacks that the client may not see.
    pub(super) fn restrict_versions(&self, pipeline: &str, plugin: &str, versions: &mut Versions) {
        let stages = || self.lineage.spec(pipeline).into_iter().flat_map(|spec| &spec.stages);
        let users = || stages().filter(|stage| stage.plugins.iter().any(|used| used.name == plugin));
        for rollback in versions.versions.iter_mut().filter_map(|version| version.taken_back.as_mut()) {
            let time_ms = rollback.at_ms;
            if users().next().is_none() || !users().all(|stage| self.reads(pipeline, &stage.name, time_ms)) {
                NEEDS_INPUTS.clone_into(&mut rollback.reason);
            }
        }
        if self.caller.may(Operation::Read, Resource::Pipeline(pipeline)) {
            return;
        }
        versions.granted = Some(Grants::default());
        let waiting = versions.waiting.iter_mut().map(|waiting| &mut waiting.version);
        for version in versions.versions.iter_mut().chain(waiting) {
            version.config = NEEDS_PIPELINE.into();
            version.grants = Grants::default();
        }
    }
}
