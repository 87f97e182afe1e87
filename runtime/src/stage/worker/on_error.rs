//! Applies the `on_error` policy of a stage to rejected records, and creates dead letters.

use super::Rejection;
use super::encoding::{self, Cause, Original};
use crate::batch::InputBatch;
use crate::stage::output::assemble::Assembler;
use crate::stage::output::topic::OutputTopic;
use crate::stage::spec::{OnError, StagePlugin};
use crate::stage::status::StageFailure;
use crate::stage::worker::Topology;
use crate::stage::worker::processor::BatchProcessor;
use crate::time::NO_TIME;

impl BatchProcessor {
    /// Applies the stage's policy to rejected records. Returns their dead letters, or the failure that stops the stage.
    pub(in crate::stage) fn apply_on_error(
        &self,
        topology: &Topology,
        input: &InputBatch,
        rejected: &[Rejection],
        now_ms: i64,
    ) -> Result<Vec<Letter>, Box<StageFailure>> {
        let Some(first) = rejected.first() else { return Ok(Vec::new()) };
        match &self.shared.spec.on_error {
            OnError::Skip => Ok(Vec::new()),
            OnError::Stop => {
                let offset = input.offset(&input.records[first.origin as usize]);
                let reason = &first.reason;
                Err(Box::new(match first.plugin {
                    Some(plugin) => StageFailure {
                        plugin: Some(self.chains.of(input.partition).plugin_name(plugin).to_owned()),
                        ..StageFailure::without_batch(
                            "rejected",
                            &format!("the plugin rejected the record at offset {offset}: {reason}"),
                        )
                    },
                    None if reason.starts_with(NO_TIME) => StageFailure::without_batch(
                        "rejected",
                        &format!("the record at offset {offset} is rejected: {reason}"),
                    ),
                    None => StageFailure::without_batch(
                        "refused",
                        &format!("can't write the output of the record at offset {offset}: {reason}"),
                    ),
                }))
            }
            OnError::DeadLetter(_) => {
                let letter = |rejection: &Rejection| {
                    let original = Original::record(input, &input.records[rejection.origin as usize]);
                    let plugin = rejection.plugin.map(|index| self.chains.plugin(input.partition, index));
                    self.letter(topology, &original, &rejection.reason, plugin, now_ms)
                };
                rejected.iter().map(letter).collect()
            }
        }
    }

    pub(in crate::stage) fn letter(
        &self,
        topology: &Topology,
        original: &Original<'_>,
        reason: &str,
        plugin: Option<&StagePlugin>,
        now_ms: i64,
    ) -> Result<Letter, Box<StageFailure>> {
        let spec = &self.shared.spec;
        let cause = Cause::of(spec, reason, plugin);
        let topic = &topology.outputs[spec.to.len()];
        let letter = Letter::new(&self.unit.assembler, (spec.to.len(), topic), original, &cause, now_ms);
        letter.map_err(|refused| Box::new(StageFailure::without_batch("dead_letter", &refused)))
    }

    pub(in crate::stage) fn put_letters(&mut self, letters: Vec<Letter>) {
        letters.into_iter().for_each(|letter| letter.put(&mut self.unit.assembler));
    }
}

/// A dead letter that fits its topic.
pub(crate) struct Letter {
    topic: usize,
    partition: i32,
    timestamp: i64,
    body: Vec<u8>,
}

impl Letter {
    /// Creates a dead letter. `topic` is the dead letter topic, with its index in the assembler. The error is the
    /// reason why the topic takes no dead letter.
    pub(crate) fn new(
        assembler: &Assembler,
        (at, topic): (usize, &OutputTopic),
        original: &Original<'_>,
        cause: &Cause<'_>,
        now_ms: i64,
    ) -> Result<Self, String> {
        let accepted = topic.rules.takes_timestamp(original.timestamp, now_ms);
        let timestamp = if accepted { original.timestamp } else { now_ms };
        let fits = |body: &[u8]| assembler.takes(at, timestamp, body, now_ms).is_ok();
        let body = encoding::body(original, cause, assembler.body_bytes_max(at), fits);
        // A shorter value does not help if the limit is too small for any dead letter, or if a key is missing.
        let body = body.ok_or_else(|| format!("topic {:?} refuses the dead letter", topic.name))?;
        assembler.takes(at, timestamp, &body, now_ms).map_err(|refusal| refusal.to_string())?;
        Ok(Self { topic: at, partition: original.partition.rem_euclid(topic.partitions), timestamp, body })
    }

    pub(crate) fn put(self, assembler: &mut Assembler) {
        assembler.append(self.topic, self.partition, self.timestamp, &self.body);
    }
}
