//! Gets the originals behind a narrow shuffle, for a plugin or for dead letters. The stage stops if they were deleted.

use millstream_port::StateError;

use super::processor::{BatchProcessor, Halt};
use crate::batch::InputBatch;
use crate::stage::narrowing::reader::picked;
use crate::stage::rejection::Rejection;
use crate::stage::rejection::letter::Letter;

const LETTER_REMEDY: &str = "their dead letters need them, so apply the file with \"on_error: skip\" until the stage has \
    caught up; to prevent this, raise the input's retention, or set \"optimize: false\"";

/// A task warns once, at this count. A few batches are usual after a change of the stage.
const BATCHES_REREAD_WARNED: u64 = 100;

impl BatchProcessor {
    /// Returns the originals of a batch that the plugins can't take as it is.
    pub(super) async fn whole_input(&mut self, input: &InputBatch) -> Result<InputBatch, Halt> {
        self.batches_reread += 1;
        if self.batches_reread == BATCHES_REREAD_WARNED {
            tracing::warn!(
                pipeline = self.shared.spec.pipeline,
                stage = self.shared.spec.name,
                batches = self.batches_reread,
                "stage rereads its input, because its plugin needs single records or more fields than the shuffle has: \
                 if the stage lags, set \"optimize: false\""
            );
        }
        let restored = self.originals.restore(input).await;
        restored.map_err(|error| {
            let spec = &self.shared.spec;
            let end = input.records.last().map_or(input.base_offset, |last| input.offset(last) + 1);
            let remedy = format!(
                "if you have changed the stage, undo that, apply the file with \"optimize: false\", and repeat the change \
                 when the stage has caught up; to skip this batch instead, pause the stage, run \
                 `millstream pipeline reset {}/{} -p {} --to {end}`, and resume it",
                spec.pipeline, spec.name, input.partition
            );
            self.without_originals(input, error, &remedy)
        })
    }

    /// Returns a dead letter for each original of the rejected records. No plugin is called again.
    pub(super) async fn whole_letters(
        &mut self,
        input: &InputBatch,
        rejections: &[Rejection],
        now_ms: i64,
    ) -> Result<Vec<Letter>, Halt> {
        let origins: Vec<u32> = rejections.iter().map(|rejection| rejection.origin).collect();
        let marked = picked(input, &origins);
        let restored = self.originals.restore(&marked).await;
        let whole = restored.map_err(|error| self.without_originals(&marked, error, LETTER_REMEDY))?;
        let mut all = Vec::with_capacity(whole.len());
        for (origin, record) in (0_u32..).zip(&whole.records) {
            let at = marked.records.partition_point(|other| other.offset_delta < record.offset_delta);
            all.push(Rejection { origin, ..rejections[at].clone() });
        }
        Ok(self.apply_on_error(&whole, &all, now_ms)?)
    }

    fn without_originals(&self, input: &InputBatch, error: StateError, remedy: &str) -> Halt {
        let offset = input.records.first().map_or(input.base_offset, |first| input.offset(first));
        match error {
            StateError::Fatal(reason) => self.input_failure(&format!("{reason}: {remedy}"), offset).into(),
            error => Halt::NoRoom(error.to_string()),
        }
    }
}
