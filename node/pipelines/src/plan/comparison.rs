//! A file that has passed its check, beside the pipeline that it replaces.

use millstream_api::plan::{NamedPlan, PlanAction};
use millstream_runtime::pipeline::{Pipeline, PipelineSpec};
use serde_json::{Value, json};

use super::values::{self, of_content};
use crate::backend::Snapshot;
use crate::stored::document::PipelineDocument;

pub(super) struct Comparison<'a> {
    pub(super) snapshot: Snapshot,
    pub(super) before: Option<(PipelineDocument, PipelineSpec)>,
    pub(super) document: &'a PipelineDocument,
    pub(super) spec: PipelineSpec,
    pub(super) pipeline: &'a Pipeline,
}

impl Comparison<'_> {
    /// Returns the plugins that are added, changed or removed.
    pub(super) fn plugins(&self) -> Vec<NamedPlan> {
        let describe = |document: &PipelineDocument, spec: &PipelineSpec, name: &str| {
            let (versions, plugin) =
                (document.versions.get(name)?, spec.plugins.iter().find(|of| of.name == name)?);
            let mut value = of_content(&versions.active().content());
            value["file"] = json!(plugin.file);
            value["version"] = json!(versions.active);
            value["canary"] = json!(versions.canary.as_ref().map(|canary| canary.version));
            Some(value)
        };
        let old_names = self.before.iter().flat_map(|(before, _)| before.versions.keys());
        let removed = old_names.filter(|name| !self.document.versions.contains_key(*name));
        let compare = |name: &String| {
            let old = self.before.as_ref().and_then(|(before, spec)| describe(before, spec, name));
            let (action, changes) = match (old, describe(self.document, &self.spec, name)) {
                (Some(old), Some(new)) if old == new => return None,
                (Some(old), Some(new)) => (PlanAction::Change, values::changes(&old, &new)),
                (None, Some(new)) => {
                    let mut changes = values::changes(&Value::Null, &new);
                    changes.retain(|change| change.path != "version" && !change.path.starts_with("limits."));
                    (PlanAction::Create, changes)
                }
                (_, None) => (PlanAction::Remove, Vec::new()),
            };
            Some(NamedPlan { name: name.clone(), action, changes })
        };
        self.document.versions.keys().chain(removed).filter_map(compare).collect()
    }
}
