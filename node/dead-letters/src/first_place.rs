//! Tells where a replayed record first arrived. So it keeps its idempotency keys, and a rebuild counts it once.

use millstream_pipelines::dead_letters::{COPY_HEADER, Error, copy_mark};
use millstream_runtime::pipeline::{PipelineSpec, StageDefinition};
use millstream_runtime::stage::{REPARTITION_PREFIX, REPLAY_HEADER, RecordPlace};

use super::inputs::{Input, Origin, Trust};
use millstream_topic_records::send::RecordBytes;

/// A record as its stage has read it.
pub(super) struct FirstArrival {
    /// The topic from which it was rejected.
    topic: String,
    place: RecordPlace,
}

impl FirstArrival {
    /// Returns none if the letter's record was never stored, or if the letter has only its output.
    pub(super) fn of(
        inputs: &[Input],
        error: &Error,
        origin: Option<&Origin<'_>>,
        record: &RecordBytes,
    ) -> Option<Self> {
        let shuffle = inputs.iter().find(|input| input.is_shuffle_of(error));
        let (topic, partition, offset) = match (origin, shuffle.zip(error.repartitioned)) {
            // Only this place was verified.
            (Some(origin), _) if origin.input.trust != Trust::Full => {
                (&origin.input.topic, origin.partition, origin.offset)
            }
            (_, Some((shuffle, (partition, offset)))) => (&shuffle.topic, partition, offset),
            _ => (&error.topic, error.partition, error.offset),
        };
        let mark = record.headers.iter().rfind(|(name, _)| name == REPLAY_HEADER.as_bytes());
        let earlier = mark.and_then(|(_, value)| RecordPlace::of_replay(value.as_deref()?, topic));
        let timestamp = record.timestamp.unwrap_or(-1);
        let place =
            earlier.unwrap_or_else(|| RecordPlace { topic: topic.clone(), partition, offset, timestamp });
        (offset >= 0 && !error.is_in_state).then(|| Self { topic: topic.clone(), place })
    }

    /// Adds the header to a record for `target`, if a plugin needs it.
    pub(super) fn mark(
        &self,
        record: &mut RecordBytes,
        target: &str,
        specs: &[PipelineSpec],
        is_corrected: bool,
    ) {
        record.headers.retain(|(name, _)| name != REPLAY_HEADER.as_bytes());
        // The record may reach its stage through a shuffle.
        let Some(valid_in) =
            [target, &self.topic].into_iter().find(|topic| callers(specs, topic).next().is_some())
        else {
            return;
        };
        // A sink may make its own keys of the place, and the service would then take a correction for a repetition.
        if is_corrected && callers(specs, valid_in).any(|part| part.runner.is_some()) {
            return;
        }
        // The headers of a shuffle must stay the last ones.
        let value = format!("{} {valid_in}", self.place);
        record.headers.insert(0, (REPLAY_HEADER.into(), Some(value.into_bytes())));
    }
}

/// Marks a record that goes back to the topic in which it was rejected, if a pipeline with state reads that.
pub(super) fn mark_copy(
    record: &mut RecordBytes,
    error: &Error,
    target: &str,
    specs: &[PipelineSpec],
    is_corrected: bool,
) {
    record.headers.retain(|(name, _)| name != COPY_HEADER.as_bytes());
    let counts = |spec: &PipelineSpec| {
        spec.stages.iter().any(|stage| stage.from.iter().any(|of| of.0 == target))
            && spec.stages.iter().flat_map(StageDefinition::descriptions).any(|plugin| plugin.has_state)
    };
    let is_copy = error.topic == target && error.offset >= 0;
    // A build has shuffles of its own.
    if is_copy && !target.starts_with(REPARTITION_PREFIX) && specs.iter().any(counts) {
        let mark = copy_mark(target, error.partition, error.offset, is_corrected);
        record.headers.insert(0, (COPY_HEADER.into(), Some(mark)));
    }
}

/// Returns the stages and sinks that read a topic, and may send HTTP requests.
fn callers<'a>(specs: &'a [PipelineSpec], topic: &'a str) -> impl Iterator<Item = &'a StageDefinition> {
    specs.iter().flat_map(move |spec| {
        let has_hosts =
            |name: &str| spec.plugins.iter().any(|of| of.name == name && !of.grants.http.is_empty());
        spec.stages.iter().filter(move |part| {
            part.from.iter().any(|(from, _)| from == topic)
                && part.plugins.iter().any(|used| has_hosts(&used.name))
        })
    })
}
