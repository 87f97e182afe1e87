//! Finds what was changed in the cluster without the pipeline's file: topics, versions of plugins, and pauses.

use millstream_api::plan::{Drift, PipelinePlan, PlanAction};

use super::comparison::Comparison;
use super::values::{self, of_content};
use crate::check::TopicFindings;
use crate::versions::Content;

impl Comparison<'_> {
    /// `plan` has its topics and parts already.
    pub(super) fn drift(&self, topics: &TopicFindings, plan: &PipelinePlan) -> Vec<Drift> {
        let mut found = Vec::new();
        for topic in topics.differing.iter().filter(|_| !topics.are_updated) {
            let message = "differs from the file, and stays as it is without --update-topics";
            found.push(Drift { changes: values::of_topic(topic), ..drift("topic", &topic.name, message) });
        }
        let was_used = |topic: &str| {
            self.before.as_ref().is_some_and(|(_, spec)| {
                let mut used = spec.stages.iter().flat_map(|stage| stage.from.iter().chain(&stage.to));
                spec.topics.iter().any(|old| old.name == topic) || used.any(|(old, _)| old == topic)
            })
        };
        for topic in
            plan.topics.iter().filter(|topic| topic.action == PlanAction::Create && was_used(&topic.name))
        {
            found.push(drift(
                "topic",
                &topic.name,
                "was deleted; apply creates it again, without its records",
            ));
        }
        found.extend(self.drift_of_plugins());
        let is_new =
            |name: &str| self.before.iter().flat_map(|(_, spec)| &spec.stages).all(|old| old.name != name);
        for part in plan.parts.iter().filter(|part| part.action == PlanAction::Paused && !is_new(&part.name))
        {
            let message =
                format!("is paused until `millstream pipeline resume {}/{}`", plan.pipeline, part.name);
            found.push(drift(&part.kind, &part.name, &message));
        }
        found
    }

    fn drift_of_plugins(&self) -> Vec<Drift> {
        let Some((before, spec)) = &self.before else { return Vec::new() };
        let mut found = Vec::new();
        for plugin in &spec.plugins {
            let (Some(old), Some(new)) =
                (before.versions.get(&plugin.name), self.document.versions.get(&plugin.name))
            else {
                continue;
            };
            let applied = before.plugins.get(&plugin.file).map(|sha256| Content::of(plugin, sha256));
            if new.active != old.active && applied.is_some_and(|applied| !old.active().has_content(&applied))
            {
                let message = format!(
                    "runs version {}, which was deployed by hand or by a rollback; apply replaces it",
                    old.active
                );
                let changes = values::changes(
                    &of_content(&old.active().content()),
                    &of_content(&new.active().content()),
                );
                found.push(Drift { changes, ..drift("plugin", &plugin.name, &message) });
            }
            if let Some(canary) = &old.canary {
                let canary_continues = new.canary.is_some();
                let effect = if canary_continues { "it continues" } else { "apply ends it" };
                let message = format!("runs version {} as a canary; {effect}", canary.version);
                found.push(Drift { canary_continues, ..drift("plugin", &plugin.name, &message) });
            }
        }
        found
    }
}

fn drift(kind: &str, name: &str, message: &str) -> Drift {
    Drift { kind: kind.to_owned(), name: name.to_owned(), message: message.to_owned(), ..Drift::default() }
}
