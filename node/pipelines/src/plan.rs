//! Says what applying a file would change, and changes nothing. `apply` acts on the same results:
//!
//! ```text
//! Checker ──> Checked ──┬──> Pipelines::plan           describes the document, the topics and the parts
//! Runtime::change_of ───┴──> Pipelines::run_checked    writes, creates and runs them
//! ```

mod comparison;
mod drift;
mod inputs;
mod parts;
mod queries;
mod values;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_api::builds::Build;
use millstream_api::pipelines::ApplyRequest;
use millstream_api::plan::{ApplyParameters, NamedPlan, PartPlan, PipelinePlan, PlanAction, PlanRequest};
use millstream_runtime::batch::Position;
use millstream_runtime::pipeline::{Problem, parse};

use self::comparison::Comparison;
use crate::check::building::Building;
use crate::check::{Checked, FileOptions, Preview};
use crate::error::PipelineError;
use crate::pipelines::Pipelines;
use crate::problems::warning_of;
use crate::proposal::scope::Change;
use crate::stage_topics::{key_moves, repartition, table_places, views};
use crate::stored::document::PipelineDocument;
use crate::stored::rebuilds::Rebuild;

impl Pipelines {
    /// Returns the changes that applying a file would make. Changes and stores nothing.
    pub fn plan(
        &self,
        PlanRequest { file, text, plugins, components, after }: PlanRequest,
        parameters: ApplyParameters,
    ) -> BoxFuture<'_, Result<PipelinePlan, PipelineError>> {
        Box::pin(async move {
            let ApplyParameters { update_topics, if_version, .. } = parameters;
            let earlier = after.iter().filter_map(|text| parse("an earlier file", text).ok()).collect();
            let preview = Some(Arc::new(Preview { components, earlier }));
            let name = self.spec_of(&file, &text).map(|spec| spec.name).unwrap_or_default();
            let options = FileOptions {
                formats: self.queries.state_formats(&name).await,
                update_topics,
                preview,
                building: Building::of(parameters),
                ..FileOptions::default()
            };
            let mut plan = PipelinePlan { file: file.clone(), ..PipelinePlan::default() };
            let checked = self.checker.checked_file(ApplyRequest { file, text, plugins }, options).await?;
            checked.require_version(if_version)?;
            let mut problems = checked.validated.problems.clone();
            // A change that is under way comes first, such as the start of this pipeline after that of the node.
            drop(self.applying.lock_with_files(&name).await);
            if let Some(comparison) = self.compare(&checked) {
                match self.refusal(&comparison).await {
                    Ok(()) => self.describe(&comparison, &checked, &mut plan, &mut problems).await,
                    Err(PipelineError::Problems(errors)) => problems.extend(errors),
                    Err(error) => return Err(error),
                }
            }
            Ok(PipelinePlan { problems, ..plan })
        })
    }

    /// True if applying a checked file restarts a part on any broker.
    pub(crate) async fn restarts_a_part(&self, checked: &Checked) -> bool {
        let Some(comparison) = self.compare(checked) else { return false };
        let parts = comparison.parts(&self.node.runtime, &self.queries.stages_everywhere().await);
        parts.iter().any(|part| part.action == PlanAction::Restart)
    }

    fn compare<'a>(&self, checked: &'a Checked) -> Option<Comparison<'a>> {
        let (pipeline, document) = checked.validated.pipeline.as_ref().zip(checked.document.as_ref())?;
        let snapshot = self.node.snapshot();
        let before = PipelineDocument::find(&snapshot, &pipeline.name).0.ok().flatten();
        let before = before.and_then(|before| before.spec().ok().map(|spec| (before, spec)));
        Some(Comparison { snapshot, before, document, spec: document.spec().ok()?, pipeline })
    }

    /// Runs the checks that `apply` makes after that of the file.
    async fn refusal(
        &self,
        Comparison { snapshot, document, spec, pipeline, .. }: &Comparison<'_>,
    ) -> Result<(), PipelineError> {
        let (continued, mut existing) = document.continuing(spec, pipeline);
        key_moves::new_partitioners(&self.node, &continued).await?;
        repartition::check_removed_by(&self.node, &existing).await?;
        table_places::needed_partitioners(&self.node, spec).await?;
        existing
            .inlines
            .retain(|of| of.stage.position == Position::View && snapshot.topic(&of.stage.from[0]).is_some());
        views::check(&self.node, &existing)
    }

    async fn describe(
        &self,
        comparison: &Comparison<'_>,
        checked: &Checked,
        plan: &mut PipelinePlan,
        problems: &mut Vec<Problem>,
    ) {
        let (name, topics) = (&comparison.spec.name, &checked.topics);
        plan.pipeline.clone_from(name);
        plan.needs_force = !checked.harms.is_empty();
        // The problems have its losses, and only `pipeline diff` checks the right to read its rows and failures.
        let shown =
            |build: &Build| Build { warnings: Vec::new(), tables: Vec::new(), remark: None, ..build.clone() };
        plan.build = checked.build.as_ref().map(|build| shown(&build.status));
        let running = Rebuild::running(&comparison.snapshot, name);
        match running {
            Some(build) if build.brings(comparison.document, plan.build.as_ref()) => {
                plan.build = Some(shown(&build.status))
            }
            Some(build) if build.is_of_file || !checked.is_stored => {
                problems.push(warning_of(
                    name,
                    "this file would abort the pipeline's build".to_owned(),
                    None,
                ));
            }
            _ => {}
        }
        if let Ok(change) = Change::new(&self.node, comparison.document) {
            plan.continued = change.continued_states();
            plan.continued.retain(|stage| plan.build.iter().all(|build| !build.stages.contains(stage)));
        }
        plan.stores_file = !checked.is_stored;
        let new = comparison.pipeline.topics.iter().filter(|topic| !topics.existing.contains(&topic.name));
        plan.topics = new.map(values::new_topic).collect();
        plan.topics.extend(topics.updates().iter().map(|topic| NamedPlan {
            name: topic.name.clone(),
            action: PlanAction::Change,
            changes: values::of_topic(topic),
        }));
        plan.schemas = checked.schemas.plan();
        plan.plugins = comparison.plugins();
        plan.parts = comparison.parts(&self.node.runtime, &self.queries.stages_everywhere().await);
        plan.drift = comparison.drift(topics, plan);
        if let Err(error) = comparison.add_inputs(&self.node, &mut plan.parts).await {
            let message =
                format!("the plan lacks offsets, because they can't be read: {}", error.to_port_error());
            problems.push(warning_of(name, message, Some("try again".to_owned())));
        }
        let is_unchanged = plan.topics.is_empty()
            && plan.schemas.is_empty()
            && plan.plugins.is_empty()
            && !plan.parts.iter().any(is_change);
        plan.action = match comparison.before {
            None => PlanAction::Create,
            Some(_) if is_unchanged => PlanAction::Unchanged,
            Some(_) => PlanAction::Change,
        };
    }
}

fn is_change(part: &PartPlan) -> bool {
    let stays = part.runs_again || matches!(part.action, PlanAction::Unchanged | PlanAction::Paused);
    !stays || !part.changes.is_empty()
}
