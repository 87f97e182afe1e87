//! Runs the checks of a stage that takes only inserts, before its plugins get the records.

use std::sync::Arc;

use millstream_port::StateError;

use super::processor::{BatchProcessor, Halt};
use super::unit::BatchCounts;
use crate::batch::InputBatch;
use crate::stage::has_bit;
use crate::stage::narrowing::reader::picked;
use crate::stage::status::StageFailure;
use crate::state::{Admission, StateChanges};

impl BatchProcessor {
    /// Stores the keys of a batch that begins at `position`, and returns its new rows. Fails at a change of a known row.
    pub(super) async fn take_inserts(
        &mut self,
        input: InputBatch,
        position: i64,
    ) -> Result<InputBatch, Halt> {
        let shared = Arc::clone(&self.shared);
        let Some(check) = shared.insert_checks.iter().find(|check| *check.topic() == input.topic) else {
            let at = shared.spec.from.iter().position(|topic| *topic == input.topic);
            let is_checked = at.is_some_and(|at| has_bit(shared.spec.keys.checked_upstream, at));
            return Ok(match (is_checked, shared.spec.keys.skips_rejected_rows) {
                (true, _) => without_tombstones(input),
                (false, true) => crate::rejected_rows::for_events(input),
                (false, false) => input,
            });
        };
        let Some(state) = self.state_of(input.partition) else {
            return Err(Halt::NoRoom(format!("the state of partition {} is not open", input.partition)));
        };
        if let Some(places) = shared.key_places.as_ref().filter(|_| shared.spec.from.len() == 1) {
            let admission = places.check(&input, &input, &state).await.map_err(halt)?;
            assert_eq!(admission, Admission::Granted, "the input shows all keys of such a stage");
        }
        let keys = check.check(&state, &input).await.map_err(halt)?;
        let keys = self.with_room(input.partition, keys).await?;
        self.unit.change_state(keys);
        // If a plugin waits, the keys are committed first. An offset lets the group refuse that from a former owner.
        self.move_to(&self.reading.clone(), position);
        if shared.spec.to.is_empty() {
            // A check stage passes nothing on.
            self.unit.end_batch(BatchCounts::of(&input, input.section.len()));
            return Ok(picked(&input, &[]));
        }
        Ok(without_tombstones(input))
    }

    /// Returns false if the partition was revoked before its state had all keys. Then none of its records may be mapped.
    pub(super) async fn complete_keys(&mut self, partition: i32) -> Result<bool, Halt> {
        let shared = Arc::clone(&self.shared);
        for check in &shared.insert_checks {
            let Some(state) = self.state_of(partition) else { break };
            let mut earlier = check.earlier_keys(&state).map_err(halt)?;
            while !earlier.is_complete() {
                self.check_finish().await?;
                if self.owned.is_revoked(partition) {
                    return Ok(false);
                }
                let keys = check.read_earlier(&state, &mut earlier).await.map_err(halt)?;
                let keys = self.with_room(partition, keys).await?;
                self.change_by_timers(keys);
                state.make_room().map_err(|error| Halt::NoRoom(error.to_string()))?;
                self.send_unit(None).await;
            }
        }
        Ok(true)
    }

    /// Waits until the pipeline's prefix has room for these keys, as for those that a plugin stores.
    async fn with_room(&mut self, partition: i32, keys: StateChanges) -> Result<StateChanges, Halt> {
        self.chains.of_mut(partition).changes = Some(keys);
        self.wait_for_state_room(partition).await?;
        Ok(self.chains.of_mut(partition).changes.take().expect("the wait keeps the changes"))
    }
}

/// Behind a check, tombstones only delete rows that the stage has never had, such as those that a filter has dropped.
fn without_tombstones(input: InputBatch) -> InputBatch {
    let is_row = |index: &u32| input.fields(&input.records[*index as usize]).fields().1.is_some();
    let rows: Vec<u32> = (0..input.count()).filter(is_row).collect();
    if rows.len() == input.len() { input } else { picked(&input, &rows) }
}

fn halt(error: StateError) -> Halt {
    match error {
        StateError::Fatal(reason) => Box::new(StageFailure::without_batch("input", &reason)).into(),
        // The next session opens the state again, and continues there.
        StateError::Unavailable(_) | StateError::Damaged(_) => Halt::NoRoom(error.to_string()),
    }
}
