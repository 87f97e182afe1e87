//! Decides which shuffles are narrow. That follows the running version of the reader's plugin, so a deploy can change it.

use millstream_description::{GroupField, Groups};
use serde_json::Value as Json;

use crate::stage::{Forms, Narrowing, StageSpec};
use millstream_planner::pipeline::plan::Plan;
use millstream_planner::pipeline::spec::{PipelineSpec, StageDefinition};

/// `keeps_originals` is true for a topic whose records can be read again until they expire.
pub(super) fn plan_shuffles(
    spec: &PipelineSpec,
    plan: Option<&Plan>,
    stages: &mut [(&StageDefinition, StageSpec)],
    keeps_originals: &dyn Fn(&str) -> bool,
) {
    for at in 0..stages.len() {
        let writer = stages[at].0;
        let reads_as = stages[at].1.reads_as();
        let Some((reader, stage)) = stages.iter_mut().find(|(reader, _)| writer.repartitions_for(reader))
        else {
            continue;
        };
        stage.shuffle.sources = writer.from.iter().map(|(topic, _)| topic.as_str().into()).collect();
        stage.shuffle.sources_read_as = reads_as;
        let is_described = stage.plugins.first().is_some_and(|first| first.plugin.has_description())
            && stage.canary.as_ref().is_none_or(|canary| canary.index > 0);
        let is_possible = is_described && matches!(&writer.from[..], [(only, _)] if keeps_originals(only));
        let found = plan.filter(|_| is_possible).and_then(|plan| narrowing(spec, plan, writer, reader));
        stages[at].1.shuffle.narrowing = found;
    }
}

fn narrowing(
    spec: &PipelineSpec,
    plan: &Plan,
    writer: &StageDefinition,
    reader: &StageDefinition,
) -> Option<Narrowing> {
    // The outputs of other plugins are in no topic.
    let [rekey] = &writer.plugins[..] else { return None };
    if reader.reading.is_regrouped {
        return None;
    }
    let plugin = plan.narrowed_for(&reader.name)?;
    let mut keys = texts(&rekey.config.as_ref()?["by"]);
    match &plugin.groups {
        None | Some(Groups::Key) => {}
        Some(Groups::Fields(fields)) => keys.extend(fields.iter().map(|field| match field {
            GroupField::Whole(path) | GroupField::Start { of: path, .. } => path.as_str(),
        })),
        Some(Groups::Equal(_) | Groups::Tables { .. }) => return None,
    }
    let mut found = Narrowing::new(plugin, &keys)?;
    found.forms.narrow = found.forms.narrow.filter(|_| spec.optimize.narrow);
    let may_combine =
        spec.optimize.combine && !millstream_planner::pipeline::order::numbering_of(spec, writer).adds();
    found.forms.partial = found.forms.partial.filter(|_| may_combine);
    (found.forms != Forms::default()).then_some(found)
}

fn texts(by: &Json) -> Vec<&str> {
    match by {
        Json::Array(all) => all.iter().flat_map(texts).collect(),
        Json::Object(all) => all.values().flat_map(texts).collect(),
        other => Vec::from_iter(other.as_str()),
    }
}
