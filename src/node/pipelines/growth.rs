//! Partitions that are added to the topics of stages with state.
//!
//! | stage | what happens |
//! | --- | --- |
//! | has `by` | nothing: the topic of `by` keeps its partitions |
//! | only reads whole tables | its changelog gets the new partitions, too |
//! | any other | it stops. `apply` and `reset` refuse it until it has `by`, and its state is computed again |

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millstream_broker::metadata::{MetadataImage, ProposeError};
use millstream_runtime::pipeline::{Pipeline, PipelineSpec, Problem, Severity, StageDefinition};
use millstream_runtime::stage::{GrownInput, REPARTITION_PREFIX};

use super::Pipelines;
use super::apply::applied_specs;
use crate::node::document::problem_of;

/// The plugin that is known to have no state of its own.
const ENRICH: &str = "builtin:enrich";
/// The interval at which changelogs are compared with the inputs of their stages, if the metadata has changed.
const INTERVAL: Duration = Duration::from_secs(1);

impl Pipelines {
    /// Returns an error for each stage whose input has outgrown its state, unless it has `by`. Such a stage is applied, and
    /// stops until it is reset.
    pub(super) fn check_growth(&self, spec: &PipelineSpec, pipeline: &Pipeline) -> Vec<Problem> {
        let image = self.broker.metadata().image();
        // The topic of a new `by` does not exist yet.
        let mut spec = spec.clone();
        spec.topics.extend(self.repartition_topics(pipeline));
        let has_state = |stage: &&StageDefinition| {
            pipeline.stages.iter().any(|ready| ready.name == stage.name && ready.has_state())
        };
        let grown = spec.stages.iter().filter(has_state).filter_map(|stage| outgrown(&image, &spec, stage));
        let problem = |grown: GrownInput| {
            let severity = if grown.is_repartitioned() { Severity::Warning } else { Severity::Error };
            problem_of(&spec.name, severity, grown.to_string(), Some(grown.remedy()))
        };
        grown.map(problem).collect()
    }

    /// Returns the input of an applied stage that has more partitions than the stage's state.
    pub(super) fn grown_input(&self, pipeline: &str, stage: &StageDefinition) -> Option<GrownInput> {
        let grown = outgrown(&self.broker.metadata().image(), &self.spec(pipeline)?, stage);
        grown.filter(|_| !self.runtime.is_stateless(pipeline, &stage.name))
    }

    /// Returns a warning for each stage that more partitions of this topic would affect.
    pub(crate) fn growth_warnings(&self, topic: &str) -> Vec<String> {
        let image = self.broker.metadata().image();
        let applied = applied_specs(&image);
        let stages = || applied.iter().flat_map(|spec| spec.stages.iter().map(move |stage| (spec, stage)));
        let has_own_state = |spec: &PipelineSpec, stage: &StageDefinition| {
            self.has_changelog(&spec.name, &stage.name)
                && !self.runtime.is_stateless(&spec.name, &stage.name)
                && !only_reads_tables(spec, stage)
        };
        // Views have the partitions of their topic.
        let views = image.topic(topic).into_iter().flat_map(|topic| image.views_of(topic.id));
        let grown: BTreeSet<&str> = views.map(|view| view.name.as_str()).chain([topic]).collect();
        let passing = stages().filter(|(spec, stage)| !has_own_state(spec, stage)).map(|(_, stage)| stage);
        let behind = topics_behind(&grown, &passing.collect::<Vec<_>>());
        let mut warnings = Vec::new();
        for (spec, stage) in stages() {
            let (pipeline, name) = (&spec.name, &stage.name);
            let mut tables = stage.tables.iter();
            if let Some(table) = tables.find(|table| table.is_partitioned && grown.contains(&*table.topic)) {
                warnings.push(format!(
                    "stage {pipeline}/{name} stops if its table {:?} gets more partitions; to prevent that, delete \
                     \"partitioned\" and apply the file first",
                    table.name
                ));
            }
            if !has_own_state(spec, stage) || topic.starts_with(REPARTITION_PREFIX) {
                continue;
            }
            if reads(stage, &grown) {
                warnings.push(format!(
                    "stage {pipeline}/{name} has state, and stops if {topic} gets more partitions, because keys move to \
                     other partitions; {}",
                    GrownInput::remedy_for(pipeline, name, false)
                ));
            } else if reads(stage, &behind) {
                warnings.push(format!(
                    "stage {pipeline}/{name} has state, and can stop if {topic} gets more partitions, because the stages \
                     in between can move keys to other partitions; to prevent that, add \"by: $key\" to it first"
                ));
            }
        }
        warnings
    }

