//! Finds the parts of pipelines that use a topic or a group.

use std::collections::BTreeSet;
use std::sync::Arc;

use millstream_api::groups::GroupStage;
use millstream_api::topics::{TopicRole, TopicUse};
use millstream_broker::security::Resource;
use millstream_runtime::batch::Position;
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{OnErrorSpec, PipelineSpec, StageDefinition};
use millstream_runtime::state::CHANGELOG_PREFIX;

use super::gate::Caller;
use super::parts::AdminParts;

/// The applied pipelines, as one client sees them.
pub(super) struct StageNames {
    specs: Arc<[PipelineSpec]>,
    /// For each pipeline, true if the client may describe it.
    is_visible: Vec<bool>,
}

impl StageNames {
    pub(super) fn new(node: &AdminParts, caller: &Caller) -> Self {
        let specs = node.pipelines.specs();
        let sees = |spec: &PipelineSpec| caller.sees(Resource::Pipeline(&spec.name));
        Self { is_visible: specs.iter().map(sees).collect(), specs }
    }

    fn visible(&self) -> impl Iterator<Item = (&str, &StageDefinition)> {
        let specs = self.specs.iter().zip(&self.is_visible).filter(|(_, is_visible)| **is_visible);
        specs.flat_map(|(spec, _)| spec.stages.iter().map(|stage| (spec.name.as_str(), stage)))
    }

    /// Returns the visible parts that use a topic, those that write it first.
    pub(super) fn of_topic(&self, topic: &str) -> Vec<TopicUse> {
        let mut uses = BTreeSet::new();
        for (pipeline, stage) in self.visible() {
            uses.extend(roles(pipeline, stage, topic).map(|role| TopicUse {
                role,
                pipeline: pipeline.to_owned(),
                stage: stage.name_in_file().to_owned(),
            }));
        }
        uses.into_iter().collect()
    }

    /// Returns the visible stage or sink that reads with a group.
    pub(super) fn of_group(&self, group: &str) -> Option<GroupStage> {
        let (pipeline, stage) = self.visible().find(|(_, stage)| reads_with(stage, group))?;
        Some(GroupStage { pipeline: pipeline.to_owned(), stage: stage.name_in_file().to_owned() })
    }

    /// Returns true if any stage or sink reads with this group, also one that the client may not see.
    pub(super) fn has_group(&self, group: &str) -> bool {
        self.specs.iter().flat_map(|spec| &spec.stages).any(|stage| reads_with(stage, group))
    }
}

fn reads_with(stage: &StageDefinition, group: &str) -> bool {
    stage.position == Position::Stream && stage.runner != Some(RunnerKind::Source) && stage.group == group
}

fn roles(pipeline: &str, stage: &StageDefinition, topic: &str) -> impl Iterator<Item = TopicRole> + use<> {
    let is_changelog =
        topic.starts_with(CHANGELOG_PREFIX) && stage.stored_name(pipeline).changelog() == topic;
    let is_state = is_changelog || stage.is_shuffle(topic);
    let is_ingest = stage.position == Position::Ingest;
    let reads = stage.from.iter().any(|(name, _)| name == topic);
    let writes = stage.to.iter().any(|(name, _)| name == topic);
    let rejects = matches!(&stage.on_error, OnErrorSpec::DeadLetter { topic: name, .. } if name == topic);
    [
        (TopicRole::View, stage.position == Position::View && stage.name == topic),
        (TopicRole::Ingest, is_ingest && reads),
        (TopicRole::Output, writes && !is_state && stage.position == Position::Stream),
        (TopicRole::DeadLetters, rejects),
        (TopicRole::Input, reads && !is_state && !is_ingest),
        (TopicRole::Table, stage.tables.iter().any(|table| table.topic == topic)),
        (TopicRole::State, is_state),
    ]
    .into_iter()
    .filter_map(|(role, applies)| applies.then_some(role))
}
