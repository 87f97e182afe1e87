//! Applies the `on_error` policy of a stage to rejected records.

use super::processor::BatchProcessor;
use crate::batch::InputBatch;
use crate::stage::rejection::Rejection;
use crate::stage::rejection::encoding::{Cause, Original};
use crate::stage::rejection::letter::Letter;
use crate::stage::spec::{OnError, StagePlugin};
use crate::stage::status::StageFailure;
use crate::state::timers_of;

impl BatchProcessor {
    /// Applies the stage's policy to rejected records. Returns their dead letters, or the failure that stops the stage.
    pub(super) fn apply_on_error(
        &self,
        input: &InputBatch,
        rejected: &[Rejection],
        now_ms: i64,
    ) -> Result<Vec<Letter>, Box<StageFailure>> {
        let Some(first) = rejected.first() else { return Ok(Vec::new()) };
        match &self.shared.spec.on_error {
            OnError::Skip => Ok(Vec::new()),
            OnError::Stop => {
                let (partition, offset) = input.source_place(&input.records[first.origin as usize]);
                // The failure's own place is in the shuffle, where the stage continues.
                let source = input.source.as_ref().map(|source| format!(" of {}-{partition}", source.topic));
                let record = format!("the record at offset {offset}{}", source.unwrap_or_default());
                let reason = &first.reason;
                let (kind, what) = match first.plugin {
                    Some(_) if self.shared.spec.keys.piece.is_some() && timers_of(input).is_some() => (
                        "rejected",
                        "the query fails at a row of its state, which \"on_error\" can leave out".to_owned(),
                    ),
                    Some(_) => ("rejected", format!("the plugin rejected {record}")),
                    None if first.lacks_time => ("rejected", format!("{record} is rejected")),
                    None => ("refused", format!("can't write the output of {record}")),
                };
                let mut failure = StageFailure::without_batch(kind, &format!("{what}: {reason}"));
                failure.plugin =
                    first.plugin.map(|at| self.chains.of(input.partition).plugin_name(at).into());
                Err(Box::new(failure))
            }
            OnError::DeadLetter(_) => {
                let letter = |rejection: &Rejection| {
                    let mut original = Original::record(input, &input.records[rejection.origin as usize]);
                    original.is_in_state = self.chains.of(input.partition).is_in_state(rejection);
                    let original =
                        original.or_output(rejection.output.as_ref().map(|(at, body)| (*at, &**body)));
                    let plugin = rejection.plugin.map(|index| self.chains.plugin(input.partition, index));
                    self.letter(&original, &rejection.reason, plugin, now_ms)
                };
                rejected.iter().map(letter).collect()
            }
        }
    }

    pub(super) fn letter(
        &self,
        original: &Original<'_>,
        reason: &str,
        plugin: Option<&StagePlugin>,
        now_ms: i64,
    ) -> Result<Letter, Box<StageFailure>> {
        let spec = &self.shared.spec;
        let cause = Cause::of(spec, reason, plugin);
        let topic = &self.topology.outputs[spec.to.len()];
        let letter = Letter::new(&self.unit.assembler, (spec.to.len(), topic), original, &cause, now_ms);
        letter.map_err(|refused| Box::new(StageFailure::without_batch("dead_letter", &refused)))
    }

    pub(super) fn put_letters(&mut self, letters: Vec<Letter>) {
        letters.into_iter().for_each(|letter| letter.put(&mut self.unit.assembler));
    }
}