    /// Adds partitions to the changelogs of stages that only read tables, when their inputs have more, until the node stops.
    pub(in crate::node) async fn grow_changelogs(self: Arc<Self>) {
        let mut compared: Option<Arc<MetadataImage>> = None;
        while self.stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
            let image = self.broker.metadata().image();
            if compared.as_ref().is_some_and(|compared| Arc::ptr_eq(compared, &image)) {
                continue;
            }
            match self.stop.run_until_cancelled(self.grow_changelogs_of(&image)).await {
                // All brokers try it, and another one may have been faster.
                Some(Err(error)) => tracing::debug!(%error, "can't add partitions to a changelog now"),
                Some(Ok(())) | None => compared = Some(image),
            }
        }
    }

    async fn grow_changelogs_of(&self, image: &MetadataImage) -> Result<(), ProposeError> {
        let metadata = self.broker.metadata();
        for spec in applied_specs(image) {
            for stage in spec.stages.iter().filter(|stage| only_reads_tables(&spec, stage)) {
                if let Some(GrownInput { partitions, .. }) = larger_input(image, &spec, stage)
                    && let Some(changelog) = image.topic(&stage.stored_name(&spec.name).changelog())
                {
                    metadata.propose(metadata.create_partitions_command(changelog.id, partitions)?).await?;
                }
            }
        }
        Ok(())
    }
}

/// True if the results of the stage don't depend on the partition that a record is in.
pub(in crate::node) fn only_reads_tables(spec: &PipelineSpec, stage: &StageDefinition) -> bool {
    // Only one plugin of a stage can have state.
    let is_enrich =
        |name: &str| spec.plugins.iter().any(|plugin| plugin.name == name && plugin.file == ENRICH);
    stage.plugins.iter().any(|used| is_enrich(&used.name))
        && !stage.tables.iter().any(|table| table.is_partitioned)
}

fn reads(stage: &StageDefinition, topics: &BTreeSet<&str>) -> bool {
    stage.from.iter().any(|(from, _)| topics.contains(from.as_str()))
}

/// Returns these topics, and those that their records reach through these stages without a `by`.
fn topics_behind<'a>(topics: &BTreeSet<&'a str>, stages: &[&'a StageDefinition]) -> BTreeSet<&'a str> {
    let mut reached = topics.clone();
    loop {
        let known = reached.len();
        for &stage in stages {
            if stage.repartition.is_none() && reads(stage, &reached) {
                reached.extend(stage.to.iter().map(|(to, _)| to.as_str()));
            }
        }
        if reached.len() == known {
            return reached;
        }
    }
}

fn outgrown(image: &MetadataImage, spec: &PipelineSpec, stage: &StageDefinition) -> Option<GrownInput> {
    larger_input(image, spec, stage).filter(|_| !only_reads_tables(spec, stage))
}

/// Returns an input that has more partitions than the stage's changelog, or that the pipeline creates with more.
fn larger_input(image: &MetadataImage, spec: &PipelineSpec, stage: &StageDefinition) -> Option<GrownInput> {
    let state_partitions = image.topic(&stage.stored_name(&spec.name).changelog())?.partition_count();
    stage.from.iter().find_map(|(topic, _)| {
        let defined = || spec.topics.iter().find(|defined| defined.name == *topic)?.partitions;
        let partitions = image.listed(topic).map(|listed| listed.partition_count()).or_else(defined)?;
        (partitions > state_partitions).then(|| GrownInput {
            pipeline: spec.name.clone(),
            stage: stage.name.clone(),
            topic: topic.clone(),
            partitions,
            state_partitions,
        })
    })
}
