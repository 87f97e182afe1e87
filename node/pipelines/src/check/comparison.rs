//! Asks the plugins with state what a new configuration or version does to that state.

use std::sync::Arc;

use millstream_builtin as builtin;
use millstream_runtime::pipeline::{
    Earlier, Effect, Pipeline, PipelineSpec, PluginUse, Problem, Severity, builtin_of, compare,
};
use millstream_runtime::stage::StageSpec;
use tokio_util::sync::CancellationToken;

use super::Checker;
use crate::problems::error_of;
use crate::stored::checkpoints::{Checkpoint, Maker};
use crate::stored::document::PipelineDocument;
use crate::stored::renames::name_before;
use crate::stored::{has_changelog, read_document};
use crate::versions::Version;

/// Part of each message about the state of a checkpoint.
pub(crate) const OF_CHECKPOINT: &str = "can't continue the state of checkpoint";

type File<'a> = (&'a PipelineSpec, &'a PipelineDocument);

impl Checker {
    pub(super) fn compare_states(
        &self,
        new: File<'_>,
        pipeline: &Pipeline,
        stop: &CancellationToken,
    ) -> Vec<Problem> {
        let name = &pipeline.name;
        let Ok((applied, _)) = read_document(&self.node.snapshot(), name) else {
            return Vec::new();
        };
        let Ok(old) = applied.spec() else { return Vec::new() };
        let mut problems = Vec::new();
        for stage in &pipeline.stages {
            for effect in self.effects(stage, (&old, &applied), new, stop).unwrap_or_default() {
                let severity = if effect.refuses { Severity::Error } else { Severity::Warning };
                let own = effect.remedy.map(|own| own + "; or ").unwrap_or_default();
                let (message, remedy) = match new.1.built_from.filter(|_| new.1.built.contains(&stage.name)) {
                    Some(id) => (
                        format!("stage {:?} {OF_CHECKPOINT} {id}", stage.name),
                        "build from the beginning".to_owned(),
                    ),
                    None => (
                        format!("stage {:?}", stage.name),
                        format!("{own}to compute all results again, add --rebuild"),
                    ),
                };
                let message = format!("{message}: {}", effect.message);
                problems.push(Problem { severity, ..error_of(name, message, Some(remedy)) });
            }
        }
        problems
    }

    fn effects(
        &self,
        stage: &StageSpec,
        (old_spec, applied): File<'_>,
        (spec, document): File<'_>,
        stop: &CancellationToken,
    ) -> Option<Vec<Effect>> {
        let at = stage.plugins.iter().position(|link| link.plugin.has_state())?;
        let definition = spec.stages.iter().find(|of| of.name == stage.name)?;
        let used = definition.plugins.get(at)?;
        let after = newest(document, used)?;
        let (before, format, is_rollback) = if document.rebuilds(definition.name_in_file()) {
            let mut checkpoint = Checkpoint::find(&self.node.snapshot(), &spec.name, document.built_from?)?;
            (checkpoint.makers.remove(&definition.stored_name(&spec.name).to_string())?, None, false)
        } else {
            let name = name_before(old_spec, spec, &stage.name)
                .filter(|name| has_changelog(&self.node.snapshot(), &spec.name, name))?;
            let has_made_state = |old: &&PluginUse| {
                let state = &old.step.description.state;
                old.name == used.name || (state.is_some() && *state == used.step.description.state)
            };
            let old =
                old_spec.stages.iter().find(|old| old.name == name)?.plugins.iter().find(has_made_state)?;
            let before = newest(applied, old)?;
            let config = old.config.as_ref().unwrap_or(&before.config).clone();
            let format =
                self.node.runtime.state_formats(&spec.name, name).iter().map(|(_, format)| *format).max();
            let is_rollback = old.name == used.name && after.number < before.number;
            (Maker { sha256: before.sha256.clone(), config }, format, is_rollback)
        };
        let earlier = Earlier {
            config: &before.config,
            is_other_component: before.sha256 != after.sha256,
            has_rows: definition.reading.is_regrouped,
            format,
        };
        if !earlier.is_other_component && earlier.config == used.config.as_ref().unwrap_or(&after.config) {
            return None;
        }
        let canary = stage.canary.as_ref().filter(|canary| canary.index == at);
        let mut link = canary.map_or(&stage.plugins[at], |canary| &canary.plugin).clone();
        if !link.plugin.has_description()
            && document.versions.get(&used.name)?.shipped.contains(&after.sha256)
        {
            // A built-in plugin of release 0.3 can't answer, so today's does.
            let component = builtin::find(builtin_of(used, &spec.plugins).0)?.component();
            link.plugin = Arc::new(self.node.engine.load_until(stop, &component).ok()?);
        }
        let answer =
            link.plugin.has_comparison().then(|| compare(stage, &link, &earlier, &self.node.clock, stop))?;
        let mut effects = answer.unwrap_or_else(|reason| {
            vec![Effect::warning(format!(
                "plugin {:?} can't say what the change does to its state: {reason}",
                used.name
            ))]
        });
        // An automatic rollback has happened before it is recorded, so it can't be refused.
        effects.iter_mut().for_each(|effect| effect.refuses &= !is_rollback);
        Some(effects)
    }
}

/// Returns the canary of a plugin, or else its active version.
fn newest<'a>(document: &'a PipelineDocument, used: &PluginUse) -> Option<&'a Version> {
    let versions = document.versions.get(&used.name)?;
    versions.version(versions.canary.as_ref().map_or(versions.active, |canary| canary.version))
}
