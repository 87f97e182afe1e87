//! The topics of a pipeline: those that its file defines, and those that its stages need for their positions, their
//! state and their `by`.

pub(crate) mod changelogs;
pub(crate) mod cuts;
pub(crate) mod growth;
pub(crate) mod input_limits;
pub(crate) mod key_moves;
pub(crate) mod processed;
pub(crate) mod repartition;
pub(crate) mod retire;
pub(crate) mod shuffles;
pub(crate) mod table_places;
pub(crate) mod views;

use std::collections::BTreeMap;

use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{Pipeline, PipelineSpec, Problem, StageDefinition};
use millstream_runtime::runner::POSITIONS_TOPIC;
use millstream_runtime::stage::{REPARTITION_PREFIX, StageSpec};
use millstream_runtime::state::CHANGELOG_PREFIX;

use crate::backend::Snapshot;
use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::stored::rebuilds::Rebuild;
use crate::stored::{applied_specs, unit_of};

/// Returns the problems that the changelogs and repartition topics of a new file would have. Its topics need not
/// exist yet.
pub(crate) fn check(node: &Dependencies, spec: &PipelineSpec, pipeline: &Pipeline) -> Vec<Problem> {
    let repartition = repartition::definitions(node, pipeline);
    [
        changelogs::check(node, spec, pipeline, &repartition),
        growth::check(node, spec, pipeline, &repartition),
        repartition::check_changed_by(node, spec),
    ]
    .concat()
}

/// Prepares the topics of a file that is about to be stored. Returns the created topics that it defines.
pub(crate) async fn create_for(
    node: &Dependencies,
    spec: &PipelineSpec,
    pipeline: &Pipeline,
) -> Result<Vec<String>, PipelineError> {
    changelogs::empty_new_queues(node, spec).await?;
    create(node, pipeline).await
}

/// Creates the missing topics of a pipeline. Returns the created topics that its file defines.
pub(crate) async fn create(node: &Dependencies, pipeline: &Pipeline) -> Result<Vec<String>, PipelineError> {
    let mut created = Vec::new();
    if pipeline.stages.iter().any(is_source) {
        let made = node.topics.ensure(POSITIONS_TOPIC, Some(1), positions_config()).await;
        made.map_err(|source| PipelineError::Topic { name: POSITIONS_TOPIC.to_owned(), source })?;
    }
    for topic in &pipeline.topics {
        let made = node.topics.ensure(&topic.name, topic.partitions, topic.config.clone()).await;
        let failed = |source| PipelineError::Topic { name: topic.name.clone(), source };
        if made.map_err(failed)? {
            created.push(topic.name.clone());
        }
    }
    repartition::ensure(node, pipeline).await?;
    changelogs::ensure(node, pipeline).await?;
    Ok(created)
}

/// Returns the configuration of the topic in which sources store their positions.
pub(crate) fn positions_config() -> BTreeMap<String, String> {
    BTreeMap::from([("cleanup.policy".to_owned(), "compact".to_owned())])
}

pub(crate) fn is_source(stage: &StageSpec) -> bool {
    stage.runner.as_ref().is_some_and(|runner| runner.kind == RunnerKind::Source)
}

/// True for the names of the topics in which the node stores the positions of sources, the state of stages, and the
/// records of stages with `by`. No pipeline may use them as topics of its own.
pub fn is_node_topic(topic: &str) -> bool {
    let prefixes = [CHANGELOG_PREFIX, REPARTITION_PREFIX];
    topic == POSITIONS_TOPIC || prefixes.iter().any(|prefix| topic.starts_with(prefix))
}

/// Returns the reason why a topic must not be deleted, if an applied stage needs the topic. Without its changelog or
/// the topic of its `by`, a stage would continue without its state.
pub fn use_of_topic(snapshot: &Snapshot, topic: &str) -> Option<String> {
    if !is_node_topic(topic) {
        return None;
    }
    let has_topic = |build: &Rebuild| build.layout.hidden_topics().any(|(hidden, _)| hidden == topic);
    if let Some(build) = Rebuild::all(snapshot).find(has_topic).filter(|build| !build.status.phase.is_over())
    {
        return Some(format!(
            "a build needs it; to end that, run `millstream pipeline abort {}`",
            build.status.pipeline
        ));
    }
    applied_specs(snapshot).into_iter().find_map(|PipelineSpec { name, stages, .. }| {
        let needs = |stage: &&StageDefinition| {
            stage.stored_name(&name).changelog() == topic || stage.is_shuffle(topic)
        };
        let stage = unit_of(stages.iter().find(needs)?);
        Some(format!(
            "stage {name}/{stage} needs it; to start over, pause the stage and run `millstream pipeline reset \
             {name}/{stage} --to beginning`, or else delete the pipeline first"
        ))
    })
}
