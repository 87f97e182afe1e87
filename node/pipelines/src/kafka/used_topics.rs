//! Finds the topics between the parts of a pipeline that somebody else has written.
//!
//! Such a topic needs no declaration, and often has a short name like `requests`. A cluster is shared, so the name may be
//! taken. The pipeline would then count the records of others, and write its own into their topic.

use millstream_client::high_watermarks;
use millstream_runtime::pipeline::{PipelineSpec, Place, Problem, Severity};

use super::{KafkaBackend, needs};
use crate::backend::Documents as _;
use crate::offsets::partitions_of;
use crate::problems::error_at;
use crate::stored::find_spec;

impl KafkaBackend {
    /// Returns a problem for each undeclared topic that has records, and that the applied file does not use.
    pub(super) async fn used_topics(&self, spec: &PipelineSpec) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (topic, place) in spec.implied_topics() {
            if self.is_applied_topic(topic) || !self.has_records(topic).await {
                continue;
            }
            // Another worker may have applied the file meanwhile, and have written these records.
            if self.catch_up().await.is_ok() && !self.is_applied_topic(topic) {
                problems.push(used_topic(spec, topic, place));
            }
        }
        problems
    }

    fn is_applied_topic(&self, topic: &str) -> bool {
        let applied = find_spec(&self.snapshot(), &self.pipeline);
        applied.is_some_and(|applied| needs::topics_of(&applied).contains(topic))
    }

    /// Also false for a topic that has no leaders yet, because another worker has just created it.
    async fn has_records(&self, topic: &str) -> bool {
        if !self.state().topics.contains_key(topic) {
            return false;
        }
        let partitions = partitions_of(&self.snapshot(), [topic]);
        let ends = high_watermarks(&self.admin.0, &partitions).await;
        ends.is_ok_and(|ends| ends.values().any(|end| *end > 0))
    }
}

/// The topic of a source gets only a warning: producers may fill a pipeline's input on purpose.
fn used_topic(spec: &PipelineSpec, topic: &str, place: Place) -> Problem {
    let mut stages = spec.stages.iter().filter(|part| part.runner.is_none());
    let is_of_stage = stages.any(|stage| needs::outputs(stage).any(|(output, _)| output == topic));
    let message = format!(
        "topic {topic:?} has records that pipeline {} has not written: they would be mixed with its own",
        spec.name
    );
    let remedy =
        format!("use another name, like \"{}.{topic}\". To share the topic, add it to \"topics\"", spec.name);
    let severity = if is_of_stage { Severity::Error } else { Severity::Warning };
    Problem { severity, ..error_at(&spec.file, place, message, Some(remedy)) }
}
