//! `millstream plan`: shows the changes that `apply` would make with the same arguments.

mod text;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use millstream_api::error::{FileProblem, Severity};
use millstream_api::pipelines::ApplyRequest;
use millstream_api::plan::{ApplyParameters, PipelinePlan, PlanAction, PlanComponent, PlanRequest};
use millstream_api::route;
use millstream_runtime::pipeline::TopicSpec;
use serde::Serialize;

use super::components::{Upload, all_problems, each_component};
use super::pulled::{Pulled, WithPulled};
use crate::admin::client::{AdminClient, AdminConnection, refuse_errors};
use crate::input::pipeline_file::PipelineFile;
use crate::input::pipeline_files::load_all;
use crate::input::variables::VariableArgs;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, safe};

/// `millstream apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    #[command(flatten)]
    pub(crate) variables: VariableArgs,

    /// Also give existing topics the settings and the partitions that the files name
    #[arg(long)]
    pub(crate) update_topics: bool,

    /// Apply a file even if that duplicates outputs, or leaves state or open windows behind
    #[arg(long)]
    pub(crate) force: bool,

    /// Also compute the results of the changed stages again that could continue with their state
    #[arg(long)]
    pub(crate) rebuild: bool,

    /// Build nothing beside the running version: stages that can continue apply the change only to later records
    #[arg(long, conflicts_with_all = ["rebuild", "hold", "resend", "since", "checkpoint"])]
    pub(crate) swap: bool,

    /// Let a build wait before its switch, until `millstream pipeline promote`
    #[arg(long)]
    pub(crate) hold: bool,

    /// Let a build write the events of old records again, such as corrected windows
    #[arg(long)]
    pub(crate) resend: bool,

    /// Rebuild from the last checkpoint before this time, like 2026-01-31T12:00 or 2h (ago)
    #[arg(long, value_name = "TIME", value_parser = super::builds::since_ms, conflicts_with = "checkpoint")]
    pub(crate) since: Option<i64>,

    /// Rebuild from this checkpoint
    #[arg(long, value_name = "ID")]
    pub(crate) checkpoint: Option<u64>,

    /// Pipeline files, or directories of them
    #[arg(required = true, value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
}

impl ApplyArgs {
    pub(super) fn asks_for_build(&self) -> bool {
        self.rebuild || self.hold || self.resend || self.since.is_some() || self.checkpoint.is_some()
    }

    pub(super) fn parameters(&self) -> ApplyParameters {
        let Self { update_topics, force, rebuild, swap, hold, resend, since, checkpoint, .. } = *self;
        ApplyParameters {
            update_topics,
            force,
            rebuild,
            swap,
            hold,
            resend,
            since_ms: since,
            checkpoint,
            if_version: None,
        }
    }
}

/// `millstream plan`.
#[derive(Debug, Args)]
pub(crate) struct PlanArgs {
    #[command(flatten)]
    apply: ApplyArgs,

    /// Exit with code 4 if there are changes, or if the cluster has drifted from the files
    #[arg(long)]
    exit_code: bool,
}

#[derive(Serialize)]
struct PlanDocument<'a> {
    has_changes: bool,
    has_drift: bool,
    pipelines: Vec<WithPulled<&'a PipelinePlan>>,
}

pub(crate) fn plan(args: &PlanArgs, output: &mut Output) -> Result<(), Failure> {
    let files = load_all(&args.apply.files, &args.apply.variables)?;
    let client = AdminClient::new(&args.apply.connection);
    let plans = plan_all(&client, &files, args.apply.parameters())?;
    let with_pulled = |(plan, file)| WithPulled { document: plan, pulled: Pulled::all(&client, file) };
    let pipelines: Vec<_> = plans.iter().zip(&files).map(with_pulled).collect();
    let has_changes = plans.iter().any(|plan| plan.action != PlanAction::Unchanged);
    let has_drift = plans.iter().any(|plan| !plan.drift.is_empty());
    if output.json() {
        output.document(&PlanDocument { has_changes, has_drift, pipelines })?;
    } else {
        let mut lines = pipelines.iter().flat_map(|plan| text::lines(plan.document, &plan.pulled));
        lines.try_for_each(|line| output.line(safe(line)))?;
    }
    refuse_errors(plans.iter().flat_map(|plan| &plan.problems))?;
    match args.exit_code && (has_changes || has_drift) {
        true => Err(Failure::Differs("the cluster differs from the files, as the plan shows")),
        false => Ok(()),
    }
}

/// Returns a plan for each file. It assumes that the files before it were applied.
pub(super) fn plan_all(
    client: &AdminClient,
    files: &[PipelineFile],
    parameters: ApplyParameters,
) -> Result<Vec<PipelinePlan>, Failure> {
    let mut plans = Vec::new();
    for (at, loaded) in files.iter().enumerate() {
        let mut components = BTreeMap::new();
        let Upload { request: ApplyRequest { file, text, plugins }, refused } =
            each_component(loaded, BTreeMap::new(), |component| {
                let signature =
                    component.signature()?.map(|text| String::from_utf8_lossy(&text).into_owned());
                components.insert(component.sha256, PlanComponent { bytes: component.bytes, signature });
                Ok(())
            })?;
        let after = files[..at].iter().map(|earlier| earlier.text.clone()).collect();
        let request = PlanRequest { file, text, plugins, components, after };
        let plan = client.send(&route::PlanPipeline::request().query(&parameters), &request)?;
        let conflicts = files[..at]
            .iter()
            .filter(|_| parameters.update_topics)
            .flat_map(|other| conflicts(loaded, other));
        let problems = all_problems(loaded, plan.problems.into_iter().chain(conflicts).collect(), refused);
        plans.push(PipelinePlan { pipeline: loaded.spec.name.clone(), problems, ..plan });
    }
    Ok(plans)
}

/// Returns an error for each topic to which two files give different values. They would undo each other's updates.
fn conflicts(file: &PipelineFile, other: &PipelineFile) -> Vec<FileProblem> {
    let differs = |topic: &&TopicSpec| {
        other.spec.topics.iter().filter(|theirs| theirs.name == topic.name).any(|theirs| {
            topic.partitions.zip(theirs.partitions).is_some_and(|(one, other)| one != other)
                || topic
                    .config
                    .iter()
                    .any(|(key, value)| theirs.config.get(key).is_some_and(|other| other != value))
        })
    };
    let problem = |topic: &TopicSpec| FileProblem {
        severity: Severity::Error,
        file: file.name.clone(),
        place: topic.place,
        message: format!("{} defines topic {:?} with other values", other.name, topic.name),
        remedy: Some("define it in only one of the files".to_owned()),
    };
    file.spec.topics.iter().filter(differs).map(problem).collect()
}
